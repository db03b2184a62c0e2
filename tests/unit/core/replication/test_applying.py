"""How replication messages change a key."""

from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.keys.metadata import DAY_MS, KeyMetadata, MultiRegionState
from keystead.core.keys.record import KeyRecord, KeyTransaction, VerifiedKeyRecord
from keystead.core.replication.applying import (
    apply_replication_message,
    build_postponed_change_to_primary_key,
    give_up_notifying_primary_of_deletion,
    has_pending_replication,
)
from keystead.core.replication.message import MessageContents, RegionAddress
from keystead.core.replication.shared import get_shared_properties
from keystead.errors import RecordError
from keystead.identifiers import Region
from tests.simulators.operations import OTHER_ACCOUNT, REGION, SimulatedService
from tests.simulators.vault import SimulatedVault

FAR, THIRD = Region("us-west-2"), Region("ap-south-1")
PRIMARY = MultiRegionState(primary=REGION, replicas=(FAR,), offered=(THIRD,), edition=2, unacknowledged=(FAR,))
REPLICA = MultiRegionState(primary=FAR, replicas=(REGION, THIRD), edition=2, unacknowledged=(THIRD, FAR))
PENDING_DELETION_FIELDS: dict[str, object] = {"state": "PendingDeletion", "deletion": 7}
NEWEST_DOMAIN_KEY = SimulatedVault().newest_domain_key


@pytest.fixture(scope="module")
def service() -> SimulatedService:
    """A service in memory."""
    return SimulatedService()


def make_multi_region_key(service: SimulatedService, knows: MultiRegionState, **fields: object) -> VerifiedKeyRecord:
    """Return a multi-Region key with this state of its related keys, and other metadata fields."""
    key = service.open(service.records[service.create(multi_region=True)])
    return replace(key, metadata=replace(key.metadata, multi_region=knows, **fields))


def get_metadata_after_message(service: SimulatedService, key: VerifiedKeyRecord, told: MessageContents) -> KeyMetadata:
    """Return the key's metadata after a message."""
    return get_metadata_after_change(
        service, key, apply_replication_message(service.vault, key, told, {}, service.clock)
    )


def get_metadata_after_change(
    service: SimulatedService, key: VerifiedKeyRecord, change: KeyTransaction | None
) -> KeyMetadata:
    """Return the key's metadata after a change, if there is one."""
    return key.metadata if change is None else service.open(KeyRecord(change.keys[0].head, {}, {})).metadata


def make_replication_message(
    key: VerifiedKeyRecord, sender: Region = FAR, *, ended: bool = False, **said: Any
) -> MessageContents:
    """Return a message with the key's own shared properties, except for those in ``said``."""
    common = get_shared_properties(key.metadata)
    assert common is not None
    return MessageContents(
        sender=RegionAddress(sender, bytes(32)),
        author=bytes(16),
        addressee=RegionAddress(REGION, bytes(32)),
        account=key.metadata.account,
        key_id=key.metadata.key_id,
        shared=replace(common, **said),
        ended=ended,
    )


def test_a_message_about_another_key_is_refused(service: SimulatedService) -> None:
    """The front end chooses which record it submits with a message."""
    key, other = make_multi_region_key(service, PRIMARY), make_multi_region_key(service, PRIMARY)
    single = service.open(service.records[service.create()])
    told = make_replication_message(key)
    for shown, about in (
        (other, told),
        (key, replace(told, account=OTHER_ACCOUNT)),
        (single, replace(told, key_id=single.metadata.key_id)),
    ):
        with pytest.raises(RecordError, match="the replication message is about another key"):
            apply_replication_message(service.vault, shown, about, {}, service.clock)


