"""Balances connections between processes that accept on one socket, by publishing their load in shared memory."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from mmap import mmap
from typing import Final

from keystead.core.balancing import ProcessLoad, compute_accept_delay, count_surplus_connections
from keystead.core.ports import Clock

MEASUREMENT_INTERVAL_SECONDS: Final = 0.25
_MEASUREMENTS_PER_HEALTH_CHECK: Final = 4
"""Health checks are less frequent than measurements because they cost other processes time."""
MAX_REPORT_AGE_SECONDS: Final = 2.0
"""A process that has not reported for this long is ignored."""
_LOAD_VALUES_PER_PROCESS: Final = 4
"""Connection count, CPU demand, whether the process can serve, and the time of its last report."""
_BYTES_PER_SHARED_FLOAT: Final = 8
"""The CPU writes a field of this size atomically, so no lock is needed."""


class ProcessLoadTable:
    """The loads of all processes. Create it before they are forked."""

    def __init__(self, count: int) -> None:
        """Allocate shared memory for ``count`` processes."""
        self.count = count
        self.fields: memoryview[float] = memoryview(
            mmap(-1, _LOAD_VALUES_PER_PROCESS * _BYTES_PER_SHARED_FLOAT * count)
        ).cast("d")


class LoadBalancer:
    """Publishes one process's load, and compares it with the others'. Owned by one event loop."""

    def __init__(
        self, loads: ProcessLoadTable, number: int, clock: Clock, read_cpu_demand: Callable[[], float]
    ) -> None:
        """``number`` identifies this process, starting at 1.

        ``read_cpu_demand`` returns the total seconds that the process has spent running on a CPU or waiting for one.
        """
        self.count_connections: Callable[[], int] = lambda: 0
        """Returns this process's number of connections. The HTTP server sets this function."""
        self._surplus = 0
        """Number of connections to close after their next response."""
        self._fields = loads.fields
        self._own_offset = (number - 1) * _LOAD_VALUES_PER_PROCESS
        self._other_offsets = [index * _LOAD_VALUES_PER_PROCESS for index in range(loads.count) if index != number - 1]
        self._clock = clock
        self._read_cpu_demand = read_cpu_demand
        self._demand = 0.0
        self._can_serve = False

    def publish_connection_count(self) -> None:
        """Publish this process's connection count; call it after the count changes."""
        self._fields[self._own_offset] = self.count_connections()

    def shed_connection(self) -> bool:
        """Return whether to close a connection after its response, so that the client reconnects to another process."""
        if not self._surplus:
            return False
        self._surplus -= 1
        return True

    def compute_accept_delay(self) -> float | None:
        """Return the seconds to wait so that another process can accept first; None if this one should not accept."""
        return compute_accept_delay(self._get_own_load(), list(self._read_other_loads()))

    async def run(self, can_serve: Callable[[], Awaitable[bool]]) -> None:
        """Measure and publish this process's load until cancelled."""
        previous_time, previous_demand = self._clock.monotonic(), self._read_cpu_demand()
        for measurement in count():
            if measurement % _MEASUREMENTS_PER_HEALTH_CHECK == 0:
                self._can_serve = await can_serve()
            now, total_demand = self._clock.monotonic(), self._read_cpu_demand()
            if now > previous_time:
                self._demand = (self._demand + min(1.0, (total_demand - previous_demand) / (now - previous_time))) / 2
            previous_time, previous_demand = now, total_demand
            own = self._get_own_load()
            self._fields[self._own_offset + 1] = own.demand
            self._fields[self._own_offset + 2] = own.can_serve
            self._fields[self._own_offset + 3] = now
            self.publish_connection_count()
            self._surplus = count_surplus_connections(own, list(self._read_other_loads()))
            await asyncio.sleep(MEASUREMENT_INTERVAL_SECONDS)

    def _get_own_load(self) -> ProcessLoad:
        return ProcessLoad(self.count_connections(), self._demand, self._can_serve)

    def _read_other_loads(self) -> Iterator[ProcessLoad]:
        """Yield the loads of the other processes that have reported recently."""
        oldest = self._clock.monotonic() - MAX_REPORT_AGE_SECONDS
        for start in self._other_offsets:
            connections, demand, can_serve, reported = self._fields[start : start + _LOAD_VALUES_PER_PROCESS]
            if reported > oldest:
                yield ProcessLoad(int(connections), demand, bool(can_serve))
