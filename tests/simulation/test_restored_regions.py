"""A region restored from a backup has outdated keys, and its related keys keep working."""

import asyncio

import pytest

from keystead.core.keys.record import KeyRecord
from keystead.identifiers import KeyId, Region
from tests.simulation.test_interrupted_replication import agree
from tests.simulation.test_related_keys import ALL, configuration, decrypts, encrypted, materials
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, THIRD, Regions


def backup(regions: Regions, region: Region, key: str) -> KeyRecord:
    """Return the key's current record in a region."""
    record = asyncio.run(regions.of[region].repository.get_record(KeyId(key)))
    assert record is not None
    return record


def restore(regions: Regions, region: Region, key: str, record: KeyRecord) -> None:
    """Restart the region with this record."""
    regions.of[region].set_back(KeyId(key), record)
    regions.wait(0)
    regions.restart_replication()


def rotate(regions: Regions, key: str) -> None:
    """Rotate the key in all regions."""
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()


@pytest.fixture
def regions() -> Regions:
    """Three regions."""
    return Regions(ALL)


def test_a_key_rotated_after_its_primary_was_backed_up_can_be_deleted(regions: Regions) -> None:
    """In one region after another; the outdated primary learns of each deletion."""
    key = regions.replicated(FAR, THIRD)
    record = backup(regions, NEAR, key)
    rotate(regions, key)
    restore(regions, NEAR, key, record)
    for one, left in ((FAR, [THIRD]), (THIRD, [])):
        regions.end(one, key)
        assert regions.settle()
        assert configuration(regions, NEAR, key) == ("PRIMARY", NEAR, left)
    assert regions.done(NEAR, "ScheduleKeyDeletion", KeyId=key)["KeyState"] == "PendingDeletion"


def test_a_deletion_that_waits_for_replicas_survives_a_restored_primary(regions: Regions) -> None:
    """Even for a replica created after the backup, which the primary no longer lists."""
    key = regions.replicated(FAR, Policy=SHREDDABLE_POLICY)
    record = backup(regions, NEAR, key)
    rotate(regions, key)
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    restore(regions, NEAR, key, record)
    assert regions.done(NEAR, "ScheduleKeyDeletion", KeyId=key)["KeyState"] == "PendingReplicaDeletion"
    regions.done(THIRD, "Keystead.ShredKey", KeyId=key)
    regions.end(FAR, key)
    assert regions.settle()
    assert regions.metadata(NEAR, key)["KeyState"] == "PendingDeletion"
    assert "AwaitedRegion" not in regions.done(THIRD, "Keystead.DescribeShredding", KeyId=key)


def test_a_restored_replica_catches_up_with_the_next_change(regions: Regions) -> None:
    """It can be deleted before that."""
    key = regions.replicated(FAR, THIRD)
    record = backup(regions, FAR, key)
    rotate(regions, key)
    blob = encrypted(regions, NEAR, key)
    restore(regions, FAR, key, record)
    regions.done(NEAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    assert decrypts(regions, FAR, blob)
    restore(regions, FAR, key, record)
    regions.end(FAR, key)
    assert regions.settle()
    assert configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [THIRD])


def test_a_restored_primary_catches_up_from_a_replica_that_becomes_primary(regions: Regions) -> None:
    """Whatever was requested meanwhile. Afterwards it can become primary again."""
    key = regions.replicated(FAR, THIRD)
    record = backup(regions, NEAR, key)
    rotate(regions, key)
    blob = encrypted(regions, FAR, key)
    restore(regions, NEAR, key, record)
    assert not decrypts(regions, NEAR, blob)
    rotate(regions, key)
    for one in (FAR, NEAR):
        regions.done(configuration(regions, NEAR, key)[1], "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=one)
        assert regions.settle()
        agree(regions, key)
    assert decrypts(regions, NEAR, blob)
    rotate(regions, key)
    agree(regions, key)
    assert len(materials(regions, NEAR, key)) == 3


@pytest.mark.parametrize("rotated", [(), (NEAR,), (FAR,), (NEAR, FAR)], ids=lambda rotated: "+".join(rotated) or "none")
def test_of_two_primaries_the_customer_chooses_one(regions: Regions, rotated: tuple[Region, ...]) -> None:
    """The restored region does not know that another became primary. No region decides that alone."""
    key = regions.replicated(FAR, THIRD)
    record = backup(regions, NEAR, key)
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    if FAR in rotated:
        regions.done(FAR, "RotateKeyOnDemand", KeyId=key)
        assert regions.settle()
    blob = encrypted(regions, FAR, key)
    restore(regions, NEAR, key, record)
    if NEAR in rotated:
        regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    regions.done(FAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    assert [configuration(regions, one, key)[1] for one in ALL] == [NEAR, FAR, FAR]
    assert any(host.event_log.events("two primary keys") for host in regions.of[NEAR].domain.hosts)
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    agree(regions, key)
    assert configuration(regions, NEAR, key)[1] == FAR
    assert decrypts(regions, NEAR, blob)
    regions.done(FAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    agree(regions, key)


def test_a_primary_with_more_versions_does_not_step_down(regions: Regions) -> None:
    """What was encrypted with them would be lost."""
    key = regions.replicated(FAR)
    record = backup(regions, NEAR, key)
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    regions.done(FAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    restore(regions, NEAR, key, record)
    refused = regions.call(FAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=NEAR)
    assert refused.error == "KMSInvalidStateException"
    assert configuration(regions, FAR, key)[1] == FAR
