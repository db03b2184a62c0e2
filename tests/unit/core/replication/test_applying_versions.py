"""How a replica adopts the versions of its primary."""

import pytest
from msgspec.structs import replace

from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER
from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.vault import PlaintextMaterial
from keystead.core.keys.versions import build_key_version
from keystead.core.replication.applying import synchronize_versions
from keystead.core.replication.shared import MultiRegionSharedProperties, get_shared_properties
from keystead.core.tokens.key_token import compute_material_id
from keystead.errors import RecordError
from keystead.primitives.secret import Secret
from tests.simulators.operations import SimulatedService


@pytest.fixture
def service() -> SimulatedService:
    """A service in memory."""
    return SimulatedService()


@pytest.fixture
def key(service: SimulatedService) -> VerifiedKeyRecord:
    """A multi-Region key of one version."""
    return service.open(service.records[service.create(multi_region=True)])


@pytest.fixture
def key_with_pending_material(service: SimulatedService, key: VerifiedKeyRecord) -> VerifiedKeyRecord:
    """The same key with pending material for its second version."""
    new = service.vault.generate_encrypted_key_material(key.metadata, PENDING_KEY_VERSION_NUMBER)
    metadata = replace(key.metadata, pending=build_key_version(new, 7, "ON_DEMAND"))
    return replace(key, metadata=metadata, tokens={**key.tokens, PENDING_KEY_VERSION_NUMBER: new.change.token})


def make_shared_properties(
    key: VerifiedKeyRecord, *materials: bytes, waits: bytes = b""
) -> MultiRegionSharedProperties:
    """Return shared properties with these material ids as versions, and ``waits`` as the pending one."""
    known = get_shared_properties(key.metadata)
    assert known is not None
    versions = [replace(known.versions[0], number=number, material_id=one) for number, one in enumerate(materials, 1)]
    pending = replace(known.versions[0], number=PENDING_KEY_VERSION_NUMBER, material_id=waits) if waits else None
    return replace(known, versions=tuple(versions), pending=pending)


def make_replicated_material(service: SimulatedService, key: VerifiedKeyRecord) -> PlaintextMaterial:
    """Return fresh material, as from a message."""
    secret = Secret.from_buffer(service.vault.generate_random(32))
    return PlaintextMaterial(secret, compute_material_id(key.metadata.key_id, secret.view, b""), b"")


def test_pending_material_becomes_the_version_of_the_primary(
    service: SimulatedService, key_with_pending_material: VerifiedKeyRecord
) -> None:
    """The message needs no material then. If the primary chose other material, the pending one is removed."""
    first, second = key_with_pending_material.metadata.newest_version, key_with_pending_material.metadata.pending
    assert second is not None
    received = synchronize_versions(
        service.vault,
        key_with_pending_material,
        make_shared_properties(key_with_pending_material, first.material_id, second.material_id),
        {},
    )
    assert ([one.version for one in received.tokens], received.removed) == ([2], (PENDING_KEY_VERSION_NUMBER,))
    assert [one.material_id for one in received.fields["versions"]] == [first.material_id, second.material_id]
    assert received.fields["pending"] is None
    other = make_replicated_material(service, key_with_pending_material)
    received = synchronize_versions(
        service.vault,
        key_with_pending_material,
        make_shared_properties(key_with_pending_material, first.material_id, other.id),
        {2: other},
    )
    assert received.fields["versions"][-1].material_id == other.id


def test_pending_material_stays_until_the_primary_changes_it(
    service: SimulatedService, key_with_pending_material: VerifiedKeyRecord
) -> None:
    """The primary may discard or replace it."""
    known, waits = (
        key_with_pending_material.metadata.newest_version.material_id,
        key_with_pending_material.metadata.pending,
    )
    assert waits is not None
    same = synchronize_versions(
        service.vault,
        key_with_pending_material,
        make_shared_properties(key_with_pending_material, known, waits=waits.material_id),
        {},
    )
    assert (same.tokens, same.removed, same.fields["pending"]) == ((), (), waits)
    none = synchronize_versions(
        service.vault, key_with_pending_material, make_shared_properties(key_with_pending_material, known), {}
    )
    assert (none.tokens, none.removed, none.fields["pending"]) == ((), (PENDING_KEY_VERSION_NUMBER,), None)
    other = make_replicated_material(service, key_with_pending_material)
    replaced = synchronize_versions(
        service.vault,
        key_with_pending_material,
        make_shared_properties(key_with_pending_material, known, waits=other.id),
        {PENDING_KEY_VERSION_NUMBER: other},
    )
    assert ([one.version for one in replaced.tokens], replaced.removed) == ([PENDING_KEY_VERSION_NUMBER], ())
    assert replaced.fields["pending"].material_id == other.id


def test_material_to_be_imported_here_is_listed_without_a_token(
    service: SimulatedService, key: VerifiedKeyRecord, key_with_pending_material: VerifiedKeyRecord
) -> None:
    """Only its id is known."""
    begun = synchronize_versions(
        service.vault, key, make_shared_properties(key, key.metadata.newest_version.material_id, waits=bytes(32)), {}
    )
    assert (begun.tokens, begun.removed, begun.fields["pending"].has_material) == ((), (), False)
    first, second = key_with_pending_material.metadata.newest_version, key_with_pending_material.metadata.pending
    assert second is not None
    lacking = replace(
        key_with_pending_material,
        metadata=replace(key_with_pending_material.metadata, pending=replace(second, removed_from=bytes(16))),
    )
    received = synchronize_versions(
        service.vault,
        lacking,
        make_shared_properties(key_with_pending_material, first.material_id, second.material_id),
        {},
    )
    assert (received.tokens, received.removed) == ((), (PENDING_KEY_VERSION_NUMBER,))
    assert [one.has_material for one in received.fields["versions"]] == [True, False]


def test_no_message_replaces_an_existing_version(service: SimulatedService, key: VerifiedKeyRecord) -> None:
    """Its ciphertexts could not be decrypted any more."""
    with pytest.raises(RecordError, match="the replication message has other versions than the key"):
        synchronize_versions(service.vault, key, make_shared_properties(key, bytes(32)), {})


def test_material_that_does_not_match_its_id_is_refused(service: SimulatedService, key: VerifiedKeyRecord) -> None:
    """Otherwise regions would use different material for the same version."""
    material = {2: PlaintextMaterial(Secret.zeros(32), b"another".ljust(32), b"")}
    with pytest.raises(RecordError, match="does not match its id"):
        synchronize_versions(
            service.vault,
            key,
            make_shared_properties(key, key.metadata.newest_version.material_id, bytes(32)),
            material,
        )
