"""How the agent starts and stops etcd. Only the soak installs the real one."""

import asyncio
import signal
from pathlib import Path

import msgspec
import pytest

from keystead.core.database_hosts import format_member_url
from keystead.errors import PeerUnavailable
from keystead.services.database import etcd, files
from tests.simulators.database_hosts import SimulatedHost

HOSTS = [SimulatedHost(name).introduction for name in ("own", "learner", "voter")]


class EtcdApi:
    """The API of member 0, which does not answer if there is no leader."""

    def __init__(self, leader):
        self.leader = leader

    async def request_json(self, _method, _path, kind, _body):
        if self.leader is None:
            raise PeerUnavailable("no answer")
        members = [
            {"ID": number, "peerURLs": [format_member_url(host)], "isLearner": host.name == "learner"}
            for number, host in enumerate(HOSTS)
        ]
        return msgspec.convert({"header": {"member_id": 0}, "leader": self.leader, "members": members}, kind)

    async def send(self, _method, _path, body):
        self.leader = int(body["targetID"])


@pytest.mark.parametrize(("leader", "successor"), [(0, 2), (3, 3), (None, None)])
def test_etcd_hands_over_and_ends_without_the_shutdown_that_would_stop_the_primary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leader: int | None, successor: int | None
) -> None:
    program, api = tmp_path / "program", EtcdApi(leader)
    program.write_text("#!/bin/sh\n[ $1 = --version ] || exec /bin/sleep 60\n")
    program.chmod(0o700)
    monkeypatch.setattr(etcd, "ETCD_EXECUTABLE", str(program))
    monkeypatch.setattr(etcd, "JsonClient", lambda *_: api)
    (tmp_path / files.FORCE_NEW_CLUSTER_MARKER_FILE).touch()
    member = etcd.Etcd(HOSTS[0], files.DatabaseDirectories(*[tmp_path] * 4))

    async def start_and_stop() -> int:
        await member.ensure_running([])
        process = member._process  # noqa: SLF001 - only its parent learns how it ended
        await member.stop()
        return process.returncode

    assert asyncio.run(start_and_stop()) == -signal.SIGKILL
    assert api.leader == successor


@pytest.mark.parametrize(
    ("version", "prefix"),
    [("3.4.23", "--experimental-"), ("3.5.16", "--experimental-"), ("3.7.0", "--"), ("3.10.1", "--")],
)
def test_etcd_gets_the_flag_that_its_version_knows(tmp_path, monkeypatch, version, prefix):
    program, arguments = tmp_path / "program", tmp_path / "arguments"
    program.write_text(f'#!/bin/sh\necho "etcd Version: {version}"\necho "$@" > {arguments}\n')
    program.chmod(0o700)
    monkeypatch.setattr(etcd, "ETCD_EXECUTABLE", str(program))
    monkeypatch.setattr(etcd, "JsonClient", lambda *_: EtcdApi(None))
    (tmp_path / files.FORCE_NEW_CLUSTER_MARKER_FILE).touch()
    member = etcd.Etcd(HOSTS[0], files.DatabaseDirectories(*[tmp_path] * 4))

    async def run():
        await member.ensure_running([])
        await member._process.wait()  # noqa: SLF001

    asyncio.run(run())
    assert f"{prefix}peer-skip-client-san-verification" in arguments.read_text().split()
