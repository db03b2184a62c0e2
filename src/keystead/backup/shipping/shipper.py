"""Uploads one host's changes to its backup target, and detects a rollback by comparing the host with the target."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.backup.shipping.gaps import GapFinder
from keystead.backup.shipping.newest_users import choose_restore_time, find_newest_users
from keystead.backup.state import state_files
from keystead.backup.state.host_files import HostFiles
from keystead.backup.state.origin import Origin
from keystead.backup.state.state_files import BackupProgress, BackupSettings, FullBackupRecord
from keystead.backup.target.notices import NoticeKeeper
from keystead.backup.target.targets import (
    BackupTarget,
    SegmentStore,
    StoredSegment,
    format_segment_name,
    is_lack_of_space,
)
from keystead.core.backup.catalog import BackupEntry
from keystead.core.backup.segments import (
    EMPTY_JOURNAL_CHECKPOINT,
    NULL_SEGMENT_REFERENCE,
    Segment,
    SegmentChain,
    derive_stream_id,
)
from keystead.core.backup.stream_reports import StreamReport
from keystead.core.identities.newer_users import NewerUsers
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.core.ports import Clock, Disk, Randomness
from keystead.core.recorded_uses import list_merely_used_keys
from keystead.errors import ChangesMissing, ChangesStopped, ForbiddenError, FormatError, KeysteadError, PeerUnavailable
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import PENDING_DOMAIN_TOKEN_FILE
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal, contains_checkpoint
from keystead.persistence.keys import held_keys
from keystead.persistence.stores.drill_log import update_drill_log
from keystead.persistence.stores.sealed_file import parse_header
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.persistence.stores.stream_reports import write_stream_report
from keystead.primitives.sealing import NONCE_BYTES
from keystead.services.coordinator.installation.coordinator import EventLogger

_MAX_FILE_READINGS: Final = 4
_MAX_SEQUENCING_ATTEMPTS: Final = 8
"""A slow host can lose every race with the other coordinators, and must still ship the entries that they append."""
HEARTBEAT_INTERVAL_MS: Final = 60_000
"""Even an idle host writes a segment this often, so that a restore can tell inactivity from lost segments."""
TARGET_SEGMENT_BYTES: Final = 8 * 1024 * 1024
"""Once a backup segment has this many bytes of journal entries or of domain documents, the rest goes into the next."""


class JournalShipperDependencies(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of the coordinator that ``JournalShipper`` uses."""

    database: Database
    disk: Disk
    """The coordinator's directory."""
    open_stream: Callable[[BackupSettings, str], BackupTarget]
    """Returns the directory in the target for a stream's ID."""
    origin: Origin
    host: str
    is_member: Callable[[], Awaitable[bool]]
    """Returns whether the domain still lists this coordinator."""
    clock: Clock
    randomness: Randomness
    report: EventLogger
    is_database_shared: bool = False
    pass_on_users: Callable[[NewerUsers], Awaitable[None]] | None = None
    """Tells the authentication service that the target has newer users than this host."""


class _FileSnapshot(msgspec.Struct, frozen=True):
    """The files for one segment. See ``Segment`` for the fields."""

    time: int
    domain_digest: bytes
    domain_version: int
    documents: dict[str, bytes]
    registers: dict[str, bytes]
    is_complete: bool


