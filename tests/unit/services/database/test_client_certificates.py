"""Hosts replace their shared certificate for the database without a moment in which their roles are refused."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from keystead.core.protocols.introductions import DATABASE_SERVER_COMMON_NAME
from keystead.errors import FormatError
from keystead.host.system import HostDisk
from keystead.persistence.engines import service_users
from keystead.primitives import pinned_certificates
from keystead.services.database.client_certificates import ClientCertificates, HostCertificatesRecord, decode_record
from keystead.services.database.files import DatabaseDirectories
from tests.simulators.database_hosts import SimulatedHost

A, B = HOSTS = [SimulatedHost(name).introduction for name in ("host-a", "host-b")]


class MemoryEtcd(dict[str, bytes]):
    async def read_prefix(self, prefix: str) -> dict[str, bytes]:
        return {key.removeprefix(prefix): value for key, value in self.items()}

    async def put(self, key: str, value: bytes) -> None:
        self[key] = value


def start_agents(root: Path) -> list[ClientCertificates]:
    agents = []
    for host in HOSTS:
        folder = root / host.name
        disk = HostDisk(folder)
        agents.append(ClientCertificates(host, DatabaseDirectories(folder, folder, folder, folder), disk, disk, Mock()))
    return agents


def test_the_shared_certificate_is_revoked_only_after_all_servers_admit_the_new_ones(tmp_path: Path) -> None:
    issued = []
    for role in [
        name for name in service_users.SERVICES_WITH_DATABASE_ACCESS if name != "kmip"
    ]:  # most hosts have none
        path = service_users.locate_certificate(tmp_path / A.name, role)
        issued.append(pinned_certificates.generate(A.signer.hex(), service_users.format_user_name(role))[0])
        HostDisk(path.parent).write(path.name, issued[-1])
    etcd, (first, second) = MemoryEtcd(), start_agents(tmp_path)

    def run_rounds(*agents: ClientCertificates) -> None:
        for agent in agents * 5:
            asyncio.run(agent.synchronize(etcd, HOSTS))
            agent.activate_if_accepted_by_all_hosts(HOSTS)

    run_rounds(first)
    assert not first.uses_per_service_certificates()
    assert A.client_certificate in first.list_certificates_to_trust(HOSTS)
    run_rounds(first, second)
    assert (first.uses_per_service_certificates(), second.uses_per_service_certificates()) == (
        True,
        False,
    )  # the second host has no certificates
    for agent in (first, second, *start_agents(tmp_path)):
        assert agent.list_certificates_to_trust(HOSTS) == [*issued, B.client_certificate]
        assert agent.list_revoked() == [A.signer.hex()]
    assert second.list_certificates_to_trust([B]) == [B.client_certificate]


@pytest.mark.parametrize(
    ("organization", "user"),
    [
        (A.signer.hex(), DATABASE_SERVER_COMMON_NAME),
        (A.signer.hex(), "keystead_coordinator"),
        (B.signer.hex(), "keystead_storage"),
    ],
    ids=["superuser", "owner", "other host"],
)
def test_a_certificate_for_another_user_or_host_is_refused(organization: str, user: str) -> None:
    record = HostCertificatesRecord(
        {"storage": pinned_certificates.generate(organization, user)[0]}, [], is_shared_revoked=False
    )
    with pytest.raises(FormatError):
        decode_record(msgspec.msgpack.encode(record), A)


def test_a_record_is_checked_again_only_when_it_changes(tmp_path, monkeypatch):
    decode = Mock(wraps=decode_record)
    monkeypatch.setattr("keystead.services.database.client_certificates.decode_record", decode)
    etcd, (agent, _) = MemoryEtcd(), start_agents(tmp_path)
    valid, invalid = (
        pinned_certificates.generate(B.signer.hex(), user)[0] for user in ("keystead_storage", "postgres")
    )
    for certificate in (valid, valid, invalid):
        record = HostCertificatesRecord({"storage": certificate}, [], is_shared_revoked=True)
        etcd[B.signer.hex()] = msgspec.msgpack.encode(record)
        asyncio.run(agent.synchronize(etcd, [B]))
        assert agent.list_certificates_to_trust([B]) == [valid]
    assert decode.call_count == 2
