"""``keystead restore --changes-from``: applies a continuous backup to an unpacked full backup.

A continuous backup is a series of encrypted files (*segments*); a *chain* is a run of segments that each refer to the
previous one. The result is always the exact state at some past time. A missing, damaged or forged segment can only make
that time earlier (``spec/continuous-backup.md``, section 4).
"""

import asyncio
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from keystead.admin.backup.common.predecessors import record_predecessors
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.restore.replay_files import BackupFileUpdater, ReplayStoppedError
from keystead.backup.full.archive import Manifest
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_state_file
from keystead.backup.state.state_files import RestoreStartingPoint
from keystead.backup.target.notices import read_latest_notice
from keystead.backup.target.targets import BackupTarget, SegmentStore, StoredSegment, format_segment_name
from keystead.core import journal
from keystead.core.backup.clock_steps import ClockStep, review_times
from keystead.core.backup.notices import BackupChoices, derive_notice_key
from keystead.core.backup.segments import (
    EMPTY_JOURNAL_CHECKPOINT,
    NULL_SEGMENT_REFERENCE,
    Segment,
    SegmentChain,
    SegmentReference,
    derive_stream_id,
)
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.errors import (
    ConflictError,
    DuplicateError,
    ForbiddenError,
    FormatError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    RepositoryUnavailable,
    UnreachableError,
    UsageError,
)
from keystead.host.data_directory import SQLITE_FILE
from keystead.identifiers import DomainId
from keystead.output.formatting import format_time
from keystead.output.progress import show_progress
from keystead.output.result import Dialog
from keystead.persistence.database import Database, Transaction
from keystead.persistence.engines import engine, sqlite
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_replay import replay_change
from keystead.persistence.stores.sealed_file import parse_header
from keystead.primitives.digest import sha256

_SELECT_ENCRYPTED_STORES_SQL: Final = "SELECT name, content FROM registers"
_UPDATE_ENCRYPTED_STORE_SQL: Final = "UPDATE registers SET generation = ?, content = ? WHERE name = ?"
_DIVERGED_HISTORY_REASON: Final = (
    "the later changes do not continue this full backup, because of a rollback or a long outage of the target; "
    "they need a newer full backup"
)


class ReplayReport(msgspec.Struct, frozen=True):
    """Where the restored history ends. Times are milliseconds since the Unix epoch."""

    key_changes: int
    keys_until: int
    """Every change of keys up to this time is restored."""
    users_until: int
    """Every change of users, roles, key stores and the domain up to this time is restored."""
    domain_version: int
    stopped_by: str | None
    """Why later changes were not applied; None if the replay reached the end or the requested time."""
    missing_segment: str | None = None
    """The file whose lack has stopped the replay, if that is the reason."""
    warnings: Sequence[str] = ()


class _SegmentsToReplay(NamedTuple):
    chain: SegmentChain
    numbers: Sequence[int]
    """The chain's segment numbers, up to the start of the next chain, without those that the full backup covers."""
    is_newest: bool
    """Whether no later chain has changes that the restore wants."""


def read_starting_point(directory: Path) -> RestoreStartingPoint:
    """Return where the changes after an unpacked full backup begin; raises OperatorError."""
    start = read_state_file(directory, state_files.REPLAY_START_POSITION_FILE, RestoreStartingPoint)
    if start is None:
        raise ForbiddenError(
            "continuous backup was off when this backup was taken", "use a later backup, or omit --changes-from"
        )
    return start


def replay_changes(
    directory: Path, manifest: Manifest, source: ReplayOptions, stream: BackupTarget, dialog: Dialog | None
) -> ReplayReport:
    """Update the unpacked full backup in ``directory`` with the later changes in its stream; raises OperatorError."""
    start = read_starting_point(directory)
    if source.until is not None and source.until < manifest.taken:
        raise UsageError(
            f"the backup was taken at {format_time(manifest.taken)}, which is later than --until",
            "use an earlier backup",
        )
    store = SegmentStore(stream, start.stream_key)
    with convert_target_errors(source):
        numbers = _list_segments_after_backup(store, start, source.target)
        replay = _replay_backup_segments(
            directory, manifest, store, numbers, start.segment, source.until, dialog=dialog
        )
        report = asyncio.run(replay)
        if report.stopped_by is None and (source.until is None or report.keys_until < source.until):
            report = msgspec.structs.replace(report, stopped_by=describe_end(start.stream_key, stream))
        sqlite.merge_wal(directory / SQLITE_FILE)
        record_predecessors(directory, {derive_stream_id(start.stream_key): max(numbers, default=start.segment.number)})
    return report


