"""A standby replaces a primary that confirms no commit, but only one that has every acknowledged change."""

import asyncio
import shlex
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from keystead.core.database_health import ServerStatus
from keystead.core.database_takeover import TIMELINES_SKIPPED_ON_PROMOTION, TakeoverVote
from keystead.errors import PeerUnavailable
from keystead.services.database.cluster_records import ClusterStateStore
from keystead.services.database.etcd import EtcdKeyValue
from keystead.services.database.skipped_timelines import PostgresqlTimelinePlaceholders
from keystead.services.database.takeover import (
    MAX_POLLS_WAITING_FOR_FAILOVER,
    POLLS_BEFORE_FENCING,
    TakeoverParticipant,
)

LEADER, SYNC, CONFIG, FAILOVER = (f"/service/keystead/{name}" for name in ("leader", "sync", "config", "failover"))
STRICT_SYNC_CONFIGURATION = {"synchronous_mode": True, "synchronous_mode_strict": True}
POLLS_FOR_TAKEOVER = POLLS_BEFORE_FENCING + 5
LEASES = {"a": 1, "b": 2, "c": 3}


class MemoryEtcd:
    """The keys of etcd at each revision."""

    def __init__(self) -> None:
        self.revisions: list[dict[str, EtcdKeyValue]] = [{}]
        self.before_transaction = lambda: None
        self.can_put = True

    def write(self, key: str, value: object, lease: int = 0) -> None:
        encoded = value if isinstance(value, bytes) else msgspec.json.encode(value)
        self.revisions.append(
            self.revisions[-1] | {key: EtcdKeyValue(key.encode(), encoded, lease, len(self.revisions))}
        )

    def remove(self, key: str) -> None:
        self.revisions.append({name: entry for name, entry in self.revisions[-1].items() if name != key})

    async def read_all(self) -> dict[str, EtcdKeyValue]:
        return self.revisions[-1]

    async def put_if_unchanged(self, revisions: Mapping[str, int], entries: Iterable[EtcdKeyValue]) -> bool:
        self.before_transaction()
        if any(self.revisions[-1].get(key, EtcdKeyValue(b"")).mod_revision != seen for key, seen in revisions.items()):
            return False
        for entry in entries:
            self.write(entry.key.decode(), entry.value, entry.lease)
        return True

    async def put(self, key: str, value: bytes) -> None:
        if not self.can_put:
            raise PeerUnavailable("no majority")
        self.write(key, value)


class Standby:
    """The PostgreSQL, Patroni and agent of a host."""

    def __init__(self, name: str, position: int, etcd: MemoryEtcd, directory: Path) -> None:
        self.position: int | None = position
        self.fields: dict[str, Any] = {}
        self.wal_directory = directory / name / "postgresql" / "pg_wal"
        self.wal_directory.mkdir(parents=True)
        self.timelines = PostgresqlTimelinePlaceholders(directory / name)
        self.can_store_fence = True
        self._arguments = (name, ClusterStateStore(name, etcd), self, self.timelines, Mock())
        self.start_agent(is_fenced=False)

    def start_agent(self, *, is_fenced: bool) -> None:
        self.agent = Mock(is_fenced=is_fenced)
        self.agent = TakeoverParticipant(
            *self._arguments, is_fence_stored=lambda: self.agent.is_fenced and self.can_store_fence
        )

    def run_pre_promote(self) -> list[str]:
        """Run Patroni's script before a promotion, and return the history files."""
        subprocess.run(shlex.split(self.timelines.build_pre_promote_command()), check=True)
        return sorted(path.name for path in self.wal_directory.iterdir())

    @property
    def status(self) -> ServerStatus:
        defaults = {"patroni": {"version": "4.1.5"}, "state": "running", "role": "replica", "timeline": 2}
        defaults |= {"tags": {"nostream": self.agent.is_fenced}, "xlog": {"replayed_location": self.position}}
        return msgspec.convert(defaults | self.fields, ServerStatus)

    async def fetch_status(self) -> ServerStatus:
        return self.status

    async def fetch(self, statement: str) -> list[tuple[int]]:
        return [] if self.position is None else [(self.position,)]


