"""The database agent, with a member of etcd and a Patroni that only take note."""

import asyncio
import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from keystead.core.database_health import MIN_PROMOTION_DISK_BYTES, DiskStatus
from keystead.core.database_hosts import EtcdMember, MembershipChange, format_member_name, format_member_url
from keystead.core.domain.state import DomainState
from keystead.services.database import agent, etcd, files, patroni
from tests.simulators.database_hosts import SimulatedHost, make_domain_state
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

A, B = map(SimulatedHost, ("host-a", "host-b"))
MEMBERS = [
    EtcdMember(n, format_member_name(one.introduction), format_member_url(one.introduction), is_learner=False)
    for n, one in enumerate((A, B))
]


def collect_etcd_calls(
    states: list[DomainState], folder: Path, monkeypatch: pytest.MonkeyPatch
) -> list[MembershipChange]:
    """Return what etcd was told by agents of which each saw one state, and began with the files of the one before."""
    local_etcd = AsyncMock()
    local_etcd.list_members.return_value = MEMBERS
    local_etcd.read_prefix.return_value = {}
    monkeypatch.setattr(agent, "Etcd", lambda *_: local_etcd)
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: AsyncMock())
    monkeypatch.setattr(agent, "send_one_request", AsyncMock(return_value=B.make_signed_introduction()))
    monkeypatch.setattr(agent, "POLL_INTERVAL_SECONDS", 0)
    disk, folders = MemoryDisk(SeededRandomness(0, "disk")), files.DatabaseDirectories(folder, folder, folder, folder)
    for state in states:
        one = agent.Agent(A.introduction, folders, disk, disk, Mock(), Mock())
        with pytest.raises(EOFError):
            asyncio.run(one.run(Mock(side_effect=[state, EOFError]), lambda: {"host-b": "its agent"}, lambda: False))
    return [call.args[0] for call in local_etcd.change_membership.call_args_list]


@pytest.mark.parametrize(("version", "steps"), [(1, []), (3, [MembershipChange("remove", B.introduction, 1)])])
def test_only_a_newer_domain_removes_a_host(
    version: int, steps: list[MembershipChange], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever can write the domain's directory could otherwise shrink the majority, by hiding versions."""
    states = [replace(make_domain_state(A, B), version=2), replace(make_domain_state(A), version=version)]
    assert collect_etcd_calls(states, tmp_path, monkeypatch) == steps


def test_no_takeover_begins_after_a_removal_until_a_remaining_host_has_every_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The removed host may have been the only standby with the last commits."""
    local_etcd, disk = AsyncMock(), MemoryDisk(SeededRandomness(0, "disk"))
    local_etcd.read_prefix.return_value = {}
    monkeypatch.setattr(agent, "Etcd", lambda *_: local_etcd)
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: AsyncMock())
    monkeypatch.setattr(agent, "send_one_request", AsyncMock(return_value=B.make_signed_introduction()))
    monkeypatch.setattr(agent, "POLL_INTERVAL_SECONDS", 0)

    def list_hosts_after(
        state: DomainState, members: list[EtcdMember], others: str, standings: dict[str, str]
    ) -> list[str]:
        local_etcd.list_members.return_value = members
        restarted = agent.Agent(A.introduction, files.DatabaseDirectories(*[tmp_path] * 4), disk, disk, Mock(), Mock())
        restarted.monitor.standings = standings
        with pytest.raises(EOFError):
            asyncio.run(
                restarted.run(Mock(side_effect=[state, EOFError]), lambda: dict.fromkeys(others.split(), ""), bool)
            )
        return restarted.list_hosts_voting_on_failover()

    both, reduced = replace(make_domain_state(A, B), version=2), replace(make_domain_state(A), version=3)
    assert (
        list_hosts_after(make_domain_state(A), MEMBERS, "", {}) == []
    )  # etcd has a member that this agent does not know
    assert list_hosts_after(both, MEMBERS, "host-b", {}) == ["host-a", "host-b"]
    assert list_hosts_after(reduced, MEMBERS[:1], "", {"host-a": "primary", "host-b": "synchronous"}) == []
    assert list_hosts_after(reduced, MEMBERS[:1], "", {"host-a": "standby"}) == []
    assert list_hosts_after(reduced, MEMBERS[:1], "", {"host-a": "synchronous"}) == ["host-a"]


@pytest.mark.parametrize("is_fenced", [False, True])
def test_the_fence_is_read_back_from_the_stored_configuration(tmp_path: Path, *, is_fenced: bool) -> None:
    folders = files.DatabaseDirectories(*[tmp_path] * 4)
    stored = json.dumps(
        patroni.build_configuration(A.introduction, folders, "", may_bootstrap=False, is_fenced=is_fenced)
    )
    assert patroni.is_configured_as_fenced(stored.encode()) is is_fenced


def test_the_request_to_go_on_alone_stays_until_etcd_has_started_with_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agent still polls between the operator's ``touch`` and the restart."""
    monkeypatch.setattr(etcd, "JsonClient", lambda *_: Mock(request_json=AsyncMock(return_value=Mock(members=[]))))
    process = Mock(communicate=AsyncMock(return_value=(b"", None)))
    monkeypatch.setattr(asyncio, "create_subprocess_exec", AsyncMock(return_value=process))
    member, marker = (
        etcd.Etcd(A.introduction, files.DatabaseDirectories(*[tmp_path] * 4)),
        tmp_path / files.FORCE_NEW_CLUSTER_MARKER_FILE,
    )
    marker.touch()
    asyncio.run(member.list_members())
    assert marker.exists()
    asyncio.run(member.ensure_running([]))
    asyncio.run(member.list_members())
    assert not marker.exists()


@pytest.mark.parametrize(
    ("standings", "full", "stops"),
    [
        ("behind standby standby", "a", True),
        ("synchronous behind standby", "a", True),
        ("behind standby standby standby away", "a", True),
        ("behind standby standby", "b", False),
        ("behind standby standby", "ab", False),
        ("behind primary standby", "a", False),
        ("primary standby standby", "a", False),
        ("behind away synchronous", "a", False),
        ("behind synchronous", "a", False),
        ("behind", "a", False),
    ],
)
def test_a_full_host_stops_etcd_only_if_the_others_can_choose_a_primary(poll_etcd, standings, full, stops):
    assert poll_etcd(standings, full, {"leader": "host-a"}) == ["stop" if stops else "ensure_running"]


@pytest.mark.parametrize("sync", [{}, {"leader": "host-b"}, {"leader": "host-a", "sync_standby": "host-b"}])
def test_a_full_host_keeps_etcd_for_a_failover_that_may_need_it(poll_etcd, sync):
    assert poll_etcd("standby behind standby", "a", sync) == ["ensure_running"]


def test_a_full_host_starts_etcd_again_if_nobody_takes_over(poll_etcd):
    calls = poll_etcd("behind standby standby", "a", {"leader": "host-a"}, agent.MAX_POLLS_WITHOUT_ETCD + 1)
    assert calls == ["stop"] * agent.MAX_POLLS_WITHOUT_ETCD + ["ensure_running"]


@pytest.fixture
def poll_etcd(tmp_path, monkeypatch):
    """A function that returns whether host A's agent started or stopped etcd at each poll."""
    local_etcd, disk = AsyncMock(), MemoryDisk(SeededRandomness(0, "disk"))
    local_etcd.read_prefix.return_value = {}
    monkeypatch.setattr(agent, "Etcd", lambda *_: local_etcd)
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: AsyncMock())
    monkeypatch.setattr(agent, "POLL_INTERVAL_SECONDS", 0)
    disk.write(files.SERVER_CERTIFICATES_FILE, A.introduction.server_certificate)
    one = agent.Agent(A.introduction, files.DatabaseDirectories(*[tmp_path] * 4), disk, disk, Mock(), Mock())

    def poll(standings, full, sync, count=1):
        local_etcd.read_all.return_value = {"/service/keystead/sync": etcd.EtcdKeyValue(b"", json.dumps(sync).encode())}
        for letter, standing in zip("abcde", standings.split(), strict=False):
            one.monitor.standings[f"host-{letter}"] = standing
            one.monitor.disks[f"host-{letter}"] = DiskStatus(MIN_PROMOTION_DISK_BYTES - (letter in full), 0)
        with pytest.raises(EOFError):
            asyncio.run(one.run(Mock(side_effect=[None] * count + [EOFError]), dict, bool))
        calls = local_etcd.method_calls[:-1]  # the last one is the agent's exit
        return [name for name, *_ in calls if name in {"stop", "ensure_running"}]

    return poll


