"""A region restored from a backup has outdated keys, and its related keys keep working."""

import asyncio

import pytest

from keystead.core.keys.record import KeyRecord
from keystead.identifiers import KeyId, Region
from tests.simulation.related_keys import (
    ALL_REGIONS,
    assert_related_keys_agree,
    can_decrypt,
    encrypt_in_region,
    list_material_ids,
    read_multi_region_configuration,
)
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, THIRD, Regions


def back_up_record(regions: Regions, region: Region, key: str) -> KeyRecord:
    """Return the key's current record in a region."""
    record = asyncio.run(regions.of[region].repository.get_record(KeyId(key)))
    assert record is not None
    return record


def restore(regions: Regions, region: Region, key: str, record: KeyRecord) -> None:
    """Restart the region with this record."""
    regions.of[region].restore_record(KeyId(key), record)
    regions.wait(0)
    regions.restart_replication()


def rotate(regions: Regions, key: str) -> None:
    """Rotate the key in all regions."""
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()


@pytest.fixture
def regions() -> Regions:
    """Three regions."""
    return Regions(ALL_REGIONS)


def test_a_key_rotated_after_its_primary_was_backed_up_can_be_deleted(regions: Regions) -> None:
    """In one region after another; the outdated primary learns of each deletion."""
    key = regions.create_replicated_key(FAR, THIRD)
    record = back_up_record(regions, NEAR, key)
    rotate(regions, key)
    restore(regions, NEAR, key, record)
    for one, left in ((FAR, [THIRD]), (THIRD, [])):
        regions.delete_key(one, key)
        assert regions.settle()
        assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, left)
    assert regions.call_successfully(NEAR, "ScheduleKeyDeletion", KeyId=key)["KeyState"] == "PendingDeletion"


def test_a_deletion_that_waits_for_replicas_survives_a_restored_primary(regions: Regions) -> None:
    """Even for a replica created after the backup, which the primary no longer lists."""
    key = regions.create_replicated_key(FAR, Policy=SHREDDABLE_POLICY)
    record = back_up_record(regions, NEAR, key)
    rotate(regions, key)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    restore(regions, NEAR, key, record)
    assert regions.call_successfully(NEAR, "ScheduleKeyDeletion", KeyId=key)["KeyState"] == "PendingReplicaDeletion"
    regions.call_successfully(THIRD, "Keystead.ShredKey", KeyId=key)
    regions.delete_key(FAR, key)
    assert regions.settle()
    assert regions.describe_key(NEAR, key)["KeyState"] == "PendingDeletion"
    assert "AwaitedRegion" not in regions.call_successfully(THIRD, "Keystead.DescribeShredding", KeyId=key)


def test_a_restored_replica_catches_up_with_the_next_change(regions: Regions) -> None:
    """It can be deleted before that."""
    key = regions.create_replicated_key(FAR, THIRD)
    record = back_up_record(regions, FAR, key)
    rotate(regions, key)
    blob = encrypt_in_region(regions, NEAR, key)
    restore(regions, FAR, key, record)
    regions.call_successfully(NEAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    assert can_decrypt(regions, FAR, blob)
    restore(regions, FAR, key, record)
    regions.delete_key(FAR, key)
    assert regions.settle()
    assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [THIRD])


def test_a_restored_primary_catches_up_from_a_replica_that_becomes_primary(regions: Regions) -> None:
    """Whatever was requested meanwhile. Afterwards it can become primary again."""
    key = regions.create_replicated_key(FAR, THIRD)
    record = back_up_record(regions, NEAR, key)
    rotate(regions, key)
    blob = encrypt_in_region(regions, FAR, key)
    restore(regions, NEAR, key, record)
    assert not can_decrypt(regions, NEAR, blob)
    rotate(regions, key)
    for one in (FAR, NEAR):
        regions.call_successfully(
            read_multi_region_configuration(regions, NEAR, key)[1], "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=one
        )
        assert regions.settle()
        assert_related_keys_agree(regions, key)
    assert can_decrypt(regions, NEAR, blob)
    rotate(regions, key)
    assert_related_keys_agree(regions, key)
    assert len(list_material_ids(regions, NEAR, key)) == 3


@pytest.mark.parametrize("rotated", [(), (NEAR,), (FAR,), (NEAR, FAR)], ids=lambda rotated: "+".join(rotated) or "none")
def test_the_customer_chooses_between_two_conflicting_primaries(regions: Regions, rotated: tuple[Region, ...]) -> None:
    """The restored region does not know that another became primary. No region decides that alone."""
    key = regions.create_replicated_key(FAR, THIRD)
    record = back_up_record(regions, NEAR, key)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    if FAR in rotated:
        regions.call_successfully(FAR, "RotateKeyOnDemand", KeyId=key)
        assert regions.settle()
    blob = encrypt_in_region(regions, FAR, key)
    restore(regions, NEAR, key, record)
    if NEAR in rotated:
        regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    regions.call_successfully(FAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    assert [read_multi_region_configuration(regions, one, key)[1] for one in ALL_REGIONS] == [NEAR, FAR, FAR]
    assert any(host.event_log.find_events("two primary keys") for host in regions.of[NEAR].domain.hosts)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    assert_related_keys_agree(regions, key)
    assert read_multi_region_configuration(regions, NEAR, key)[1] == FAR
    assert can_decrypt(regions, NEAR, blob)
    regions.call_successfully(FAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert_related_keys_agree(regions, key)


def test_a_primary_with_more_versions_does_not_step_down(regions: Regions) -> None:
    """What was encrypted with them would be lost."""
    key = regions.create_replicated_key(FAR)
    record = back_up_record(regions, NEAR, key)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    regions.call_successfully(FAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    restore(regions, NEAR, key, record)
    refused = regions.call(FAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=NEAR)
    assert refused.error == "KMSInvalidStateException"
    assert read_multi_region_configuration(regions, FAR, key)[1] == FAR
