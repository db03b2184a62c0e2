"""Unpacks the backups of a stream into scratch directories, and takes the inventory of its files."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from keystead.admin.backup.common.proof import ProofResult, prove_backup
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import FoundBackup, Stream, build_target_error
from keystead.admin.backup.restore import contents, summaries
from keystead.admin.backup.restore.replay import convert_target_errors
from keystead.admin.backup.restore.revoked_access import KnownUsers
from keystead.admin.backup.restore.summaries import BackupSummary
from keystead.backup.full import encrypted_file
from keystead.backup.full.parts import open_parts
from keystead.backup.full.scratch import Scratch
from keystead.backup.target.targets import SegmentStore, format_segment_name
from keystead.core.backup.catalog import Proof
from keystead.core.backup.histories import UNREAD_SETTINGS, HostSettings
from keystead.core.backup.inventory import Inventory, Lineage, MaterialIds, has_successor, summarize_entries
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.errors import FormatError, OperatorError, PeerUnavailable, Refusal
from keystead.output.formatting import format_time
from keystead.output.progress import show_progress
from keystead.output.result import Dialog
from keystead.persistence.spilling_map import spill_beside
from keystead.primitives import age

_BYTES_PER_MEGABYTE: Final = 1_000_000


class Outcome(NamedTuple):
    """What the test and the comparison of a result have found, besides what its report says."""

    proof: ProofResult
    known: Sequence[Inventory]
    """All that the target and the host's journal say about the keys of the region."""
    faults: Sequence[str]
    """The gaps and the damage that are due to the backups, and not to a medium or an HSM."""


class Candidate(NamedTuple):
    """A full backup with its later changes applied."""

    stream: Stream
    backup: FoundBackup
    scratch: Scratch
    summary: BackupSummary
    inventories: list[Inventory]
    """The first is that of its rows."""
    outcome: Outcome = Outcome(ProofResult(Proof.CHECKED), (), ())
    """Only the chosen history gets one."""
    peer_ids: Sequence[str] = ()
    """The streams of other hosts that it has taken changes from."""

    @property
    def stop_reason(self) -> str | None:
        """Why the replay ended before the stream does, if it did."""
        return None if self.summary.changes is None else self.summary.changes.stopped_by


class Evidence(NamedTuple):
    """An inventory, and where in the target it is from."""

    stream: Stream
    inventory: Inventory
    backup: FoundBackup | None = None
    """None for entries in segments."""


