"""Decides which database standby may be read while no primary responds (``docs/explanation/without-a-primary.md``).

A standby that is cut off may still consider itself synchronous, although the primary has chosen another one. The
decision is therefore based on positions in the write-ahead log (WAL), and on when the primary's position was queried.

Times are seconds on a monotonic clock.
"""

from collections import deque
from collections.abc import Collection
from typing import Final

import msgspec

SERVER_TIMEOUT_SECONDS: Final = 1.0
"""A server that has not responded for this long counts as lost."""
_MAX_RECORDED_WAL_POSITIONS: Final = 256
"""Number of primary positions to store. A standby that lags behind all of them would be useless."""


class WalPosition(msgspec.Struct, frozen=True):
    """A server's position in the write-ahead log."""

    is_primary: bool
    offset: int
    """Bytes of the log that a primary has flushed, or a standby has replayed."""
    timeline: int | None
    """The timeline that a primary writes or a standby streams; None if it streams none or does not report it."""

    def includes(self, other: WalPosition) -> bool:
        """Whether this WAL position includes all changes up to the other.

        The timelines must match too, because after a failover the same offset can hold different changes.
        """
        return self.timeline is not None and self.timeline == other.timeline and self.offset >= other.offset


class _PrimaryPositionSample(msgspec.Struct, frozen=True):
    """A server at this position has every change that was acknowledged before this time."""

    time: float
    position: WalPosition


class _ServerState(msgspec.Struct, frozen=True):
    answered: float
    position: WalPosition
    complete: _PrimaryPositionSample | None
    """The newest of the primary's sampled positions that this server is known to have reached."""


class ReplicationLagTracker:
    """Tracks the WAL positions that the servers of one database have reported, by server name."""

    def __init__(self, max_lag_seconds: float) -> None:
        """A standby may be read while it has every change that is older than ``max_lag_seconds``."""
        self._max_lag_seconds = max_lag_seconds
        self._marks: deque[_PrimaryPositionSample] = deque(maxlen=_MAX_RECORDED_WAL_POSITIONS)
        self._servers: dict[str, _ServerState] = {}

    def update_wal_position(self, name: str, position: WalPosition, queried_at: float, responded_at: float) -> None:
        """Record the position that a server reported."""
        if position.is_primary:
            self._marks.append(_PrimaryPositionSample(queried_at, position))
        before = self._servers[name].complete if name in self._servers else None
        reached = next((mark for mark in reversed(self._marks) if position.includes(mark.position)), before)
        if reached is not None and position.offset < reached.position.offset:  # it was rewound or recreated
            reached = None
        self._servers[name] = _ServerState(responded_at, position, reached)

    def forget_servers_not_in(self, names: Collection[str]) -> None:
        """Stop tracking all servers except the named ones."""
        self._servers = {name: server for name, server in self._servers.items() if name in names}

    def list_primaries(self, now: float) -> list[str]:
        """Return the servers that claim to be the primary, highest PostgreSQL timeline first.

        There can be several, because a former primary may not know that it was replaced.
        """
        timelines = {
            name: server.position.timeline
            for name, server in self._select_responsive(now).items()
            if server.position.is_primary
        }
        return sorted(timelines, key=lambda name: -(timelines[name] or 0))

    def list_readable_standbys(self, now: float, *, is_emergency: bool = False) -> list[str]:
        """Return the standbys that may be read, most advanced first; none while there is a primary.

        In emergency mode, every standby that responds may be read, however many changes it lacks.
        """
        if self.list_primaries(now):
            return []
        offsets = {
            name: server.position.offset
            for name, server in self._select_responsive(now).items()
            if is_emergency or (server.complete is not None and now - server.complete.time < self._max_lag_seconds)
        }
        return sorted(offsets, key=lambda name: -offsets[name])

    def _select_responsive(self, now: float) -> dict[str, _ServerState]:
        return {
            name: server for name, server in self._servers.items() if now - server.answered < SERVER_TIMEOUT_SECONDS
        }
