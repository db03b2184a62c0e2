"""Shredding a multi-Region key in one region, whatever the other regions know and whenever they learn of it."""

import asyncio
from dataclasses import dataclass, field
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.change_request import AddDomainKey, DropDomainKey, RetireDomainKey
from keystead.core.keys.receipt import RECEIPT_BODY_CODEC, ShreddingReceiptBody, build_unsigned_shredding_receipt
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.protocols.module_session.messages import ApplyReplicationResponse, ErrorResponse
from keystead.errors import NotShredded
from keystead.identifiers import KeyId, Region
from tests.simulation.test_hostile_replication import apply_message
from tests.simulation.test_interrupted_replication import agree, given_material
from tests.simulation.test_related_keys import ALL, DAY, configuration, decrypts, encrypted, import_into
from tests.simulators.attacker import Attacker
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

SHRED = "Keystead.ShredKey"


@dataclass
class Replica:
    """A replica that its owner may shred, and copies of everything that its region ever had."""

    regions: Regions = field(default_factory=Regions)
    disks: list[dict[str, bytes]] = field(default_factory=list)
    records: list[KeyRecord] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.key = self.regions.replicated(FAR, Policy=SHREDDABLE_POLICY)
        self.regions.done(FAR, "PutKeyPolicy", KeyId=self.key, Policy=SHREDDABLE_POLICY)
        self.far = self.regions.of[FAR]
        self.copy()

    def copy(self) -> None:
        """Copy the disks of the far region's modules, and its key repository."""
        self.disks += [host.disk.snapshot() for host in self.far.domain.hosts]
        self.records.append(self.record())

    def record(self) -> KeyRecord:
        """Return the replica's stored record."""
        record = asyncio.run(self.far.repository.get_record(KeyId(self.key)))
        assert record is not None
        return record

    def shred(self) -> None:
        """Shred the replica."""
        assert self.regions.done(FAR, SHRED, KeyId=self.key)["ShreddingStatus"] == "SHRED_PENDING"

    def add(self) -> None:
        """Add a domain key to the far region, and rewrap the records under the previous one."""
        domain, repository = self.far.domain, self.far.repository
        domain.change(AddDomainKey())
        asyncio.run(repository.allow_writes(domain.state.newest_key_id, 1))
        change = domain.rewrapped(self.record()).change
        assert change is not None
        asyncio.run(
            repository.apply(KeyTransaction((replace(change, replication_pending=True),)))
        )  # as it was: it waits for its primary
        self.copy()

    def drop(self) -> None:
        """Drop the far region's oldest domain key."""
        domain, old = self.far.domain, self.far.domain.state.domain_keys[0].id
        domain.change(RetireDomainKey(old))
        self.regions.wait(domain.state.parameters.retirement_ms)
        offers = domain.offers(old)
        self.copy()
        domain.change(DropDomainKey(old, offers, ()))
        self.regions.wait(0)
        self.copy()

    def rotate(self) -> None:
        """Complete a rotation of the far region's domain key."""
        self.add()
        self.drop()

    def description(self) -> dict[str, Any]:
        """Return the answer to DescribeShredding in the far region."""
        return self.regions.done(FAR, "Keystead.DescribeShredding", KeyId=self.key)

    def status(self) -> tuple[str, str | None, int]:
        """Return the status, the region that it waits for, and the number of domain keys still to be dropped."""
        response = self.description()
        return response["ShreddingStatus"], response.get("AwaitedRegion"), len(response["AwaitedDomainKeys"])

    def receipt(self) -> ShreddingReceiptBody:
        """Return the receipt body that a member of the far region signs."""
        domain = self.far.domain
        return RECEIPT_BODY_CODEC.decode(
            build_unsigned_shredding_receipt(self.far.opened(self.key), domain.state, domain.hash)
        )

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
    assert replica.status() == ("SHRED_PENDING", NEAR, 0)
    assert not replica.can_be_opened()
    with pytest.raises(NotShredded, match=f"{NEAR} has not acknowledged"):
        replica.receipt()
    regions.of[NEAR].down = False
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=replica.key)
    assert regions.settle()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    assert replica.can_be_opened()
    with pytest.raises(NotShredded, match="has not been destroyed"):
        replica.receipt()
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()
    assert len(replica.receipt().materials[0].domain_keys) == 2
    assert replica.can_be_opened(replica.disks[-1 - 2 * len(replica.far.domain.hosts)])  # the attempt is a real one


def test_one_rotation_completes_shredding_if_all_regions_know_before_the_drop(replica: Replica) -> None:
    """As for a key in a single region."""
    replica.shred()
    assert replica.regions.settle()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


def test_shredding_waits_for_every_domain_key_of_the_time_when_the_primary_learned_of_it(replica: Replica) -> None:
    """The primary may have sent material to modules with the new domain key."""
    replica.shred()
    replica.add()
    assert replica.regions.settle()
    replica.drop()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)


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
    assert replica.far.domain.hosts[1].event_log.events("related key given up")
    assert replica.status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert replica.description()["GivenUpRegion"] == replica.receipt().given_up == NEAR
    replica.far.domain.others = others
    regions.of[NEAR].down = False
    regions.restart_replication()
    assert regions.settle()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert replica.receipt().given_up == ""


