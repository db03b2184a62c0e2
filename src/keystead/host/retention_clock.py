"""The file in which a service remembers the gaps of its clock, so that retention counts only running time."""

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.clock_gaps import OBSERVATION_INTERVAL_SECONDS, ClockHistory
from keystead.core.ports import Clock, Disk

CLOCK_HISTORY_FILE: Final = "clock-history.json"


class RetentionClock:
    """Measures the age of what one service retains. Owned by one event loop."""

    def __init__(self, disk: Disk, clock: Clock, last_ran: int) -> None:
        """``last_ran`` is a time at which the service is known to have run. It applies if there is no intact file."""
        self._disk = disk
        self._clock = clock
        self._saved: ClockHistory | None = None
        self._history = ClockHistory(last_ran)
        self._load()

    def measure_age(self, since: int, now: int) -> int:
        """Return the running time between two times. This is an ``AgeMeter``."""
        return self._history.observe(now).measure_running_time(since)

    def predict_expiry(self, since: int, max_age_ms: int) -> int:
        """Return when something from ``since`` reaches an age, if the service's clock skips no more time."""
        return self._history.seen + max_age_ms - self._history.measure_running_time(since)

    def has_gaps(self) -> bool:
        """Return whether the clock has skipped time that nobody has confirmed."""
        return bool(self._history.observe(self._clock.now()).gaps)

    async def run(self) -> None:
        """Follow the clock until cancelled."""
        while True:
            self.observe()
            await asyncio.sleep(OBSERVATION_INTERVAL_SECONDS)

    def observe(self) -> None:
        """Read the clock, and update the file if that is due."""
        self._load()
        self._history = self._history.observe(self._clock.now())
        if self._saved is None or self._history.is_worth_saving(self._saved):
            with suppress(OSError):  # retention must go on, so that it can free a full disk
                self._save()

    def confirm(self) -> None:
        """Make all gaps count, also for a service that is running; raises OSError."""
        self._history = self._history.confirm(self._clock.now())
        self._save()

    def _load(self) -> None:
        with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            stored = msgspec.json.decode(self._disk.read(CLOCK_HISTORY_FILE) or b"", type=ClockHistory)
            if stored != self._saved:
                self._saved = self._history = stored

    def _save(self) -> None:
        self._disk.write(CLOCK_HISTORY_FILE, msgspec.json.encode(self._history))
        self._saved = self._history
