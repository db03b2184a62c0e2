"""A first start succeeds however long its processes take."""

import asyncio
from collections.abc import Coroutine
from functools import partial
from pathlib import Path

import pytest

from keystead.bootstrap.supervisor.first_start import run_first_start
from keystead.core.domain import genesis
from keystead.core.ports import Buffer
from keystead.host.data_directory import DOMAIN_DIRECTORY, DataDirectory, list_region_directories
from keystead.host.plan import ProcessSpec, StartupPlan
from keystead.host.service_names import (
    COORDINATOR_SERVICE,
    DEFAULT_MODULE_NAMES,
    format_socket_address,
    locate_domain_id_file_of_module,
)
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import GENESIS_FILE, DomainTokenFiles
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import DomainTokenInstaller
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.server import OperatorConnection, RequestHandler
from keystead.services.security_module.server import ModuleHandler
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SeededRandomness, SimProcess

STARTUP_DELAY_SECONDS = 20.0
"""Virtual seconds that each process takes to start."""


class PinnedHandler(ModuleHandler):
    """A connection to a module, which reads its pin at each request, as a real one does."""

    def __init__(self, host: ModuleHost) -> None:
        super().__init__(host.module)
        self._host = host

    def on_channel_message(self, message: Buffer) -> None:
        """Answer a request."""
        pin = locate_domain_id_file_of_module(self._host.name)
        self._host.pinned = DomainId(bytes.fromhex(pin.read_text())) if pin.exists() else None
        super().on_channel_message(message)


class BusyHost:
    """Starts roles with a delay before they listen."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        self.loop = loop
        self.network = SimNetwork(loop, 1)
        self.domain = ModuleDomain(len(DEFAULT_MODULE_NAMES))
        self.domain.clock.time = HostClock().now()
        self.held: set[str] = set()

    def add(self, service: ProcessSpec) -> None:
        """Start a role."""
        process = SimProcess(service.name, self.loop)
        node = self.network.make_node(process)
        if service.name == COORDINATOR_SERVICE:
            process.start(self._start_after_delay(service, self._coordinate(process)))
            return
        (host,) = [host for host in self.domain.hosts if host.name == service.name]
        process.start(
            self._start_after_delay(
                service, node.listen(format_socket_address(service.name), partial(PinnedHandler, host))
            )
        )

    async def _start_after_delay(self, role: ProcessSpec, begin: Coroutine[object, object, object]) -> None:
        self.held.add(role.name)
        await asyncio.sleep(STARTUP_DELAY_SECONDS)
        await begin

    async def _coordinate(self, process: SimProcess) -> None:
        encoded = HostDisk(DOMAIN_DIRECTORY).read(GENESIS_FILE)
        assert encoded is not None
        ledger = DomainTokenChain(encoded, genesis.verify_genesis_document(encoded).domain_id)
        documents, clock = DomainTokenFiles(HostDisk(DOMAIN_DIRECTORY, public=True)), self.domain.clock
        coordinator = Coordinator(
            ledger, MemoryTokenRepository(), MemoryKeyRepository(), documents, clock, lambda *_, **__: None
        )
        node, dice = self.network.make_node(process), SeededRandomness(1, "couriers")
        installers = [
            DomainTokenInstaller(coordinator, node, format_socket_address(name), clock, dice, lambda *_, **__: None)
            for name in DEFAULT_MODULE_NAMES
        ]
        for installer in installers:
            process.start(installer.run())
        await node.listen(
            format_socket_address(COORDINATOR_SERVICE),
            lambda: OperatorConnection(RequestHandler(coordinator, installers)),
        )


def test_a_first_start_waits_for_slow_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A delay of 20 seconds per process changes nothing about the domain."""
    monkeypatch.chdir(tmp_path)
    (place,) = list_region_directories(["us-east-1"])
    plan = StartupPlan(
        data=str(tmp_path),
        host="127.0.0.1",
        known_as="127.0.0.1",
        port=0,
        listener=3,
        regions=(place.region,),
        account_id="111122223333",
        tls_cert=None,
        tls_key=None,
        most_keys=1,
    )
    DataDirectory(tmp_path).begin_initialization()

    async def story() -> None:
        host = BusyHost()
        supervisor = host.network.make_node(SimProcess("supervisor", host.loop))
        founded = await run_first_start(plan, place, host, supervisor, SeededRandomness(1, "supervisor"))
        assert host.held == {*DEFAULT_MODULE_NAMES, COORDINATOR_SERVICE}
        for module in host.domain.hosts:
            assert module.module.is_in_service
            assert module.module.membership.installed_domain.state.domain.hex() == founded.domain

    simulate(story)
    assert DataDirectory(tmp_path).read_installation() is not None
