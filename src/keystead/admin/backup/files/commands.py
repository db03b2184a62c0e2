"""Verifies and restores the unencrypted files that versions up to 0.11 wrote."""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path, PurePosixPath

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common import advice, stored_objects, target_parts, ways
from keystead.admin.backup.common.proof import describe_failed_test, prove_backup
from keystead.admin.backup.common.replay_options import MAX_S3_ATTEMPTS, ReplayOptions
from keystead.admin.backup.common.result_builder import ResultBuilder, join_results
from keystead.admin.backup.common.survey import DirectorySnapshot
from keystead.admin.backup.restore import adoption, contents, record
from keystead.admin.backup.restore.destination import create_data_directory
from keystead.admin.backup.restore.replay import (
    convert_target_errors,
    read_starting_point,
)
from keystead.admin.backup.restore.report import describe_revocations
from keystead.admin.backup.restore.revoked_access import KnownUsers, remove_revoked_access
from keystead.admin.backup.restore.start_advice import advise_start
from keystead.admin.backup.restore.summaries import (
    BackupSummary,
    apply_changes,
    describe_renewed_modules,
    find_lost_versions,
    list_warnings,
    verify_unpacked_backup,
)
from keystead.backup.full.archive import unpack_archive
from keystead.backup.full.create import record_restored_backup
from keystead.backup.full.scratch import create_temporary_directory
from keystead.backup.state import state_files
from keystead.backup.state.host_files import OWNERS_OF_ENCRYPTED_FILES
from keystead.backup.target.locations import open_target
from keystead.backup.target.targets import SegmentStore
from keystead.core.backup import histories
from keystead.core.backup.histories import HostSettings
from keystead.core.backup.inventory import Inventory, RestoredKeys, summarize_entries
from keystead.core.backup.segments import derive_stream_id
from keystead.core.backup.ways_back import WayKind, has_dependable_way, has_way
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.data_directory import (
    DOMAIN_DIRECTORY,
    SQLITE_FILE,
    DataDirectory,
)
from keystead.host.exit_status import ExitStatus
from keystead.host.restore_marker import find_work_directory
from keystead.output.formatting import format_command, format_time
from keystead.output.result import Dialog, Remark, Result
from keystead.persistence.spilling_map import spill_into
from keystead.primitives import presence

_PLAINTEXT_ROOT_SLOTS_WARNING = (
    "the backup contains unencrypted root secrets and credentials: anyone who has it can decrypt every key"
)


def inspect_backup(archive: Path) -> BackupSummary:
    """Verify a whole backup, and return its summary; raises OperatorError."""
    with _unpack_and_verify(archive, archive.absolute().parent) as (_, summary):
        return summary


def preview_restore(
    archive: Path, data: Path, against: Path | None, source: ReplayOptions | None = None, dialog: Dialog | None = None
) -> BackupSummary:
    """Verify a backup, and find what a restore would lose; raises OperatorError.

    The backup is compared with the directory ``against``: the data directory that it would replace, or a copy of that
    directory. If ``source`` specifies a continuous backup, the changes made since the full backup are applied first.
    """
    work_directory = find_work_directory(data.absolute())
    with _unpack_and_verify(archive, work_directory) as (copy, summary):
        return replay_changes_and_find_losses(copy, summary, against, source, dialog)


