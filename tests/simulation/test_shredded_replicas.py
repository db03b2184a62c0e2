"""Shredding a multi-Region key in one region, whatever the other regions know and whenever they learn of it."""

import asyncio
from dataclasses import dataclass, field
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import AddDomainKey, DropDomainKey, RetireDomainKey
from keystead.core.keys.receipt import ShreddingReceiptBody, build_receipt_body
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import ApplyReplicationResponse, ErrorResponse
from keystead.errors import NotShredded
from keystead.identifiers import KeyId, Region
from tests.simulation.related_keys import (
    ALL_REGIONS,
    DAY_MS,
    apply_message,
    assert_related_keys_agree,
    can_decrypt,
    encrypt_in_region,
    find_regions_sent_material,
    import_into,
    read_multi_region_configuration,
)
from tests.simulators.attacker import Attacker
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

SHRED_OPERATION = "Keystead.ShredKey"


@dataclass
class Replica:
    """A replica that its owner may shred, and copies of everything that its region ever had."""

    regions: Regions = field(default_factory=Regions)
    disks: list[dict[str, bytes]] = field(default_factory=list)
    records: list[KeyRecord] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.key = self.regions.create_replicated_key(FAR, Policy=SHREDDABLE_POLICY)
        self.regions.call_successfully(FAR, "PutKeyPolicy", KeyId=self.key, Policy=SHREDDABLE_POLICY)
        self.far = self.regions.of[FAR]
        self.copy()

    def copy(self) -> None:
        """Copy the disks of the far region's modules, and its key repository."""
        self.disks += [host.disk.snapshot() for host in self.far.domain.hosts]
        self.records.append(self.read_record())

    def read_record(self) -> KeyRecord:
        """Return the replica's stored record."""
        record = asyncio.run(self.far.repository.get_record(KeyId(self.key)))
        assert record is not None
        return record

    def shred(self) -> None:
        """Shred the replica."""
        assert (
            self.regions.call_successfully(FAR, SHRED_OPERATION, KeyId=self.key)["ShreddingStatus"] == "SHRED_PENDING"
        )

    def add_domain_key(self) -> None:
        """Add a domain key to the far region, and rewrap the records under the previous one."""
        domain, repository = self.far.domain, self.far.repository
        domain.change(AddDomainKey())
        asyncio.run(repository.allow_writes(domain.state.newest_key_id, 1))
        change = domain.rewrap_record(self.read_record()).change
        assert change is not None
        asyncio.run(
            repository.apply(KeyTransaction((replace(change, replication_pending=True),)))
        )  # as it was: it waits for its primary
        self.copy()

    def drop_domain_key(self) -> None:
        """Drop the far region's oldest domain key."""
        domain, old = self.far.domain, self.far.domain.state.domain_keys[0].id
        domain.change(RetireDomainKey(old))
        self.regions.wait(domain.state.parameters.retirement_ms)
        offers = domain.collect_offers(old)
        self.copy()
        domain.change(DropDomainKey(old, offers, ()))
        self.regions.wait(0)
        self.copy()

    def rotate(self) -> None:
        """Complete a rotation of the far region's domain key."""
        self.add_domain_key()
        self.drop_domain_key()

    def describe_shredding(self) -> dict[str, Any]:
        """Return the answer to DescribeShredding in the far region."""
        return self.regions.call_successfully(FAR, "Keystead.DescribeShredding", KeyId=self.key)

    def read_shredding_status(self) -> tuple[str, str | None, int]:
        """Return the status, the region that it waits for, and the number of domain keys still to be dropped."""
        response = self.describe_shredding()
        return response["ShreddingStatus"], response.get("AwaitedRegion"), len(response["AwaitedDomainKeys"])

    def request_receipt_body(self) -> ShreddingReceiptBody:
        """Return the receipt body that a member of the far region signs."""
        domain = self.far.domain
        return build_receipt_body(self.far.open_key(self.key), domain.state, domain.hash)

    def can_be_opened(self, *old_slots: dict[str, bytes]) -> bool:
        """Whether all messages and copies, the far modules' present state and these old root slots open the replica."""
        attacker = Attacker()
        attacker.take_replication_messages([each for one in self.regions.of.values() for each in one.written])
        attacker.take_records(self.records)
        for token in self.far.domain.tokens:
            attacker.take_token(token)
        for image in self.disks:
            attacker.take_disk(image, with_root_slots=image in old_slots)
        for host in self.far.domain.hosts:
            attacker.take_disk(host.disk.snapshot(), with_root_slots=True)
            attacker.take_memory(host.module)
        attacker.attack()
        return self.key in attacker.materials


