"""``backup drill --delete-old-copies``: deletes the backups that never expire, if the current ones have their keys.

A file is deleted only after it was opened to its end, and compared with the result of the drill.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from keystead.admin.backup.common import survey
from keystead.admin.backup.common.proof import ProofResult, prove_backup
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.restore import contents, summaries
from keystead.admin.backup.restore.options import RestoreOptions
from keystead.admin.backup.restore.report import RestoreReport
from keystead.admin.backup.restore.unpacking import Candidate, Unpacker
from keystead.admin.backup.status.lasting_copies import LastingCopy, read_lasting_copies
from keystead.admin.backup.status.read_back import request_read_back
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.backup.full import recovery_keys
from keystead.backup.full.archive import unpack_stream
from keystead.backup.full.scratch import Scratch, create_scratch
from keystead.backup.state import continuous_files, copy_mark, full_files
from keystead.backup.state.state_files import REPLAY_START_POSITION_FILE, RestoreStartingPoint
from keystead.backup.target.targets import SegmentStore, describe_failure, format_segment_name, parse_segment_number
from keystead.core.backup.inventory import Inventory, MaterialIds, RestoredKeys, summarize_entries
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import ForbiddenError, FormatError, OperatorError, PeerUnavailable, Refusal, UsageError
from keystead.host.advice import format_command, is_cluster_selected
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.exit_status import ExitStatus
from keystead.host.questions import require_yes
from keystead.host.system import HostDisk
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.spilling_map import spill_into
from keystead.primitives import age

_MAX_NAMED_KEYS: Final = 3
_NOT_OPENED: Final = "no recovery key that was given opens it; name the key of its time with --old-recovery-key"

_CHANGES_NOT_FOUND: Final = (
    "it is from before a restore, and may have the only key to later changes in another target; "
    "check it as in docs/reference/backups.md#before-you-delete-a-backup, and delete it yourself"
)


class DeletionOptions(NamedTuple):
    """What the operator has given for the deletion."""

    old_identities: Sequence[age.Identity]
    yes: bool


class _Content(NamedTuple):
    """What a full backup, or the segments of a stream, say about keys."""

    history: Sequence[Inventory]
    read_material_ids: Callable[[], MaterialIds]


class _OpenedCopy(NamedTuple):
    """A copy that was read to its end."""

    contents: Sequence[_Content]
    segments: Sequence[str] = ()
    """The names of the segments that were read with it."""


class _Plan(msgspec.Struct, frozen=True):
    """The decision about the copies of one region."""

    unneeded: dict[LastingCopy, _OpenedCopy] = {}
    kept: dict[LastingCopy, str] = {}
    """Why each other copy stays."""


def parse_deletion_options(
    old_keys: Sequence[Path], *, is_wanted: bool, yes: bool, has_other_source: bool
) -> DeletionOptions | None:
    """Return the options if a deletion is wanted; raises OperatorError."""
    if not is_wanted:
        if old_keys or yes:
            raise UsageError("--old-recovery-key and --yes apply only to a deletion", "add --delete-old-copies")
        return None
    if has_other_source:
        raise UsageError(
            "old copies are compared only with the newest backups in this host's target", "omit --from and --backup"
        )
    return DeletionOptions([recovery_keys.read_recovery_key(file) for file in old_keys], yes)


def delete_old_copies(
    regions: Sequence[tuple[Directory, Candidate]],
    options: RestoreOptions,
    identity: age.Identity,
    deletion: DeletionOptions,
    builder: ResultBuilder,
) -> None:
    """Compare each region's copies with what the drill in ``builder`` has restored; raises OperatorError."""
    report = builder.result.report
    if builder.result.status is not ExitStatus.DONE or not isinstance(report, RestoreReport):
        builder.add_remarks([Remark("no old copy was deleted, because that needs a drill that succeeds")])
        return
    plans = []
    for data, current in regions:
        copies = call_at(data, _list_deletable_copies, recovery_keys.compute_fingerprint(identity.recipient))
        comparison = CopyComparison(current, options, [identity, *deletion.old_identities], builder.dialog)
        plans.append(comparison.decide(copies))
    unneeded = {copy: opened for plan in plans for copy, opened in plan.unneeded.items()}
    kept = {copy: reason for plan in plans for copy, reason in plan.kept.items()}
    if unneeded:
        locations = [copy.location for copy in unneeded]
        builder.dialog.report_progress("the current backups have every live key of these copies:", *locations)
        question = "Delete these copies? Their earlier states and erased keys can then no longer be restored"
        require_yes(question, yes=deletion.yes, outcome="the drill succeeded, but nothing was deleted")
        kept |= _delete_copies(unneeded, options.source)
        for data, _ in regions:
            with suppress(OSError, OperatorError):  # the hourly comparison notices it too
                call_at(data, request_read_back)
    builder.add_verdict(_describe_deletion(report, [copy for copy in unneeded if copy not in kept], kept))


