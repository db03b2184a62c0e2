"""Suppresses repeated log events, because retries tend to fail again for the same reason."""

from collections.abc import Hashable
from typing import Final

import msgspec

REPEAT_INTERVAL_SECONDS: Final = 600.0
"""Time until a repeated event is logged again."""
MAX_TRACKED_EVENTS: Final = 256
"""Maximum number of events to track. The oldest ones are evicted first."""


class _LoggedEvent(msgspec.Struct):
    at: float
    suppressed_before: int = 0


class LogThrottle:
    """Tracks which events were logged, and when."""

    def __init__(self) -> None:
        self._events: dict[Hashable, _LoggedEvent] = {}

    def admit_event(self, event: Hashable, now: float) -> int | None:
        """Return how many repetitions were suppressed before this event, or None to suppress this one too.

        ``now`` is in seconds, from a monotonic clock.
        """
        before = self._events.get(event)
        if before is not None and now - before.at < REPEAT_INTERVAL_SECONDS:
            before.suppressed_before += 1
            return None
        self._events.pop(event, None)
        if len(self._events) >= MAX_TRACKED_EVENTS:
            del self._events[next(iter(self._events))]
        self._events[event] = _LoggedEvent(now)
        return 0 if before is None else before.suppressed_before
