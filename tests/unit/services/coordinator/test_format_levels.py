"""Raising the format level: only once every active member reads it."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from keystead.core.format_level import (
    MAX_SUPPORTED_FORMAT_LEVEL,
    MIN_WRITTEN_FORMAT_LEVEL,
    RANDOM_BYTES_IN_CONNECTION_NONCE,
    build_nonce_with_format_level,
)
from keystead.core.ports import Buffer
from keystead.errors import FormatLevelError, ProcessesTooOld
from keystead.services.coordinator.format_levels import DataFormatUpgrader
from keystead.services.coordinator.server import OperatorConnection, RequestHandler
from keystead.services.security_module import control
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.clients.coordinator_client import fetch_format_levels
from keystead.transport.modules.connected_modules import ModuleClients
from keystead.transport.modules.module_client import ModuleClient
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.simulated_host import SeededRandomness, SimProcess


class EarlierModule(ModuleHandler):
    """A module of the last release."""

    def on_channel_message(self, message: Buffer) -> None:
        """Handle the message with the newest level of that release."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(control, "MAX_SUPPORTED_FORMAT_LEVEL", MAX_SUPPORTED_FORMAT_LEVEL - 1)
            super().on_channel_message(message)


class StoredLevel:
    """The level in a repository."""

    def __init__(self) -> None:
        self.now = MIN_WRITTEN_FORMAT_LEVEL

    async def read_data_format_level(self) -> int:
        """Return the level."""
        return self.now

    async def increase_data_format_level(self, level: int) -> None:
        """Store a higher level."""
        self.now = max(level, self.now)


class UpgradeScenario:
    """A coordinator that knows levels, in an installation of the last release's level."""

    def __init__(self, world: CoordinationWorld) -> None:
        self.world = world
        self.stored = StoredLevel()
        node = world.network.make_node(world.operator)
        self.modules = ModuleClients(
            lambda address: ModuleClient(node, address, SeededRandomness(0, address)), [one.name for one in world.hosts]
        )
        self.levels = DataFormatUpgrader(self.stored, self.modules, world.coordinator.ledger, world.report)
        self.permitted = [host.module.vault.permitted_level for host in world.hosts]

    async def begin(self) -> None:
        """Connect to the modules, and listen for operators."""
        self.world.operator.start(self.modules.run())
        await self.wait_until_connected()
        handler = RequestHandler(self.world.coordinator, [], levels=self.levels)
        await self.world.network.make_node(self.world.operator).listen("levels", lambda: OperatorConnection(handler))

    async def wait_until_connected(self) -> None:
        """Return once all modules are connected."""
        await self.world.wait_until(lambda: all(module.greeting for module in self.modules))

    async def raise_level(self, level: int = MAX_SUPPORTED_FORMAT_LEVEL) -> int:
        """Raise the level as an operator does, and return the level in force."""
        return (await fetch_format_levels(self.world.network.make_node(self.world.operator), "levels", level)).level

    async def replace_module(self, number: int, handler: type[ModuleHandler]) -> None:
        """Start a module in another version."""
        host = self.world.hosts[number]
        self.world.modules[host.name].kill()
        await self.world.wait_until(lambda: self.modules.current[number].greeting is None)
        host.start()
        process = self.world.modules[host.name] = SimProcess(host.name, self.world.loop)
        await self.world.network.make_node(process).listen(host.name, lambda: handler(host.module))
        await self.wait_until_connected()


