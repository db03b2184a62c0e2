"""Detects changes that the database has lost, blocks further changes, and recovers them (``spec/journal.md``).

Any process with evidence of a missing change stores that change in ``lost_changes``. While a row there is not
recovered, writers reject changes, and the affected keys are marked so that readers reject them.
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Container, Iterable, Sequence
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple, Protocol

from keystead.core.journal import (
    MAX_BATCH_BYTES,
    Checkpoint,
    JournalEntry,
    compute_next_batch_length,
    find_affected_keys,
    list_key_changes,
)
from keystead.core.recorded_uses import RecordedUses
from keystead.errors import ConflictError, DuplicateError, FormatError
from keystead.identifiers import KeyId
from keystead.persistence.database import Database, Queries, Transaction
from keystead.persistence.history.journal import SqlJournal, contains_checkpoint, read_newest
from keystead.persistence.history.journal_pending import INSERT_PENDING_CHANGE
from keystead.persistence.history.journal_replay import replay_change
from keystead.persistence.keys.key_reader import ROW_KIND_FOR_ROLLED_BACK_KEY
from keystead.primitives.digest import sha256

TARGET_REPORTER: Final = "the backup target"
"""Begins the stored name of every reporter whose evidence is a backup target, to which a clone can write too."""
_MAX_BATCH_CHANGES: Final = 100
_INSERT_LOST_CHANGE: Final = """
INSERT INTO lost_changes (digest, position, ordinal, created, reporter, recovered, content) VALUES (?, ?, ?, ?, ?, 0, ?)
ON CONFLICT (digest) DO NOTHING
"""
_REPLACE_TARGET_REPORTER_SQL: Final = "UPDATE lost_changes SET reporter = ? WHERE digest = ? AND reporter LIKE ?"
_SELECT_STORED_HEAD: Final = "SELECT head FROM keys WHERE key_id = ?"
_IS_CHANGE_RECOVERED_SQL: Final = "SELECT 1 FROM lost_changes WHERE digest = ? AND recovered = 1"
_SELECT_LOST_CHANGES_SUMMARY: Final = """
SELECT reporter, count(*), min(created), max(created), min(length(content)) FROM lost_changes WHERE recovered = 0
GROUP BY reporter ORDER BY reporter
"""
_SELECT_LOST_CHANGE_SIZES: Final = """
SELECT position, ordinal, digest, length(content) FROM lost_changes
WHERE recovered = 0 AND (position, ordinal, digest) > (?, ?, ?) ORDER BY position, ordinal, digest LIMIT ?
"""
_SELECT_LOST_CHANGES_PAGE: Final = """
SELECT position, ordinal, digest, created, content, reporter FROM lost_changes
WHERE recovered = 0 AND (position, ordinal, digest) > (?, ?, ?) ORDER BY position, ordinal, digest LIMIT ?
"""
_MARK_CHANGE_RECOVERED_SQL: Final = (
    "UPDATE lost_changes SET recovered = 1, content = ? WHERE digest = ? AND recovered = 0"
)
_DELETE_LOST_CHANGE: Final = "DELETE FROM lost_changes WHERE digest = ?"
_PURGE_RECOVERY_HISTORY_SQL: Final = """
DELETE FROM lost_changes WHERE digest IN (SELECT digest FROM lost_changes WHERE recovered = 1 LIMIT 10000)
"""
_MARK_KEY_AS_ROLLED_BACK_SQL: Final = """
INSERT INTO key_attachments (key_id, kind, content) SELECT key_id, CAST(? AS TEXT), CAST(? AS BLOB) FROM keys
WHERE key_id = ? ON CONFLICT (key_id, kind) DO NOTHING
"""
_UNMARK_KEY_AS_ROLLED_BACK_SQL: Final = "DELETE FROM key_attachments WHERE kind = ? AND key_id = ?"


class ExternalJournalCopy(Protocol):
    """A copy of the journal outside the database."""

    def read_newest_first(self) -> AsyncIterator[JournalEntry]:
        """Yield the journal entries from the newest to the oldest. May be called again, and need not be exhausted."""


class JournalComparisonOutcome(Enum):
    """How the database relates to a copy of its journal."""

    INTACT = auto()
    """The database has all changes of the copy, as far as it still retains entries to compare."""
    SUPERSEDED = auto()
    """The database has started a later journal epoch (after a restore or an accepted loss), so the copy is ignored."""
    ROLLED_BACK = auto()
    """The database lacks changes of the copy, which are now recorded in ``lost_changes``."""


class JournalComparison(NamedTuple):
    """The result of checking a copy of the journal."""

    verdict: JournalComparisonOutcome
    common_position: int = 0
    """The newest position at which both have the same entry; 0 if there is none."""


class LostChange(NamedTuple):
    """A change that the database lacks."""

    position: int
    ordinal: int
    """Its index in its journal entry."""
    digest: bytes
    time: int
    content: bytes
    """Empty if this is a placeholder for all changes up to ``position``, which the reporting host has no copy of."""
    reporter: str = ""
    """Empty until the change is stored."""

    @property
    def is_only_in_target(self) -> bool:
        """Whether no host has reported the change from its own copy of the journal."""
        return self.reporter.startswith(TARGET_REPORTER)


class DataLossSummary(NamedTuple):
    """The changes that are missing and not yet recovered."""

    changes: int
    first_time: int
    last_time: int
    reporters: tuple[str, ...]
    is_complete: bool
    """False if earlier changes are missing too, and so further keys may be affected."""


async def compare_with_journal_copy(
    database: Database,
    evidence: ExternalJournalCopy,
    reporter: str,
    *,
    any_epoch: bool = False,
    preview: Callable[[bytes], None] | None = None,
) -> JournalComparison:
    """Compare the database with a copy of its journal, and store the changes that it lacks in ``lost_changes``.

    A copy from an older journal epoch is ignored unless ``any_epoch`` is set. If ``preview`` is given, it receives
    the missing changes, and nothing is stored.

    Raises RepositoryUnavailable, and ConflictError if the database's journal changes during the comparison.
    """
    stored = SqlJournal(database)
    newest, oldest_position = await stored.read_newest(), await stored.read_oldest_position()
    entries = evidence.read_newest_first()
    latest = await anext(entries, None)
    if latest is None or await contains_checkpoint(database, latest.checkpoint):
        return JournalComparison(JournalComparisonOutcome.INTACT, 0 if latest is None else latest.position)
    if newest is not None and latest.epoch < newest.epoch and not any_epoch:
        return JournalComparison(JournalComparisonOutcome.SUPERSEDED)
    if latest.position < oldest_position:
        return JournalComparison(JournalComparisonOutcome.INTACT)
    earliest = await _find_earliest_missing_entry(database, latest, entries, oldest_position)

    parent = Checkpoint(earliest.epoch, earliest.position - 1, earliest.previous)
    has_parent = await contains_checkpoint(database, parent)
    # A lost journal entry does not always mean lost changes: they may be back in the pending table, or in another
    # entry.
    present = {sha256(content) async for content in stored.read_changes_after(parent.position)}
    report = partial(_queue_changes_for_recovery, latest.checkpoint, newest, reporter)
    if preview is not None:
        report = partial(_preview_changes, preview)
    is_rolled_back = False
    async for batch in _list_missing_changes(evidence, parent.position, present):
        is_rolled_back |= await database.write(partial(report, batch))
    if not has_parent and parent.position >= max(oldest_position, 1):
        unknown = LostChange(parent.position, 0, parent.hash, earliest.time, b"")
        is_rolled_back |= await database.write(partial(report, [unknown]))
    return JournalComparison(
        JournalComparisonOutcome.ROLLED_BACK if is_rolled_back else JournalComparisonOutcome.INTACT,
        parent.position if has_parent else 0,
    )


async def report_unknown_changes(database: Database, missing: Checkpoint, reporter: str, now: int) -> bool:
    """Record a loss of unknown changes if the database has lost this journal entry, and return whether it has.

    Raises RepositoryUnavailable, and ConflictError if the database's journal changes during the comparison.
    """
    stored = SqlJournal(database)
    newest = await stored.read_newest()
    is_superseded = newest is not None and missing.epoch < newest.epoch
    is_pruned = missing.position < await stored.read_oldest_position()
    if is_superseded or is_pruned or await contains_checkpoint(database, missing):
        return False
    unknown = LostChange(missing.position, 0, missing.hash, now, b"")
    return await database.write(partial(_queue_changes_for_recovery, missing, newest, reporter, [unknown]))


async def _find_earliest_missing_entry(
    database: Queries, missing: JournalEntry, older: AsyncIterator[JournalEntry], oldest_position: int
) -> JournalEntry:
    """Return the first journal entry of the gap that includes ``missing``.

    The search goes backward until it reaches an entry that the database still has or has deliberately pruned.
    """
    async for entry in older:
        if entry.position < oldest_position or await contains_checkpoint(database, entry.checkpoint):
            break
        missing = entry
    return missing


async def _list_missing_changes(
    evidence: ExternalJournalCopy, after: int, present: set[bytes]
) -> AsyncIterator[list[LostChange]]:
    """Yield batches of the changes that the database has lost, newest first.

    Recovery starts with the oldest change. Because that change is queued last, a concurrent recovery cannot finish
    before all changes are queued.
    """
    batch: list[LostChange] = []
    async for entry in evidence.read_newest_first():
        if entry.position <= after:
            break
        for ordinal, content in reversed(list(enumerate(entry.changes))):
            if (digest := sha256(content)) not in present:
                batch.append(LostChange(entry.position, ordinal, digest, entry.time, content))
            if len(batch) == _MAX_BATCH_CHANGES or sum(len(lost.content) for lost in batch) > MAX_BATCH_BYTES:
                yield batch
                batch = []
    if batch:
        yield batch


async def _queue_changes_for_recovery(
    missing: Checkpoint, compared: Checkpoint | None, reporter: str, batch: list[LostChange], transaction: Transaction
) -> bool:
    """Queue lost changes for recovery, and flag the affected keys as unusable.

    Returns False if all of the changes have already been recovered.
    """
    # The comparison may have read a standby or a former primary, or an operator may have accepted the loss since.
    newest = await read_newest(transaction)
    has_same_epoch = (0 if newest is None else newest.epoch) == (0 if compared is None else compared.epoch)
    if not has_same_epoch or await contains_checkpoint(transaction, missing):
        raise ConflictError("the database's change journal was modified during the check for lost changes: try again")
    outstanding = await _select_unrecovered_changes(batch, transaction)
    for lost in outstanding:
        values = (lost.digest, lost.position, lost.ordinal, lost.time, reporter, lost.content)
        await transaction.execute(_INSERT_LOST_CHANGE, values)
        if not reporter.startswith(TARGET_REPORTER):  # it must not matter who reports first
            await transaction.execute(_REPLACE_TARGET_REPORTER_SQL, (reporter, lost.digest, f"{TARGET_REPORTER}%"))
        await mark_keys_as_rolled_back(find_affected_keys(lost.content), transaction)
    return bool(outstanding)


async def _preview_changes(preview: Callable[[bytes], None], batch: list[LostChange], transaction: Transaction) -> bool:
    outstanding = await _select_unrecovered_changes(batch, transaction)
    for lost in outstanding:
        preview(lost.content)
    return bool(outstanding)


async def _select_unrecovered_changes(batch: list[LostChange], transaction: Transaction) -> list[LostChange]:
    return [lost for lost in batch if not await transaction.fetch(_IS_CHANGE_RECOVERED_SQL, (lost.digest,))]


async def summarize_losses(database: Queries) -> DataLossSummary | None:
    """Summarize the changes that the database has lost; None if there are none. Raises RepositoryUnavailable."""
    rows = await database.fetch(_SELECT_LOST_CHANGES_SUMMARY)
    if not rows:
        return None
    reporters, counts, first_times, last_times, smallest_sizes = zip(*rows, strict=True)
    return DataLossSummary(sum(counts), min(first_times), max(last_times), reporters, all(smallest_sizes))


async def list_lost_changes(database: Queries) -> AsyncIterator[Sequence[LostChange]]:
    """Yield pages of the changes that the database has lost, oldest first. Raises RepositoryUnavailable."""
    after: tuple[int, int, bytes] = (-1, 0, b"")
    while sizes := await database.fetch(_SELECT_LOST_CHANGE_SIZES, (*after, _MAX_BATCH_CHANGES)):
        rows = await database.fetch(
            _SELECT_LOST_CHANGES_PAGE, (*after, compute_next_batch_length(row[3] for row in sizes))
        )
        if page := [LostChange(*row) for row in rows]:
            after = page[-1][:3]
            yield page


async def count_changes_by_key(database: Queries) -> Counter[KeyId]:
    """Return the number of lost changes for each affected key. Raises RepositoryUnavailable."""
    counts: Counter[KeyId] = Counter()
    async for page in list_lost_changes(database):
        for lost in page:
            counts.update(find_affected_keys(lost.content))
    return counts


async def read_stored_head(database: Queries, key_id: KeyId) -> bytes:
    """Return a key's sealed metadata even if the key is blocked; empty if there is none."""
    rows = await database.fetch(_SELECT_STORED_HEAD, (key_id,))
    return bytes(rows[0][0]) if rows else b""