class Cluster:
    """The primary ``a`` holds the leader key on timeline 2 and names no standby. ``b`` is ahead of ``c``."""

    def __init__(self, directory: Path) -> None:
        self.etcd = MemoryEtcd()
        self.hosts = list("abc")
        self.b, self.c = Standby("b", 20, self.etcd, directory), Standby("c", 10, self.etcd, directory)
        self.etcd.write(CONFIG, STRICT_SYNC_CONFIGURATION)
        self.etcd.write(LEADER, b"a", LEASES["a"])
        for name in "bc":
            self.etcd.write(f"/service/keystead/members/{name}", {}, LEASES[name])
        self.write_sync_key(None)

    def write_sync_key(self, standby: str | None) -> None:
        self.etcd.write(SYNC, {"leader": "a", "sync_standby": standby})
        self.etcd.write("/service/keystead/members/a", {"role": "primary", "timeline": 2}, LEASES["a"])

    def poll(self, count: int = POLLS_FOR_TAKEOVER, standbys: Iterable[Standby] = ()) -> str | None:
        """Let the agents of some standbys or of both poll, and return the holder of the leader key."""

        async def run() -> None:
            for _ in range(count):
                for standby in standbys or (self.b, self.c):
                    await standby.agent.poll(self.hosts, {"b": self.b.status, "c": self.c.status}, standby)

        asyncio.run(run())
        leader = self.etcd.revisions[-1].get(LEADER)
        assert leader is None or leader.lease == LEASES[leader.value.decode()]
        return leader and leader.value.decode()

    def list_votes(self) -> list[str]:
        return [key[-1] for key, entry in self.etcd.revisions[-1].items() if "/votes/" in key and entry.value]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


@pytest.mark.parametrize("is_lock_held", [True, False])
def test_the_standby_that_is_furthest_ahead_takes_over(cluster: Cluster, *, is_lock_held: bool) -> None:
    if not is_lock_held:
        cluster.etcd.remove(LEADER)
    assert cluster.poll() == "b"
    assert msgspec.json.decode(cluster.etcd.revisions[-1][SYNC].value) == {"leader": "b", "sync_standby": None}
    assert not any([cluster.b.agent.is_fenced, cluster.c.agent.is_fenced, cluster.list_votes()])


def test_a_later_timeline_counts_more_than_a_later_position(cluster: Cluster) -> None:
    cluster.b.fields = {"timeline": 1}
    assert cluster.poll() == "c"


def test_standbys_first_get_time_to_reconnect(cluster: Cluster) -> None:
    assert cluster.poll(POLLS_BEFORE_FENCING) == "a"
    assert not cluster.b.agent.is_fenced


@pytest.mark.parametrize("is_lock_held", [True, False])
def test_a_named_standby_takes_over_by_itself(cluster: Cluster, *, is_lock_held: bool) -> None:
    """The primary stays by Patroni's failsafe mode, and may keep its lease although it cannot write to etcd."""
    cluster.write_sync_key("b")
    if not is_lock_held:
        cluster.etcd.remove(LEADER)
    assert cluster.poll(standbys=[cluster.b]) == "b"


@pytest.mark.parametrize(
    ("position", "fields"),
    [(20, {}), (20, {"timeline": None}), (5, {"timeline": 3}), (20, {"replication_state": "streaming"})],
    ids=["a later position", "an unknown timeline", "a later timeline", "it still streams"],
)
def test_a_named_standby_that_was_reverted_leaves_the_takeover_to_one_that_is_ahead(
    cluster: Cluster, position: int, fields: dict[str, Any]
) -> None:
    cluster.write_sync_key("c")
    cluster.b.position = position
    cluster.b.fields = fields
    assert cluster.poll(POLLS_BEFORE_FENCING + 1) == "a"
    assert cluster.b.agent.is_fenced
    assert cluster.poll(standbys=[cluster.c]) == "a"
    cluster.b.fields = {"timeline": fields.get("timeline") or 2}
    assert cluster.poll() == "b"


@pytest.mark.parametrize("fields", [{"timeline": 1}, {"state": "starting"}], ids=str)
def test_a_named_standby_does_not_wait_for_a_server_that_cannot_win(cluster: Cluster, fields: dict[str, Any]) -> None:
    cluster.write_sync_key("c")
    cluster.b.fields = fields
    assert cluster.poll(standbys=[cluster.c]) == "c"