class JournalShipper:
    """Uploads changes to one backup target, as a chain of segments. Used on the event loop, by one task."""

    def __init__(
        self, settings: BackupSettings, store: SegmentStore, files: HostFiles, context: JournalShipperDependencies
    ) -> None:
        self.settings = settings
        self._store = store
        self.files = files
        self._context = context
        self._report = context.report
        self._journal = SqlJournal(context.database)
        self._reporter = f"{lost_changes.TARGET_REPORTER} of {context.host}"
        self._notices = NoticeKeeper(settings.place, partial(context.open_stream, settings), context.disk)
        stream_id = derive_stream_id(settings.stream_key)
        self._progress = BackupProgress(stream_id, NULL_SEGMENT_REFERENCE, settings.written, settings.written)
        stored = self.read_state_file(state_files.PROGRESS_FILE, BackupProgress)
        if stored is not None and stored.stream_id == stream_id:
            self._progress = replace(stored, settings_written=settings.written)
        self._copied_from = state_files.find_foreign_origin(settings, self._progress, context.origin)
        self._progress = replace(self._progress, origin=context.origin)
        self._gap_finder = GapFinder(store, context.clock)
        self._broken_chain: SegmentChain | None = None
        self.complete_at = self._progress.complete_at
        """When the target was last up to date, in milliseconds since the Unix epoch."""
        self.needs_full_backup = False
        """Whether the last full backup plus the target can no longer restore the current state."""
        self.was_rolled_back = False
        """Whether the target has shown a rollback of this host's users, domain or backup settings that still stands."""
        self.continues_target = False
        """Whether the last round has read the target and found no lost changes, even if it then failed to write."""
        self.needs_space = False
        """Whether the target has been too full for a file since the last expiry of backups."""
        self._has_older_files = False
        self._is_synchronized = False
        self._has_reported_loss = False
        self._rollback_found = False
        self._compared_users = NULL_SEGMENT_REFERENCE
        """The segment up to which the target was searched for newer users."""
        self._recorded_revert = NULL_SEGMENT_REFERENCE
        """The segment that last showed that the host was reverted."""
        self._last: StoredSegment | None = None
        """The segment that the next one continues; None if the next one starts a chain."""
        self._next_number = 1
        self._served_requests: dict[str, bytes | None] | None = None
        self._published: StreamReport | None = None
        self._shipped_files: dict[str, bytes] = {}
        """The last uploaded content of each file that is overwritten when it changes, by file name."""

    @property
    def chain(self) -> SegmentChain | None:
        """The chain that the next segment continues; None if it starts a new one."""
        return None if self._last is None else self._last.segment.chain

    @property
    def is_behind(self) -> bool:
        """Whether a revert has undone a change of the target, the recipients or the options."""
        return self._notices.read_newer_notice() is not None

    @property
    def starting_point(self) -> state_files.RestoreStartingPoint:
        """Where a restore continues after a full backup that begins now."""
        return state_files.RestoreStartingPoint(self.settings.stream_key, self._progress.segment)

    async def upload_next_segment(self, *, is_final: bool = False) -> bool:
        """Upload the next batch of changes (a segment) if one is due; return whether the backup is now up to date.

        Last uses wait for the next segment unless ``is_final`` is set, and the backup is up to date without them.
        Raises KeysteadError or OSError. After an error, the next call first rereads the backup to find where it ends.
        """
        if self._copied_from is not None:
            # The original would mistake this copy's changes for changes that it has lost.
            raise ForbiddenError(self._copied_from.describe_copy(), "see `keystead status`")
        was_synchronized, self._is_synchronized = self._is_synchronized, False
        self.continues_target = False
        if not was_synchronized or not await self._is_chain_intact():
            await self._require_open_stream()
            await self._synchronize()
        self.continues_target = True
        try:
            files = await self._read_files()
        except KeysteadError, OSError:
            await self._upload_keys_without_files()
            raise
        requests = read_upload_requests(self._context.disk)
        # The journal is read after the segment's time, so that it has every change up to then.
        segment = await self._build_segment(files.time)
        if segment is None:
            return False
        # Add the files only once all journal entries are included, so that a restore never combines newer users with
        # older keys.
        if segment.is_complete:
            segment = self._add_changed_files_to_segment(segment, files)
        if self._is_segment_due(segment, is_urgent=is_final or requests != self._served_requests):
            await self._write(segment)
        if segment.is_complete:
            self.complete_at = segment.time
            self._served_requests = requests
        self._is_synchronized = True
        return segment.is_complete

    async def run_upload[T](self, upload: Callable[..., T], *arguments: object) -> T:
        """Run a blocking write to the target, and note if the target is full; raises OSError, PeerUnavailable."""
        try:
            return await run_in_thread(upload, *arguments)
        except (OSError, PeerUnavailable) as error:
            self.needs_space = is_lack_of_space(error)
            raise

    async def publish_report(
        self, recipients: tuple[str, ...], *, is_proved: bool = False, backups: Sequence[BackupEntry] = ()
    ) -> None:
        """Tell the other hosts how far the stream has got, and which keys restore it; raises RepositoryError."""
        # Otherwise the database may have lost what the last segment has.
        if not self._is_synchronized:
            return
        own = [entry for entry in backups if entry.stream_id == self._progress.stream_id]
        report = StreamReport(
            stream_id=self._progress.stream_id,
            host=self._context.host,
            segment_number=self._progress.segment.number,
            complete_at=self._progress.complete_at,
            target=self.settings.target,
            recipients=() if self.was_rolled_back else recipients,
            is_proved=is_proved,
            oldest_backup=min((entry.path for entry in own), default=""),
            oldest_domain_version=min((entry.domain_version for entry in own), default=0),
        )
        if report != self._published:
            await write_stream_report(self._context.database, report)
            self._published = report

    async def check_for_gap(self) -> bool:
        """Read back some of the segments that the last full backup needs, and return whether one is unusable.

        The next upload then starts a new chain, which ships the whole journal again. Raises KeysteadError, OSError.
        """
        last = self._last
        record = self._read_full_backup_record()
        # Without that number, old segments that were rightly deleted would count as a gap, and end a working chain.
        if last is None or record is None or record.segment_number is None:
            return False
        number = await run_in_thread(self._gap_finder.find_gap, last.link, record.segment_number)
        if number is None:
            return False
        self._report("backup_segment_lost", segment=format_segment_name(number))
        self._broken_chain = last.segment.chain
        return True

    async def check_if_full_backup_is_needed(self) -> None:
        """Determine whether a new full backup is needed, and whether the database was rolled back.

        Sets ``needs_full_backup`` and ``was_rolled_back``. Raises KeysteadError, OSError.
        """
        record = self._read_full_backup_record()
        chain = self.chain
        self._has_older_files = self._rollback_found or (
            chain is not None and chain.follows_rollback and (record is None or record.is_older_than(chain))
        )
        self.was_rolled_back = self._has_older_files or self.is_behind
        self.needs_full_backup = (
            record is None or self.was_rolled_back or not await self._is_full_backup_still_usable(record, chain)
        )

    def _read_full_backup_record(self) -> FullBackupRecord | None:
        record = self.read_state_file(state_files.LAST_FULL_BACKUP_FILE, FullBackupRecord)
        return record if record is not None and record.stream_id == self._progress.stream_id else None

    async def _is_chain_intact(self) -> bool:
        if self._last is None or self._last.segment.chain == self._broken_chain:
            return False
        # A snapshot with memory resumes without a restart, and finds the segments that it has forgotten.
        is_overtaken = await run_in_thread(self._store.exists, self._next_number)
        return not is_overtaken and await run_in_thread(self._store.exists, self._last.link.number)

    async def _is_full_backup_still_usable(self, record: FullBackupRecord, chain: SegmentChain | None) -> bool:
        if not record.are_encryption_keys_up_to_date(
            self.files.read_domain_state(), await self.files.read_identity_and_key_store_files()
        ):
            return False
        # Once a rolled-back key is accepted, its changes build on another record than a replay would arrive at.
        newest = await self._journal.read_newest()
        if newest is not None and newest.epoch != record.checkpoint.epoch:
            return False
        position = record.checkpoint.position
        if chain is not None and position < chain.base_position:
            return False
        is_pruned = position < max(await self._journal.read_oldest_position(), 1)
        return is_pruned or await contains_checkpoint(self._context.database, record.checkpoint)

    async def _require_open_stream(self) -> None:
        """Raise ChangesStopped if this host had left the stream before it was reverted.

        Further segments would be readable with a removed recovery key, and missing from a restore with the new one.
        """
        notice = await run_in_thread(self._notices.compare_with_target)
        if notice is None or notice.end is None:
            return
        if self._compared_users == NULL_SEGMENT_REFERENCE:
            numbers = await run_in_thread(self._store.list_numbers, self._progress.segment.number)
            await self._pass_on_newer_users(await run_in_thread(self._store.read_newest, numbers), numbers)
        if await self._context.is_member():
            await self._report_later_changes(notice.end)
        raise ChangesStopped("this host has gone back in time, and its backups had moved on: see `keystead status`")

    async def _report_later_changes(self, end: Checkpoint) -> None:
        database, now = self._context.database, self._context.clock.now()
        is_lost = await lost_changes.report_unknown_changes(database, end, self._reporter, now)
        if is_lost and not self._has_reported_loss:
            # The changes before the end are known, so their keys can be blocked.
            newest = await run_in_thread(self._store.read_newest, await run_in_thread(self._store.list_numbers, 0))
            if newest is not None:
                evidence = _BackedUpJournal(self._store, newest)
                await lost_changes.compare_with_journal_copy(database, evidence, self._reporter)
            self._has_reported_loss = True

    async def _synchronize(self) -> None:
        """Find the last segment in the backup, and decide whether to append to it or start a new chain."""
        if self._has_reported_loss:
            await self._require_no_lost_changes()
        own = self._progress.segment
        numbers = await run_in_thread(self._store.list_numbers, max(own.number - 1, 0))
        newest = await self._read_newest_segment(numbers)
        await self._pass_on_newer_users(newest, numbers)
        try:
            is_continued = newest is not None and await self._can_resume_after_segment(newest)
        finally:  # lost keys and lost users are reported independently
            if newest is not None and newest.link != own:
                if await self._is_segment_ahead_of_local_state(newest.segment):
                    self._rollback_found = True
                    self._report("host_rolled_back", backup_time=newest.segment.time)
                await self._void_drills_if_domain_reverted(newest)
                await self._hold_keys_if_reverted(newest)
        has_gap = newest is None or newest.segment.chain == self._broken_chain
        if has_gap and self._has_older_files:
            self._rollback_found = True  # the new chain must go on reporting it
        is_continued = is_continued and not has_gap and not self._rollback_found
        if newest is not None and is_continued:
            # Otherwise, two uploads in a row whose responses were lost would look like a revert to a snapshot.
            self._advance_progress(newest)
        elif own != NULL_SEGMENT_REFERENCE:
            self._gap_finder = GapFinder(self._store, self._context.clock)
            reason = "the target has lost segments" if has_gap else "this host does not continue the target"
            self._report("backup_chain_ended", reason=reason)
        self._last, self._shipped_files = newest if is_continued else None, {}
        self._next_number = max(own.number, 0 if newest is None else newest.link.number) + 1
        taken = set(numbers)
        while self._next_number in taken:  # skip forged or damaged files, which are never overwritten
            self._next_number += 1

    async def _read_newest_segment(self, numbers: list[int]) -> StoredSegment | None:
        own = self._progress
        # An unreadable segment may be the evidence of a rollback, unless the host knows that it has all of its content.
        is_own = numbers == [own.segment.number]
        if is_own and own.checkpoint is not None and await contains_checkpoint(self._context.database, own.checkpoint):
            return await run_in_thread(self._store.read_or_give_up, own.segment.number)
        return await run_in_thread(self._store.read_newest, numbers)

    async def _pass_on_newer_users(self, newest: StoredSegment | None, numbers: list[int]) -> None:
        """Pass on the users of segments that this host has no record of uploading, which it may have forgotten."""
        if newest is None or newest.link in {self._progress.segment, self._compared_users}:
            return
        known = self._progress.generations.get(IDENTITY_STORE_NAME, 0)
        versions = await run_in_thread(find_newest_users, self._store, numbers, known)
        if versions and self._context.pass_on_users is not None:
            # With a shared database, the other hosts have kept the changes that a reverted host has lost.
            is_reverted = self._is_from_snapshot(newest.segment) and not self._context.is_database_shared
            await self._record_time_of_users(versions[max(versions, key=lambda version: version.generation)])
            await self._context.pass_on_users(NewerUsers(tuple(versions), is_reverted))
        self._compared_users = newest.link

    async def _record_time_of_users(self, last_segment_time: int) -> None:
        time = choose_restore_time(last_segment_time, self._context.clock.now(), HEARTBEAT_INTERVAL_MS)
        content = msgspec.json.encode(state_files.NewerUsersTime(time))
        with suppress(OSError):  # it only completes an advised command, and must not hold up the revocations
            await run_in_thread(self._context.disk.write, state_files.NEWER_USERS_TIME_FILE, content)

    async def _void_drills_if_domain_reverted(self, newest: StoredSegment) -> None:
        """The lost versions may have changed the secret on a medium or in an HSM, which has not gone back."""
        is_reverted = newest.segment.domain_version > self.files.read_domain_state().version
        if is_reverted and newest.link != self._recorded_revert:
            now = self._context.clock.now()
            await update_drill_log(self._context.database, partial(replace, domain_reverted_at=now))

    async def _hold_keys_if_reverted(self, newest: StoredSegment) -> None:
        """Record a loss if the keys went back with the host, because the target lacks their very last changes."""
        is_reverted = self._rollback_found or self._is_from_snapshot(newest.segment)
        has_lost_keys = self._has_reported_loss or (is_reverted and not self._context.is_database_shared)
        if has_lost_keys and newest.link != self._recorded_revert:
            await held_keys.record_restore(self._context.database, self._context.clock.now())
            self._recorded_revert = newest.link

    def _is_from_snapshot(self, newest: Segment) -> bool:
        """Whether the progress file is more than one segment behind the target, which no crash explains."""
        own = self._progress.segment
        return own != NULL_SEGMENT_REFERENCE and newest.previous.number > own.number

    async def _is_segment_ahead_of_local_state(self, segment: Segment) -> bool:
        """Whether a backup segment has newer data than this host, which means that the host was rolled back.

        This compares the versions of the identity store, the key store registry and the domain. Call it for a segment
        that this host has no record of uploading.
        """
        # Later changes may have raised the version counters (generations) of a snapshot's files again.
        generations = (
            self._progress.generations
            if self._is_from_snapshot(segment)
            else _read_versions_of_encrypted_files(await self.files.read_identity_and_key_store_files())
        )
        has_newer_register = any(newest > generations.get(name, 0) for name, newest in segment.generations.items())
        return has_newer_register or segment.domain_version > self.files.read_domain_state().version

    async def _can_resume_after_segment(self, newest: StoredSegment) -> bool:
        """Return whether the database's change journal picks up where the newest backup segment ends.

        If the backup contains changes that the database has lost, and this host is still in the domain, this method
        records the loss, which blocks further changes. Raises ChangesStopped while any loss is unresolved.
        """
        checkpoint, database = newest.segment.checkpoint, self._context.database
        if checkpoint.position == 0:
            return await self._journal.read_oldest_position() <= 1
        if await contains_checkpoint(database, checkpoint):
            return True
        if await self._context.is_member():
            evidence = _BackedUpJournal(self._store, newest)
            comparison = await lost_changes.compare_with_journal_copy(database, evidence, self._reporter)
            self._has_reported_loss = comparison.verdict is lost_changes.JournalComparisonOutcome.ROLLED_BACK
            # Retention may have deleted every segment with entries. The checkpoint alone then shows the loss.
            if not self._has_reported_loss and await anext(evidence.read_newest_first(), None) is None:
                self._has_reported_loss = await lost_changes.report_unknown_changes(
                    database, checkpoint, self._reporter, newest.segment.time
                )
        # Do not start a new chain while a loss is unresolved. It would hide this chain, which may be the only evidence
        # of the loss if the host is rolled back again.
        await self._require_no_lost_changes()
        return False

    async def _require_no_lost_changes(self) -> None:
        if await lost_changes.summarize_losses(self._context.database) is not None:
            raise ChangesMissing(
                "the backup is paused because committed changes are missing from the database: "
                "run `keystead repository losses`"
            )
        self._has_reported_loss = False

    async def _build_segment(self, now: int) -> Segment | None:
        """Return the next backup segment, filled with the new entries of the change journal.

        The domain documents and encrypted files are added later, in a separate step. Returns None if the journal no
        longer contains the entry at which the previous segment ended.
        """
        last = None if self._last is None else self._last.segment
        is_sequenced = await self._sequence_pending_changes()
        batch = await self._read_entries(None if last is None else last.checkpoint)
        if batch is None:
            return None
        after, entries, is_complete = batch
        return Segment(
            chain=SegmentChain(self._next_number, now, after.position, self._rollback_found)
            if last is None
            else last.chain,
            previous=NULL_SEGMENT_REFERENCE if self._last is None else self._last.link,
            time=now,
            after=after,
            entries=entries,
            is_complete=is_complete and is_sequenced,
            domain_version=0 if last is None else last.domain_version,
            generations={} if last is None else last.generations,
            documents={},
            registers={},
        )

    async def _upload_keys_without_files(self) -> None:
        segment = await self._build_segment(self._context.clock.now())
        if segment is not None and segment.entries:
            await self._write(replace(segment, is_complete=False))

    async def _sequence_pending_changes(self) -> bool:
        """Move the committed changes into the journal; return False if some may be left for the next segment."""
        for _ in range(_MAX_SEQUENCING_ATTEMPTS):
            if not await self._journal.sequence_pending_changes(self._context.clock.now()):
                return True
        return False

    async def _read_files(self) -> _FileSnapshot:
        """Return the files that have changed since the last segment, and a time at which they had this content."""
        domain_digest = self.files.hash_domain_files()
        shipped_version = 0 if self._last is None else self._last.segment.domain_version
        version, documents, is_complete = self._read_documents(shipped_version)
        registers: dict[str, bytes] = {}
        # A time between two equal readings is neither too late for a restore's report, nor too early for --until.
        for _ in range(_MAX_FILE_READINGS):
            earlier = registers
            time = self._context.clock.now()
            registers = self._select_changed_files(await self.files.read_identity_and_key_store_files())
            if registers == earlier:
                break
        else:
            time = self._context.clock.now()
        return _FileSnapshot(time, domain_digest, version, documents, registers if is_complete else {}, is_complete)

    def _add_changed_files_to_segment(self, segment: Segment, files: _FileSnapshot) -> Segment:
        """Add the changed domain documents, identity store and key store registry to a backup segment."""
        if self.files.hash_domain_files() != files.domain_digest:
            return replace(segment, is_complete=False)  # the entries may need a domain key that the documents lack
        return replace(
            segment,
            is_complete=files.is_complete,
            domain_version=files.domain_version,
            generations=segment.generations | _read_versions_of_encrypted_files(files.registers),
            documents=files.documents,
            registers=files.registers,
        )

    async def _read_entries(self, after: Checkpoint | None) -> tuple[Checkpoint, tuple[JournalEntry, ...], bool] | None:
        """Read the journal entries that follow the checkpoint ``after``, up to the size of one backup segment.

        Returns the checkpoint that precedes the entries, the entries, and whether the end of the journal was reached.
        If ``after`` is None, reading starts at the oldest entry. Returns None if the journal does not contain that
        checkpoint.
        """
        newest = await self._journal.read_newest() or EMPTY_JOURNAL_CHECKPOINT
        entries: list[JournalEntry] = []
        reached, size = after or EMPTY_JOURNAL_CHECKPOINT, 0
        while reached != newest and size < TARGET_SEGMENT_BYTES:
            batch = await self._journal.read_durable_entries(None if reached == EMPTY_JOURNAL_CHECKPOINT else reached)
            if not batch:
                return None
            entries += batch
            reached, size = batch[-1].checkpoint, size + sum(len(entry.content) for entry in batch)
            newest = reached if reached.position > newest.position else newest
        if not entries:
            return reached, (), True
        first = entries[0]
        if after is not None and first.previous != after.hash:
            return None
        return after or Checkpoint(first.epoch, first.position - 1, first.previous), tuple(entries), reached == newest

    def _read_documents(self, version: int) -> tuple[int, dict[str, bytes], bool]:
        """Read the files of the domain versions after ``version``, up to the size of one backup segment.

        Returns the last version read, the files by name, and whether the newest version was reached.
        """
        # Read the token that is being installed first. The next token replaces it only after it has been published as
        # installed, so one of the two reads always finds it.
        installing = self.files.read_pending_domain_token()
        newest = self.files.read_domain_state().version
        documents = {} if installing is None else self._select_changed_files({PENDING_DOMAIN_TOKEN_FILE: installing})
        for stored_version, files in self.files.iter_domain_versions(range(version + 1, newest + 1)):
            if sum(map(len, documents.values())) >= TARGET_SEGMENT_BYTES:
                break
            version = stored_version
            documents |= files
        return version, documents, version >= newest

    def _select_changed_files(self, files: Mapping[str, bytes]) -> dict[str, bytes]:
        return {name: content for name, content in files.items() if self._shipped_files.get(name) != content}

    def _is_segment_due(self, segment: Segment, *, is_urgent: bool) -> bool:
        if self._last is None or not self._last.segment.is_complete:
            return True
        if segment.entries and (is_urgent or not segment.is_complete):
            return True
        has_only_uses = all(map(list_merely_used_keys, segment.entries))
        has_changes = not has_only_uses or bool(segment.documents or segment.registers)
        return has_changes or abs(segment.time - self._last.segment.time) >= HEARTBEAT_INTERVAL_MS

    async def _write(self, segment: Segment) -> None:
        await self._require_open_stream()  # a snapshot with memory resumes without a restart
        nonce = self._context.randomness.generate_bytes(NONCE_BYTES)
        self._last = await self.run_upload(self._store.write, self._next_number, segment, nonce)
        self._next_number += 1
        self._rollback_found = False  # from now on, the uploaded chain records the rollback
        self._shipped_files |= segment.registers
        if segment.is_complete and PENDING_DOMAIN_TOKEN_FILE in segment.documents:
            self._shipped_files[PENDING_DOMAIN_TOKEN_FILE] = segment.documents[PENDING_DOMAIN_TOKEN_FILE]
        complete_at = segment.time if segment.is_complete else self.complete_at
        self._advance_progress(self._last)
        self._progress = replace(self._progress, complete_at=complete_at)
        await asyncio.to_thread(
            self._context.disk.write, state_files.PROGRESS_FILE, msgspec.json.encode(self._progress)
        )

    def _advance_progress(self, stored: StoredSegment) -> None:
        link, segment = stored
        checkpoint = None if segment.chain.follows_rollback else segment.checkpoint
        self._progress = replace(self._progress, segment=link, generations=segment.generations, checkpoint=checkpoint)

    def read_state_file[T](self, name: str, kind: type[T]) -> T | None:
        """Return a state file's content; None if it is missing or damaged, since uploads work without it."""
        with suppress(FormatError):
            return state_files.decode_state_file(name, self._context.disk.read(name) or b"", kind)
        return None


