"""The change journal in a database: appends pending key changes as entries, reads entries, and prunes old ones.

Several coordinators may do this at once. If two append at the same position, the table's primary key lets only one
succeed.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from keystead.core import journal
from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.errors import ConflictError
from keystead.persistence.database import Database, Queries, Transaction

MAX_BATCH_ROWS: Final = 1000
_MAX_PRUNED_ENTRIES: Final = 64
"""Maximum entries deleted in one transaction. Each can be a megabyte in size, and statements have a timeout."""

_SELECT_NEWEST_ENTRY: Final = "SELECT epoch, position, hash, total_bytes FROM journal ORDER BY position DESC LIMIT 1"
_SELECT_OLDEST_ENTRY: Final = "SELECT position, created, total_bytes FROM journal ORDER BY position LIMIT ?"
_SELECT_HASH_AT_POSITION: Final = """
SELECT position, hash FROM journal WHERE position = ?
UNION ALL SELECT position, previous FROM journal WHERE position = ? ORDER BY position
"""
_SELECT_ENTRY_SIZES_AFTER_POSITION: Final = (
    "SELECT position, length(content) FROM journal WHERE position > ? ORDER BY position LIMIT ?"
)
_SELECT_ENTRY_SIZES_BEFORE_POSITION: Final = (
    "SELECT position, length(content) FROM journal WHERE position < ? ORDER BY position DESC LIMIT ?"
)
_SELECT_ENTRIES: Final = """
SELECT epoch, position, created, previous, content, hash FROM journal WHERE position BETWEEN ? AND ? ORDER BY position
"""
_INSERT_ENTRY: Final = """
INSERT INTO journal (epoch, position, created, previous, content, hash, total_bytes) VALUES (?, ?, ?, ?, ?, ?, ?)
ON CONFLICT (position) DO NOTHING
"""
_DELETE_ENTRIES_UP_TO_POSITION: Final = "DELETE FROM journal WHERE position <= ?"
_DELETE_ENTRIES_AFTER_POSITION: Final = "DELETE FROM journal WHERE position > ?"
_SELECT_PENDING_CHANGE_SIZES: Final = "SELECT id, length(content) FROM journal_pending WHERE id > ? ORDER BY id LIMIT ?"
_SELECT_PENDING_CHANGES: Final = "SELECT content FROM journal_pending WHERE id > ? AND id <= ? ORDER BY id"
_DELETE_PENDING_CHANGES: Final = "DELETE FROM journal_pending WHERE id <= ?"
_MAX_POSITION: Final = 2**63 - 1


class SqlJournal:
    """The journal of the shared database, or a host's copy of it. Every method may raise RepositoryUnavailable."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def read_newest(self) -> Checkpoint | None:
        """Return the epoch, position and hash of the newest entry; None if the journal is empty."""
        return await read_newest(self._database)

    async def read_oldest_position(self) -> int:
        """Return the position of the oldest entry that is still kept; 0 if there is none."""
        rows = await self._database.fetch(_SELECT_OLDEST_ENTRY, (1,))
        return int(rows[0][0]) if rows else 0

    async def read_extent(self) -> tuple[int, int] | None:
        """Return the time of the oldest entry, and the size in bytes of the later ones; None if there is none."""
        oldest = await self._database.fetch(_SELECT_OLDEST_ENTRY, (1,))
        newest = await self._database.fetch(_SELECT_NEWEST_ENTRY)
        if not oldest or not newest:
            return None
        _, time, oldest_total = oldest[0]
        return int(time), int(newest[0][3] - oldest_total)

    async def read_durable_entries(self, after: Checkpoint | None) -> list[JournalEntry] | None:
        """Return a batch of durable journal entries after a checkpoint, or from the start.

        Returns None if the journal does not contain the checkpoint.

        The read runs in a write transaction for two reasons. A standby, which may be behind, rejects that transaction.
        And the commit waits until the synchronous standby has all earlier changes, so a primary that is cut off from
        its standbys cannot return entries that a failover would lose.
        """

        async def read(transaction: Transaction) -> list[JournalEntry] | None:
            if after is not None and not await contains_checkpoint(transaction, after):
                return None
            return await _read_entries(
                transaction, _SELECT_ENTRY_SIZES_AFTER_POSITION, 0 if after is None else after.position
            )

        return await self._database.write(read)

    async def read_newest_first(self) -> AsyncIterator[JournalEntry]:
        """Yield all entries, from the newest to the oldest."""
        before = _MAX_POSITION
        while entries := await _read_entries(self._database, _SELECT_ENTRY_SIZES_BEFORE_POSITION, before):
            before = entries[0].position
            for entry in reversed(entries):
                yield entry

    async def read_changes_after(self, position: int) -> AsyncIterator[bytes]:
        """Yield all key changes that were committed after this journal position. A change may be yielded twice.

        Changes that are still waiting to be appended to the journal come first, followed by those in journal entries.
        """
        # Read the pending changes first. In the other order, a change would be missed if a coordinator moved it into
        # the journal between the two reads.
        after = 0
        while last := await _find_pending_batch_end(self._database, after):
            for (content,) in await self._database.fetch(_SELECT_PENDING_CHANGES, (after, last)):
                yield content
            after = last
        while entries := await _read_entries(self._database, _SELECT_ENTRY_SIZES_AFTER_POSITION, position):
            position = entries[-1].position
            for entry in entries:
                for content in entry.changes:
                    yield content

    async def has_pending_changes(self) -> bool:
        """Return whether any recorded change has not been appended to the journal yet."""
        return bool(await self._database.fetch(_SELECT_PENDING_CHANGE_SIZES, (0, 1)))

    async def sequence_pending_changes(self, now: int) -> bool:
        """Append a batch of pending changes to the journal as one entry; return whether more may be pending."""
        sizes = await self._database.fetch(_SELECT_PENDING_CHANGE_SIZES, (0, MAX_BATCH_ROWS))
        if not sizes:
            return False
        count = journal.compute_next_batch_length(size for _, size in sizes)
        try:
            with mark_durable_write(DurableWriteKind.JOURNAL):
                await self._database.write(partial(_append_pending_changes, sizes[count - 1][0], now))
        except ConflictError:
            return True  # the changes are in another coordinator's entry, or still pending
        return count < len(sizes) or count == MAX_BATCH_ROWS

    async def discard_pending(self) -> None:
        """Delete the recorded changes that have not been appended to the journal yet."""
        if await _find_pending_batch_end(self._database, 0):
            await self._database.write(
                lambda transaction: transaction.execute(_DELETE_PENDING_CHANGES, (_MAX_POSITION,))
            )

    async def start_epoch(self, now: int) -> int:
        """Start a new period (epoch) of the journal, and return its number.

        Each host compares its own copy of the journal with the database to detect data loss. Copies from earlier epochs
        are no longer compared.
        """
        return (await self._append_next(partial(journal.build_journal_reset_entry, now=now))).epoch

    async def append_empty_entry(self, now: int) -> Checkpoint:
        """Append an entry without changes, and return its checkpoint, which no earlier copy of the database has."""
        return await self._append_next(partial(journal.build_entry, changes=(), now=now))

    async def _append_next(self, build_entry: Callable[[Checkpoint | None], JournalEntry]) -> Checkpoint:
        async def append(transaction: Transaction) -> Checkpoint:
            entry = build_entry(await read_newest(transaction))
            await _append((entry,), transaction)
            return entry.checkpoint

        while True:
            with suppress(ConflictError):  # a coordinator appended an entry meanwhile
                return await self._database.write(append)

    async def append(self, entries: Sequence[JournalEntry]) -> None:
        """Append entries to a copy of the journal."""
        await self._database.write(partial(_append, entries))

    async def truncate(self, position: int) -> None:
        """Delete the entries after a position from a copy of the journal."""
        await self._database.write(lambda transaction: transaction.execute(_DELETE_ENTRIES_AFTER_POSITION, (position,)))

    async def prune(
        self, now: int, max_bytes: int = journal.MAX_RETAINED_BYTES, measure_age: AgeMeter = measure_clock_age
    ) -> bool:
        """Delete a batch of entries beyond the age or size limit; return whether there were any.

        The newest entry is never deleted.
        """
        last_expired = 0
        for _, newest_position, _, newest_total in await self._database.fetch(_SELECT_NEWEST_ENTRY):
            for position, time, total in await self._database.fetch(_SELECT_OLDEST_ENTRY, (_MAX_PRUNED_ENTRIES,)):
                is_kept = measure_age(time, now) <= journal.RETENTION_MS and newest_total - total <= max_bytes
                if is_kept or position >= newest_position:
                    break
                last_expired = position
        if last_expired:
            await self._database.write(
                lambda transaction: transaction.execute(_DELETE_ENTRIES_UP_TO_POSITION, (last_expired,))
            )
        return bool(last_expired)