def _list_deletable_copies(data: Path, fingerprint: str) -> list[LastingCopy]:
    if copy_mark.read_standing(data) is not copy_mark.Standing.ORIGINAL:
        raise ForbiddenError(
            "nothing was deleted, because this host is a copy, whose original may need those backups",
            f"if the original is gone for good, run {format_command('take-over', data=data)}",
        )
    policy = continuous_files.read_policy(data)
    if policy is None or fingerprint not in policy.recipients:
        raise ForbiddenError(
            f"nothing was deleted, because {fingerprint} is no recovery key of this host's automatic backups",
            f"use one that {format_command('status', data=data)} names",
        )
    return read_lasting_copies(data)


def _describe_deletion(report: RestoreReport, deleted: Sequence[LastingCopy], kept: dict[LastingCopy, str]) -> Result:
    locations = [copy.location for copy in deleted]
    reasons = {copy.location: reason for copy, reason in kept.items()}
    details = [f"kept {location}: {reason}" for location, reason in reasons.items()]
    return Result(
        report=asdict(report) | {"deleted": locations, "kept": reasons},
        headlines=[Remark(f"old copies deleted: {len(deleted)} of {len(deleted) + len(kept)}", details)],
        lines=[f"deleted: {location}" for location in locations],
        status=ExitStatus.WAITING if kept else ExitStatus.DONE,
    )


def _open_place(place: str, own: ReplayOptions) -> ReplayOptions:
    """Return the way to read a place; raises ForbiddenError if this command has none."""
    if place.rstrip("/") == own.target.rstrip("/"):
        return own
    if "://" in place or is_cluster_selected():  # a pod must not name files on the operator's computer
        raise ForbiddenError("this command has no access to that place", "check the copy, and delete it yourself")
    return ReplayOptions(place)


def _delete_copies(unneeded: dict[LastingCopy, _OpenedCopy], own: ReplayOptions) -> dict[LastingCopy, str]:
    """Delete the copies, and with the last one of a stream its segments. Return why any has stayed."""
    failures = {}
    for copy, opened in unneeded.items():
        parent, _, name = copy.path.rpartition("/")
        try:
            directory = _open_place(copy.place, own).open_directory(parent)
            names = list(directory.list_names("")) if opened.segments else []
            if set(filter(parse_segment_number, names)) - set(opened.segments):
                failures[copy] = "a host has written further changes to its directory just now"
                continue
            if full_files.select_backup_names(names) == (name,):
                for segment in opened.segments:
                    directory.remove(segment)
            directory.remove(name)  # last, because a failed deletion is repeated only while this file is listed
        except (OSError, PeerUnavailable) as error:
            failures[copy] = f"it cannot be deleted: {describe_failure(error)}"
    return failures


