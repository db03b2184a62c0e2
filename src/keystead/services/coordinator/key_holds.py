"""Follows the leader's clock, so that the sweep destroys nothing because of skipped time (``spec/clock-gaps.md``)."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from keystead.core import metrics
from keystead.core.clock_gaps import OBSERVATION_INTERVAL_SECONDS, ClockHistory
from keystead.core.common_metrics import Sample
from keystead.core.ports import Clock
from keystead.errors import RepositoryError
from keystead.persistence.database import Database
from keystead.persistence.keys import held_keys
from keystead.persistence.keys.held_keys import ClockRecord, HeldKeys


class KeyHolds:
    """Maintains the database's record of gaps and held keys. Used on the event loop."""

    def __init__(self, database: Database, clock: Clock, last_ran: int) -> None:
        """``last_ran`` is a time at which the installation is known to have run. It applies if there is no record."""
        self._database = database
        self._clock = clock
        self._last_ran = last_ran
        self._held_count = 0

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the number of held keys."""
        yield metrics.HELD_KEYS_METRIC.sample(self._held_count)

    async def run(self) -> None:
        """Follow the clock until cancelled."""
        while True:
            with suppress(RepositoryError):  # the sweep fails too, and reports it
                await self.observe_clock()
            await asyncio.sleep(OBSERVATION_INTERVAL_SECONDS)

    async def observe_clock(self) -> ClockHistory:
        """Return the clock's history up to this moment, with any new gap stored; raises RepositoryError."""
        stored = await held_keys.read_clock_record(self._database)
        if stored is not None:
            self._held_count = stored.held.count
            history = stored.history.observe(self._clock.now())
            if not history.is_worth_saving(stored.history):
                return history
        return (await held_keys.update_clock_record(self._database, self._last_ran, self._add_reading)).history

    def _add_reading(self, record: ClockRecord) -> ClockRecord:
        return replace(record, history=record.history.observe(self._clock.now()))

    async def publish(self, held: HeldKeys) -> None:
        """Store the result of a sweep for the commands of all hosts; raises RepositoryError."""
        await held_keys.update_clock_record(self._database, self._last_ran, lambda record: replace(record, held=held))

    async def wait_until_sweep_is_needed(self) -> None:
        """Return once the published result is outdated."""
        while True:
            await asyncio.sleep(OBSERVATION_INTERVAL_SECONDS)
            with suppress(RepositoryError):
                record = await held_keys.read_clock_record(self._database)
                if record is not None and await held_keys.is_sweep_needed(self._database, record):
                    return
