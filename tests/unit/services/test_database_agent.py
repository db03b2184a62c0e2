"""The database agent, with a member of etcd and a Patroni that only take note."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from keystead.core.database_hosts import Member, Step, member_name, member_url
from keystead.core.domain.state import DomainState
from keystead.services.database import agent, files
from tests.simulators.database_hosts import SimulatedHost, domain_of
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

A, B = map(SimulatedHost, ("host-a", "host-b"))
MEMBERS = [
    Member(n, member_name(one.introduction), member_url(one.introduction), is_learner=False)
    for n, one in enumerate((A, B))
]


def steps_after(states: list[DomainState], folder: Path, monkeypatch: pytest.MonkeyPatch) -> list[Step]:
    """Return what etcd was told by agents of which each saw one state, and began with the files of the one before."""
    etcd, patroni = AsyncMock(), AsyncMock()
    etcd.members.return_value = MEMBERS
    monkeypatch.setattr(agent, "Etcd", lambda *_: etcd)
    monkeypatch.setattr(agent.patroni, "Patroni", lambda *_: patroni)
    monkeypatch.setattr(agent, "exchange", AsyncMock(return_value=B.signed()))
    monkeypatch.setattr(agent, "LOOK", 0)
    disk, folders = MemoryDisk(SeededRandomness(0, "disk")), files.Folders(folder, folder, folder, folder)
    for state in states:
        one = agent.Agent(A.introduction, folders, disk, disk, Mock(), Mock())
        with pytest.raises(EOFError):
            asyncio.run(one.run(Mock(side_effect=[state, EOFError]), lambda: {"host-b": "its agent"}, lambda: False))
    return [call.args[0] for call in etcd.take.call_args_list]


@pytest.mark.parametrize(("version", "steps"), [(1, []), (3, [Step("remove", B.introduction, 1)])])
def test_only_a_newer_domain_removes_a_host(
    version: int, steps: list[Step], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever can write the domain's directory could otherwise shrink the majority, by hiding versions."""
    states = [replace(domain_of(A, B), version=2), replace(domain_of(A), version=version)]
    assert steps_after(states, tmp_path, monkeypatch) == steps