def replay_peer(
    directory: Path, manifest: Manifest, earlier: ReplayReport, store: SegmentStore, first: StoredSegment
) -> ReplayReport:
    """Continue a replay with another host's segments, as far as they fit. The caller names what is still missing."""

    async def apply_segments() -> ReplayReport:
        async with engine.open_database_context(str(directory / SQLITE_FILE)) as database:
            files = BackupFileUpdater(directory, DomainId(bytes.fromhex(manifest.domain)))
            replay = _SegmentReplayer(database, files, None)
            await replay.read_last_journal_position(manifest.taken)
            numbers = store.list_numbers(first.link.number - 1)
            with suppress(ReplayStoppedError):
                await replay.apply_chain(_read_segment_chain(store, numbers, first.segment.previous), None)
            return await replay.finish(None)

    later = asyncio.run(apply_segments())
    sqlite.merge_wal(directory / SQLITE_FILE)
    return msgspec.structs.replace(
        later,
        key_changes=earlier.key_changes + later.key_changes,
        keys_until=max(earlier.keys_until, later.keys_until),
        users_until=max(earlier.users_until, later.users_until),
        warnings=earlier.warnings,
    )


@contextmanager
def convert_target_errors(source: ReplayOptions) -> Iterator[None]:
    """Convert the errors of a replay to OperatorError."""
    try:
        yield
    except (OSError, PeerUnavailable) as error:
        raise UnreachableError(
            f"cannot apply the changes in {source.target}: {error}",
            "check that the continuous backup is readable and that the local disk has free space, then try again",
        ) from None
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot write the restored database: {error}", "check the disk, and try again") from None


def describe_end(stream_key: bytes, directory: BackupTarget) -> str | None:
    """Return where the host's later changes are, if it has left this stream or target."""
    notice = read_latest_notice(directory, derive_notice_key(stream_key))
    if notice is None or notice.end is None:
        return None
    text = f"the host went on with later backups in {notice.choices.target}"
    if notice.choices.recipients:
        text += f", for the recovery key {' or '.join(notice.choices.recipients)}"
    if "://" in notice.choices.target:
        text += " (the bucket may be on another server)"
    return text


def read_last_choices(directory: Path, stream: BackupTarget | None) -> BackupChoices | None:
    """Return what operators last chose for the backups of the host that is unpacked in ``directory``, if known."""
    with suppress(OSError, OperatorError, PeerUnavailable):  # this must not stop a restore
        notice_key = derive_notice_key(read_starting_point(directory).stream_key)
        if stream is not None and (notice := read_latest_notice(stream, notice_key)):
            return notice.choices
    return None


def _list_segments_after_backup(store: SegmentStore, start: RestoreStartingPoint, target: str) -> list[int]:
    """Return the numbers of the continuous backup segments that were uploaded after the full backup began.

    Raises NotFoundError if the backup target has no segments from this host at all.
    """
    with suppress(FileNotFoundError):
        numbers = store.list_numbers(start.segment.number)
        if numbers or store.list_numbers(0):
            return numbers
    raise NotFoundError(
        f"{target} has no continuous backup files in the directory {derive_stream_id(start.stream_key)}",
        "set --changes-from to the directory or URL of the original host's continuous backup",
    )