def replay_changes_and_find_losses(
    copy: Path, summary: BackupSummary, against: Path | None, source: ReplayOptions | None, dialog: Dialog | None
) -> BackupSummary:
    """Apply later changes to an unpacked backup, and determine what a restore would lose; raises OperatorError."""
    known = []
    gaps: list[str] = []
    later: dict[str, HostSettings] = {}
    users = KnownUsers()
    users.add_backup(copy)
    if source is not None:
        directory = _list_stream(copy, source)
        summary = apply_changes(copy, summary, source, directory, dialog)
        gaps += _find_replay_gaps(copy, summary, directory)
        known += _read_stream(copy, source, directory, dialog, users)
        if source.until is not None or (summary.changes and summary.changes.stopped_by):
            later[source.target] = _read_last_settings(copy, source, directory)
    versions = [] if against is None else find_lost_versions(summary.restored_manifest, against)
    lost = list(versions)
    replaced = []
    if against is not None:
        regions = DataDirectory(against).list_additional_regions()
        lost += [f"the region {region}, which has a backup of its own" for region in regions]
        replaced = contents.read_installation_keys(against)
        later[str(against)] = contents.read_installation_settings(against)
    revocations = set()
    for place, settings in later.items():
        own = contents.read_installation_settings(copy)
        changes = histories.list_missing_settings(own, settings)
        lost += [change for change in changes if change != histories.DOMAIN_CHANGE or not versions]
        lost += histories.describe_unread_settings(own, settings, place)
        revocations.update(histories.list_lost_revocations(own, settings))
    stores = [*(settings.identity_store for settings in later.values()), *users.open_stores()]
    summary = replace(summary, still_revoked=tuple(remove_revoked_access(copy, stores)))
    database, *reported = contents.read_database(copy / SQLITE_FILE, summary.manifest.taken)
    known += reported
    keys = RestoredKeys(database, known + replaced[1:], spill_into(copy))
    omissions = keys.find_omissions([database, *known, *replaced])
    lost += [*omissions.describe(), *omissions.describe_uncertain()]
    if source is not None and source.until is None:
        # What belongs to an earlier epoch was given up by the restore or the accepted loss that ended it.
        expected = [backup for backup in (*known, *replaced) if backup.checkpoint.epoch >= database.checkpoint.epoch]
        gaps += [f"the result lacks {name}" for name in keys.find_omissions(expected).describe()]
    gaps += _find_closed_keys(copy, summary, dialog)
    return replace(summary, lost=tuple(dict.fromkeys(lost)), lost_revocations=tuple(sorted(revocations)), gaps=gaps)


def _find_replay_gaps(copy: Path, summary: BackupSummary, directory: DirectorySnapshot) -> Iterator[str]:
    if summary.changes is not None and (reason := summary.changes.stopped_by):
        yield "; ".join([reason, *map(str, list(directory.errors.values())[-1:])])
    # A recovery member follows the domain without the modules' sealing keys.
    if summary.manifest.has_root_secrets or not has_dependable_way(summary.ways_back):
        yield from describe_renewed_modules(copy, summary)


def _find_closed_keys(copy: Path, summary: BackupSummary, dialog: Dialog | None) -> list[str]:
    """Open the restored keys, which nothing did when the file was written."""
    if not summary.manifest.has_root_secrets:
        return []
    return describe_failed_test(prove_backup(copy, summary.manifest.domain, dialog=dialog))


def _refuse_gaps(summary: BackupSummary, *, accepts_gap: bool) -> None:
    if summary.gaps and not accepts_gap:
        raise ForbiddenError(
            "nothing was restored, because the result would be incomplete",
            "try another backup file, or another copy of the target. To restore what is there, add --accept-gap",
            details=tuple(f"gap: {gap}" for gap in summary.gaps),
        )


def _list_stream(copy: Path, source: ReplayOptions) -> DirectorySnapshot:
    stream_id = derive_stream_id(read_starting_point(copy).stream_key)
    directory = open_target(source.target, source.s3, stream_id, MAX_S3_ATTEMPTS)
    with convert_target_errors(source), suppress(FileNotFoundError):  # the replay reports a missing directory
        return DirectorySnapshot(directory, list(directory.list_names("")))
    with suppress(OSError):  # this may be a copy of the stream's directory under another name
        copied = DirectorySnapshot(source.open_directory(""), list(source.open_directory("").list_children()))
        if copied.last_number:
            return copied
    return DirectorySnapshot(directory, [])


