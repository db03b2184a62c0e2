"""The database row with the clock's gaps, and the keys that are held. All functions raise RepositoryError."""

from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from keystead.core.clock_gaps import ClockHistory, Gap, Uptime
from keystead.core.keys.endings import MAX_NAMED_KEYS, Endings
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
    """Measures the holds of unused keys. With the default, as after a restore, they all start again."""

    def observe(self, now: int) -> "ClockRecord":
        """Return the record after another reading of the clock."""
        return ClockRecord(self.history.observe(now), self.held, self.uptime.observe(now))


async def read_clock_record(queries: Queries | Transaction) -> ClockRecord | None:
    """Return the row; None if there is none. With a damaged row, all the past counts as skipped."""
    rows = await queries.fetch(_SELECT_ROW)
    try:
        return msgspec.json.decode(rows[0][0], type=ClockRecord) if rows else None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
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
    """Record the time since the backup as a gap, however short: uses and cancellations may be missing."""
    await update_clock_record(
        database,
        await read_last_change_time(database),
        lambda record: ClockRecord(record.history.observe(now, is_restore=True)),
    )


async def record_confirmation(database: Database, now: int) -> None:
    """Remove all gaps, so that the coordinator ends the keys that only gaps hold."""
    await update_clock_record(database, now, lambda record: replace(record, history=record.history.confirm(now)))


async def is_sweep_needed(database: Database, record: ClockRecord) -> bool:
    """Return whether the gaps or a named key have changed since the last sweep."""
    return record.held.gaps != record.history.gaps or await _has_any_key_changed(database, record.held.named)


async def are_endings_outdated(database: Database, held: HeldKeys, now: int) -> bool:
    """Return whether the last sweep was long ago by the clock, or one of its ending keys has changed."""
    is_old = abs(now - held.endings.checked) > _MAX_ENDINGS_AGE_MS
    return is_old or await _has_any_key_changed(database, held.ending_heads)


async def _has_any_key_changed(database: Database, digests: dict[KeyId, bytes]) -> bool:
    rows = await database.fetch(_SELECT_HEADS.format(", ".join("?" * len(digests))), tuple(digests)) if digests else ()
    return {key_id: sha256(head) for key_id, head in rows} != digests
