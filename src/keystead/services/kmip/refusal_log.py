"""Logs refused connections and requests. Appliances rarely show why they fail, so this log is often the only clue."""

from collections import Counter
from collections.abc import Callable
from typing import Final

from keystead.core.log_throttle import LogThrottle
from keystead.core.ports import Clock

MAX_LINES_PER_MINUTE: Final = 300
MAX_LINES_PER_SOURCE_PER_MINUTE: Final = 20
_WINDOW_SECONDS: Final = 60
_MAX_REASON_CHARACTERS: Final = 500


class RefusalLog:
    """Writes one kind of event at a limited rate. Owned by one event loop."""

    def __init__(self, write: Callable[..., None], clock: Clock) -> None:
        """``write`` gets the fields of each line as keyword arguments."""
        self._write = write
        self._clock = clock
        self._repeats = LogThrottle()
        self._window_end = float("-inf")
        self._lines_by_source: Counter[str] = Counter()
        self._left_out = 0

    def report(self, address: str, client: str, reason: str, **details: str) -> None:
        """Log a refusal, unless it repeats a recent one or exceeds a limit. ``client`` is empty if it is unknown."""
        fields = {"address": address, "client": client, **details, "reason": reason[:_MAX_REASON_CHARACTERS]}
        now, source = self._clock.monotonic(), client or address
        if now >= self._window_end:
            self._window_end = now + _WINDOW_SECONDS
            self._lines_by_source.clear()
        # Senders can vary the reason, so suppressing repetitions would not be enough to protect the disk.
        is_over_limit = (
            self._lines_by_source[source] >= MAX_LINES_PER_SOURCE_PER_MINUTE
            or self._lines_by_source.total() >= MAX_LINES_PER_MINUTE
        )
        if is_over_limit or self._repeats.admit_event(tuple(fields.values()), now) is None:
            self._left_out += 1
            return
        self._lines_by_source[source] += 1
        self._write(**fields, **({"left_out": self._left_out} if self._left_out else {}))
        self._left_out = 0