async def _replay_backup_segments(
    directory: Path,
    manifest: Manifest,
    store: SegmentStore,
    numbers: list[int],
    start: SegmentReference,
    until: int | None,
    *,
    dialog: Dialog | None,
) -> ReplayReport:
    repository = str(directory / SQLITE_FILE)
    await engine.upgrade(repository)
    async with engine.open_database_context(repository) as database:
        files = BackupFileUpdater(directory, DomainId(bytes.fromhex(manifest.domain)))
        replay = _SegmentReplayer(database, files, range(_read_segment_time(store, start), manifest.taken + 1))
        await replay.read_last_journal_position(manifest.taken)
        chains = list(_list_segment_chains(store, numbers, until))
        # Try chains that started after the requested time last. Such a chain may continue from a rollback, and then
        # lacks the state that existed at that time.
        chains.sort(key=lambda candidate: until is not None and candidate.chain.time > until)
        stop = _build_gap_error(numbers[0]) if numbers else None
        for chain, chain_numbers, is_newest in chains:
            try:
                previous = start if chain.first_number <= start.number else NULL_SEGMENT_REFERENCE
                if until is not None:
                    replay.review_clock(store.read_each(chain_numbers), until)
                counted = show_progress(
                    chain_numbers, dialog, partial("applied {1} of {0} files of changes".format, len(chain_numbers))
                )
                is_reached = await replay.apply_chain(_read_segment_chain(store, counted, previous), until)
                is_complete = is_reached or (is_newest and replay.is_connected)
                stop = None if is_complete else ReplayStoppedError(_DIVERGED_HISTORY_REASON)
            except ReplayStoppedError as error:
                stop = error
            if replay.is_connected:
                break
        report = await replay.finish(None if stop is None else str(stop))
        return msgspec.structs.replace(report, missing_segment=None if stop is None else stop.missing_segment)


def _read_segment_time(store: SegmentStore, reference: SegmentReference) -> int:
    """Return the time of a segment that a restore can do without; 0 if it is unavailable."""
    try:
        stored = store.read(reference.number)
    except OSError, PeerUnavailable:
        return 0
    return 0 if stored is None else stored.segment.time


def _list_segment_chains(store: SegmentStore, numbers: Sequence[int], until: int | None) -> Iterator[_SegmentsToReplay]:
    """Group these segment numbers into chains (unbroken series of backup segments), and yield the newest first.

    A chain is found only if at least one of its segments is authentic.
    """
    later: SegmentChain | None = None
    while (newest := store.read_newest(numbers)) is not None:
        chain = newest.segment.chain
        first = bisect_left(numbers, chain.first_number)
        if later is not None and _is_rollback_after(until, chain, later):
            # The later chain shows where this one has ended, so a last segment that is missing stops the replay.
            yield _SegmentsToReplay(chain, sorted({*numbers[first:], later.first_number - 1}), is_newest=True)
        else:
            yield _SegmentsToReplay(chain, numbers[first:], is_newest=later is None)
        numbers, later = numbers[:first], chain


def _is_rollback_after(until: int | None, chain: SegmentChain, later: SegmentChain) -> bool:
    """Return whether a rollback after ``until`` has ended a chain, which then has the last state before that time."""
    return until is not None and until < later.time and later.follows_rollback and not chain.follows_rollback


def _read_segment_chain(store: SegmentStore, numbers: Iterable[int], previous: SegmentReference) -> Iterator[Segment]:
    """Yield consecutive segments of a continuous backup; raises ReplayStoppedError if one is missing."""
    stored: StoredSegment | None = None
    for stored in store.read_each(numbers):
        if stored is None:  # harmless if the next one continues the chain: the coordinator has skipped this number
            continue
        if stored.segment.previous != previous:
            raise _build_gap_error(max(previous.number + 1, stored.segment.chain.first_number))
        yield stored.segment
        previous = stored.link
    if stored is None:
        raise _build_gap_error(previous.number + 1)


def _build_gap_error(number: int) -> ReplayStoppedError:
    name = format_segment_name(number)
    return ReplayStoppedError(f"{name} is missing, damaged or forged", name)