async def recover_changes(
    database: Database,
    report_progress: Callable[[int], None] = lambda _: None,
    report_outdated: Callable[[KeyId], None] = lambda _: None,
    report_overwritten_use: Callable[[KeyId], None] = lambda _: None,
    may_apply: Callable[[LostChange], bool] = lambda _: True,
) -> int:
    """Reapply the changes that the database has lost, and return how many were reapplied.

    A change is skipped, and stays in the table ``lost_changes``, if its key has been modified since or if an earlier
    change is missing. Updates of a key's last use do not count, and are overwritten. ``report_outdated`` receives each
    key that had more such updates than lost changes: a running module may reject its recovered record as outdated.
    ``report_overwritten_use`` receives each key that had any. A change that ``may_apply`` rejects is skipped too, and
    a later call can apply it with all that builds on it.

    The call can safely be interrupted and repeated. Raises RepositoryUnavailable.
    """
    remaining = await count_changes_by_key(database)
    uses = await _read_recorded_uses(database, remaining)
    waiting: set[KeyId] = set()
    recovered = 0
    async for page in list_lost_changes(database):
        for lost in page:
            keys = find_affected_keys(lost.content)
            complete = {key for key in keys if remaining[key] == 1}
            if not may_apply(lost):
                waiting |= keys
                continue
            try:
                rebased = lost._replace(content=uses.rebase_change(lost.content))
                if not keys and any(key.key_id in waiting for key in list_key_changes(lost.content)):
                    # A rewrap covers many keys. It stays queued, because the waiting ones will need it later.
                    await database.write(partial(_replay_and_record, rebased.content))
                    continue
                await database.write(partial(_recover_change, rebased, keys - complete, complete))
            except ConflictError, DuplicateError, FormatError:
                if waiting:  # it may build on a change that waits
                    waiting |= keys
                continue
            _report_overwritten_uses(lost, uses, remaining, report_outdated, report_overwritten_use)
            remaining.subtract(keys)
            recovered += 1
        report_progress(recovered)
    return recovered


