"""One older version of a key can be ended alone, after its owner has seen what still uses it."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import DroppedKey
from keystead.core.protocols.aws_json.extension import (
    DECRYPT_BATCH_OPERATION,
    END_KEY_MATERIAL_OPERATION,
    LIST_KEY_MATERIALS_OPERATION,
    ItemToDecrypt,
)
from keystead.errors import NeedsHigherLevel
from keystead.identifiers import KeyId
from tests.simulators.operations import SimulatedService, refused

DAY = 86_400_000


class Rotated:
    """A key with three versions, and a ciphertext of each."""

    def __init__(self) -> None:
        self.service = SimulatedService()
        self.key: KeyId = self.service.create()
        self.sealed = []
        for _ in range(3):
            self.sealed.append(self.service.encrypt(self.key))
            self.service.call("RotateKeyOnDemand", key_id=self.key)
        self.service.clock += DAY

    def materials(self, **members: Any) -> Any:
        """Return the list of key materials."""
        return self.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=self.key, **members).materials

    def end(self, version: int, **members: Any) -> Any:
        """End the material of a version."""
        material = self.materials()[version - 1].key_material_id
        return self.service.call(END_KEY_MATERIAL_OPERATION, key_id=self.key, key_material_id=material, **members)


@pytest.fixture
def rotated() -> Rotated:
    """A key with four versions; the last one has encrypted nothing."""
    return Rotated()


def test_the_list_tells_what_still_uses_old_material(rotated: Rotated) -> None:
    """By the request, which the audit trail has with its caller. Uses within an hour count as one."""
    assert [one.material_status for one in rotated.materials()] == ["DECRYPT_ONLY"] * 3 + ["CURRENT"]
    rotated.service.decrypt(rotated.sealed[1])
    first = rotated.materials()
    rotated.service.clock += 60_000
    rotated.service.decrypt(rotated.sealed[1])
    assert rotated.materials() == first
    assert [one.last_operation for one in first] == [None, "Decrypt", None, None]
    assert first[1].last_used_date * 1000 == rotated.service.clock - 60_000
    items = [ItemToDecrypt(ciphertext_blob=one) for one in rotated.sealed]
    rotated.service.call(DECRYPT_BATCH_OPERATION, items=items)
    assert [one.last_operation for one in rotated.materials()] == ["Decrypt"] * 3 + [None]


def test_the_list_has_pages(rotated: Rotated) -> None:
    """Which together are the whole."""
    page = rotated.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=rotated.key, limit=3)
    rest = rotated.service.call(LIST_KEY_MATERIALS_OPERATION, key_id=rotated.key, marker=page.next_marker)
    assert (page.truncated, rest.truncated) == (True, False)
    assert [*page.materials, *rest.materials] == rotated.materials()


def test_only_one_version_ends(rotated: Rotated) -> None:
    """Everything else decrypts, and the key goes on. A repeated request changes nothing."""
    assert rotated.end(2).material_status == "END_PENDING"
    with pytest.raises(Exception, match="no longer has the key material"):
        rotated.service.decrypt(rotated.sealed[1])
    assert [rotated.service.decrypt(rotated.sealed[place]) for place in (0, 2)] == [b"attack at dawn"] * 2
    assert 2 not in rotated.service.records[rotated.key].tokens
    generation = rotated.service.key_metadata(rotated.key).generation
    assert rotated.end(2).material_status == "END_PENDING"
    assert rotated.service.key_metadata(rotated.key).generation == generation


def test_whoever_ends_material_has_seen_its_last_use(rotated: Rotated) -> None:
    """A request that came later than the list is no accident for the user of old data."""
    rotated.service.decrypt(rotated.sealed[0])
    with refused("KMSInvalidStateException"):
        rotated.end(1)
    seen = rotated.materials()[0].last_used_date
    rotated.service.clock += DAY
    rotated.service.decrypt(rotated.sealed[0])
    with refused("KMSInvalidStateException"):
        rotated.end(1, last_used_date=seen)
    assert rotated.end(1, last_used_date=int(rotated.materials()[0].last_used_date)).material_status == "END_PENDING"


def test_the_end_is_complete_when_copies_are_unreadable(rotated: Rotated) -> None:
    """That is when the domain keys of that time were dropped, as with shredding."""
    rotated.end(1)
    domain = rotated.service.domain
    (entry,) = domain.domain_keys
    gone = DroppedKey(entry.id, 1, 2)
    rotated.service.domain = replace(domain, version=2, domain_keys=(), dropped=(gone,), holders=())
    assert rotated.materials()[0].material_status == "END_COMPLETE"


def test_material_that_cannot_end_alone_is_refused(rotated: Rotated) -> None:
    """The newest encrypts; other regions and owners have copies of theirs; and it takes the permission to shred."""
    with refused("KMSInvalidStateException"):
        rotated.end(4)
    with refused("NotFoundException"):
        rotated.service.call(END_KEY_MATERIAL_OPERATION, key_id=rotated.key, key_material_id="2026")
    related = rotated.service.create(multi_region=True)
    material = rotated.service.key_metadata(related).newest_version.material_id.hex()
    with refused("UnsupportedOperationException"):
        rotated.service.call(END_KEY_MATERIAL_OPERATION, key_id=related, key_material_id=material)
    rotated.service.authorizer.denied = {"keystead:ShredKey"}
    with refused("AccessDeniedException"):
        rotated.end(1)


def test_old_versions_of_keystead_can_read_keys_until_the_upgrade_is_finished(
    rotated: Rotated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then, the use of an older key version counts as a use of the key alone."""

    def refuse(_level: int) -> None:
        raise NeedsHigherLevel("unfinished")

    monkeypatch.setattr(rotated.service.vault, "require_format_level", refuse)
    rotated.service.decrypt(rotated.sealed[0])
    metadata = rotated.service.key_metadata(rotated.key)
    assert (metadata.format, metadata.used_for, metadata.old_uses) == (1, "Decrypt", ())
