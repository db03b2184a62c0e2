"""The module's event log: one JSON object per line. It never contains keys or request data."""

from contextlib import suppress
from typing import Final, Literal, Protocol

import msgspec

from keystead.core.failing_work import FAILING_WORK
from keystead.core.log_throttle import LogThrottle
from keystead.core.ports import Clock
from keystead.core.printable import escape_unprintable_json

Value = str | int | bool | None
_encoder: Final = msgspec.json.Encoder()


class LogSink(Protocol):
    """The destination of log lines, such as an unbuffered file."""

    def write(self, line: bytes, /) -> object:
        """Write one line, including its line feed."""


class EventLog:
    """Writes log events. Write errors are ignored, because a full disk must not stop the module here."""

    def __init__(self, sink: LogSink, clock: Clock) -> None:
        """Write to ``sink``, with timestamps from ``clock``."""
        self._sink = sink
        self._clock = clock
        self._repeats = LogThrottle()

    def log(self, name: str, /, *, level: Literal["info", "warning", "error"] = "info", **fields: Value) -> None:
        """Log an event. ``fields`` may hold numbers, names and ids, but never parts of a request or of a key."""
        line = {"time": self._clock.now(), "level": level, "role": "module", "event": name, **fields}
        with suppress(OSError):  # a full log must not stop the module: it is not the audit trail
            self._sink.write(escape_unprintable_json(_encoder.encode(line)) + b"\n")

    def log_throttled(self, name: str, /, **fields: Value) -> None:
        """Log a failure that may repeat: at most every ten minutes, with the number of suppressed repeats."""
        FAILING_WORK.observe_event(name, self._clock.monotonic())
        suppressed_before = self._repeats.admit_event((name, *fields.items()), self._clock.monotonic())
        if suppressed_before is not None:
            left_out: dict[str, Value] = {"left_out": suppressed_before} if suppressed_before else {}
            self.log(name, level="warning", **fields, **left_out)