def test_shredding_imported_material_waits_for_no_region() -> None:
    """Imported material is never sent between regions."""
    regions = Regions()
    key = regions.replicated(Origin="EXTERNAL", Policy=SHREDDABLE_POLICY)
    import_into(regions, NEAR, key, bytes(32))
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    regions.of[NEAR].down = True
    regions.done(FAR, SHRED, KeyId=key)
    assert "AwaitedRegion" not in regions.done(FAR, "Keystead.DescribeShredding", KeyId=key)


def test_a_former_primary_sends_no_material() -> None:
    """It repeats only the news of its successor to a region that has not confirmed it."""
    regions = Regions(ALL)
    key = regions.replicated(FAR, THIRD, Policy=SHREDDABLE_POLICY)
    regions.done(THIRD, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    regions.of[THIRD].down = True
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert not regions.settle()
    regions.of[THIRD].down, regions.writes.left = False, 1
    assert not regions.settle()
    regions.of[NEAR].down, regions.writes.left = True, float("inf")
    regions.done(THIRD, SHRED, KeyId=key)
    assert not regions.settle()
    assert "AwaitedRegion" not in regions.done(THIRD, "Keystead.DescribeShredding", KeyId=key)
    regions.of[NEAR].down = False
    before = {name: len(one.written) for name, one in regions.of.items()}
    regions.restart_replication()
    assert regions.settle()
    assert regions.of[NEAR].written[before[NEAR] :]
    assert THIRD not in given_material(regions, before)


def test_an_unlisted_replica_becomes_primary_after_its_primary_was_shredded() -> None:
    """For some seconds after an offer the primary cannot know whether the replica was created."""
    regions = Regions(ALL)
    key = regions.replicated(Policy=SHREDDABLE_POLICY)
    for one in (FAR, THIRD):
        regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=one)
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)  # which none of them knows of
    regions.done(NEAR, SHRED, KeyId=key)
    assert regions.settle()
    agree(regions, key)
    assert configuration(regions, THIRD, key) == ("PRIMARY", THIRD, [FAR])
    assert decrypts(regions, FAR, encrypted(regions, THIRD, key))
    assert "AwaitedRegion" not in regions.done(NEAR, "Keystead.DescribeShredding", KeyId=key)


def test_a_replayed_message_does_not_confirm_the_end(replica: Replica) -> None:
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
    assert replica.status() == ("SHRED_PENDING", None, 1)


@pytest.mark.parametrize("ended", [(FAR,), (NEAR, FAR)])
def test_related_keys_have_a_primary_after_the_new_one_ended_unaware(ended: tuple[Region, ...]) -> None:
    """They follow the previous primary. If that has ended too, one of them becomes primary."""
    regions = Regions(ALL)
    key = regions.replicated(FAR, THIRD, Policy=SHREDDABLE_POLICY)
    regions.done(FAR, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    regions.done(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    for one in ended:
        regions.done(one, SHRED, KeyId=key)
    assert regions.settle()
    agree(regions, key)


def test_a_replacement_replica_waits_for_confirmation_of_its_own_end() -> None:
    """The confirmation for the first replica does not count for the second."""
    replica = Replica()
    regions, key = replica.regions, replica.key
    replica.shred()
    assert regions.settle()
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    regions.of[NEAR].down = True
    replica.shred()
    replica.rotate()
    assert replica.status() == ("SHRED_PENDING", NEAR, 0)
    regions.of[NEAR].down = False
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    regions.restart_replication()
    assert regions.settle()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


def test_shredding_waits_again_for_a_restored_primary_that_sends_material(replica: Replica) -> None:
    """Its region was restored from a backup, so the shredding is no longer complete."""
    regions, key = replica.regions, replica.key
    backup = asyncio.run(regions.of[NEAR].repository.get_record(KeyId(key)))
    assert backup is not None
    replica.shred()
    assert regions.settle()
    regions.done(NEAR, "EnableKeyRotation", KeyId=key)
    assert regions.settle()
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    regions.of[NEAR].set_back(KeyId(key), backup)
    regions.wait(0)
    regions.done(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    assert replica.can_be_opened()
    assert replica.status() == ("SHRED_PENDING", None, 1)
    assert configuration(regions, NEAR, key) == ("PRIMARY", NEAR, [])
    replica.rotate()
    assert replica.status() == ("SHRED_COMPLETE", None, 0)
    assert not replica.can_be_opened()


@pytest.mark.parametrize(
    ("region", "operation", "members"), [(FAR, SHRED, {}), (NEAR, "UpdatePrimaryRegion", {"PrimaryRegion": FAR})]
)
def test_a_rule_that_replicas_suspended_gives_its_notice_again(
    region: Region, operation: str, members: dict[str, str]
) -> None:
    """Its date has long passed when the primary key loses its replica, or becomes one."""
    regions = Regions()
    key = regions.replicated(Policy=SHREDDABLE_POLICY)
    regions.done(NEAR, "Keystead.PutShreddingRule", KeyId=key, AgeInDays=30)
    regions.done(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY)
    assert regions.settle()
    regions.wait(200 * DAY)
    blob = encrypted(regions, NEAR, key)
    regions.done(region, operation, KeyId=key, **members)
    assert regions.settle()
    due = regions.done(NEAR, "Keystead.DescribeShredding", KeyId=key)["DueDate"]
    assert due * 1000 == regions.clock.time + 7 * DAY
    regions.wait(7 * DAY - 1)
    assert decrypts(regions, NEAR, blob)
    regions.wait(1)
    assert not decrypts(regions, NEAR, blob)