class CopyComparison:
    """Opens the copies of one region, and compares them with the result of its drill."""

    def __init__(
        self, current: Candidate, options: RestoreOptions, identities: Sequence[age.Identity], dialog: Dialog
    ) -> None:
        self._current = current
        self._domain = current.summary.manifest.domain
        self._options = options
        self._identities = identities
        self._dialog = dialog
        self._opened: dict[LastingCopy, _OpenedCopy] = {}
        self._problems: dict[LastingCopy, str] = {}

    def decide(self, copies: Sequence[LastingCopy]) -> _Plan:
        """Sort the copies into those that are not needed, and those that stay."""
        encrypted = [copy for copy in copies if copy.is_encrypted]
        for place in dict.fromkeys(copy.place for copy in encrypted):
            for identity in self._identities:
                closed = {copy.path: copy for copy in encrypted if copy.place == place and copy not in self._opened}
                self._try_to_read(list(closed.values()), partial(self._read_encrypted, place, closed, identity))
        # One authentic copy can record the destruction of a key that an older one has.
        shared = {id(content): content for opened in self._opened.values() for content in opened.contents}
        authentic = [inventory for content in shared.values() for inventory in content.history]
        places = list(dict.fromkeys([self._options.source.target, *(copy.place for copy in copies)]))
        plan = _Plan()
        for copy in copies:
            if not copy.is_encrypted:
                self._try_to_read([copy], partial(self._read_unencrypted, copy, places))
            if (opened := self._opened.get(copy)) is None:
                plan.kept[copy] = self._problems.get(copy, _NOT_OPENED)
            elif lacking := self._list_lacking_keys(copy, opened, authentic):
                more = f" and {len(lacking) - _MAX_NAMED_KEYS} more" * (len(lacking) > _MAX_NAMED_KEYS)
                plan.kept[copy] = f"the current backups lack {', '.join(lacking[:_MAX_NAMED_KEYS])}{more}"
            else:
                plan.unneeded[copy] = opened
        return plan

    def _try_to_read(self, copies: Sequence[LastingCopy], read_copies: Callable[[], None]) -> None:
        try:
            if copies:
                read_copies()
        except (OSError, OperatorError, PeerUnavailable, Refusal) as error:
            self._problems |= dict.fromkeys(copies, f"it cannot be read: {describe_failure(error)}")

    def _read_encrypted(self, place: str, copies: dict[str, LastingCopy], identity: age.Identity) -> None:
        source = _open_place(place, self._options.source)
        unpacker = Unpacker(source, identity, create_scratch, ExitStack(), self._dialog)
        for stream in survey.survey_target(source, identity).streams:
            backups = [backup for backup in stream.backups if backup.path in copies]
            if backups and stream.newest.domain != self._domain:
                self._problems |= {copies[backup.path]: "it is of another installation" for backup in backups}
            elif stream.id in {self._current.stream.id, *self._current.peer_ids}:
                self._problems |= {copies[backup.path]: "the drill has restored from it" for backup in backups}
            elif backups:
                self._read_stream(replace(stream, backups=backups), copies, unpacker)

    def _read_stream(self, stream: survey.Stream, copies: dict[str, LastingCopy], unpacker: Unpacker) -> None:
        for backup in stream.backups:
            self._dialog.report_progress(f"opening {copies[backup.path].location}")
            with create_scratch() as scratch:
                unpacker.unpack(backup, scratch)
        found = {}
        for backup, evidence in groupby(unpacker.collect_evidence(stream), lambda one: one.backup):
            read = partial(unpacker.read_material_ids, stream, backup, self._open_with_member)
            found[backup.path if backup else ""] = _Content([one.inventory for one in evidence], read)
        changes = [found[""]] if "" in found else []
        segments = [] if stream.directory is None else list(filter(parse_segment_number, stream.directory.names))
        unread = [path for path in unpacker.unread_segments if path.startswith(stream.id)]
        for backup in stream.backups:
            copy = copies[backup.path]
            if backup.path in unpacker.damaged:
                self._problems[copy] = f"it is damaged, so its keys are not known: {unpacker.damaged[backup.path]}"
            elif unread:
                self._problems[copy] = f"its later changes in {unread[0]} cannot be read"
            else:
                self._opened[copy] = _OpenedCopy([found[backup.path], *changes], segments)

    def _read_unencrypted(self, copy: LastingCopy, places: Sequence[str]) -> None:
        self._dialog.report_progress(f"opening {copy.location}")
        with create_scratch() as scratch:
            history = contents.read_database(scratch.database, self._unpack(copy, scratch).manifest.taken)
            material_ids = self._read_material_ids(scratch.directory)
            start = continuous_files.read_state_file(
                scratch.directory, REPLAY_START_POSITION_FILE, RestoreStartingPoint
            )
        # The file may have the only key to a continuous backup, whose changes would then be lost with it.
        changes = []
        if start is not None and derive_stream_id(start.stream_key) != self._current.stream.id:
            changes = list(self._read_later_changes(copy, start, places))
            if not changes and history[0].checkpoint.epoch != self._current.inventories[0].checkpoint.epoch:
                self._problems[copy] = _CHANGES_NOT_FOUND
                return
        self._opened[copy] = _OpenedCopy([_Content(history, lambda: material_ids), *changes])

    def _unpack(self, copy: LastingCopy, scratch: Scratch) -> summaries.BackupSummary:
        directory = _open_place(copy.place, self._options.source).open_directory("")
        manifest = unpack_stream(age.join_pieces(directory.download(copy.path)), *scratch)
        return summaries.verify_unpacked_backup(replace(manifest, domain=self._domain), scratch.directory)

    def _read_later_changes(
        self, copy: LastingCopy, start: RestoreStartingPoint, places: Sequence[str]
    ) -> Iterator[_Content]:
        """Yield the content of an unencrypted file's stream in each place that has it."""
        stream_id = derive_stream_id(start.stream_key)
        for place in places:
            unread: list[int] = []
            with suppress(ForbiddenError, FileNotFoundError):
                source = _open_place(place, self._options.source)
                store = SegmentStore(source.open_directory(stream_id), start.stream_key)
                if store.list_numbers(0):
                    entries = contents.read_segments(store, self._dialog, unread.append)
                    read = partial(self._replay_changes, copy, source, stream_id)
                    yield _Content(list(summarize_entries(entries, spill_into(None))), read)
            if unread:
                raise FormatError(f"its later changes in {stream_id}/{format_segment_name(unread[0])} are damaged")

    def _replay_changes(self, copy: LastingCopy, source: ReplayOptions, stream_id: str) -> MaterialIds:
        """Return the material IDs at the end of an unencrypted file's stream; none if its keys do not open."""
        with suppress(OSError, OperatorError, PeerUnavailable, Refusal), create_scratch() as scratch:
            summary = self._unpack(copy, scratch)
            summaries.apply_changes(scratch.directory, summary, source, source.open_directory(stream_id), self._dialog)
            return self._read_material_ids(scratch.directory)
        return {}

    def _read_material_ids(self, directory: Path) -> MaterialIds:
        proof = prove_backup(directory, self._domain, dialog=self._dialog)
        return proof.material_ids or (self._open_with_member(directory) or proof).material_ids

    def _open_with_member(self, directory: Path) -> ProofResult | None:
        with suppress(OperatorError, Refusal):  # a medium follows no domain backwards, so the keys then stay closed
            if self._options.open_keys is not None:
                domain = DomainDirectory(HostDisk(directory / DOMAIN_DIRECTORY), self._current.summary.state.domain_id)
                return self._options.open_keys(directory, domain)
        return None

    def _list_lacking_keys(self, copy: LastingCopy, opened: _OpenedCopy, authentic: Sequence[Inventory]) -> list[str]:
        proof, known, _ = self._current.outcome
        own = [inventory for content in opened.contents for inventory in content.history]
        known = [*known, *authentic, *([] if copy.is_encrypted else own)]
        keys = RestoredKeys(self._current.inventories[0], known, spill_into(None), proof.destroyed)
        for content in opened.contents:
            keys.identify_tokens(content.history, proof.material_ids, content.read_material_ids, includes_branches=True)
        return list(_select_lost_keys(keys, own, proof))


def _select_lost_keys(keys: RestoredKeys, copy: Sequence[Inventory], current: ProofResult) -> Iterator[str]:
    """Name the key material that only a copy has, or may have."""
    omissions = keys.find_omissions(copy)
    # Most changes leave a key's material alone. But one that the result lacks may have made a closed key usable.
    closed = {key_id for key_id, _ in current.destroyed or ()}
    closed.update(current.closed.suspended if current.closed else ())
    yield from replace(omissions, changed_keys=omissions.changed_keys & closed).describe()
    yield from omissions.describe_uncertain()
