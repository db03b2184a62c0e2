"""Two hosts that are joined by their link processes, each with a folder of its own."""

import asyncio
import json
import signal
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from keystead.bootstrap.pod.waiting import ask_coordinator_about_contact, wait_for
from keystead.bootstrap.supervisor.first_start import InitialOperator, create_domain
from keystead.core.domain import change_request
from keystead.core.domain.change_request import (
    AddDomainKey,
    ApprovedRequest,
    ChangeRequest,
    DomainChange,
    RemoveOperator,
)
from keystead.core.domain.state import Permission
from keystead.core.protocols import links
from keystead.core.protocols.coordination import InstallDomainTokenRequest, sign_request_to_install_token
from keystead.core.protocols.module_session.messages import DomainTokenResponse, Propose
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.schema import CoordinatorConfiguration, LinkConfiguration, LinkPeer
from keystead.host.config.toml_io import dump
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory, publish_genesis_document
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.clients.coordinator_client import install_domain_token
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.unix import UnixNetwork
from tests.acceptance.floods import UNFINISHED_CLIENT_HELLO, flood, read_peak_mib
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.forking.programs import get_service_command

pytestmark = pytest.mark.slow

RANDOMNESS = SystemRandomness()
PERMISSIONS = {
    "ada": Permission.GOVERN,
    "carrier": Permission.CARRY,
    "host-a": Permission.LINK,
    "host-b": Permission.LINK,
}
FOUNDERS = {
    name: InitialOperator(name, OperatorKey.generate(RANDOMNESS, name), frozenset({one}))
    for name, one in PERMISSIONS.items()
}
MODULE, COORDINATOR = "unix:b/module-1.sock", "unix:b/coordinator.sock"
REMOTE_MODULE, REMOTE_COORDINATOR = "unix:a/host-b/module-1.sock", "unix:a/host-b/coordinator.sock"


class Hosts:
    """The processes of both hosts. Host b has a module and the coordinator, host a has neither."""

    def __init__(self) -> None:
        self.processes: list[subprocess.Popen[bytes]] = []
        self.domain = DomainId(bytes(32))

    def start(self, role: str, name: str, configuration: object) -> subprocess.Popen[bytes]:
        """Start a role; its log is a pipe."""
        Path(f"{name}.toml").write_text(dump(configuration))
        command = [*get_service_command(), "serve", role, "--config", f"{name}.toml"]
        self.processes.append(subprocess.Popen(command, stderr=subprocess.PIPE))
        return self.processes[-1]

    def pin(self, domain: DomainId) -> None:
        """Write down the domain, and the coordinator's key."""
        self.domain = domain
        Path("pin").write_text(domain.hex())
        Path("carrier").write_bytes(FOUNDERS["carrier"].key.dump())

    async def set_up_domain(self) -> None:
        """Found the domain, and start the coordinator."""
        self.start("module", "module-1", ModuleConfiguration("module-1", "b/module-1", MODULE, "pin"))
        client = ModuleClient(UnixNetwork(), MODULE, RANDOMNESS, timeout_seconds=None)
        async with keep_connected(client):
            genesis = await create_domain(
                {"module-1": client}, (*FOUNDERS.values(),), self.pin, HostClock(), RANDOMNESS
            )
        for host in "ab":
            publish_genesis_document(HostDisk(Path(host, "domain"), public=True), genesis)
        coordinator = self.start(
            "coordinator",
            "coordinator",
            CoordinatorConfiguration(
                COORDINATOR, "carrier", "b/domain", self.domain.hex(), [MODULE], "b/repository.sqlite"
            ),
        )
        wait_for_log_event(coordinator, "leads")  # a link closes a connection to a service that has not started

    def start_link(self, name: str, **fields: object) -> tuple[subprocess.Popen[bytes], int]:
        """Start a host's link; return it with its port."""
        Path(name).write_bytes(FOUNDERS[name].key.dump())
        directory = f"{name[-1]}/domain"
        configuration = LinkConfiguration(
            operator_key=name,
            domain_directory=directory,
            domain=self.domain.hex(),
            host="127.0.0.1",
            port=0,
            sockets="unix:a/HOST/ROLE.sock",
            **fields,
        )
        link = self.start("link", f"link-{name}", configuration)
        return link, wait_for_log_event(link, "link_started")["port"]

    async def make_install_request(self, change: DomainChange, module: str) -> InstallDomainTokenRequest:
        """Return a change as a token that a module made, signed for the coordinator."""
        directory = DomainDirectory(HostDisk(Path("b/domain")), self.domain)
        expires = HostClock().now() + 600_000
        request = change_request.CODEC.encode(
            ChangeRequest(self.domain, directory.hash, change, expires, RANDOMNESS.generate_bytes(16))
        )
        ada = FOUNDERS["ada"]
        approved = ApprovedRequest(request, (change_request.sign_request(request, ada.to_operator().id, ada.key),))
        client = ModuleClient(UnixNetwork(), module, RANDOMNESS)
        async with keep_connected(client):
            answer = await client.send_admin_request(Propose(change_request.APPROVED_REQUEST_CODEC.encode(approved)))
        assert isinstance(answer, DomainTokenResponse)
        return sign_request_to_install_token(answer.token, ada.to_operator().id, ada.key)


