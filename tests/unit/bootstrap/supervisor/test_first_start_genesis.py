"""The founding of a domain: everyone is listed, signs and is pinned; then the first domain key is requested."""

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace

import pytest

from keystead.bootstrap.supervisor.first_start import (
    InitialOperator,
    create_domain,
    prepare_database,
    propose_first_domain_key,
)
from keystead.core.domain import genesis
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import Permission
from keystead.core.domain.succession import verify_next_domain_token
from keystead.errors import NotPinned, OperatorError
from keystead.host.system import HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.primitives.openssh import OperatorKey
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.modules.module_client import ModuleClient
from tests.simulators.forgery import forge_genesis
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SeededRandomness, SimProcess

PERMISSIONS = {
    "ada": frozenset({Permission.GOVERN}),
    "ben": frozenset({Permission.GOVERN}),
    "coordinator": frozenset({Permission.CARRY}),
    "front-end": frozenset({Permission.SERVE}),
}


class BlankModules:
    """Two blank modules with clients to them, and the founders."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        self.domain = ModuleDomain(2)
        self.network = SimNetwork(loop, 1)
        self.supervisor = SimProcess("supervisor", loop)
        self.dice = SeededRandomness(1, "founders")
        self.founders = tuple(
            InitialOperator(name, OperatorKey.generate(self.dice, name), permissions)
            for name, permissions in PERMISSIONS.items()
        )
        self.clients = {
            host.name: ModuleClient(self.network.make_node(self.supervisor), host.name, self.dice)
            for host in self.domain.hosts
        }
        self.loop = loop

    async def start(self) -> None:
        """Start the modules and clients."""
        for host in self.domain.hosts:
            await self._start(host)
        for client in self.clients.values():
            self.supervisor.start(client.run())

    async def _start(self, host: ModuleHost) -> None:
        process = SimProcess(host.name, self.loop)

        async def listen() -> None:
            await self.network.make_node(process).listen(host.name, lambda: ModuleHandler(host.module))

        await process.start(listen())

    def pin(self, domain: DomainId) -> None:
        """Pin every module to the domain."""
        for host in self.domain.hosts:
            host.pinned = domain

    async def initialize_domain(self, pin: Callable[[DomainId], None]) -> bytes:
        """Found the domain."""
        return await create_domain(self.clients, self.founders, pin, self.domain.clock, self.dice)


def run_with_blank_modules(story: Callable[[BlankModules], Awaitable[None]]) -> None:
    """Run a test with blank modules."""

    async def told() -> None:
        blank = BlankModules()
        await blank.start()
        await story(blank)

    simulate(told, 1)


def test_everyone_is_listed_and_has_signed() -> None:
    """The genesis lists each module and founder, and is version 0 at every module."""

    async def story(blank: BlankModules) -> None:
        encoded = await blank.initialize_domain(blank.pin)
        state = genesis.verify_genesis_document(encoded)
        assert {member.name for member in state.members} == {"module-1", "module-2"}
        assert {one.name: frozenset(one.permissions) for one in state.operators} == PERMISSIONS
        assert state.rules == QuorumRules(
            OperatorThreshold(2, tuple(sorted(state.get_operators_with_permission(Permission.GOVERN))))
        )
        for host in blank.domain.hosts:
            assert host.module.membership.installed_domain.state == state
            assert host.pinned == state.domain

    run_with_blank_modules(story)


def test_the_first_domain_key_is_requested_like_any_later_change() -> None:
    """The token passes the usual verification, and proposing it installs nothing."""

    async def story(blank: BlankModules) -> None:
        encoded = await blank.initialize_domain(blank.pin)
        state = genesis.verify_genesis_document(encoded)
        clock = blank.domain.clock
        token = await propose_first_domain_key(blank.clients["module-2"], encoded, blank.founders, clock, blank.dice)
        successor = verify_next_domain_token(state, state.domain, token, clock.now())
        assert successor.request.change == AddDomainKey()
        assert len(successor.state.domain_keys) == 1
        assert [host.module.membership.installed_domain.state.version for host in blank.domain.hosts] == [0, 0]

    run_with_blank_modules(story)


def test_a_module_that_is_not_pinned_signs_nothing() -> None:
    """Access to a module is not enough to found a domain with it: its configuration must name the domain."""

    async def story(blank: BlankModules) -> None:
        with pytest.raises(NotPinned):
            await blank.initialize_domain(lambda domain: None)
        assert all(host.module.membership.has_no_domain for host in blank.domain.hosts)

    run_with_blank_modules(story)


def test_a_forged_genesis_does_not_claim_a_database(tmp_path) -> None:
    forged = forge_genesis(ModuleDomain(1).install_genesis().genesis)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), forged)
    with pytest.raises(OperatorError, match="signature does not verify"):
        asyncio.run(prepare_database(str(tmp_path / "repository.sqlite"), SimpleNamespace(directory=tmp_path)))
