"""A profile has the name and the certificates with which clients accept every endpoint."""

import asyncio
import re
import shlex

import pytest

from keystead.admin.iam.profile_trust import collect_certificates
from keystead.admin.kmip.server import describe_server
from keystead.cli.app import run_cli
from keystead.host.config import other_hosts, shared_fields, toml_io
from keystead.host.endpoint import read_endpoint_file
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.primitives.server_certificates import Authority
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork
from tests.certificates import create_released_certificate
from tests.unit.admin.provision.changes.tls_hosts import ALL, NAME, TlsHost

OWN = "--tls-cert /own.pem --tls-key /own.key"


def write_own_certificate(host, *names):
    now = HostClock().now()
    authority, key = create_released_certificate("Example authority")
    pair = Authority.from_server_key(key, "Example authority", now).issue(names, now)
    for name, content in {"own.pem": pair.chain, "own.key": pair.key, "authority.pem": authority + key}.items():
        (host.root / name).write_bytes(content)
    return host


def collect(host):
    endpoint = read_endpoint_file(host.state)
    return collect_certificates(host.state, endpoint, endpoint.ca_bundle)


def run_advised(capsys, placeholder, value):
    command = re.findall(f"keystead (host .* {placeholder} .*)", capsys.readouterr().err)[-1]
    assert run_cli(shlex.split(command.replace(placeholder, value))) == 0


def test_a_host_without_a_trust_file_covers_its_identity_service(tmp_path):
    host = TlsHost(tmp_path / "a").init().add_services().use_released_certificates()
    assert host.list_accepted(collect(host)) == ALL


def test_a_private_authority_is_added_without_its_key(tmp_path, capsys):
    host = (
        write_own_certificate(TlsHost(tmp_path / "a"), NAME)
        .init()
        .add_services()
        .run(f"host endpoint {OWN} --replace-authority")
    )
    assert collect(host) == b""
    run_advised(capsys, "FILE", f"{host.root}/authority.pem")
    assert b"PRIVATE" not in host.read()
    assert host.run("host trust retire").list_accepted(collect(host)) == ALL


@pytest.mark.parametrize("names", [["*.corp.example"], ["corp.example", "*.corp.example"]])
def test_the_public_name_is_used_with_a_wildcard(tmp_path, names):
    host = write_own_certificate(TlsHost(tmp_path / "a"), *names).init(f"{OWN} --kmip --public-name keys.corp.example")
    assert read_endpoint_file(host.run("host endpoint --port 443").state).url == "https://keys.corp.example:443"
    assert describe_server(host.state).host == "keys.corp.example"


def test_the_name_stays_when_a_wildcard_replaces_the_certificate(tmp_path):
    host = write_own_certificate(TlsHost(tmp_path / "a"), "corp.example", "*.corp.example")
    host.init("--tls-name keys.corp.example").add_services()
    trusted = host.read()
    endpoint = read_endpoint_file(host.run(f"host endpoint {OWN} --replace-authority").state)
    assert all("//keys.corp.example:" in url for url in (endpoint.url, endpoint.storage, endpoint.identity))
    assert host.list_accepted(trusted, "keys.corp.example") == {"identity", "kmip"}


def test_a_wildcard_without_a_name_gets_advice(tmp_path, capsys):
    host = write_own_certificate(TlsHost(tmp_path / "a"), "*.corp.example").init(OWN)
    assert "--public-name" in capsys.readouterr().err
    collect(host)
    run_advised(capsys, "NAME", "keys.corp.example")
    assert read_endpoint_file(host.state).url == "https://keys.corp.example:7600"


@pytest.mark.parametrize("name", ["corp.example", "a.b.corp.example", "*.corp.example", "https://a.corp.example"])
def test_a_name_that_clients_would_reject_is_refused(tmp_path, name):
    host = write_own_certificate(TlsHost(tmp_path / "a"), "*.corp.example")
    host.run(f"init --operator-key {tmp_path}/key {OWN} --public-name {name}", ExitStatus.USAGE)
    host.init(OWN).run(f"host endpoint --public-name {name}", ExitStatus.USAGE)


def test_a_host_that_the_profile_does_not_cover_is_named(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    host, other = (TlsHost(tmp_path / name).init() for name in "ab")
    peers = other_hosts.PeerHostAddresses("unix:HOST/ROLE", [other_hosts.PeerHost("b", "localhost:1", [])])
    (host.etc / "hosts.toml").write_text(toml_io.dump(peers))

    async def summarize():
        return shared_fields.summarize_settings(other.etc)

    async def collect_while_serving():
        listener = await UnixNetwork().listen("unix:b/settings", lambda: ReportSender(summarize))
        try:
            await asyncio.to_thread(collect, host)
        finally:
            await listener.close()

    asyncio.run(collect_while_serving())
    assert "the profile may fail on b" in capsys.readouterr().err