async def read_newest(queries: Queries | Transaction) -> Checkpoint | None:
    """Return the epoch, position and hash of the newest entry; None if the journal is empty."""
    rows = await queries.fetch(_SELECT_NEWEST_ENTRY)
    return Checkpoint(rows[0][0], rows[0][1], rows[0][2]) if rows else None


async def contains_checkpoint(queries: Queries | Transaction, checkpoint: Checkpoint) -> bool:
    """Return whether the journal has the entry of this checkpoint, or begins directly after it.

    After a week without changes, the last entry is pruned as soon as it has a successor. A reader that stopped at that
    entry has missed nothing.
    """
    rows = await queries.fetch(_SELECT_HASH_AT_POSITION, (checkpoint.position, checkpoint.position + 1))
    return bool(rows) and rows[0][1] == checkpoint.hash


async def _read_entries(queries: Queries | Transaction, size_query: str, bound: int) -> list[JournalEntry]:
    """Return one batch of journal entries, oldest first.

    ``size_query`` lists the position and size of each entry, going forward or backward from position ``bound``. The
    batch is as many of those entries as fit.
    """
    sizes = await queries.fetch(size_query, (bound, MAX_BATCH_ROWS))
    if not sizes:
        return []
    first, last = sorted((sizes[0][0], sizes[journal.compute_next_batch_length(size for _, size in sizes) - 1][0]))
    return [JournalEntry(*row) for row in await queries.fetch(_SELECT_ENTRIES, (first, last))]


