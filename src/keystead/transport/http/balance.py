"""Balances connections between processes that accept on one socket, by publishing their load in shared memory."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from mmap import mmap
from typing import Final

from keystead.core.balancing import Load, hesitation, surplus
from keystead.core.ports import Clock

LOOK: Final = 0.25
_CHECK: Final = 4
"""Health checks are less frequent than measurements because they cost other processes time."""
SILENT: Final = 2.0
"""A process that has not reported for this long is ignored."""
_FIELDS: Final = 4
"""Connection count, CPU demand, whether the process can serve, and the time of its last report."""
_SIZE: Final = 8
"""The CPU writes a field of this size atomically, so no lock is needed."""


class SharedLoads:
    """The loads of all processes. Create it before they are forked."""

    def __init__(self, count: int) -> None:
        """Allocate shared memory for ``count`` processes."""
        self.count = count
        self.numbers: memoryview[float] = memoryview(mmap(-1, _FIELDS * _SIZE * count)).cast("d")


class Balance:
    """Publishes one process's load, and compares it with the others'. Owned by one event loop."""

    def __init__(self, loads: SharedLoads, number: int, clock: Clock, demanded: Callable[[], float]) -> None:
        """``number`` identifies this process, starting at 1.

        ``read_cpu_demand`` returns the total seconds that the process has spent running on a CPU or waiting for one.
        """
        self.connections: Callable[[], int] = lambda: 0
        """Set by the server."""
        self._surplus = 0
        """Number of connections to close after their next response."""
        self._numbers = loads.numbers
        self._own = (number - 1) * _FIELDS
        self._others = [place * _FIELDS for place in range(loads.count) if place != number - 1]
        self._clock = clock
        self._demanded = demanded
        self._demand = 0.0
        self._can_serve = False

    def tell(self) -> None:
        """Publish this process's connection count; call it after the count changes."""
        self._numbers[self._own] = self.connections()

    def ends_one(self) -> bool:
        """Return whether to close a connection after its response, so that the client reconnects to another process."""
        if not self._surplus:
            return False
        self._surplus -= 1
        return True

    def hesitation(self) -> float | None:
        """Return the seconds to wait so that another process can accept a new connection; None to leave it to them."""
        return hesitation(self._load(), list(self._loads()))

    async def run(self, can_serve: Callable[[], Awaitable[bool]]) -> None:
        """Measure and publish this process's load until cancelled."""
        looked, demanded = self._clock.monotonic(), self._demanded()
        for measurement in count():
            if measurement % _CHECK == 0:
                self._can_serve = await can_serve()
            now, so_far = self._clock.monotonic(), self._demanded()
            if now > looked:
                self._demand = (self._demand + min(1.0, (so_far - demanded) / (now - looked))) / 2
            looked, demanded = now, so_far
            own = self._load()
            self._numbers[self._own + 1] = own.demand
            self._numbers[self._own + 2] = own.can_serve
            self._numbers[self._own + 3] = now
            self.tell()
            self._surplus = surplus(own, list(self._loads()))
            await asyncio.sleep(LOOK)

    def _load(self) -> Load:
        return Load(self.connections(), self._demand, self._can_serve)

    def _loads(self) -> Iterator[Load]:
        """Yield the loads of the other processes that have reported recently."""
        oldest = self._clock.monotonic() - SILENT
        for start in self._others:
            connections, demand, can_serve, reported = self._numbers[start : start + _FIELDS]
            if reported > oldest:
                yield Load(int(connections), demand, bool(can_serve))