def run_upgrade_scenario(scenario: Callable[[UpgradeScenario], Awaitable[None]]) -> None:
    """Run a scenario in an installation with two modules."""

    async def response(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        upgrade = UpgradeScenario(world)
        await upgrade.begin()
        await scenario(upgrade)

    run_coordination_scenario(response)


def test_an_older_module_prevents_raising_the_level() -> None:
    """It is named, and once it is replaced the level can be raised."""

    async def scenario(upgrade: UpgradeScenario) -> None:
        await upgrade.replace_module(1, EarlierModule)
        told = await upgrade.levels.read_status()
        assert [(one.name, one.newest) for one in told.modules] == [
            ("module-1", MAX_SUPPORTED_FORMAT_LEVEL),
            ("module-2", MAX_SUPPORTED_FORMAT_LEVEL - 1),
        ]
        with pytest.raises(ProcessesTooOld, match="module-2"):
            await upgrade.raise_level()
        assert upgrade.stored.now == MIN_WRITTEN_FORMAT_LEVEL
        await upgrade.replace_module(1, ModuleHandler)
        assert await upgrade.raise_level() == MAX_SUPPORTED_FORMAT_LEVEL

    run_upgrade_scenario(scenario)


def test_an_unresponsive_module_prevents_raising_the_level() -> None:
    """Nobody knows which version will start there again."""

    async def scenario(upgrade: UpgradeScenario) -> None:
        await upgrade.levels.read_status()
        upgrade.world.modules["module-1"].kill()
        await upgrade.world.wait_until(lambda: upgrade.modules.current[0].greeting is None)
        with pytest.raises(ProcessesTooOld, match="module-1"):
            await upgrade.raise_level()

    run_upgrade_scenario(scenario)


def test_an_older_front_end_prevents_raising_the_level() -> None:
    """As long as one process with its key is connected to any module."""

    async def scenario(upgrade: UpgradeScenario) -> None:
        world = upgrade.world
        await world.install(world.make_install_request())
        domain, randomness = world.domain, SeededRandomness(0, "nonces")
        domain.founded = world.state, world.hosts[0].module.membership.installed_domain.hash
        session = domain.negotiate_session("front-end")
        earlier, later = world.hosts[0].connect_operator(), world.hosts[1].connect_operator()
        earlier.attach(session, randomness.generate_bytes(16))
        later.attach(
            session, build_nonce_with_format_level(randomness.generate_bytes(RANDOM_BYTES_IN_CONNECTION_NONCE))
        )
        with pytest.raises(ProcessesTooOld, match="front-end"):
            await upgrade.raise_level()
        earlier.handler.on_channel_close()
        told = await upgrade.levels.read_status()
        assert [(one.name, one.newest) for one in told.services] == [("front-end", MAX_SUPPORTED_FORMAT_LEVEL)]
        assert await upgrade.raise_level() == MAX_SUPPORTED_FORMAT_LEVEL

    run_upgrade_scenario(scenario)


def test_a_level_that_the_coordinator_does_not_support_is_rejected() -> None:
    """The modules may be newer than it."""

    async def scenario(upgrade: UpgradeScenario) -> None:
        with pytest.raises(ProcessesTooOld):
            await upgrade.raise_level(MAX_SUPPORTED_FORMAT_LEVEL + 1)

    run_upgrade_scenario(scenario)


def test_modules_learn_the_level_again_after_a_restart() -> None:
    """Within a round of the coordinator, also if another coordinator raised it."""

    async def scenario(upgrade: UpgradeScenario) -> None:
        running = asyncio.create_task(upgrade.levels.run())
        upgrade.stored.now = MAX_SUPPORTED_FORMAT_LEVEL
        await upgrade.replace_module(0, ModuleHandler)
        permitted = upgrade.world.hosts[0].module.vault.permitted_level = type(upgrade.permitted[0])(
            MIN_WRITTEN_FORMAT_LEVEL
        )
        await asyncio.sleep(1.5)
        permitted.require_at_least(MAX_SUPPORTED_FORMAT_LEVEL)
        running.cancel()

    run_upgrade_scenario(scenario)


def test_a_coordinator_without_a_repository_of_levels_refuses() -> None:
    """The request is not mistaken for another."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        with pytest.raises(FormatLevelError):
            await fetch_format_levels(world.network.make_node(world.operator), "coordinator")

    run_coordination_scenario(scenario)
