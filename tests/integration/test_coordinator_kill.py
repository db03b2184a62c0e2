"""The real coordinator and real modules are killed at random moments of an installation; every version is installed."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

from keystead.bootstrap.supervisor.first_start import InitialOperator, create_domain
from keystead.core.domain import change_request
from keystead.core.domain.change_request import AddDomainKey, ApprovedRequest, ChangeRequest
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.state import Permission
from keystead.core.protocols.coordination import InstallDomainTokenRequest, sign_request_to_install_token
from keystead.core.protocols.module_session.messages import DomainTokenResponse, Propose
from keystead.errors import PeerUnavailable
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.config.toml_io import dump
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory, publish_genesis_document
from keystead.persistence.engines.sqlite import connect_to_read, upgrade
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.clients.coordinator_client import fetch_status, install_domain_token
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.unix import UnixNetwork
from tests.effort import choose_repetitions

ROUND_COUNT = choose_repetitions(6, 60)
MODULES = ("module-1", "module-2")
COORDINATOR = "coordinator"
TIMEOUT_SECONDS = 30


def format_socket_address(name: str) -> str:
    """Return a role's address, relative to the working directory."""
    return f"unix:{name}.sock"


async def install(request: InstallDomainTokenRequest) -> None:
    """Install a token. On a busy machine, the coordinator's start takes longer than the client waits by default."""
    await install_domain_token(UnixNetwork(), format_socket_address(COORDINATOR), request, timeout_seconds=None)


class Host:
    """The processes of one host, in the working directory."""

    def __init__(self) -> None:
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.dice = Random(1)
        self.randomness = SystemRandomness()
        self.founder = InitialOperator(
            "ada", OperatorKey.generate(self.randomness, "ada"), frozenset({Permission.GOVERN})
        )
        self.carrier = InitialOperator(
            "carrier", OperatorKey.generate(self.randomness, "c"), frozenset({Permission.CARRY})
        )

    def start(self, name: str) -> None:
        """Start a process."""
        kind = COORDINATOR if name == COORDINATOR else "module"
        arguments = [sys.executable, "-m", "keystead", "serve", kind, "--config", f"{name}.toml"]
        with Path(f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(arguments, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        """Kill a process."""
        self.processes[name].send_signal(signal.SIGKILL)
        self.processes[name].wait()

    def pin(self, domain: DomainId) -> None:
        """Write the domain into every configuration."""
        for name in MODULES:
            Path(f"{name}.pin").write_text(domain.hex())
        configuration = CoordinatorConfiguration(
            listen=format_socket_address(COORDINATOR),
            operator_key="carrier",
            domain_directory="domain",
            domain=domain.hex(),
            modules=[format_socket_address(name) for name in MODULES],
            repository="repository.sqlite",
        )
        Path(f"{COORDINATOR}.toml").write_text(dump(configuration))
        Path("carrier").write_bytes(self.carrier.key.dump())

    def configure_module(self, name: str) -> None:
        """Write a module's configuration."""
        configuration = ModuleConfiguration(
            name=name, directory=name, listen=format_socket_address(name), pin=f"{name}.pin"
        )
        Path(f"{name}.toml").write_text(dump(configuration))

    def create_client(self, name: str) -> ModuleClient:
        """Return a client that waits for the module's start, however long it takes."""
        return ModuleClient(UnixNetwork(), format_socket_address(name), self.randomness, timeout_seconds=None)

    async def set_up(self) -> None:
        """Found the domain and start every process."""
        for name in MODULES:
            self.configure_module(name)
            self.start(name)
        clients = {name: self.create_client(name) for name in MODULES}
        async with keep_connected(*clients.values()):
            genesis = await create_domain(clients, (self.founder, self.carrier), self.pin, HostClock(), self.randomness)
        publish_genesis_document(HostDisk(Path("domain")), genesis)
        upgrade(Path("repository.sqlite"))
        self.start(COORDINATOR)

    async def make_install_request(self) -> InstallDomainTokenRequest:
        """Return a signed request to install another domain key."""
        domain = DomainDirectory(HostDisk(Path("domain")), self.domain)
        newest = self.domain if domain.token is None else hash_token(domain.token)
        expires = HostClock().now() + 600_000
        request = change_request.CODEC.encode(
            ChangeRequest(self.domain, newest, AddDomainKey(), expires, self.randomness.generate_bytes(16))
        )
        ada = self.founder.to_operator().id
        approved = ApprovedRequest(request, (change_request.sign_request(request, ada, self.founder.key),))
        client = self.create_client(MODULES[0])
        async with keep_connected(client):
            answer = await client.send_admin_request(Propose(change_request.APPROVED_REQUEST_CODEC.encode(approved)))
        assert isinstance(answer, DomainTokenResponse)
        return sign_request_to_install_token(answer.token, ada, self.founder.key)

    @property
    def domain(self) -> DomainId:
        """The domain's id."""
        return DomainId(bytes.fromhex(Path(f"{MODULES[0]}.pin").read_text()))

    async def fetch_installed_version(self) -> int:
        """Return the version that every member has installed."""
        while True:
            with suppress(PeerUnavailable):
                return (await fetch_status(UnixNetwork(), format_socket_address(COORDINATOR))).version
            await asyncio.sleep(0.02)

    async def run_kill_round(self) -> None:
        """Request a version, kill a process meanwhile, and wait until every member has installed the version."""
        before = await self.fetch_installed_version()
        request = await self.make_install_request()
        asking = asyncio.create_task(install(request))
        await asyncio.sleep(self.dice.uniform(0, 0.08))
        victim = self.dice.choice((COORDINATOR, *MODULES))
        self.kill(victim)
        self.start(victim)
        with suppress(PeerUnavailable):
            await asking
        await install(request)
        assert await self.fetch_installed_version() == before + 1


@contextmanager
def run_host() -> Iterator[Host]:
    """Kill every process after the test."""
    made = Host()
    try:
        yield made
    finally:
        for name in made.processes:
            made.kill(name)


@pytest.mark.slow
def test_every_version_is_installed_despite_kills(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each round adds exactly one version."""
    monkeypatch.chdir(tmp_path)

    async def scenario(made: Host) -> None:
        await made.set_up()
        for _ in range(ROUND_COUNT):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await made.run_kill_round()

    with run_host() as made:
        asyncio.run(scenario(made))
    domain = DomainDirectory(HostDisk(Path("domain")), made.domain)
    assert (domain.state.version, len(domain.state.domain_keys)) == (ROUND_COUNT, ROUND_COUNT)
    rows = connect_to_read(Path("repository.sqlite")).execute("SELECT id FROM domain_keys WHERE writable = 1")
    assert {row[0] for row in rows} == {key.id for key in domain.state.domain_keys}