def test_a_named_standby_does_not_wait_for_the_demoted_primary(cluster: Cluster) -> None:
    """It is ahead by commits that nobody confirmed, and may be unable to reach etcd."""
    cluster.etcd.write(SYNC, {"leader": "b", "sync_standby": "c"})
    cluster.etcd.remove(LEADER)
    assert cluster.poll(standbys=[cluster.c]) == "c"


def test_a_named_standby_leaves_a_primary_that_names_another_one(cluster: Cluster) -> None:
    cluster.write_sync_key("c")
    cluster.poll(POLLS_BEFORE_FENCING + 1)
    cluster.b.fields = {"replication_state": "streaming"}
    cluster.write_sync_key("b")
    assert cluster.poll() == "a"
    assert not any([cluster.c.agent.is_fenced, cluster.list_votes()])


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"replication_state": "streaming"}, id="streams"),
        pytest.param({"state": "starting"}, id="is starting"),
        pytest.param({"role": "primary"}, id="is a primary"),
        pytest.param({"timeline": None}, id="has an unknown timeline"),
        pytest.param({"tags": {}}, id="has not loaded the fence"),
        pytest.param({"patroni": {"version": "3.0.2"}}, id="ignores the fence"),
    ],
)
def test_nobody_takes_over_while_another_standby_is_not_ready(cluster: Cluster, fields: dict[str, Any]) -> None:
    cluster.c.fields = fields
    assert cluster.poll() == "a"


def test_nobody_takes_over_while_another_standby_can_still_advance(cluster: Cluster) -> None:
    cluster.c.position = None
    assert cluster.poll() == "a"


@pytest.mark.parametrize("hosts", ["", "ab", "abcd"], ids=["unknown hosts", "two hosts", "a silent host"])
def test_nobody_takes_over_without_every_standby(cluster: Cluster, hosts: str) -> None:
    cluster.hosts = list(hosts)
    assert cluster.poll() == "a"


@pytest.mark.parametrize("settings", [{"synchronous_mode_strict": False}, {"synchronous_mode": False}, {"pause": True}])
def test_nobody_takes_over_if_commits_need_no_standby_or_failover_is_paused(cluster: Cluster, settings: dict) -> None:
    cluster.etcd.write(CONFIG, STRICT_SYNC_CONFIGURATION | settings)
    assert cluster.poll() == "a"


@pytest.mark.parametrize("key", [LEADER, SYNC, CONFIG, FAILOVER, "/keystead/takeover/votes/c"])
def test_a_takeover_fails_if_a_record_changes_at_the_last_moment(cluster: Cluster, key: str) -> None:
    assert cluster.poll(POLLS_BEFORE_FENCING + 2) == "a"
    assert cluster.list_votes() == ["b", "c"]
    cluster.etcd.before_transaction = lambda: cluster.etcd.write(key, b"a", LEASES["a"])
    assert cluster.poll(1, [cluster.b]) != "b"


def test_a_vote_counts_only_for_the_sync_key_that_it_saw(cluster: Cluster) -> None:
    cluster.poll(standbys=[cluster.c])
    cluster.write_sync_key(None)
    assert cluster.poll(standbys=[cluster.b]) == "a"


def test_a_standby_streams_again_if_another_one_never_votes(cluster: Cluster) -> None:
    cluster.poll(POLLS_BEFORE_FENCING + MAX_POLLS_WAITING_FOR_FAILOVER, [cluster.b])
    assert cluster.b.agent.is_fenced
    cluster.poll(1, [cluster.b])
    assert not any([cluster.b.agent.is_fenced, cluster.list_votes()])


def test_a_restarted_agent_keeps_the_fence_until_its_vote_is_withdrawn(cluster: Cluster) -> None:
    cluster.poll(standbys=[cluster.c])
    cluster.c.start_agent(is_fenced=True)
    cluster.etcd.can_put = False
    with pytest.raises(PeerUnavailable):
        cluster.poll(1, [cluster.c])
    assert cluster.c.agent.is_fenced
    cluster.etcd.can_put = True
    cluster.poll(1, [cluster.c])
    assert not any([cluster.c.agent.is_fenced, cluster.list_votes()])