async def _find_pending_batch_end(queries: Queries, after: int) -> int:
    """Return the row ID of the last change in the next batch of pending changes; 0 if there is none."""
    sizes = await queries.fetch(_SELECT_PENDING_CHANGE_SIZES, (after, MAX_BATCH_ROWS))
    return int(sizes[journal.compute_next_batch_length(size for _, size in sizes) - 1][0]) if sizes else 0


async def _append_pending_changes(last: int, now: int, transaction: Transaction) -> None:
    # It is safe to replay changes in ID order: a change that depends on another one gets its ID only after the other
    # one has committed.
    changes = [content for (content,) in await transaction.fetch(_SELECT_PENDING_CHANGES, (0, last))]
    if not changes:
        return
    await _append((journal.build_entry(await read_newest(transaction), changes, now),), transaction)
    if await transaction.execute(_DELETE_PENDING_CHANGES, (last,)) != len(changes):
        raise ConflictError("the journal's pending changes were modified concurrently")


async def _append(entries: Sequence[JournalEntry], transaction: Transaction) -> None:
    newest = await transaction.fetch(_SELECT_NEWEST_ENTRY)
    total_bytes = newest[0][3] if newest else 0
    for entry in entries:
        total_bytes += len(entry.content)
        values = (entry.epoch, entry.position, entry.time, entry.previous, entry.content, entry.hash, total_bytes)
        if not await transaction.execute(_INSERT_ENTRY, values):
            raise ConflictError(f"the journal already has an entry at position {entry.position}")
