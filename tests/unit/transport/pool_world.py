"""A front end's module pool and its modules in a simulated network."""

import asyncio
from collections.abc import Awaitable, Callable

from keystead.core.protocols.module_session.work import WorkItem
from keystead.transport.modules.module_pool import ModulePool
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.network import SimNetwork
from tests.simulators.session_modules import Execute, SessionDomain, SessionModule, echo
from tests.simulators.simulated_host import SeededRandomness, SimClock, SimProcess


def make_item(text: str) -> WorkItem:
    """Return an item with this body; the modules of this world look at nothing else."""
    return WorkItem(proof=b"proof", body=text.encode(), keys=())


class PoolWorld:
    """Modules, each in its own simulated process, and a front end's module pool."""

    def __init__(self, seed: int, modules: int = 2, remote: int = 0) -> None:
        """The last ``remote`` modules are on another host."""
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        self.loop = loop
        self.seed = seed
        self.clock = SimClock(loop)
        self.network = SimNetwork(loop, seed)
        self.domain = SessionDomain(modules, self.clock, SeededRandomness(seed, "domain"))
        self.front_end = SimProcess("front-end", loop)
        self.processes: dict[int, SimProcess] = {}
        self.modules: dict[int, SessionModule] = {}
        self._starts = 0
        names = [f"module-{number + 1}" for number in range(modules)]
        self.near, self.remote = names[: modules - remote], names[modules - remote :]
        self.network.hosts = dict.fromkeys(self.remote, "other")
        self.pool = ModulePool(
            self.network.make_node(self.front_end),
            self.near,
            self.domain.identity,
            self.domain.view,
            self.clock,
            SeededRandomness(seed, "front end"),
            self.remote,
        )

    def lose_host(self) -> None:
        """Have the other host vanish with its modules. No connection to it ends."""
        for pair in (("", "other"), ("other", "")):
            self.network.partition(*pair)
        for number, process in self.processes.items():
            if f"module-{number + 1}" in self.remote:
                process.kill()

    async def restore_host(self) -> None:
        """Start the other host and its modules again."""
        for pair in (("", "other"), ("other", "")):
            self.network.end_partition(*pair)
        for number in self.processes:
            if f"module-{number + 1}" in self.remote:
                await self.start_module(number)

    async def start_module(self, number: int, execute: Execute = echo) -> SessionModule:
        """Start (or start again) a module in a new process."""
        self._starts += 1
        name = f"module-{number + 1}"
        process = SimProcess(name, self.loop)
        module = self.domain.start_module(number, SeededRandomness(self.seed, f"{name}/{self._starts}"), execute)
        await process.start(module.listen(self.network.make_node(process), name))
        self.processes[number], self.modules[number] = process, module
        return module


def run_pool_scenario[T](
    scenario: Callable[[PoolWorld], Awaitable[T]], seed: int = 1, modules: int = 2, remote: int = 0
) -> T:
    """Run a scenario in which all modules are running and the pool is attached to each."""

    async def main() -> T:
        world = PoolWorld(seed, modules, remote)
        for number in range(modules):
            await world.start_module(number)
        running = world.front_end.start(world.pool.run())
        await world.pool.wait_until_ready()
        await asyncio.sleep(1)
        try:
            return await scenario(world)
        finally:
            running.cancel()
            await asyncio.wait([running])

    return simulate(main, seed)