def test_the_successor_skips_timelines_that_no_standby_has_seen(cluster: Cluster) -> None:
    placeholders = [f"{3 + number:08X}.history" for number in range(TIMELINES_SKIPPED_ON_PROMOTION)]
    assert cluster.poll() == "b"
    assert not any(cluster.b.wal_directory.iterdir())  # PostgreSQL could not restart with a placeholder
    assert cluster.b.run_pre_promote() == placeholders

    # The server loses power in the middle of its promotion. It must start again, and still skip those timelines.
    cluster.b.fields = {"state": "start failed"}
    cluster.poll(1)
    assert not any(cluster.b.wal_directory.iterdir())
    assert cluster.b.run_pre_promote() == placeholders

    cluster.b.fields = {"role": "primary"}
    cluster.poll(1)
    for name in placeholders:
        (cluster.b.wal_directory / name).unlink()
    assert cluster.b.run_pre_promote() == []


def test_placeholders_replace_no_real_timeline_and_stay_once_one_follows(cluster: Cluster) -> None:
    standby = cluster.b
    for timeline in (2, 4):
        (standby.wal_directory / f"{timeline:08X}.history").write_text("real")
    standby.timelines.prepare_placeholder_files(2, 11)
    standby.run_pre_promote()
    standby.timelines.remove_unused_files()
    is_real = {path.stem[-1]: path.read_text() == "real" for path in standby.wal_directory.iterdir()}
    assert is_real == {"2": True, "3": False, "4": True}


@pytest.mark.parametrize(
    ("key", "value"),
    [(FAILOVER, {"member": "c"}), ("/service/keystead/members/a", {"role": "replica"})],
    ids=["a failover was requested", "the holder of the leader key is being promoted"],
)
def test_nobody_takes_over_while_patroni_changes_the_primary(cluster: Cluster, key: str, value: dict) -> None:
    cluster.etcd.write(key, value)
    assert cluster.poll() == "a"


def test_a_fence_that_a_restart_would_lose_allows_no_vote(cluster: Cluster) -> None:
    cluster.c.can_store_fence = False
    assert cluster.poll() == "a"


def test_a_vote_does_not_count_once_its_server_is_no_longer_fenced(cluster: Cluster) -> None:
    """The agent of an earlier version removes the fence, and leaves the vote."""
    cluster.poll(standbys=[cluster.c])
    cluster.c.fields = {"tags": {}}
    assert cluster.poll(standbys=[cluster.b]) == "a"


def test_a_vote_that_arrives_after_its_withdrawal_is_rejected(cluster: Cluster) -> None:
    records = ClusterStateStore("c", cluster.etcd)
    snapshot = asyncio.run(records.read())
    asyncio.run(records.withdraw_vote())
    asyncio.run(records.cast_vote(snapshot, TakeoverVote(snapshot.state.sync_revision, 2, 10)))
    assert cluster.list_votes() == []


def test_a_position_must_be_the_same_at_two_polls(cluster: Cluster) -> None:
    for position in range(POLLS_FOR_TAKEOVER):
        cluster.c.position = position
        assert cluster.poll(1) == "a"
    assert cluster.list_votes() == ["b"]


@pytest.mark.parametrize(
    ("key", "value", "highest"),
    [
        ("/service/keystead/members/a", {"role": "primary", "timeline": 30}, 30),
        ("/service/keystead/history", [[1, 100, "no target"], [29, 200, "no target", "2026-01-01", "a"]], 30),
        ("/keystead/takeover/timeline", 30, 30),
        ("/service/keystead/history", b"malformed", 2),
    ],
    ids=["the primary promoted itself again", "only the history knows that", "an earlier takeover", "only votes"],
)
def test_no_timeline_is_begun_twice(cluster: Cluster, key: str, value: object, highest: int) -> None:
    cluster.etcd.write(key, value)
    assert cluster.poll() == "b"
    assert (
        int(cluster.etcd.revisions[-1]["/keystead/takeover/timeline"].value)
        == highest + TIMELINES_SKIPPED_ON_PROMOTION + 1
    )
    assert cluster.b.run_pre_promote()[-1] == f"{highest + TIMELINES_SKIPPED_ON_PROMOTION:08X}.history"