@pytest.mark.parametrize(
    ("knows", "sender", "said", "changed"),
    [
        (PRIMARY, FAR, {}, {"unacknowledged": ()}),
        (PRIMARY, FAR, {"edition": 1}, {}),
        (PRIMARY, FAR, {"edition": 3}, {}),
        (PRIMARY, FAR, {"former": (REGION,)}, {"unacknowledged": ()}),
        (PRIMARY, THIRD, {}, {"replicas": (THIRD, FAR), "offered": (), "edition": 3, "unacknowledged": (THIRD, FAR)}),
        (
            PRIMARY,
            THIRD,
            {"ended": True},
            {"offered": (), "former": (THIRD,), "edition": 3, "unacknowledged": (THIRD, FAR)},
        ),
        (REPLICA, THIRD, {}, {"unacknowledged": (FAR,)}),
        (REPLICA, THIRD, {"edition": 1}, {}),
        (REPLICA, THIRD, {"edition": 3}, {"unacknowledged": (FAR,)}),
        (REPLICA, FAR, {}, {"unacknowledged": (THIRD,)}),
        (REPLICA, FAR, {"primary": THIRD}, {}),
        (REPLICA, FAR, {"ended": True}, {"unacknowledged": (THIRD,)}),
        (REPLICA, THIRD, {"ended": True, "primary": REGION}, {"unacknowledged": (FAR,)}),
        (
            replace(REPLICA, replicas=(REGION,), unacknowledged=(FAR,)),
            FAR,
            {"ended": True, "primary": REGION},
            {"primary": REGION, "replicas": (), "former": (FAR,), "edition": 3, "unacknowledged": ()},
        ),
    ],
    ids=[
        "a replica acknowledges the edition",
        "a replica has an older edition",
        "the primary was rolled back",
        "a replica acknowledges the end of the primary",
        "a replica was created",
        "a replica was created, and has ended",
        "another replica acknowledges",
        "another replica was rolled back",
        "another replica has a later edition",
        "the primary acknowledges",
        "the new primary does not know its role",
        "the primary has ended",
        "another replica has ended",
        "the new primary ended before it knew its role",
    ],
)
def test_messages_acknowledge_editions_and_report_replicas(
    service: SimulatedService, knows: MultiRegionState, sender: Region, said: dict[str, Any], changed: dict[str, object]
) -> None:
    """They update which regions are unacknowledged, and which have a replica."""
    key = make_multi_region_key(service, knows)
    assert get_metadata_after_message(
        service, key, make_replication_message(key, sender, **said)
    ).multi_region == replace(knows, **changed)


@pytest.mark.parametrize(
    ("shredded", "said", "changed"),
    [
        (0, {}, {"edition": 3, "unacknowledged": (THIRD,)}),
        (0, {"primary": THIRD}, {"primary": THIRD, "unacknowledged": (THIRD,)}),
        (0, {"ended": True}, {"unacknowledged": (THIRD,)}),
        (0, {"replicas": (THIRD,)}, {"replicas": (THIRD,)}),
        (0, {"primary": REGION, "replicas": (THIRD, FAR)}, {"primary": REGION, "replicas": (THIRD, FAR), "edition": 4}),
        (7, {}, {"edition": 3}),
        (
            7,
            {"former": (REGION,)},
            {"former": (REGION,), "edition": 3, "unacknowledged": (THIRD,), "sent_until": NEWEST_DOMAIN_KEY},
        ),
        (7, {"primary": THIRD}, {"primary": THIRD, "unacknowledged": (THIRD,)}),
        (7, {"primary": REGION, "replicas": (THIRD, FAR)}, {"replicas": (THIRD, FAR), "edition": 3}),
    ],
    ids=[
        "shared properties",
        "another primary",
        "the end of the primary",
        "a list without this replica",
        "this key as the primary",
        "an ended replica, not acknowledged",
        "an ended replica, acknowledged",
        "an ended replica, another primary",
        "an ended replica as the primary",
    ],
)
def test_a_replica_adopts_the_edition_of_its_primary(
    service: SimulatedService, shredded: int, said: dict[str, Any], changed: dict[str, object]
) -> None:
    """It stays an edition behind if another key has to send the rest."""
    key = make_multi_region_key(service, REPLICA, shredded=shredded)
    metadata = get_metadata_after_message(
        service, key, make_replication_message(key, edition=3, rotation_period=90, rotation_due=7, **said)
    )
    assert metadata.multi_region == replace(REPLICA, **changed)
    assert metadata.rotation_period == (90 if "edition" in changed and not shredded else 0)