@pytest.fixture
def replica() -> Replica:
    """A replica that has not been shredded."""
    return Replica()


def test_material_sent_after_the_drop_delays_shredding(replica: Replica) -> None:
    """The disconnected primary sends the next version before it learns of the shredding; the next drop completes it."""
    regions = replica.regions
    regions.of[NEAR].down = True
    replica.shred()
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_PENDING", NEAR, 0)
    assert not replica.can_be_opened()
    with pytest.raises(NotShredded, match=f"{NEAR} has not acknowledged"):
        replica.request_receipt_body()
    regions.of[NEAR].down = False
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=replica.key)
    assert regions.settle()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    assert replica.can_be_opened()
    with pytest.raises(NotShredded, match="has not been destroyed"):
        replica.request_receipt_body()
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()
    assert len(replica.request_receipt_body().materials[0].domain_keys) == 2
    assert replica.can_be_opened(replica.disks[-1 - 2 * len(replica.far.domain.hosts)])  # the attempt is a real one


def test_one_rotation_completes_shredding_if_all_regions_know_before_the_drop(replica: Replica) -> None:
    """As for a key in a single region."""
    replica.shred()
    assert replica.regions.settle()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


def test_shredding_waits_for_every_domain_key_of_the_time_when_the_primary_learned_of_it(replica: Replica) -> None:
    """The primary may have sent material to modules with the new domain key."""
    replica.shred()
    replica.add_domain_key()
    assert replica.regions.settle()
    replica.drop_domain_key()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)


def test_removing_a_lost_region_from_the_configuration_completes_shredding(replica: Replica) -> None:
    """The receipt names it. If the region returns, shredding waits for it again."""
    regions, others = replica.regions, replica.far.domain.others
    regions.of[NEAR].down = True
    replica.shred()
    regions.restart_replication()
    assert not regions.settle()
    replica.far.domain.others = {}
    regions.restart_replication()
    regions.settle()
    assert replica.far.domain.hosts[1].event_log.find_events("related key given up")
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert replica.describe_shredding()["GivenUpRegion"] == replica.request_receipt_body().given_up == NEAR
    replica.far.domain.others = others
    regions.of[NEAR].down = False
    regions.restart_replication()
    assert regions.settle()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert replica.request_receipt_body().given_up == ""


def test_shredding_imported_material_waits_for_no_region() -> None:
    """Imported material is never sent between regions."""
    regions = Regions()
    key = regions.create_replicated_key(Origin="EXTERNAL", Policy=SHREDDABLE_POLICY)
    import_into(regions, NEAR, key, bytes(32))
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    regions.of[NEAR].down = True
    regions.call_successfully(FAR, SHRED_OPERATION, KeyId=key)
    assert "AwaitedRegion" not in regions.call_successfully(FAR, "Keystead.DescribeShredding", KeyId=key)


def test_a_former_primary_sends_no_material() -> None:
    """It repeats only the news of its successor to a region that has not confirmed it."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, THIRD, Policy=SHREDDABLE_POLICY)
    regions.call_successfully(THIRD, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    regions.of[THIRD].down = True
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert not regions.settle()
    regions.of[THIRD].down, regions.writes.left = False, 1
    assert not regions.settle()
    regions.of[NEAR].down, regions.writes.left = True, float("inf")
    regions.call_successfully(THIRD, SHRED_OPERATION, KeyId=key)
    assert not regions.settle()
    assert "AwaitedRegion" not in regions.call_successfully(THIRD, "Keystead.DescribeShredding", KeyId=key)
    regions.of[NEAR].down = False
    before = {name: len(one.written) for name, one in regions.of.items()}
    regions.restart_replication()
    assert regions.settle()
    assert regions.of[NEAR].written[before[NEAR] :]
    assert THIRD not in find_regions_sent_material(regions, before)


def test_an_unlisted_replica_becomes_primary_after_its_primary_was_shredded() -> None:
    """For some seconds after an offer the primary cannot know whether the replica was created."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(Policy=SHREDDABLE_POLICY)
    for one in (FAR, THIRD):
        regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=one)
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)  # which none of them knows of
    regions.call_successfully(NEAR, SHRED_OPERATION, KeyId=key)
    assert regions.settle()
    assert_related_keys_agree(regions, key)
    assert read_multi_region_configuration(regions, THIRD, key) == ("PRIMARY", THIRD, [FAR])
    assert can_decrypt(regions, FAR, encrypt_in_region(regions, THIRD, key))
    assert "AwaitedRegion" not in regions.call_successfully(NEAR, "Keystead.DescribeShredding", KeyId=key)


