"""Injects faults into a simulated installation, as determined by the seed."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import permutations

from tests.simulation.installation import HOST_BY_SERVICE, HOSTS, MODULES, SIMULATED_SERVICES, Installation

NORMAL_LATENCY_SECONDS = (0.00005, 0.002)
HIGH_LATENCY_SECONDS = (0.001, 0.3)
CONNECTED_PAIRS = [
    (service, module) for service in ("authentication", "cryptography", "coordinator") for module in MODULES
]
CONNECTED_PAIRS.append(("cryptography", "authentication"))
DIRECTIONS = list(permutations(HOSTS, 2))
"""Every pair of source and target host."""
DISKS = (*MODULES, "domain")
UNREACHABLE_WRITE_COUNT = 1_000_000_000


class FaultInjector:
    """Injects faults for a while; ``end`` repairs them all."""

    def __init__(self, installation: Installation, seed: int) -> None:
        self._at = installation
        self._dice = random.Random(f"faults/{seed}")
        self._repairs: list[asyncio.Task[None]] = []
        self._lost: list[str] = []
        """Hosts that are gone."""
        self._supervising = asyncio.create_task(self._supervise())

    async def inject(self, seconds: float) -> None:
        """Inject one fault after another for this many virtual seconds."""
        loop = asyncio.get_running_loop()
        until = loop.time() + seconds
        faults = [self._kill, self._kill, self._pause, self._cut, self._sever, self._delay, self._drop, self._set_clock]
        faults += [self._cut_power, self._partition_hosts, self._lose_host]
        while loop.time() < until:
            fault = self._dice.choice(faults)
            self._at.network.add_to_trace("faults", fault.__name__, "", 0)
            self._repairs.append(asyncio.create_task(fault(self._dice.uniform(0.05, 1.8))))
            await asyncio.sleep(self._dice.uniform(0.02, 0.8))

    async def end(self) -> None:
        """Return once all faults are repaired. Processes that die later are still restarted."""
        await asyncio.gather(*self._repairs)
        for disk in self._at.disks.values():
            disk.cut_power_at(UNREACHABLE_WRITE_COUNT)

    def stop(self) -> None:
        """Stop restarting processes."""
        self._supervising.cancel()

    async def _supervise(self) -> None:
        """Restart dead processes, as the supervisor does."""
        while True:
            await asyncio.sleep(self._dice.uniform(0.02, 0.2))
            for name, role in self._at.roles.items():
                if not role.process.alive and HOST_BY_SERVICE[name] not in self._lost:
                    await self._at.start(name)

    async def _cut_power(self, _seconds: float) -> None:
        self._at.disks[self._dice.choice(DISKS)].cut_power_at(1)

    async def _kill(self, _seconds: float) -> None:
        self._at.roles[self._dice.choice(SIMULATED_SERVICES)].process.kill()

    async def _pause(self, seconds: float) -> None:
        process = self._at.roles[self._dice.choice(SIMULATED_SERVICES)].process
        process.pause()
        await asyncio.sleep(seconds)
        process.resume()

    async def _cut(self, _seconds: float) -> None:
        self._at.network.cut(*self._dice.choice(CONNECTED_PAIRS))

    async def _sever(self, seconds: float) -> None:
        pair = self._dice.choice(CONNECTED_PAIRS)
        self._at.network.sever(*pair)
        await asyncio.sleep(seconds)
        self._at.network.heal(*pair)

    async def _partition_hosts(self, seconds: float) -> None:
        """Partition the hosts in one or both directions, without closing any connection."""
        with self._block_traffic(self._dice.choice((DIRECTIONS[:1], DIRECTIONS[1:], DIRECTIONS))):
            await asyncio.sleep(seconds)

    async def _lose_host(self, seconds: float) -> None:
        """Make a host and all its processes vanish, without notifying the other host."""
        host = self._dice.choice(list(HOSTS))
        self._lost.append(host)
        with self._block_traffic(DIRECTIONS):
            self._at.kill_host(host)
            await asyncio.sleep(seconds)
        self._lost.remove(host)

    @contextmanager
    def _block_traffic(self, directions: list[tuple[str, str]]) -> Iterator[None]:
        for direction in directions:
            self._at.network.partition(*direction)
        yield
        for direction in directions:
            self._at.network.end_partition(*direction)

    async def _delay(self, seconds: float) -> None:
        self._at.network.delay = HIGH_LATENCY_SECONDS
        await asyncio.sleep(seconds)
        self._at.network.delay = NORMAL_LATENCY_SECONDS

    async def _drop(self, seconds: float) -> None:
        self._at.network.cut_chance = 0.02
        await asyncio.sleep(seconds)
        self._at.network.cut_chance = 0.0

    async def _set_clock(self, seconds: float) -> None:
        clock = self._at.clocks[self._dice.choice([*SIMULATED_SERVICES, "clients"])]
        clock.error += self._dice.choice((-60_000, -4_000, 4_000, 60_000))
        await asyncio.sleep(seconds)
        clock.error = 0