@pytest.mark.parametrize(
    ("knows", "before", "state"),
    [
        (PRIMARY, {}, "Enabled"),
        (PRIMARY, PENDING_DELETION_FIELDS, "PendingReplicaDeletion"),
        (replace(PRIMARY, replicas=()), PENDING_DELETION_FIELDS, "PendingDeletion"),
        (REPLICA, PENDING_DELETION_FIELDS, "PendingDeletion"),
    ],
    ids=["not to be deleted", "a primary", "a primary without replicas", "a replica"],
)
def test_only_the_deletion_of_a_primary_waits_for_replicas(
    service: SimulatedService, knows: MultiRegionState, before: dict[str, object], state: str
) -> None:
    """A replica is deleted on its date, whatever related keys exist."""
    key = make_multi_region_key(service, knows, **before)
    assert get_metadata_after_message(service, key, make_replication_message(key)).state == state


SYNCHRONIZED_PRIMARY = replace(PRIMARY, offered=(), unacknowledged=())
NEXT_STEPS: dict[str, tuple[MultiRegionState, dict[str, object], dict[str, object]]] = {
    "the last replica is deleted": (
        replace(SYNCHRONIZED_PRIMARY, replicas=()),
        {"state": "PendingReplicaDeletion", "deletion_window": 7},
        {"state": "PendingDeletion", "deletion": 7 * DAY_MS + 1},
    ),
    "the primary ended before its replica": (
        SYNCHRONIZED_PRIMARY,
        {"shredded": 7},
        {
            "multi_region": replace(
                SYNCHRONIZED_PRIMARY, primary=FAR, replicas=(), former=(REGION,), edition=3, unacknowledged=(FAR,)
            )
        },
    ),
    "a deletion waits for a replica": (SYNCHRONIZED_PRIMARY, {"state": "PendingReplicaDeletion"}, {}),
    "the primary ended after its replicas": (replace(SYNCHRONIZED_PRIMARY, replicas=()), {"shredded": 7}, {}),
    "nothing is pending": (SYNCHRONIZED_PRIMARY, {}, {}),
}


@pytest.mark.parametrize(("knows", "before", "changed"), NEXT_STEPS.values(), ids=NEXT_STEPS)
def test_a_primary_takes_its_next_step_once_replicas_allow_it(
    service: SimulatedService, knows: MultiRegionState, before: dict[str, object], changed: dict[str, object]
) -> None:
    """``has_pending_replication`` reports the key then."""
    key = make_multi_region_key(service, knows, **before)
    assert has_pending_replication(key.metadata) is bool(changed)
    metadata = get_metadata_after_change(service, key, build_postponed_change_to_primary_key(service.vault, key, 1))
    assert {name: getattr(metadata, name) for name in changed} == changed
    assert (metadata is key.metadata) is not bool(changed)


def test_an_excluded_primary_is_given_up_once(service: SimulatedService) -> None:
    """Only if its domain is excluded. Later domain keys are not awaited again."""
    ended = make_multi_region_key(service, REPLICA, shredded=7)
    assert give_up_notifying_primary_of_deletion(service.vault, ended, lambda _: False) is None
    assert give_up_notifying_primary_of_deletion(service.vault, ended, lambda region: region == FAR) is not None
    again = replace(ended, metadata=replace(ended.metadata, multi_region=replace(REPLICA, sent_until=bytes(16))))
    assert give_up_notifying_primary_of_deletion(service.vault, again, lambda _: True) is None