def test_a_replayed_message_does_not_confirm_the_shredding(replica: Replica) -> None:
    """The key continues to announce its end."""
    regions = replica.regions
    regions.of[NEAR].down = True
    replica.shred()
    for replication_message in regions.of[NEAR].written:
        answer = apply_message(regions, FAR, replica.key, replication_message)
        assert isinstance(answer, ErrorResponse) or (
            isinstance(answer, ApplyReplicationResponse) and answer.change is None
        )
    regions.of[NEAR].down = False
    assert regions.settle()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)


@pytest.mark.parametrize("ended", [(FAR,), (NEAR, FAR)])
def test_related_keys_have_a_primary_if_the_new_one_is_shredded_before_it_takes_over(ended: tuple[Region, ...]) -> None:
    """They follow the previous primary. If that has ended too, one of them becomes primary."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, THIRD, Policy=SHREDDABLE_POLICY)
    regions.call_successfully(FAR, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    for one in ended:
        regions.call_successfully(one, SHRED_OPERATION, KeyId=key)
    assert regions.settle()
    assert_related_keys_agree(regions, key)


def test_a_replacement_replica_waits_for_confirmation_of_its_own_shredding() -> None:
    """The confirmation for the first replica does not count for the second."""
    replica = Replica()
    regions, key = replica.regions, replica.key
    replica.shred()
    assert regions.settle()
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    regions.of[NEAR].down = True
    replica.shred()
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_PENDING", NEAR, 0)
    regions.of[NEAR].down = False
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    regions.restart_replication()
    assert regions.settle()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


def test_shredding_waits_again_for_a_restored_primary_that_sends_material(replica: Replica) -> None:
    """Its region was restored from a backup, so the shredding is no longer complete."""
    regions, key = replica.regions, replica.key
    backup = asyncio.run(regions.of[NEAR].repository.get_record(KeyId(key)))
    assert backup is not None
    replica.shred()
    assert regions.settle()
    regions.call_successfully(NEAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    regions.of[NEAR].restore_record(KeyId(key), backup)
    regions.wait(0)
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert replica.can_be_opened()
    assert replica.read_shredding_status() == ("SHRED_PENDING", None, 1)
    assert read_multi_region_configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [])
    replica.rotate()
    assert replica.read_shredding_status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


@pytest.mark.parametrize(
    ("region", "operation", "members"),
    [(FAR, SHRED_OPERATION, {}), (NEAR, "UpdatePrimaryRegion", {"PrimaryRegion": FAR})],
)
def test_a_shredding_rule_suspended_by_replicas_restarts_its_notice_period(
    region: Region, operation: str, members: dict[str, str]
) -> None:
    """Its date has long passed when the primary key loses its replica, or becomes one."""
    regions = Regions()
    key = regions.create_replicated_key(Policy=SHREDDABLE_POLICY)
    regions.call_successfully(NEAR, "Keystead.PutShreddingRule", KeyId=key, AgeInDays=30)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    regions.wait(200 * DAY_MS)
    blob = encrypt_in_region(regions, NEAR, key)
    regions.call_successfully(region, operation, KeyId=key, **members)
    assert regions.settle()
    due = regions.call_successfully(NEAR, "Keystead.DescribeShredding", KeyId=key)["DueDate"]
    assert due * 1000 == regions.clock.time + 7 * DAY_MS
    regions.wait(7 * DAY_MS - 1)
    assert can_decrypt(regions, NEAR, blob)
    regions.wait(1)
    assert not can_decrypt(regions, NEAR, blob)
