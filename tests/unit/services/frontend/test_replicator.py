"""The replicator runs as soon as a key changes, retries failures, and reports each of them."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session.messages import (
    ApplyReplicationResponse,
    PendingReplicationResponse,
    ReplicationMessagesResponse,
    Request,
    Response,
    WriteReplication,
)
from keystead.errors import RepositoryUnavailable
from keystead.identifiers import Region
from keystead.services.frontend.replicator import MAX_REPLICATION_ROUNDS, RETRY_INTERVAL_SECONDS, Replicator
from tests.simulators.loop import simulate
from tests.simulators.regions import FAR, NEAR, Regions


def test_replication_messages_are_sent_automatically_and_wait_for_a_region_that_is_down() -> None:
    """A change is carried at once; what a start finds undone, or could not be reached, when that is possible."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    near, far = regions.of[NEAR], regions.of[FAR]
    far.down = True
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    complaints: list[str] = []
    versions: list[int] = []

    async def scenario() -> None:
        running = asyncio.create_task(Replicator(regions.access, complaints.append).run())
        await asyncio.sleep(5 * RETRY_INTERVAL_SECONDS)
        versions.append(len((await near.open_key_async(key)).metadata.versions))
        far.down = False
        await asyncio.sleep(3 * RETRY_INTERVAL_SECONDS)
        versions.append(len((await far.open_key_async(key)).metadata.versions))
        running.cancel()

    simulate(scenario, 1)
    assert versions == [1, 2]
    assert complaints[:2] == ["PeerUnavailable: the region is down"] * 2


@pytest.mark.parametrize("down", [False, True])
def test_the_primary_key_lists_a_replica_as_soon_as_it_is_made(*, down: bool) -> None:
    """The client is answered then, and soon in any case if the regions do not reach each other."""
    regions = Regions()
    key = regions.create_replicated_key()
    regions.waits_for_replication = True
    listed: list[str] = []

    async def scenario() -> None:
        running = asyncio.create_task(regions.replicator.run())
        regions.of[NEAR].control_is_down = down
        made = await regions.call_async(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
        assert made.content["ReplicaKeyMetadata"]["KeyState"] == "Creating"
        told = await regions.call_async(NEAR, "DescribeKey", KeyId=key)
        listed.extend(one["Region"] for one in told.content["KeyMetadata"]["MultiRegionConfiguration"]["ReplicaKeys"])
        running.cancel()

    simulate(scenario, 1)
    assert listed == ([] if down else [FAR])


class CompromisedModules:
    """Modules with the same answer to every replication message."""

    def __init__(self, answer: Response, reader: Region = FAR) -> None:
        self.answer = answer
        self.reader = reader
        self.asked = 0

    async def send_admin_request(self, request: Request) -> Response:
        """Always return a replication message."""
        self.asked += 1
        assert self.asked < 10 * MAX_REPLICATION_ROUNDS**2, "it goes on for ever"
        return (
            ReplicationMessagesResponse(None, {self.reader: b"a letter"})
            if isinstance(request, WriteReplication)
            else self.answer
        )

    def broadcast_committed_metadata(self, heads: object) -> None:
        """Hear of what was written."""


def make_regions_with_modules(captured: CompromisedModules) -> Regions:
    """Return regions with a key that has something to tell, and these modules."""
    regions = Regions()
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=regions.create_replicated_key(FAR))
    regions.access |= {name: replace(access, modules=captured) for name, access in regions.access.items()}
    return regions


@pytest.mark.parametrize(
    "answer", [ApplyReplicationResponse(None, b"another letter"), ApplyReplicationResponse(KeyTransaction(()), b"")]
)
def test_modules_that_are_never_done_keep_no_other_key_waiting(answer: ApplyReplicationResponse) -> None:
    """Their key is due again later, like one of a region that is down."""
    assert not make_regions_with_modules(CompromisedModules(answer)).settle()


def test_a_replication_message_for_an_unknown_region_is_reported() -> None:
    """The key is due again, as that region may be configured later."""
    regions = make_regions_with_modules(CompromisedModules(ApplyReplicationResponse(None, b""), Region("us-east-1")))
    assert not regions.settle()
    assert set(regions.complaints) == {"PeerUnavailable: no modules are configured for region us-east-1"}


@pytest.mark.parametrize(
    "answer",
    [PendingReplicationResponse(()), ApplyReplicationResponse(None, b"")],
    ids=["too little", "something else"],
)
def test_a_failed_query_for_keys_to_replicate_is_retried(answer: Response) -> None:
    """An interrupted replication is still due."""
    complaints: list[str] = []
    replicator = Replicator(make_regions_with_modules(CompromisedModules(answer)).access, complaints.append)
    assert not asyncio.run(replicator.queue_keys_with_unreplicated_changes())
    assert complaints == ["FormatError: unexpected response from the module to FindPendingReplication"]


@pytest.mark.parametrize("region", [NEAR, FAR])
def test_a_record_that_a_failover_could_discard_is_neither_sent_nor_acknowledged(region, monkeypatch):
    """The regions could otherwise end up with different material under the same version number."""

    async def fail_to_commit(*_):
        raise RepositoryUnavailable("the standby does not respond")

    regions = Regions()
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)

    def count_versions():
        return [len(asyncio.run(regions.of[name].open_key_async(key)).metadata.versions) for name in (NEAR, FAR)]

    with monkeypatch.context() as patch:
        patch.setattr(regions.access[region].reader, "get_durable_record", fail_to_commit)
        assert not regions.settle()
        assert count_versions() == [1, 1]
    assert regions.settle()
    assert count_versions() == [2, 2]


def test_a_rotation_that_waits_for_a_lost_replica_is_reported_until_the_key_is_disabled():
    """No exchange fails if a restored region lacks the replica, so only the module can tell."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    far = regions.of[FAR].repository
    asyncio.run(far.remove(key, asyncio.run(far.get_record(key)).head))
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)

    def poll_after(minutes):
        regions.wait(minutes * 60_000)
        regions.restart_replication()
        assert regions.settle()
        events = [json.loads(line) for host in regions.of[NEAR].domain.hosts for line in host.event_log.lines]
        return [(event["key"], event["regions"]) for event in events if event["event"] == "rotation not replicated"]

    assert poll_after(0) == []
    assert poll_after(2) == [(key, FAR)]
    assert len(poll_after(20)) == 2
    regions.call_successfully(NEAR, "DisableKey", KeyId=key)
    assert len(poll_after(20)) == 2
