"""Which regions have to acknowledge a change, and for what a key waits."""

import pytest
from msgspec.structs import replace

from keystead.core.keys.metadata import KeyMetadata, MultiRegionState
from keystead.core.replication.shared import (
    get_region_to_notify_of_deleted_replica,
    may_any_region_lack_new_key_material,
    record_regions_to_notify,
)
from keystead.identifiers import Region
from tests.simulators.operations import REGION, SimulatedService

FAR, THIRD = Region("us-west-2"), Region("ap-south-1")
PRIMARY = MultiRegionState(primary=REGION, replicas=(THIRD, FAR))
REPLICA = MultiRegionState(primary=FAR, replicas=(REGION,))


@pytest.fixture(scope="module")
def metadata() -> KeyMetadata:
    """A key of one region."""
    service = SimulatedService()
    return service.read_key_metadata(service.create())


@pytest.mark.parametrize(
    ("related", "shredded", "awaited"),
    [
        (None, 7, None),
        (PRIMARY, 7, None),
        (REPLICA, 0, None),
        (REPLICA, 7, FAR),
        (replace(REPLICA, replicas=(), former=(REGION,)), 7, None),
    ],
    ids=["one region", "a primary", "a replica", "an ended replica", "an acknowledged one"],
)
def test_an_ended_replica_awaits_the_acknowledgement_of_its_primary(
    metadata: KeyMetadata, related: MultiRegionState | None, shredded: int, awaited: Region | None
) -> None:
    """No other key may still send it material."""
    assert (
        get_region_to_notify_of_deleted_replica(replace(metadata, multi_region=related, shredded=shredded)) == awaited
    )


def test_a_primary_notifies_all_regions_and_a_replica_only_its_primary(metadata: KeyMetadata) -> None:
    """Properties that are not shared need no acknowledgement."""
    primary, replica = (replace(metadata, multi_region=related) for related in (PRIMARY, REPLICA))
    changes = [
        (primary, replace(primary, description="its own"), 1, ()),
        (primary, replace(primary, rotation_period=90), 2, (THIRD, FAR)),
        (primary, replace(primary, multi_region=REPLICA), 2, (FAR,)),
        (replica, replace(replica, rotation_period=90), 1, ()),
        (replica, replace(replica, shredded=7), 1, (FAR,)),
        (replica, replace(replica, multi_region=PRIMARY), 2, (THIRD, FAR)),
    ]
    for before, after, edition, unacknowledged in changes:
        related = record_regions_to_notify(before, after).multi_region
        assert related is not None
        assert (related.edition, related.unacknowledged) == (edition, unacknowledged)


def test_pending_material_is_awaited_until_every_region_has_it(metadata: KeyMetadata) -> None:
    """Including this region, which may have to import it."""
    waiting = replace(metadata, multi_region=PRIMARY, pending=replace(metadata.newest_version, number=0))
    assert not may_any_region_lack_new_key_material(waiting)
    assert may_any_region_lack_new_key_material(replace(waiting, multi_region=replace(PRIMARY, unacknowledged=(FAR,))))
    assert may_any_region_lack_new_key_material(
        replace(waiting, pending=replace(metadata.newest_version, number=0, removed_from=bytes(16)))
    )
    for other in ({"pending": None}, {"multi_region": None}):
        assert not may_any_region_lack_new_key_material(replace(waiting, **other))
