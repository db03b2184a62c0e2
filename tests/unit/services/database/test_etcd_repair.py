"""etcd gets a new leader when other hosts cannot work with the current one. ``tests/hosts`` shows that this helps."""

import asyncio
from unittest.mock import AsyncMock, Mock, patch

import pytest

from keystead.core.database_hosts import EtcdMember, format_member_name, format_member_url
from keystead.errors import PeerUnavailable
from keystead.services.database.etcd import EtcdKeyValue
from keystead.services.database.etcd_repair import MAX_POLLS_WITHOUT_RENEWAL, POLLS_BEFORE_TRANSFER, EtcdRepairer
from tests.simulators.database_hosts import SimulatedHost

HOSTS = [SimulatedHost(name).introduction for name in "abc"]
MEMBERS = [
    EtcdMember(number, format_member_name(host), format_member_url(host), is_learner=False)
    for number, host in enumerate(HOSTS)
]


class AgentOfHostA:
    def __init__(self, *, is_leader: bool = True) -> None:
        self._etcd = AsyncMock()
        self._etcd.is_leader.return_value = is_leader
        self._etcd.list_members.return_value = MEMBERS
        self._monitor = Mock()
        self._repairer = EtcdRepairer("a", self._etcd, self._monitor, Mock())
        self.set_leases(existing="abc", renewed="abc")

    def set_leases(self, existing: str, renewed: str, *, has_primary: bool = True) -> None:
        keys = {f"/service/keystead/members/{name}": ord(name) for name in existing}
        if has_primary:
            keys["/service/keystead/leader"] = ord("a")
        self._etcd.read_all.return_value = {key: EtcdKeyValue(key.encode(), lease=lease) for key, lease in keys.items()}
        self._etcd.is_lease_renewed.side_effect = lambda lease, _seconds: chr(lease) in renewed

    def poll(self, agents: str, patronis: str, count: int = 2 * POLLS_BEFORE_TRANSFER) -> list[EtcdMember]:
        """Poll while the agents and Patronis of these hosts respond, and return all successors so far."""
        self._monitor.disks = dict.fromkeys(agents)
        self._monitor.statuses = dict.fromkeys(patronis)
        for _ in range(count):
            asyncio.run(self._repairer.poll(HOSTS))
        return [call.args[0] for call in self._etcd.transfer_leadership.call_args_list]


def test_the_leader_hands_over_to_a_working_member_once_for_each_time_that_a_host_is_stuck() -> None:
    agent = AgentOfHostA()
    assert agent.poll("abc", "ac", POLLS_BEFORE_TRANSFER - 1) == []
    assert agent.poll("abc", "ac") == [MEMBERS[2]]
    assert agent.poll("abc", "abc") == [MEMBERS[2]]
    assert agent.poll("abc", "ac") == [MEMBERS[2], MEMBERS[2]]


@pytest.mark.parametrize(
    ("agents", "patronis", "is_leader"),
    [("ac", "ac", True), ("abc", "a", True), ("abc", "bc", True), ("abc", "ac", False)],
    ids=["the host is off", "no other member works", "this host is the stuck one", "another member leads"],
)
def test_the_leader_stays_if_a_transfer_cannot_help(agents: str, patronis: str, *, is_leader: bool) -> None:
    assert AgentOfHostA(is_leader=is_leader).poll(agents, patronis) == []


@pytest.mark.parametrize("existing", ["abc", "a"], ids=["overdue", "expired"])
@pytest.mark.parametrize(("running", "successor"), [("abc", 1), ("ac", 2)])
def test_the_leader_hands_over_if_no_other_host_renews_its_lease(existing: str, running: str, successor: int) -> None:
    agent = AgentOfHostA()
    agent.set_leases(existing, renewed="a")
    assert agent.poll(running, running, MAX_POLLS_WITHOUT_RENEWAL - 1) == []
    assert agent.poll(running, running, 1) == [MEMBERS[successor]]


def test_without_a_primary_the_leader_hands_over_as_long_as_a_host_is_silent() -> None:
    agent = AgentOfHostA()
    agent.set_leases("ac", renewed="ac", has_primary=False)
    assert agent.poll("ac", "ac", POLLS_BEFORE_TRANSFER - 1) == []
    assert agent.poll("ac", "ac", POLLS_BEFORE_TRANSFER) == [MEMBERS[2]]
    assert agent.poll("ac", "ac", 1) == [MEMBERS[2], MEMBERS[2]]
    assert agent.poll("abc", "abc") == [MEMBERS[2], MEMBERS[2]]


def test_late_renewals_do_not_add_up() -> None:
    agent = AgentOfHostA()
    for renewed in ("a", "ab", "a"):
        agent.set_leases("abc", renewed)
        assert agent.poll("abc", "abc", MAX_POLLS_WITHOUT_RENEWAL - 1) == []


@pytest.mark.parametrize(
    ("running", "renewed", "is_leader"),
    [("abc", "ac", True), ("a", "a", True), ("abc", "a", False)],
    ids=["one host is cut off", "the other hosts are off", "another member leads"],
)
def test_missing_renewals_alone_move_no_leader(running: str, renewed: str, *, is_leader: bool) -> None:
    agent = AgentOfHostA(is_leader=is_leader)
    agent.set_leases("abc", renewed)
    assert agent.poll(running, running) == []


def test_failing_polls_are_logged() -> None:
    etcd = AsyncMock(**{"is_leader.side_effect": [PeerUnavailable("no etcd"), asyncio.CancelledError]})
    log = Mock()
    repairer = EtcdRepairer("a", etcd, Mock(disks={}, statuses={"b": None}), log)
    with patch("asyncio.sleep"), pytest.raises(asyncio.CancelledError):
        asyncio.run(repairer.run(lambda: HOSTS))
    assert log.log_throttled.call_args.args == ("warning", "database_task_failed")