class Unpacker:
    """Reads the streams of one target. Its methods raise OperatorError, and OSError if a local disk is full."""

    def __init__(
        self,
        source: ReplayOptions,
        identity: age.Identity,
        create_scratch: Callable[[], AbstractContextManager[Scratch]],
        stack: ExitStack,
        dialog: Dialog,
    ) -> None:
        """The candidates stay unpacked until ``stack`` is closed."""
        self._source = source
        self.identity = identity
        self._create_scratch = create_scratch
        self._stack = stack
        self.dialog = dialog
        self._inventories: dict[str, list[Inventory]] = {}
        self.damaged: dict[str, str] = {}
        """Why each backup that was tried in vain is unusable, by path."""
        self.unread_segments: dict[str, str] = {}
        """The same for the segments that ``read_entries`` has skipped."""
        self.known_users = KnownUsers()

    def restore(self, stream: Stream, backups: Sequence[FoundBackup]) -> Candidate | None:
        """Unpack the first intact one of these backups, and apply the stream's later changes."""
        first = None
        for backup in backups:
            with ExitStack() as attempt:
                found = self._restore_backup(stream, backup, attempt.enter_context(self._create_scratch()))
                if found is None or (first is not None and found.inventories[0].blocked):
                    continue
                self._stack.push(attempt.pop_all())
            first = first or found
            # An earlier backup still has the keys that went missing from the database.
            if not found.inventories[0].blocked:
                is_as_far = found.inventories[0].checkpoint == first.inventories[0].checkpoint
                return found if is_as_far and found.stop_reason is None and stream.last_segment else first
        return first

    def find_passing_backup(self, stream: Stream, failed: FoundBackup) -> FoundBackup | None:
        """Return the newest backup before a failed one that passes the test, with the stream's later changes."""
        for backup in stream.backups[stream.backups.index(failed) + 1 :]:
            with suppress(OperatorError), self._create_scratch() as scratch:
                if self._restore_backup(stream, backup, scratch) is None:
                    continue
                test = prove_backup(scratch.directory, backup.description.domain, dialog=self.dialog)
                if test.proof is not Proof.FAILED:
                    return backup
        return None

    def _restore_backup(self, stream: Stream, backup: FoundBackup, scratch: Scratch) -> Candidate | None:
        self.dialog.report_progress(f"decrypting {backup.path}, taken {format_time(backup.description.taken)}")
        summary = self.unpack(backup, scratch)
        if summary is None:
            return None
        inventories = self._inventories[backup.path]
        if stream.directory is not None and stream.last_segment is not None:
            summary = summaries.apply_changes(scratch.directory, summary, self._source, stream.directory, self.dialog)
            inventories = contents.read_database(scratch.database, stream.end_time)
        return Candidate(stream, backup, scratch, summary, inventories)

    def collect_evidence(self, stream: Stream) -> Iterator[Evidence]:
        """Yield all that the readable files of a stream say about keys."""
        with self._create_scratch() as scratch:
            entries = list(summarize_entries(self.read_entries(stream), spill_beside(scratch.database)))
        yield from (Evidence(stream, run) for run in entries)
        # A backup need not be downloaded if an earlier one of its epoch and the entries around it say the same.
        compared: list[Checkpoint] = []
        for backup in reversed(stream.backups):
            checkpoint = backup.description.checkpoint
            is_continued = has_successor(checkpoint, entries) or _has_later_segment(stream, backup)
            is_redundant = is_continued and _follows_any(checkpoint, compared, entries)
            if not is_redundant and backup.path not in self._inventories and backup.path not in self.damaged:
                self.dialog.report_progress(f"comparing with {backup.path}")
                with self._create_scratch() as scratch:
                    self.unpack(backup, scratch)
            if inventories := self._inventories.get(backup.path):
                yield from (Evidence(stream, inventory, backup) for inventory in inventories)
                compared.append(checkpoint)

    def read_material_ids(
        self, stream: Stream, backup: FoundBackup | None, open_keys: Callable[[Path], ProofResult | None]
    ) -> MaterialIds:
        """Open a backup, or else the end of a stream, with its own secrets or ``open_keys``; empty if that fails."""
        with suppress(OperatorError), self._create_scratch() as scratch:
            if self.unpack(backup, scratch) if backup else self._restore_backup(stream, stream.backups[0], scratch):
                proof = prove_backup(scratch.directory, stream.newest.domain, dialog=self.dialog)
                return proof.material_ids or (open_keys(scratch.directory) or proof).material_ids
        return {}

    def read_entries(self, stream: Stream) -> Iterator[tuple[int, JournalEntry]]:
        """Yield each journal entry in the readable segments of a stream, with its segment's number."""
        if stream.directory is None or stream.newest.start is None:
            return
        store = SegmentStore(stream.directory, stream.newest.start.stream_key)
        skipped: list[int] = []
        try:
            yield from contents.read_segments(store, self.dialog, skipped.append, self.known_users.add_segment)
        except (OSError, PeerUnavailable) as error:
            raise build_target_error(self._source.target, error) from None
        for name in map(format_segment_name, skipped):
            self.unread_segments[f"{stream.id}/{name}"] = str(stream.directory.errors.get(name, "it is damaged"))

    def read_settings_after(self, time: int, stream: Stream) -> list[HostSettings]:
        """Return the users, key stores and domain at a stream's end, and in its last intact backup if that is later."""
        if stream.end_time <= time:
            return []
        for backup in stream.backups:
            with self._create_scratch() as scratch:
                if backup.path in self.damaged or self.unpack(backup, scratch) is None:
                    continue
                found = [contents.read_settings(scratch.directory)] if backup.description.taken > time else []
                if stream.directory is not None and stream.newest.start is not None:
                    store = SegmentStore(stream.directory, stream.newest.start.stream_key)
                    with convert_target_errors(self._source):
                        segments = store.read_each(store.list_numbers(backup.number))
                        found.append(contents.read_later_settings(scratch.directory, segments))
                return found
        return [UNREAD_SETTINGS]

    def unpack(self, backup: FoundBackup, scratch: Scratch) -> BackupSummary | None:
        """Decrypt and verify a backup; return None if it is unusable."""
        pieces = show_progress(
            _download(backup), self.dialog, lambda size: f"decrypted {size // _BYTES_PER_MEGABYTE} MB", len
        )
        try:
            manifest = encrypted_file.unpack_file(pieces, backup.opened, *scratch)
            manifest = open_parts(scratch.directory, manifest, self.identity)
        except Refusal as refusal:
            self.damaged[backup.path] = str(refusal)
            return None
        try:
            summary = summaries.verify_unpacked_backup(manifest, scratch.directory)
            self._inventories[backup.path] = contents.read_database(scratch.database, manifest.taken)
        except OperatorError as error:
            self.damaged[backup.path] = error.problem
            return None
        self.known_users.add_backup(scratch.directory)
        return summary


def _has_later_segment(stream: Stream, backup: FoundBackup) -> bool:
    """Whether the host shipped again after a backup, and had no change in between."""
    last = stream.last_segment
    if last is None or last.link.number <= backup.number:
        return False
    return last.segment.checkpoint == backup.description.checkpoint


def _follows_any(end: Checkpoint, starts: Sequence[Checkpoint], entries: Sequence[Inventory]) -> bool:
    """Whether the entries lead from any of these checkpoints to ``end``, within its epoch."""
    lineage = Lineage(end, entries)
    return any(start.epoch == end.epoch and lineage.contains(start.position, start.hash) for start in starts)


def _download(backup: FoundBackup) -> Iterator[bytes]:
    name = PurePosixPath(backup.path).name
    try:
        yield from backup.directory.download(name)
    except (OSError, PeerUnavailable) as error:
        try:
            backup.directory.skip(name, error)
        except OSError, PeerUnavailable:
            raise build_target_error(backup.path, error) from None
        raise FormatError(str(error)) from None