def wait_for_log_event(process: subprocess.Popen[bytes], event: str) -> dict:
    """Return the next such event in the log of a process, which is awaited."""
    assert process.stderr is not None
    for line in process.stderr:
        found = json.loads(line)
        if found["event"] == event:
            return found
    raise AssertionError(f"the process ended without {event}")


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    """Run in a folder of its own; every process must stop in order at the end."""
    monkeypatch.chdir(tmp_path)
    running = Hosts()
    yield running
    for process in running.processes:
        process.send_signal(signal.SIGTERM)
    left = [process.communicate()[1] for process in running.processes]
    assert [process.returncode for process in running.processes] == [0] * len(left), left


async def read_as_unknown_client(port: int, *certificate: Path) -> bytes:
    """Return all that a link sends to somebody with this certificate or none."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if certificate:
        context.load_cert_chain(*certificate)
    with suppress(OSError):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        opening = links.OPENING_MESSAGE_CODEC.encode(links.ForwardConnectionRequest("module-1"))
        writer.write(len(opening).to_bytes(4, "big") + opening)
        try:
            return await reader.read()
        finally:
            writer.close()
    return b""


@pytest.mark.real_processes
def test_unfinished_handshakes_neither_fill_a_link_nor_keep_other_hosts_out(hosts: Hosts) -> None:
    asyncio.run(hosts.set_up_domain())
    link, port = hosts.start_link("host-b", offers={"module-1": MODULE})
    hosts.start_link("host-a", peers=[LinkPeer("host-b", f"127.0.0.1:{port}", ["module-1"])])
    with flood(port, 1_000, UNFINISHED_CLIENT_HELLO):
        asyncio.run(read_as_unknown_client(port))  # returns when the link has accepted all earlier connections
        asyncio.run(hosts.make_install_request(AddDomainKey(), REMOTE_MODULE))
    assert read_peak_mib(link.pid) < 160  # the chart allows 256


def test_two_hosts_are_one_installation_until_one_is_removed_from_the_domain(hosts: Hosts) -> None:
    """Module and coordinator are used from the other host, which gets the domain's documents. Strangers get nothing."""

    async def main() -> None:
        await hosts.set_up_domain()
        _, port = hosts.start_link("host-b", offers={"module-1": MODULE, "coordinator": COORDINATOR})
        peer = LinkPeer("host-b", f"127.0.0.1:{port}", ["module-1", "coordinator"])
        link, _ = hosts.start_link("host-a", peers=[peer])

        installed = await install_domain_token(
            UnixNetwork(), REMOTE_COORDINATOR, await hosts.make_install_request(AddDomainKey(), REMOTE_MODULE)
        )
        assert installed.version == 1
        assert wait_for_log_event(link, "documents_fetched")["version"] == 1
        assert DomainDirectory(HostDisk(Path("a/domain")), hosts.domain).hash == installed.token_hash

        assert await read_as_unknown_client(port) == b""
        assert await read_as_unknown_client(port, *create_localhost_certificate(Path())) == b""

        reader, writer = await asyncio.open_unix_connection(REMOTE_MODULE.removeprefix("unix:"))
        greeting = await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))
        assert hosts.domain in greeting
        removal = RemoveOperator(FOUNDERS["host-a"].to_operator().id)
        await install_domain_token(UnixNetwork(), COORDINATOR, await hosts.make_install_request(removal, MODULE))
        assert await reader.read() == b""
        writer.close()
        assert wait_for_log_event(link, "host_refused")["host"] == "host-b"

    asyncio.run(main())


def probe(port: int, path: str) -> int:
    def request() -> int:
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status

    return wait_for("the link", request)


def test_a_link_answers_probes_for_the_services_of_its_pod(hosts: Hosts) -> None:
    asyncio.run(hosts.set_up_domain())
    waiting = ModuleConfiguration("module-2", "b/module-2", "unix:b/module-2.sock", "pin", monitoring="unix:b/waiting")
    wait_for_log_event(hosts.start("module", "module-2", waiting), "module started")
    port, probed = find_free_port(), {name: f"unix:b/{name}" for name in ("link", "waiting", "stopped")}
    hosts.start_link("host-b", probe_port=port, probed=probed, monitoring=probed["link"], offers={"module-1": MODULE})
    statuses = {name: [probe(port, f"/{kind}/{name}") for kind in ("livez", "readyz")] for name in (*probed, "other")}
    assert statuses == {"link": [200, 200], "waiting": [200, 503], "stopped": [503, 503], "other": [404, 404]}
    assert probe(port, "/newest-domain") == 200


def test_a_link_tells_which_pods_it_has_met(hosts: Hosts) -> None:
    asyncio.run(hosts.set_up_domain())
    _, link_port = hosts.start_link("host-b")
    port, peers = find_free_port(), [LinkPeer(name, f"127.0.0.1:{link_port}") for name in ("host-b", "host-c")]
    hosts.start_link("host-a", probe_port=port, peers=peers, contacts="a/contacts")
    wait_for("the contact", Path("a/contacts/host-b").read_bytes)
    assert ask_coordinator_about_contact("host-b", f"127.0.0.1:{port}")
    assert not ask_coordinator_about_contact("host-c", f"127.0.0.1:{port}")
    assert probe(port, "/contacts/..") == 503
