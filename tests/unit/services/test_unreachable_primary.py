"""A primary that no standby can connect to hands over, but only to a standby that has every acknowledged change."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from keystead.core.database_health import ServerStatus, choose_successor
from keystead.core.protocols.introductions import Introduction
from keystead.services.database import unreachable_primary
from keystead.services.database.unreachable_primary import UnreachablePrimaryGuard
from tests.simulators.database_hosts import SimulatedHost


def make_status(**fields: Any) -> ServerStatus:
    defaults = {"patroni": {"version": "4.1.5"}, "state": "running", "role": "replica", "timeline": 2}
    return msgspec.convert(defaults | fields, ServerStatus)


def make_standby(position: int, **fields: Any) -> ServerStatus:
    return make_status(xlog={"replayed_location": position}, **fields)


STREAMING = [{"application_name": "b", "state": "streaming", "sync_state": "sync"}]
STALLED = {"a": make_status(role="primary"), "b": make_standby(20), "c": make_standby(10)}
HEALTHY = STALLED | {"a": make_status(role="primary", replication=STREAMING), "b": make_standby(20, sync_standby=True)}


@pytest.mark.parametrize(
    ("changes", "successor"),
    [
        pytest.param({}, "b", id="furthest ahead"),
        pytest.param({"c": make_status(xlog={"replayed_location": 10, "received_location": 30})}, "c", id="received"),
        pytest.param({"c": make_standby(30, timeline=1)}, "b", id="ahead on an abandoned timeline"),
        pytest.param({"a": make_status(role="primary", timeline=3)}, None, id="none on the primary's timeline"),
        pytest.param({"a": HEALTHY["a"]}, None, id="a standby is connected"),
        pytest.param({"a": make_standby(30)}, None, id="not the primary"),
        pytest.param({"b": HEALTHY["b"]}, None, id="etcd names a synchronous standby"),
        pytest.param({"c": make_standby(10, state="starting")}, None, id="a standby is starting"),
        pytest.param({"c": make_standby(10, timeline=None)}, None, id="unknown timeline"),
        pytest.param({"c": make_status()}, None, id="unknown position"),
        pytest.param({"c": make_standby(10, role="primary")}, None, id="another primary"),
    ],
)
def test_the_successor_is_known_to_be_furthest_ahead(changes: dict[str, ServerStatus], successor: str | None) -> None:
    assert choose_successor("a", "abc", STALLED | changes) == successor


def test_there_is_no_successor_while_a_host_is_silent_or_with_two_hosts() -> None:
    assert choose_successor("a", "abcd", STALLED) is None
    assert choose_successor("a", "ab", STALLED) is None


class Cluster:
    """Servers that are healthy at the first poll, and stalled from then on."""

    def __init__(self) -> None:
        self.hosts = [SimulatedHost(name).introduction for name in "abc"]
        self.statuses = dict(STALLED)
        self.first_statuses, self.first_hosts = HEALTHY, self.hosts
        self.fence_works = True
        self.while_fencing: Callable[[], object] = lambda: None
        self.failovers: list[str] = []
        self._polls = 0
        self._guard = UnreachablePrimaryGuard("a", self, self, Mock())

    def run(self) -> list[str]:
        """Return the successors after enough polls for a handover."""
        with pytest.raises(EOFError):
            asyncio.run(self._guard.run(self._list_hosts, self._get_statuses, self))
        assert not self._guard.is_fencing
        return self.failovers

    def _list_hosts(self) -> Sequence[Introduction]:
        self._polls += 1
        if self._polls > 2 * unreachable_primary.POLLS_BEFORE_FENCING:
            raise EOFError
        return self.first_hosts if self._polls == 1 else self.hosts

    def _get_statuses(self) -> dict[str, ServerStatus]:
        return self.first_statuses if self._polls == 1 else self.statuses

    async def fetch(self, statement: str) -> list[tuple[bool]]:
        self.while_fencing()
        return [(self._guard.is_fencing and self.fence_works,)]

    async def fetch_statuses(self, hosts: Sequence[Introduction]) -> dict[str, ServerStatus]:
        assert self._guard.is_fencing
        return self.statuses

    async def fail_over(self, successor: str) -> None:
        self.failovers.append(successor)
        self.statuses["a"] = make_standby(30)


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr(unreachable_primary, "POLL_INTERVAL_SECONDS", 0)
    return Cluster()


def test_a_stalled_primary_hands_over_once(cluster: Cluster) -> None:
    assert cluster.run() == ["b"]


def test_the_successor_is_chosen_after_the_fence_holds(cluster: Cluster) -> None:
    """Until then, another standby can connect and confirm commits."""
    cluster.while_fencing = lambda: cluster.statuses.update(c=make_standby(25))
    assert cluster.run() == ["c"]


def test_a_primary_stays_if_the_fence_does_not_hold(cluster: Cluster) -> None:
    cluster.fence_works = False
    assert cluster.run() == []


def test_a_primary_stays_if_a_host_has_left_since_changes_were_replicated(cluster: Cluster) -> None:
    cluster.first_hosts = [*cluster.hosts, SimulatedHost("d").introduction]
    assert cluster.run() == []


def test_a_primary_stays_if_its_agent_has_never_seen_a_synchronous_standby(cluster: Cluster) -> None:
    cluster.first_statuses = STALLED
    assert cluster.run() == []
