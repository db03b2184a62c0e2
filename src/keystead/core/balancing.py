"""Balances connections between the processes that accept on one socket.

By default, the process that wakes up first gets most connections. Clients keep their connections open, so that process
would be busy while others are idle. Instead, each process delays accepting a new connection, and the busier it is, the
longer it waits.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

FULL: Final = 0.9
"""A process whose CPU demand exceeds this cannot take more work."""
SPARE: Final = 0.6
"""A process whose CPU demand is below this can take over work from a saturated one."""
_PER_CONNECTION: Final = 0.001
"""Accept delay for each connection by which a process exceeds the least busy one."""
_LONGEST: Final = 0.005
_FULL: Final = 0.01


class Load(msgspec.Struct, frozen=True):
    """How busy a process is."""

    connections: int
    demand: float
    """Fraction of recent time in which the process used a CPU core or waited for one."""
    can_serve: bool


def hesitation(own: Load, others: Sequence[Load]) -> float | None:
    """Return the seconds to wait before accepting a new connection; None to leave it to other processes."""
    able = [one for one in others if one.can_serve]
    if not able:
        return 0.0
    if not own.can_serve:
        return None
    if _is_overloaded(own, able):
        return _FULL
    # A saturated process takes no more connections, unless all are saturated.
    rivals = [one for one in able if own.demand > FULL or one.demand <= FULL]
    least = min((one.connections for one in rivals), default=own.connections)
    return min(max(0, own.connections - least) * _PER_CONNECTION, _LONGEST)


def surplus(own: Load, others: Sequence[Load]) -> int:
    """Return how many connections to close, so that their clients reconnect to another process."""
    able = [one for one in others if one.can_serve]
    if able and not own.can_serve:
        return own.connections
    if not _is_overloaded(own, able):
        return 0
    # When a process has just started, all the others shed connections at once, so each sheds only its share.
    least = min(one.demand for one in able)
    return max(1, round(own.connections * (own.demand - least) / (len(others) + 1)))


def _is_overloaded(own: Load, able: Sequence[Load]) -> bool:
    return own.connections > 1 and own.demand > FULL and any(one.demand < SPARE for one in able)