class _BackedUpJournal:
    """The journal entries in one chain of the target, back to its start or to a segment that is not authentic."""

    def __init__(self, store: SegmentStore, newest: StoredSegment) -> None:
        self._store = store
        self._newest = newest.segment

    async def read_newest_first(self) -> AsyncIterator[JournalEntry]:
        """Yield the entries from the newest to the oldest."""
        segment = self._newest
        while True:
            for entry in reversed(segment.entries):
                yield entry
            link = segment.previous
            stored = None if link == NULL_SEGMENT_REFERENCE else await run_in_thread(self._store.read, link.number)
            if stored is None or stored.link != link:
                return
            segment = stored.segment


def read_upload_requests(disk: Disk) -> dict[str, bytes | None]:
    """Return the files that a full backup and a drill replace. After either, last uses are shipped at once."""
    requests = {}
    for name in (state_files.LAST_FULL_BACKUP_FILE, state_files.UPLOAD_REQUEST_FILE):
        with suppress(OSError):  # uploads work without it
            requests[name] = disk.read(name)
    return requests


def _read_versions_of_encrypted_files(stores: Mapping[str, bytes]) -> dict[str, int]:
    return {name: parse_header(sealed).generation for name, sealed in stores.items()}


async def run_in_thread[T](function: Callable[..., T], *arguments: object) -> T:
    """Run a blocking call in a daemon thread.

    A call to a network file system can hang forever. With ``asyncio.to_thread``, a hung call would keep the process
    from exiting.
    """
    return await asyncio.wrap_future(start_in_thread(function, *arguments))


def start_in_thread[T](function: Callable[..., T], *arguments: object) -> Future[T]:
    """Like ``run_in_thread``, for a caller that is no coroutine."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    threading.Thread(target=_run_and_set_future, args=(future, partial(function, *arguments)), daemon=True).start()
    return future


def _run_and_set_future[T](future: Future[T], call: Callable[[], T]) -> None:
    try:
        future.set_result(call())
    except Exception as error:  # noqa: BLE001 - raised again in the task that waits
        future.set_exception(error)
