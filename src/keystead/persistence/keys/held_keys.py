"""The database row with the clock's gaps, and the keys that are held. All functions raise RepositoryError."""

from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from keystead.core.clock_gaps import ClockHistory, Gap, Time, Uptime
from keystead.core.keys.endings import MAX_NAMED_KEYS, Endings
from keystead.core.keys.schedule import HoldTerms
from keystead.identifiers import KeyId
from keystead.persistence.database import Database, Queries, Transaction
from keystead.persistence.history.journal_pending import has_journal
from keystead.primitives.digest import sha256

_MAX_ENDINGS_AGE_MS: Final = 7_200_000
_SELECT_ROW: Final = "SELECT CAST(content AS BLOB) FROM registers WHERE name = 'clock'"
_LOCK_ROW: Final = "UPDATE registers SET generation = 0 WHERE name = 'clock'"
_REPLACE_ROW: Final = """
INSERT INTO registers (name, generation, content) VALUES ('clock', 0, ?)
ON CONFLICT (name) DO UPDATE SET content = excluded.content
"""
_SELECT_HEADS: Final = "SELECT key_id, CAST(head AS BLOB) FROM keys WHERE key_id IN ({})"
_SELECT_LAST_CHANGE_TIME: Final = "SELECT created FROM journal ORDER BY position DESC LIMIT 1"


class HeldKeys(msgspec.Struct):
    """The keys that one sweep has left alone, although they or their material were due."""

    gaps: tuple[Gap, ...] = ()
    """The gaps when the sweep began."""
    count: int = 0
    """The number of keys that wait for a confirmation of the clock."""
    named: Annotated[dict[KeyId, bytes], msgspec.Meta(max_length=MAX_NAMED_KEYS)] = {}
    """The first of the keys, each with the hash of its metadata record."""
    endings: Endings = msgspec.field(default_factory=Endings)
    ending_heads: dict[KeyId, bytes] = {}
    """The hashes of the metadata records of the keys that ``endings`` names."""
    awaits_backup: bool = False
    """As in ``ClockRecord``, when the sweep began."""

    def is_old(self, now: int) -> bool:
        """Return whether the sweep was long ago by the clock."""
        return abs(now - self.endings.checked) > _MAX_ENDINGS_AGE_MS

    def add(self, key_id: KeyId, head: bytes) -> None:
        """Count a key, and name it if there is room."""
        self.count += 1
        if len(self.named) < MAX_NAMED_KEYS:
            self.named[key_id] = sha256(head)


class ClockRecord(msgspec.Struct, frozen=True):
    """The content of the row."""

    history: ClockHistory
    held: HeldKeys = msgspec.field(default_factory=HeldKeys)
    uptime: Uptime = Uptime(0)
    """Measures the holds. With the default, as after a restore, they all start again."""
    lost_until: Time = 0
    """Changes before this time may have been lost."""
    epoch: int = 0
    """The journal's epoch that ``lost_until`` accounts for."""
    awaits_backup: bool = False
    """Whether nothing may be destroyed, because the leader has not compared its host with its continuous backup."""

    @property
    def hold_terms(self) -> HoldTerms:
        """The terms that lengthen the holds of keys."""
        return HoldTerms(self.lost_until, self.uptime)

    def observe(self, now: int) -> ClockRecord:
        """Return the record after another reading of the clock."""
        return replace(self, history=self.history.observe(now), uptime=self.uptime.observe(now))

    def is_worth_saving(self, saved: ClockRecord) -> bool:
        """Return whether this record differs enough from the stored one to justify a write."""
        has_news = self.epoch != saved.epoch or self.awaits_backup != saved.awaits_backup
        return has_news or self.history.is_worth_saving(saved.history) or self.uptime.is_worth_saving(saved.uptime)

    def observe_epoch(self, epoch: int) -> ClockRecord:
        """Take a new epoch for the time of a loss. Version 0.8 records its restores and accepted losses only so."""
        if epoch == self.epoch:
            return self
        return replace(self, epoch=epoch, lost_until=max(self.lost_until, min(epoch, self.history.seen)))


async def read_clock_record(queries: Queries | Transaction) -> ClockRecord | None:
    """Return the row; None if there is none. With a damaged row, all the past counts as skipped."""
    rows = await queries.fetch(_SELECT_ROW)
    try:
        return msgspec.json.decode(rows[0][0], type=ClockRecord) if rows else None
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ClockRecord(ClockHistory(0))


async def update_clock_record(
    database: Database, last_ran: int, change: Callable[[ClockRecord], ClockRecord]
) -> ClockRecord:
    """Change the row, and return it. A missing row starts at the time ``last_ran``."""

    async def write(transaction: Transaction) -> ClockRecord:
        await transaction.execute(_LOCK_ROW, ())  # so that the coordinator does not overwrite a confirmation
        record = change(await read_clock_record(transaction) or ClockRecord(ClockHistory(last_ran)))
        await transaction.execute(_REPLACE_ROW, (msgspec.json.encode(record),))
        return record

    return await database.write(write)  # no failpoint: the next reading of the clock finds the same gap


async def read_last_change_time(database: Database) -> int:
    """Return the time of the journal's newest entry; 0 if there is none."""
    rows = await database.fetch(_SELECT_LAST_CHANGE_TIME) if await has_journal(database) else ()
    return int(rows[0][0]) if rows else 0


async def record_restore(database: Database, now: int) -> None:
    """Record that the data has gone back in time, however little: uses, cancellations and revivals may be missing."""

    def add_loss(record: ClockRecord) -> ClockRecord:
        lost_until = max(now, record.history.seen)  # a new host's clock may be behind
        history = record.history.observe(now, is_restore=True)
        return replace(record, history=history, held=HeldKeys(), uptime=Uptime(0), lost_until=lost_until)

    await update_clock_record(database, await read_last_change_time(database), add_loss)


async def record_confirmation(database: Database, now: int) -> None:
    """Let the coordinator end the keys that wait only because of gaps, or for the comparison with the backup."""

    def confirm(record: ClockRecord) -> ClockRecord:
        lost_until = min(record.lost_until, now)  # a clock that was years ahead must not hold keys for years
        return replace(record, history=record.history.confirm(now), lost_until=lost_until, awaits_backup=False)

    await update_clock_record(database, now, confirm)


async def is_sweep_needed(database: Database, record: ClockRecord) -> bool:
    """Return whether the reasons to wait or a named key have changed since the last sweep."""
    held = record.held
    has_same_reasons = held.gaps == record.history.gaps and held.awaits_backup == record.awaits_backup
    return not has_same_reasons or await _has_any_key_changed(database, held.named)


async def are_endings_outdated(database: Database, held: HeldKeys, now: int) -> bool:
    """Return whether the last sweep was long ago by the clock, or one of its ending keys has changed."""
    return held.is_old(now) or await _has_any_key_changed(database, held.ending_heads)


async def _has_any_key_changed(database: Database, digests: dict[KeyId, bytes]) -> bool:
    rows = await database.fetch(_SELECT_HEADS.format(", ".join("?" * len(digests))), tuple(digests)) if digests else ()
    return {key_id: sha256(head) for key_id, head in rows} != digests
