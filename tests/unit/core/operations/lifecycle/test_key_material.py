"""One older version of a key can be ended alone, after its owner has seen what still uses it."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import DroppedDomainKey
from keystead.core.protocols.aws_json.extension import (
    DECRYPT_BATCH_OPERATION,
    END_KEY_MATERIAL_OPERATION,
    LIST_KEY_MATERIALS_OPERATION,
    ItemToDecrypt,
)
from keystead.identifiers import KeyId
from tests.simulators.operations import SimulatedService, expect_service_error

ONE_DAY_MS = 86_400_000


class RotatedKey:
    """A key with three versions, and a ciphertext of each."""

    def __init__(self) -> None:
        self.service = SimulatedService()
        self.key: KeyId = self.service.create()
        self.sealed = []
        for _ in range(3):
            self.sealed.append(self.service.encrypt(self.key))
            self.service.call("RotateKeyOnDemand", key_id=self.key)
        self.service.clock += ONE_DAY_MS

    def list_materials(self, **members: Any) -> Any:
        """Return the list of key materials."""
        return self.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=self.key, **members).materials

    def call_end_key_material(self, version: int, **members: Any) -> Any:
        """End the material of a version."""
        material = self.list_materials()[version - 1].key_material_id
        return self.service.call(END_KEY_MATERIAL_OPERATION, key_id=self.key, key_material_id=material, **members)


@pytest.fixture
def rotated_key() -> RotatedKey:
    """A key with four versions; the last one has encrypted nothing."""
    return RotatedKey()


def test_the_list_reports_the_last_use_of_old_material(rotated_key: RotatedKey) -> None:
    """By the request, which the audit trail has with its caller. Uses within an hour count as one."""
    assert [one.material_status for one in rotated_key.list_materials()] == ["DECRYPT_ONLY"] * 3 + ["CURRENT"]
    rotated_key.service.decrypt(rotated_key.sealed[1])
    first = rotated_key.list_materials()
    rotated_key.service.clock += 60_000
    rotated_key.service.decrypt(rotated_key.sealed[1])
    assert rotated_key.list_materials() == first
    assert [one.last_operation for one in first] == [None, "Decrypt", None, None]
    assert first[1].last_used_date * 1000 == rotated_key.service.clock - 60_000
    items = [ItemToDecrypt(ciphertext_blob=one) for one in rotated_key.sealed]
    rotated_key.service.call(DECRYPT_BATCH_OPERATION, items=items)
    assert [one.last_operation for one in rotated_key.list_materials()] == ["Decrypt"] * 3 + [None]


def test_the_list_has_pages(rotated_key: RotatedKey) -> None:
    """Which together are the whole."""
    page = rotated_key.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=rotated_key.key, limit=3)
    rest = rotated_key.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=rotated_key.key, marker=page.next_marker)
    assert (page.truncated, rest.truncated) == (True, False)
    assert [*page.materials, *rest.materials] == rotated_key.list_materials()


def test_only_the_named_version_is_destroyed(rotated_key: RotatedKey) -> None:
    """Everything else decrypts, and the key goes on. A repeated request changes nothing."""
    assert rotated_key.call_end_key_material(2).material_status == "END_PENDING"
    with pytest.raises(Exception, match="no longer has the key material"):
        rotated_key.service.decrypt(rotated_key.sealed[1])
    assert [rotated_key.service.decrypt(rotated_key.sealed[place]) for place in (0, 2)] == [b"attack at dawn"] * 2
    assert 2 not in rotated_key.service.records[rotated_key.key].tokens
    generation = rotated_key.service.read_key_metadata(rotated_key.key).generation
    assert rotated_key.call_end_key_material(2).material_status == "END_PENDING"
    assert rotated_key.service.read_key_metadata(rotated_key.key).generation == generation


def test_destroying_material_requires_knowing_its_last_use(rotated_key: RotatedKey) -> None:
    """A request that came later than the list is no accident for the user of old data."""
    rotated_key.service.decrypt(rotated_key.sealed[0])
    with expect_service_error("KMSInvalidStateException"):
        rotated_key.call_end_key_material(1)
    seen = rotated_key.list_materials()[0].last_used_date
    rotated_key.service.clock += ONE_DAY_MS
    rotated_key.service.decrypt(rotated_key.sealed[0])
    with expect_service_error("KMSInvalidStateException"):
        rotated_key.call_end_key_material(1, last_used_date=seen)
    assert (
        rotated_key.call_end_key_material(
            1, last_used_date=int(rotated_key.list_materials()[0].last_used_date)
        ).material_status
        == "END_PENDING"
    )


def test_destruction_is_complete_when_copies_are_unreadable(rotated_key: RotatedKey) -> None:
    """That is when the domain keys of that time were dropped, as with shredding."""
    rotated_key.call_end_key_material(1)
    domain = rotated_key.service.domain
    (entry,) = domain.domain_keys
    gone = DroppedDomainKey(entry.id, 1, 2)
    rotated_key.service.domain = replace(domain, version=2, domain_keys=(), dropped=(gone,), holders=())
    assert rotated_key.list_materials()[0].material_status == "END_COMPLETE"


def test_material_that_cannot_be_destroyed_separately_is_rejected(rotated_key: RotatedKey) -> None:
    """The newest encrypts; other regions and owners have copies of theirs; and it takes the permission to shred."""
    with expect_service_error("KMSInvalidStateException"):
        rotated_key.call_end_key_material(4)
    with expect_service_error("NotFoundException"):
        rotated_key.service.call(END_KEY_MATERIAL_OPERATION, key_id=rotated_key.key, key_material_id="2026")
    related = rotated_key.service.create(multi_region=True)
    material = rotated_key.service.read_key_metadata(related).newest_version.material_id.hex()
    with expect_service_error("UnsupportedOperationException"):
        rotated_key.service.call(END_KEY_MATERIAL_OPERATION, key_id=related, key_material_id=material)
    rotated_key.service.authorizer.denied = {"keystead:ShredKey"}
    with expect_service_error("AccessDeniedException"):
        rotated_key.call_end_key_material(1)
