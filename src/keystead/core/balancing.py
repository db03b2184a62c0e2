"""Balances connections between the processes that accept on one socket.

By default, the process that wakes up first gets most connections. Clients keep their connections open, so that process
would be busy while others are idle. Instead, each process delays accepting a new connection, and the busier it is, the
longer it waits.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

SATURATED_CPU_FRACTION: Final = 0.9
"""A process whose CPU demand exceeds this cannot take more work."""
SPARE_CAPACITY_CPU_FRACTION: Final = 0.6
"""A process whose CPU demand is below this can take over work from a saturated one."""
_DELAY_PER_CONNECTION_SECONDS: Final = 0.001
"""Accept delay for each connection by which a process exceeds the least busy one."""
_MAX_ACCEPT_DELAY_SECONDS: Final = 0.005
_DELAY_WHEN_OVERLOADED_SECONDS: Final = 0.01
"""How long an overloaded process waits before it accepts a connection."""


class ProcessLoad(msgspec.Struct, frozen=True):
    """How busy a process is."""

    connections: int
    demand: float
    """Fraction of recent time in which the process used a CPU core or waited for one."""
    can_serve: bool


def compute_accept_delay(own: ProcessLoad, others: Sequence[ProcessLoad]) -> float | None:
    """Return how many seconds this process should wait before it accepts a new connection.

    Returns None if this process should not accept the connection at all, because only other processes can serve
    requests.
    """
    serving = [load for load in others if load.can_serve]
    if not serving:
        return 0.0
    if not own.can_serve:
        return None
    if _is_overloaded(own, serving):
        return _DELAY_WHEN_OVERLOADED_SECONDS
    # A saturated process takes no more connections, unless all are saturated.
    rivals = [load for load in serving if own.demand > SATURATED_CPU_FRACTION or load.demand <= SATURATED_CPU_FRACTION]
    least = min((load.connections for load in rivals), default=own.connections)
    return min(max(0, own.connections - least) * _DELAY_PER_CONNECTION_SECONDS, _MAX_ACCEPT_DELAY_SECONDS)


def count_surplus_connections(own: ProcessLoad, others: Sequence[ProcessLoad]) -> int:
    """Return how many connections to close, so that their clients reconnect to another process."""
    serving = [load for load in others if load.can_serve]
    if serving and not own.can_serve:
        return own.connections
    if not _is_overloaded(own, serving):
        return 0
    # All overloaded processes close connections at the same time, for example when a new process starts. Each therefore
    # closes only its share.
    least = min(load.demand for load in serving)
    return max(1, round(own.connections * (own.demand - least) / (len(others) + 1)))


def _is_overloaded(own: ProcessLoad, serving: Sequence[ProcessLoad]) -> bool:
    return (
        own.connections > 1
        and own.demand > SATURATED_CPU_FRACTION
        and any(load.demand < SPARE_CAPACITY_CPU_FRACTION for load in serving)
    )