def _read_stream(
    copy: Path, source: ReplayOptions, directory: DirectorySnapshot, dialog: Dialog | None, users: KnownUsers
) -> list[Inventory]:
    store = SegmentStore(directory, read_starting_point(copy).stream_key)
    with convert_target_errors(source):
        entries = contents.read_segments(store, dialog, on_read=users.add_segment)
        return list(summarize_entries(entries, spill_into(copy)))


def _read_last_settings(copy: Path, source: ReplayOptions, directory: DirectorySnapshot) -> HostSettings:
    start = read_starting_point(copy)
    store = SegmentStore(directory, start.stream_key)
    with convert_target_errors(source), create_temporary_directory(copy.parent) as scratch:
        for name in (DOMAIN_DIRECTORY.name, *OWNERS_OF_ENCRYPTED_FILES.values()):
            if presence.is_dir(copy / name):
                shutil.copytree(copy / name, scratch / name)
        return contents.read_later_settings(scratch, store.read_each(store.list_numbers(start.segment.number)))


def restore_to_directory(
    archive: Path,
    data: Path,
    against: Path | None,
    source: ReplayOptions | None = None,
    dialog: Dialog | None = None,
    *,
    accepts_gap: bool = False,
) -> BackupSummary:
    """Restore a backup atomically to a new or empty directory; raises OperatorError.

    ``against`` and ``source`` are as for ``preview_restore``.
    """
    with create_data_directory(data) as restored:
        summary = _unpack_into(archive, restored)
        record_restored_backup(restored, summary.manifest)
        summary = replay_changes_and_find_losses(restored, summary, against, source, dialog)
        _refuse_gaps(summary, accepts_gap=accepts_gap)
        record.update_record(restored, lost_revocations=summary.lost_revocations)
        return summary


@contextmanager
def _unpack_and_verify(archive: Path, work_directory: Path) -> Iterator[tuple[Path, BackupSummary]]:
    """Unpack and verify a backup in a temporary directory that other users cannot write to."""
    with ExitStack() as stack:
        try:
            restored = stack.enter_context(create_temporary_directory(work_directory)) / "data"
            restored.mkdir(mode=0o700)
        except OSError as error:
            raise _build_unpack_error(archive, work_directory, error) from None
        yield restored, _unpack_into(archive, restored)


def _unpack_into(archive: Path, directory: Path) -> BackupSummary:
    try:
        manifest = unpack_archive(archive, directory)
    except OSError as error:
        raise _build_unpack_error(archive, directory.parents[1], error) from None
    return verify_unpacked_backup(manifest, directory)


def _build_unpack_error(archive: Path, work_directory: Path, error: OSError) -> OperatorError:
    return OperatorError(
        f"cannot unpack {archive} in {work_directory}: {error.strerror}",
        "use a writable directory with at least as much free space as the size of the backup",
    )


def verify_backup(archive: Path) -> Result:
    """Verify a backup."""
    summary = inspect_backup(archive)
    verdict = Remark("checksums, domain documents and database verified; no key was opened. The file is not encrypted")
    secrets = Remark(_describe_missing_root_secrets(summary) or _PLAINTEXT_ROOT_SLOTS_WARNING)
    return join_results(Result(headlines=[verdict], remarks=[secrets]), _describe_contents(summary))


def restore_backup(
    archive: Path,
    data: Path,
    against: Path | None,
    dialog: Dialog,
    source: ReplayOptions | None = None,
    *,
    accepts_gap: bool = False,
    dry_run: bool,
) -> Result:
    """Restore a backup with the later changes in ``source``, if any, or only show what that would lose."""
    compared = None if against is None else against.resolve()
    if dry_run:
        summary = preview_restore(archive, data, compared, source, dialog)
        _refuse_gaps(summary, accepts_gap=accepts_gap)
    else:
        summary = restore_to_directory(archive, data.absolute(), compared, source, dialog, accepts_gap=accepts_gap)
    with ResultBuilder(dialog) as builder:
        if source is None:
            builder.add_remarks([_describe_later_changes(summary, is_compared=against is not None)])
        builder.add_remarks(map(Remark, target_parts.name_parts_beside(archive, uses_changes=source is not None)))
        builder.add(_describe_restore(summary, data))
        if not dry_run:
            builder.add_remarks(stored_objects.find_missing_objects(data, against))
            names = {PurePosixPath(file.path).name for file in summary.manifest.files}
            if state_files.REPLAY_START_POSITION_FILE in names:
                unused = "" if source else ". To restore later changes too, use --changes-from"
                builder.add_remarks([Remark(_advise_setup(data) + unused)])
            builder.add_verdict(advise_start(data))
    return builder.result