class _SegmentReplayer:
    """Applies segments to the database and files of an unpacked backup, and tracks its progress."""

    def __init__(self, database: Database, files: BackupFileUpdater, times_before_backup: range | None) -> None:
        """``times_before_backup`` runs from the last segment that the full backup knows of to that backup.

        It is None for another host's segments, whose files only their generations can place.
        """
        self._times_before_backup = times_before_backup
        self._is_past_backup = False
        self._database = database
        self._journal = SqlJournal(database)
        self._files = files
        self._checkpoint = EMPTY_JOURNAL_CHECKPOINT
        self._already_applied: set[bytes] = set()
        """Digests of the changes that are in the backup and also appear in later journal entries."""
        self._replayed: set[bytes] | None = None
        """The applied changes, if the backup was taken while the database had lost some."""
        self._pending_entries: deque[JournalEntry] = deque()
        self._last_applied: JournalEntry | None = None
        self._key_changes = self._keys_until = self._users_until = 0
        self._wrong_times: set[int] = set()
        self._clock_step: ClockStep | None = None
        self._warnings: list[str] = []
        self.is_connected = False
        """Whether a chain has reached the full backup's last journal entry. Until then, its segments are skipped."""

    async def read_last_journal_position(self, taken: int) -> None:
        """Read the position of the full backup's last journal entry, where the replay starts."""
        self._keys_until = self._users_until = taken
        self._checkpoint = await self._journal.read_newest() or EMPTY_JOURNAL_CHECKPOINT
        pending = self._journal.read_changes_after(self._checkpoint.position)
        self._already_applied = {sha256(content) async for content in pending}
        if await lost_changes.summarize_losses(self._database):
            self._replayed = set()
        # The identity store and key store registry in the segments come from the shared database, which can be ahead of
        # this host's files. So start from the database's versions.
        stores = {row[0]: row[1] for row in await self._database.fetch(_SELECT_ENCRYPTED_STORES_SQL)}
        with suppress(ReplayStoppedError):
            self._files.apply({}, stores, is_later=False)

    def review_clock(self, chain: Iterable[StoredSegment | None], until: int) -> None:
        """Read a chain to its end before it is applied, because only later segments show that a clock was ahead."""
        times = [self._keys_until]
        try:
            for _, segment in filter(None, chain):
                times += [entry.time for entry in segment.entries if entry.position > self._checkpoint.position]
                if segment.is_complete:
                    times.append(segment.time)
        except (OSError, PeerUnavailable) as error:  # the restore may not need that segment
            self._warnings.append(f"warning: cannot check whether the clock was set back after --until: {error}")
        self._wrong_times, self._clock_step = review_times(times, until)

    async def apply_chain(self, segments: Iterator[Segment], until: int | None) -> bool:
        """Apply the changes in these consecutive segments that are newer than the full backup.

        Returns whether the replay reached the time ``until``. Raises ReplayStoppedError.
        """
        for segment in segments:
            entries = self._select_new_entries(segment)
            if not self.is_connected:
                continue
            for entry in entries:
                if until is not None and entry.time > until and entry.time not in self._wrong_times:
                    return await self._stop_at_time(until, segment)
                self._pending_entries.append(entry)
            if until is not None and segment.time > until and segment.time not in self._wrong_times:
                if segment.is_complete:
                    return await self._stop_at_time(until, segment)
                await self._apply_pending_entries()  # the next segment may still have entries from before that time
                continue
            await self._apply_segment(segment)
        if self._pending_entries:
            raise ReplayStoppedError("a change to a key needs a domain version that the continuous backup lacks")
        return False

    async def finish(self, stopped_by: str | None) -> ReplayReport:
        """Update the database's journal, identity store and key store registry to match the applied changes."""
        if self._last_applied is not None:
            await self._journal.append([self._last_applied])
            await self._journal.discard_pending()
        if self._replayed:
            await lost_changes.settle_replayed_changes(self._database, self._replayed)
        for name, sealed in self._files.replaced_stores.items():
            values = (parse_header(sealed).generation, sealed, name)
            await self._database.write(partial(_execute_statement, _UPDATE_ENCRYPTED_STORE_SQL, values))
        if self._wrong_times and self.is_connected:
            jump = format_time(min(self._wrong_times))
            self._warnings.append(
                f"the clock jumped to {jump} and back, so the changes in between count as before --until"
            )
        if (step := self._clock_step) and self.is_connected:
            self._keys_until = min(self._keys_until, step.reached)
            self._users_until = min(self._users_until, step.reached)
            stopped_by = stopped_by or (
                f"the clock was set back from {format_time(step.before)} to {format_time(step.after)}, so changes "
                "from before --until may be missing; to include them, give a time after both, or omit --until"
            )
        version = self._files.state.version
        return ReplayReport(
            self._key_changes, self._keys_until, self._users_until, version, stopped_by, warnings=self._warnings
        )

    def _select_new_entries(self, segment: Segment) -> Sequence[JournalEntry]:
        if self.is_connected:
            return segment.entries
        checkpoints = [segment.after, *(entry.checkpoint for entry in segment.entries)]
        for index, checkpoint in enumerate(checkpoints):
            if _is_same_entry(checkpoint, self._checkpoint):
                self.is_connected = True
                return segment.entries[index:]
        return ()

    async def _apply_segment(self, segment: Segment) -> None:
        # An upload that was never confirmed is unknown to the full backup, but has older files than that backup.
        earlier = self._times_before_backup
        if earlier is not None and (self._pending_entries or segment.time not in earlier):
            self._is_past_backup = True
        try:
            self._files.apply(segment.documents, segment.registers, is_later=self._is_past_backup)
        except ReplayStoppedError:
            # Still apply the segment's key changes. After an outage of the target, they can be hours older than the
            # file that stopped the replay.
            await self._apply_pending_entries()
            raise
        if segment.is_complete:
            self._users_until = self._advance_time(self._users_until, segment.time)
        await self._apply_pending_entries()
        if segment.is_complete and not self._pending_entries:
            self._keys_until = self._advance_time(self._keys_until, segment.time)

    def _advance_time(self, reached: int, time: int) -> int:
        """After the full backup, the last time counts. The highest may be from a clock that was ahead."""
        if time in self._wrong_times:
            return reached
        return time if self._is_past_backup or self._times_before_backup is None else max(reached, time)

    async def _stop_at_time(self, until: int, first_later: Segment) -> bool:
        await self._apply_pending_entries()
        if not self._pending_entries:
            self._keys_until = until
        if first_later.is_complete and not first_later.documents and not first_later.registers:
            self._users_until = until
        return True

    async def _apply_pending_entries(self) -> None:
        """Apply the queued journal entries in order.

        Stops at an entry that is encrypted under a domain key which the replay has not encountered yet.
        """
        if not self._pending_entries:
            return
        known_keys, checkpoint = self._files.list_domain_keys(), self._checkpoint
        entries: list[JournalEntry] = []
        is_intact = True
        while self._pending_entries and _list_domain_keys(self._pending_entries[0]) <= known_keys:
            entry = self._pending_entries.popleft()
            is_intact = entry.previous == checkpoint.hash and entry.hash == journal.hash_entry(entry)
            if not is_intact:
                break
            entries.append(entry)
            checkpoint = entry.checkpoint
        if entries:
            await self._apply_entries(entries)
        if not is_intact:
            raise ReplayStoppedError(f"the journal was damaged after position {checkpoint.position}")

    async def _apply_entries(self, entries: Sequence[JournalEntry]) -> None:
        changes = [content for entry in entries for content in entry.changes]
        changes = [content for content in changes if sha256(content) not in self._already_applied]
        try:
            await self._database.write(partial(_replay_journal_changes, changes))
        except ConflictError, DuplicateError, FormatError:
            raise ReplayStoppedError(
                f"a change after position {self._checkpoint.position} of the journal conflicts with the stored keys; "
                "somebody may have edited the database"
            ) from None
        if self._replayed is not None:
            self._replayed.update(map(lost_changes.identify_change, changes))
        self._last_applied = entries[-1]
        self._checkpoint = entries[-1].checkpoint
        self._key_changes += len(changes)
        self._keys_until = self._advance_time(self._keys_until, entries[-1].time)


def _is_same_entry(first: Checkpoint, second: Checkpoint) -> bool:
    # The first segment of a chain knows position and hash of the entry before it, but not its epoch.
    return (first.position, first.hash) == (second.position, second.hash)


def _list_domain_keys(entry: JournalEntry) -> set[bytes]:
    """Return the domain keys that encrypt the records in a journal entry."""
    return {key.head_domain_key for content in entry.changes for key in journal.list_key_changes(content)}


async def _replay_journal_changes(changes: Sequence[bytes], transaction: Transaction) -> None:
    for content in changes:
        await replay_change(content, transaction)


async def _execute_statement(statement: str, values: tuple[int, bytes, str], transaction: Transaction) -> None:
    await transaction.execute(statement, values)