async def _read_recorded_uses(database: Database, key_ids: Container[KeyId]) -> RecordedUses:
    uses = RecordedUses(key_ids)
    async for content in SqlJournal(database).read_changes_after(0):
        uses.add_change(content)
    return uses


def _report_overwritten_uses(
    lost: LostChange,
    uses: RecordedUses,
    remaining: Counter[KeyId],
    report_outdated: Callable[[KeyId], None],
    report_overwritten_use: Callable[[KeyId], None],
) -> None:
    for key in list_key_changes(lost.content):
        if uses.count_uses(key):
            report_overwritten_use(key.key_id)
        if uses.count_uses(key) > remaining[key.key_id]:
            report_outdated(key.key_id)


async def _replay_and_record(content: bytes, transaction: Transaction) -> None:
    await replay_change(content, transaction)
    await transaction.execute(INSERT_PENDING_CHANGE, (content,))


async def _recover_change(
    lost: LostChange, incomplete: Iterable[KeyId], complete: Iterable[KeyId], transaction: Transaction
) -> None:
    # The row is kept, so that a host that reports the same change later does not block writes again.
    if not await transaction.execute(_MARK_CHANGE_RECOVERED_SQL, (b"", lost.digest)):
        raise ConflictError(f"the change at journal position {lost.position} has already been recovered")
    await _replay_and_record(lost.content, transaction)
    # A key that was just put back must not be usable before its later changes, such as a revocation, are back too.
    await mark_keys_as_rolled_back(incomplete, transaction)
    await unmark_keys_as_rolled_back(complete, transaction)