def _describe_later_changes(summary: BackupSummary, *, is_compared: bool) -> Remark:
    loss = f"a restore loses all keys and changes since {format_time(summary.manifest.taken)}"
    if not is_compared:
        loss += (
            ", so users, access keys and operators that were removed since then have access again; "
            "--against lists them: see docs/how-to/restore.md#repeat-lost-revocations"
        )
    return Remark(loss)


def restore_with_database(
    archive: Path, data: Path, survivor: adoption.Survivor, dialog: Dialog, *, dry_run: bool
) -> Result:
    """Restore a backup with a surviving database in place of its own, or only check whether that is possible."""
    with ResultBuilder(dialog) as builder:
        if dry_run:
            with _unpack_and_verify(archive, find_work_directory(data.absolute())) as (copy, summary):
                adoption.check_databases([copy], survivor, builder)
        else:
            with create_data_directory(data.absolute()) as restored:
                summary = _unpack_into(archive, restored)
                adoption.adopt_databases([restored], survivor, data, builder)
        builder.add(_describe_restore(summary, data))
        if not dry_run:
            builder.add_remarks([Remark(_advise_setup(data))])
            builder.add_verdict(advise_start(data))
    return builder.result


def _advise_setup(data: Path) -> str:
    command = advice.format_setup_command(data)
    return f"continuous backup is off on the restored host: once the host is running, run {command}"


def _describe_restore(summary: BackupSummary, data: Path) -> Result:
    problems = [Remark(f"gap: {gap}") for gap in summary.gaps]
    problems += describe_revocations(summary.lost_revocations, summary.still_revoked)
    if needs := ways.describe_needed_secrets(summary.ways_back):
        steps = []
        if has_way(summary.ways_back, WayKind.ROOT_SECRET_FILES):
            steps.append(
                "the backup has no root secrets: before you start, copy each module's root-slot files next to its "
                "module.sealed, or if they are lost, use a recovery member: "
                f"{format_command('recovery', 'begin', data=data)}"
            )
        problems.append(Remark(f"no key opens without {needs}", steps))
    losses = [Remark(f"a restore loses {loss}") for loss in summary.lost]
    status = ExitStatus.DONE if has_dependable_way(summary.ways_back) else ExitStatus.WAITING
    return join_results(Result(headlines=problems, remarks=losses, status=status), _describe_contents(summary))


def _describe_contents(summary: BackupSummary) -> Result:
    manifest, changes = summary.manifest, summary.changes
    keys = ", ".join(key[:16] for key in manifest.domain_keys) or "none"
    lines = [f"backup of {format_time(manifest.taken)}, domain version {manifest.version}; needs domain keys {keys}"]
    remarks = list(map(Remark, list_warnings(summary, summary.ways_back)))
    if changes is None:
        return Result(report=manifest, lines=lines, remarks=remarks)
    lines += [
        f"keys up to {format_time(changes.keys_until)} (changes after the backup: {changes.key_changes})",
        f"users and the domain up to {format_time(changes.users_until)} (domain version {changes.domain_version})",
    ]
    return Result(report=msgspec.structs.asdict(manifest) | {"changes": changes}, lines=lines, remarks=remarks)


def _describe_missing_root_secrets(summary: BackupSummary) -> str | None:
    needs = ways.describe_needed_secrets(summary.ways_back)
    return needs and f"the backup has no root secrets, so it cannot be restored alone: it needs {needs}"
