"""Decides which database standby may be read while no primary responds (``docs/explanation/without-a-primary.md``).

A standby that is cut off may still consider itself synchronous, although the primary has chosen another one. The
decision is therefore based on positions in the write-ahead log (WAL), and on when the primary's position was queried.

Times are seconds on a monotonic clock.
"""

from collections import deque
from collections.abc import Collection
from typing import Final

import msgspec

SILENCE: Final = 1.0
"""A server that has not responded for this long counts as lost."""
_MARKS: Final = 256
"""Number of primary positions to store. A standby that lags behind all of them would be useless."""


class Position(msgspec.Struct, frozen=True):
    """A server's position in the write-ahead log."""

    is_primary: bool
    offset: int
    """Bytes of the log that a primary has flushed, or a standby has replayed."""
    timeline: int | None
    """The timeline that a primary writes or a standby streams; None if it streams none or does not report it."""

    def includes(self, other: "Position") -> bool:
        """Whether this position includes all changes of the other. After a failover, offsets alone prove nothing."""
        return self.timeline is not None and self.timeline == other.timeline and self.offset >= other.offset


class _Mark(msgspec.Struct, frozen=True):
    """A server at this position has every change that was acknowledged before this time."""

    time: float
    position: Position


class _Server(msgspec.Struct, frozen=True):
    answered: float
    position: Position
    complete: _Mark | None
    """The newest primary mark that the server is known to have reached."""


class Servers:
    """Tracks the WAL positions that the servers of one database have reported, by server name."""

    def __init__(self, longest: float) -> None:
        """A standby may be read while it has every change that is older than ``max_lag_seconds``."""
        self._longest = longest
        self._marks: deque[_Mark] = deque(maxlen=_MARKS)
        self._servers: dict[str, _Server] = {}

    def note(self, name: str, position: Position, asked: float, answered: float) -> None:
        """Record the position that a server reported."""
        if position.is_primary:
            self._marks.append(_Mark(asked, position))
        before = self._servers[name].complete if name in self._servers else None
        reached = next((mark for mark in reversed(self._marks) if position.includes(mark.position)), before)
        if reached is not None and position.offset < reached.position.offset:  # it was rewound or recreated
            reached = None
        self._servers[name] = _Server(answered, position, reached)

    def keep(self, names: Collection[str]) -> None:
        """Stop tracking all servers except the named ones."""
        self._servers = {name: one for name, one in self._servers.items() if name in names}

    def primaries(self, now: float) -> list[str]:
        """Return the servers that report being primary, newest first: a former primary may not know it was replaced."""
        timelines = {
            name: one.position.timeline for name, one in self._answering(now).items() if one.position.is_primary
        }
        return sorted(timelines, key=lambda name: -(timelines[name] or 0))

    def readable(self, now: float) -> list[str]:
        """Return the standbys that may be read, most advanced first; none while there is a primary."""
        if self.primaries(now):
            return []
        offsets = {
            name: one.position.offset
            for name, one in self._answering(now).items()
            if one.complete is not None and now - one.complete.time < self._longest
        }
        return sorted(offsets, key=lambda name: -offsets[name])

    def _answering(self, now: float) -> dict[str, _Server]:
        return {name: one for name, one in self._servers.items() if now - one.answered < SILENCE}