@pytest.mark.parametrize(("responding", "query_count"), [(["host-a"], 1), ([], 3)])
def test_the_status_that_the_monitor_has_is_fetched_again_only_for_a_reload(
    tmp_path, monkeypatch, responding, query_count
):
    local_patroni, disk = AsyncMock(), MemoryDisk(SeededRandomness(0, "disk"))
    monkeypatch.setattr(agent, "Etcd", lambda *_: AsyncMock())
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: local_patroni)
    monkeypatch.setattr(agent, "POLL_INTERVAL_SECONDS", 0)
    one = agent.Agent(A.introduction, files.DatabaseDirectories(*[tmp_path] * 4), disk, disk, Mock(), Mock())
    one.monitor.statuses = dict.fromkeys(responding, Mock())
    with pytest.raises(EOFError):
        asyncio.run(one.run(Mock(side_effect=[None, None, None, EOFError]), dict, bool))
    assert local_patroni.fetch_status.await_count == query_count
    assert local_patroni.reload.await_count == 1


CURRENT_SETTINGS = patroni.plan_settings_patch({}, require_standby=False)


@pytest.mark.parametrize(
    ("stored", "is_asked"),
    [(CURRENT_SETTINGS, False), (CURRENT_SETTINGS | {"synchronous_mode_strict": True}, True), ("malformed", True)],
)
def test_patroni_is_asked_only_about_settings_that_need_a_change(tmp_path, monkeypatch, stored, is_asked):
    local_etcd, local_patroni, disk = AsyncMock(), AsyncMock(), MemoryDisk(SeededRandomness(0, "disk"))
    local_etcd.list_members.return_value = MEMBERS[:1]
    local_etcd.read_prefix.return_value = {"": json.dumps(stored).encode()}
    monkeypatch.setattr(agent, "Etcd", lambda *_: local_etcd)
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: local_patroni)
    monkeypatch.setattr(agent, "POLL_INTERVAL_SECONDS", 0)
    alone = agent.Agent(A.introduction, files.DatabaseDirectories(*[tmp_path] * 4), disk, disk, Mock(), Mock())
    with pytest.raises(EOFError):
        asyncio.run(alone.run(Mock(side_effect=[make_domain_state(A), EOFError]), dict, bool))
    assert local_patroni.update_settings.called is is_asked