def identify_change(content: bytes) -> bytes:
    """Return a digest of a change that stays the same if a recovery puts the change on top of later uses."""
    return sha256(b"".join(key.head for key in list_key_changes(content)) or content)


async def settle_replayed_changes(database: Database, replayed: Container[bytes]) -> None:
    """Mark the lost changes that a restore has applied as recovered, by ``identify_change``, and release their keys."""
    affected = await count_changes_by_key(database)
    async for page in list_lost_changes(database):
        digests = [lost.digest for lost in page if identify_change(lost.content) in replayed]
        await database.write(partial(_mark_as_recovered, digests))
    incomplete = await count_changes_by_key(database)
    await database.write(partial(mark_keys_as_rolled_back, incomplete.keys()))
    await database.write(partial(unmark_keys_as_rolled_back, affected.keys() - incomplete.keys()))


async def _mark_as_recovered(digests: Iterable[bytes], transaction: Transaction) -> None:
    for digest in digests:
        await transaction.execute(_MARK_CHANGE_RECOVERED_SQL, (b"", digest))


async def accept_losses(database: Database, now: int) -> int:
    """Give up on recovering the lost changes, start a new period (epoch) of the journal, and return its number.

    It is safe to call this again. Raises RepositoryUnavailable.
    """
    # The epoch comes first: otherwise hosts would report the same changes again.
    epoch = await SqlJournal(database).start_epoch(now)
    async for page in list_lost_changes(database):
        await database.write(partial(_discard_lost_changes, page))
    while await database.write(lambda transaction: transaction.execute(_PURGE_RECOVERY_HISTORY_SQL)):
        pass
    return epoch


async def _discard_lost_changes(page: Sequence[LostChange], transaction: Transaction) -> None:
    for lost in page:
        await unmark_keys_as_rolled_back(find_affected_keys(lost.content), transaction)
        await transaction.execute(_DELETE_LOST_CHANGE, (lost.digest,))


async def mark_keys_as_rolled_back(keys: Iterable[KeyId], transaction: Transaction) -> None:
    """Make readers reject these keys."""
    for key_id in sorted(keys):
        await transaction.execute(_MARK_KEY_AS_ROLLED_BACK_SQL, (ROW_KIND_FOR_ROLLED_BACK_KEY, b"", key_id))


async def unmark_keys_as_rolled_back(keys: Iterable[KeyId], transaction: Transaction) -> None:
    """Let readers use these keys again."""
    for key_id in sorted(keys):
        await transaction.execute(_UNMARK_KEY_AS_ROLLED_BACK_SQL, (ROW_KIND_FOR_ROLLED_BACK_KEY, key_id))
