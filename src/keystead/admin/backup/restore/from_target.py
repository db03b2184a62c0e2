"""``keystead restore --from`` and ``keystead backup drill``: restore a host from a target and a recovery key."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup import advice, commands
from keystead.admin.backup.commands import BackupSummary
from keystead.admin.backup.progress import show_progress
from keystead.admin.backup.proof import prove_backup
from keystead.admin.backup.restore.replay import ReplayOptions
from keystead.admin.backup.restore.survey import FoundBackup, Stream, Survey, survey_target
from keystead.admin.backup.settings.predecessors import record_predecessors
from keystead.backup.full import encrypted_file, recovery_keys
from keystead.backup.full.scratch import create_scratch
from keystead.backup.state import continuous_files, state_files
from keystead.backup.target.targets import format_segment_name
from keystead.core.backup.catalog import Proof
from keystead.core.domain.backup_secrets import has_secret_outside_hosts
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    Refusal,
    UnreachableError,
    UsageError,
)
from keystead.host.advice import format_remote_command
from keystead.host.config import production
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.output.formatting import format_command, format_elapsed, format_start_command, format_time
from keystead.primitives import age
from keystead.primitives.process_hardening import disable_memory_dumps

_BYTES_PER_MEGABYTE: Final = 1_000_000


class RestoreOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Where to restore from."""

    source: ReplayOptions
    recovery_key: Path
    backup: str | None = None
    """The start of a path in the target, which limits the choice of backups."""
    against: Path | None = None


class RestoreReport(msgspec.Struct, frozen=True, kw_only=True):
    """The JSON output of a restore or drill. Times are in milliseconds since the Unix epoch."""

    backup: str
    taken: int
    domain: str
    region: str
    keys_until: int
    users_until: int
    key_changes: int
    proof: Proof
    opened_keys: int
    external_keys: int
    """The number of keys whose material is in an HSM or an external key store, and so was not tried."""
    also_needs: str | None
    gaps: list[str]
    """Why the result lacks something that the target once had."""
    damaged: list[str]
    """Newer full backups that could not be used."""


def restore_from_target(options: RestoreOptions, data: Path, *, accepts_gap: bool, dry_run: bool, as_json: bool) -> int:
    """Restore the newest state in a target to a new data directory; raises OperatorError."""
    identity = recovery_keys.read_recovery_key(options.recovery_key)
    with _open_destination(None if dry_run else data.absolute()) as (directory, database):
        report = _restore(options, identity, directory, database, None)
        _print_report(report, as_json=as_json)
        if report.gaps and not accepts_gap:
            raise ForbiddenError(
                "nothing was restored, because the result would be incomplete",
                "use the newest recovery key, and a complete copy of the target. "
                "To restore what is shown above, add --accept-gap",
            )
    if not dry_run:
        print_message("stored objects are not in a backup; see docs/how-to/store-objects.md")
        _suggest_new_backups(options, report, data)
        if report.also_needs is None:
            print_message(f"restored; next: {format_start_command(data)}")
        else:
            print_message(
                f"restored, but the modules cannot start without {report.also_needs}", _suggest_unlocking(data)
            )
    return ExitStatus.DONE


def run_drill(
    data: Path, source: ReplayOptions | None, recovery_key: Path, backup: str | None, *, as_json: bool
) -> int:
    """Restore into a scratch directory and use the keys; raises OperatorError if anything is missing or damaged."""
    settings = progress = None
    with suppress(OSError):  # a drill also works on a host without an installation
        settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
        progress = continuous_files.read_state_file(data, state_files.PROGRESS_FILE, state_files.BackupProgress)
    if source is None:
        if settings is None:
            raise UsageError(f"no backup target is configured in {data}", "specify one with --from")
        source = ReplayOptions(settings.target, settings.s3)
    if settings is None or backup is not None or not _is_same_target(settings.target, source.target):
        progress = None
    identity = recovery_keys.read_recovery_key(recovery_key)
    # On the host itself, test its own backups, and compare them with what it knows that it has uploaded.
    chosen = backup if progress is None else progress.stream_id
    options = RestoreOptions(source=source, recovery_key=recovery_key, backup=chosen)
    with _open_destination(None) as (directory, database):
        report = _restore(options, identity, directory, database, None if progress is None else progress.segment.number)
    _print_report(report, as_json=as_json)
    if report.gaps or report.damaged:
        raise OperatorError(
            "the drill failed", f"check the target; then, on its host: {format_command('backup', 'now', data=data)}"
        )
    policy = None if progress is None else continuous_files.read_policy(data)
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    if policy is not None and fingerprint in set(policy.recipients) - set(policy.drilled):
        continuous_files.write_policy(data, msgspec.structs.replace(policy, drilled=(*policy.drilled, fingerprint)))
    print_message(
        "the drill succeeded" if report.proof is Proof.PROVED else "the drill found no gap, but opened no key"
    )
    return ExitStatus.DONE


def _is_same_target(configured: str, given: str) -> bool:
    return configured.rstrip("/") in {given.rstrip("/"), str(Path(given).resolve())}


@contextmanager
def _open_destination(data: Path | None) -> Iterator[tuple[Path, Path | None]]:
    """Yield the directory to restore into, and for a trial also the separate place of its database."""
    disable_memory_dumps()
    if data is None:
        with create_scratch() as scratch:
            yield scratch
    else:
        with commands.create_data_directory(data) as directory:
            yield directory, None


def _restore(
    options: RestoreOptions, identity: age.Identity, directory: Path, database: Path | None, last_segment: int | None
) -> RestoreReport:
    """Unpack a backup, apply the later changes, and test the result. ``last_segment`` is known to have existed."""
    source = options.source
    try:
        survey = survey_target(source, identity)
    except (OSError, PeerUnavailable) as error:
        raise _build_target_error(source.target, error) from None
    stream, candidates = _choose_backups(survey, options)
    damaged = [
        f"{path}: {reason}"
        for path, reason in survey.rejected.items()
        if path.rpartition("/")[0] == stream.id and path > candidates[0].path and source.until is None
    ]
    backup, summary = _unpack_first_intact(candidates, directory, database, damaged)
    gaps = _find_missing_end(survey, stream, last_segment) if source.until is None else []
    if source.until is None and options.backup is None:
        gaps += _find_unattributed_changes(survey, stream)
    if not stream.id:
        gaps += damaged  # no later changes make up for a newer backup
    replayed = source if stream.last_segment is not None else None
    against = None if options.against is None else options.against.resolve()
    print_message("applying the later changes, and opening the keys")
    summary = commands.replay_changes_and_find_losses(directory, summary, against, replayed)
    of_domain = [
        found for found in survey.streams if found.backups[0].opened.description.domain == summary.manifest.domain
    ]
    record_predecessors(directory, {found.id: found.last_number for found in of_domain if found.id})
    result = prove_backup(directory, summary.manifest.domain)
    changes, taken = summary.changes, summary.manifest.taken
    if changes is not None and source.until is not None and changes.keys_until < source.until:
        gaps += _find_missing_end(survey, stream, last_segment)
    gaps += filter(None, [None if changes is None else changes.stopped_by, result.problem])
    also_needs = None
    if not summary.manifest.has_root_secrets:
        also_needs = advice.describe_needed_secrets(summary.state, summary.manifest.version)
        if not has_secret_outside_hosts(summary.state, summary.manifest.version):
            gaps.append(f"no key opens without {also_needs}")
    _warn_about_result(summary, stream, backup)
    return RestoreReport(
        backup=backup.path,
        taken=taken,
        domain=summary.manifest.domain,
        region=backup.opened.description.region,
        keys_until=taken if changes is None else changes.keys_until,
        users_until=taken if changes is None else changes.users_until,
        key_changes=0 if changes is None else changes.key_changes,
        proof=result.proof,
        opened_keys=result.opened_keys,
        external_keys=result.external_keys,
        also_needs=also_needs,
        gaps=gaps,
        damaged=damaged,
    )


def _choose_backups(survey: Survey, options: RestoreOptions) -> tuple[Stream, list[FoundBackup]]:
    """Return the stream to restore, and its suitable backups, newest first; raises OperatorError."""
    until = options.source.until
    choices = []
    for stream in survey.streams:
        named = [backup for backup in stream.backups if backup.path.startswith(options.backup or "")]
        if suitable := [backup for backup in named if until is None or backup.opened.description.taken <= until]:
            choices.append((stream, suitable))
    if not choices:
        raise _explain_missing_backup(survey, options)
    domains = {backups[0].opened.description.domain: backups[0] for _, backups in reversed(choices)}
    if len(domains) > 1:
        listed = [f"{newest.stream_id or newest.path} for {_describe_backup(newest)}" for newest in domains.values()]
        raise UsageError("the target has backups of several domains", f"choose with --backup: {'; '.join(listed)}")
    _require_single_history([stream for stream, _ in choices])
    for other, _ in choices[1:]:
        print_message(f"not using {other.path}, which does not reach further")
    if others_count := sum(path.rpartition("/")[0] != choices[0][0].id for path in survey.rejected):
        print_message(f"ignoring {others_count} files of other hosts or times, which this recovery key does not open")
    return choices[0]


def _require_single_history(streams: list[Stream]) -> None:
    """Raise UsageError if the first stream may be that of a test copy, which only an operator can tell."""
    furthest, *others = streams
    for original in others:
        if original.has_continued_beside(furthest):
            raise UsageError(
                "the target has backups of a host and of a restored or copied one, and both went on separately",
                f"choose with --backup: {original.path} for the original, {_describe_end(original)}; "
                f"{furthest.path} for the copy, {_describe_end(furthest)}",
            )


def _describe_end(stream: Stream) -> str:
    end = stream.backups[0].opened.description.taken
    if stream.last_segment is not None:
        end = stream.last_segment.segment.time
    return f"which ran until {format_time(end)}"


def _describe_backup(backup: FoundBackup) -> str:
    description = backup.opened.description
    return f"{description.region}, domain {description.domain[:16]}, taken {format_time(description.taken)}"


def _explain_missing_backup(survey: Survey, options: RestoreOptions) -> OperatorError:
    target = options.source.target
    rejected = [(path, reason) for path, reason in survey.rejected.items() if path.startswith(options.backup or "")]
    if rejected and (not survey.streams or options.source.until is None):
        path, reason = rejected[-1]
        return ForbiddenError(
            f"the recovery key opens no backup in {target}; {path}: {reason}",
            "use another recovery key, or another copy of the target",
        )
    if survey.streams and options.source.until is not None:
        return NotFoundError(f"{target} has no such backup from before --until", "choose a later time")
    return NotFoundError(
        f"there is no encrypted backup in {target}/{options.backup or ''}",
        "specify the directory or URL that was given to keystead backup setup. "
        f"If its backups were deleted and their host still runs, run there: {format_remote_command('backup', 'now')}",
    )


def _unpack_first_intact(
    candidates: list[FoundBackup], directory: Path, database: Path | None, damaged: list[str]
) -> tuple[FoundBackup, BackupSummary]:
    """Unpack and verify a backup, and add those that fail to ``damaged``; raises OperatorError if all do."""
    for backup in candidates:
        print_message(f"decrypting {backup.path}, taken {format_time(backup.opened.description.taken)}")
        pieces = show_progress(_download(backup), lambda size: f"decrypted {size // _BYTES_PER_MEGABYTE} MB", len)
        try:
            manifest = encrypted_file.unpack_file(pieces, backup.opened, directory, database)
        except Refusal as refusal:
            damaged.append(f"{backup.path}: {refusal}")
            (database or directory / SQLITE_FILE).unlink(missing_ok=True)
            shutil.rmtree(directory)
            directory.mkdir(mode=0o700)
        else:
            return backup, commands.verify_unpacked_backup(manifest, directory)
    raise ForbiddenError(f"every backup is damaged: {'; '.join(damaged)}", "use another copy of the target")


def _download(backup: FoundBackup) -> Iterator[bytes]:
    try:
        yield from backup.directory.download(backup.file_name)
    except (OSError, PeerUnavailable) as error:
        raise _build_target_error(backup.path, error) from None


def _build_target_error(name: str, error: OSError | PeerUnavailable) -> OperatorError:
    kind = NotFoundError if isinstance(error, FileNotFoundError | PermissionError) else UnreachableError
    return kind(f"cannot read {name}: {error}", "check the target and its permissions, and try again")


def _find_missing_end(survey: Survey, stream: Stream, last_segment: int | None) -> list[str]:
    """Return the signs that the host wrote more than the stream has now."""
    start = stream.backups[0].opened.description.start
    if start is None or not stream.id:
        return []
    gaps = []
    expected = max(start.segment.number, last_segment or 0)
    if stream.last_segment is None or stream.last_segment.link.number < expected:
        gaps.append(f"the newest changes are gone: {format_segment_name(expected)} is missing, damaged or forged")
    later = survey.find_unreadable_successors(stream)
    return gaps + [f"{name} has later backups or changes, which need another recovery key" for name in later]


def _find_unattributed_changes(survey: Survey, stream: Stream) -> list[str]:
    """Return the signs of a later host whose full backups are gone, and with them the key to its segments."""
    earlier = stream.backups[0].opened.description.predecessors
    return [
        f"{name} has changes but no intact full backup, and may belong to a later host. "
        f"If it belongs to another installation, add --backup {stream.path}"
        for name in survey.orphans
        if name not in earlier
    ]


def _warn_about_result(summary: BackupSummary, stream: Stream, backup: FoundBackup) -> None:
    for loss in summary.lost:
        print_message(f"a restore loses {loss}")
    commands.warn_about_retired_domain_keys(summary.manifest, summary.state)
    commands.warn_about_root_secrets(summary.state, "")
    start = backup.opened.description.start
    chain = None if stream.last_segment is None else stream.last_segment.segment.chain
    if chain is not None and start is not None and chain.follows_rollback and start.segment.number < chain.first_number:
        print_message(
            f"the host went back in time before {format_time(chain.time)}, which may have undone revocations",
            "to restore the state before that, give the time of the rollback with --until",
        )


def _print_report(report: RestoreReport, *, as_json: bool) -> None:
    if as_json:
        print_json(report)
    else:
        age_text = format_elapsed(report.keys_until, HostClock().now())
        print_lines(
            f"backup of {format_time(report.taken)}, region {report.region}, domain {report.domain[:16]}",
            f"keys up to {format_time(report.keys_until)}, {age_text} ago (later changes: {report.key_changes})",
            f"users and the domain up to {format_time(report.users_until)}",
        )
        if report.proof is Proof.PROVED:
            print_lines(f"proved: all keys were opened with nothing but the backup (keys: {report.opened_keys})")
        elif report.proof is Proof.CHECKED:
            print_lines(f"checked, not proved: no key can be opened without {report.also_needs}")
        if report.external_keys:
            print_lines(f"not tried: keys whose material is in an HSM or an external key store: {report.external_keys}")
    for damage in report.damaged:
        print_message(f"unusable: {damage}")
    for gap in report.gaps:
        print_message(f"gap: {gap}")


def _suggest_new_backups(options: RestoreOptions, report: RestoreReport, data: Path) -> None:
    # A file outside a stream's directory may be from a container, where "backup setup" does not work.
    if "/" not in report.backup:
        print_message("backups are off on the restored host; see docs/how-to/back-up-and-restore.md")
        return
    words = ["backup", "setup", "--to", options.source.target, "--recovery-key", str(options.recovery_key)]
    if options.source.s3 is not None:
        words += ["--s3-settings", "FILE"]
    is_staged = data.absolute().parent == production.STATE_DIRECTORY
    command = format_command(*words, data=production.STATE_DIRECTORY if is_staged else data)
    print_message(
        f"backups are off on the restored host; once it runs: {command}",
        "if the original host still exists, use another target",
    )


def _suggest_unlocking(data: Path) -> str:
    recover = format_command("recovery", "begin", data=data)
    return f"with a recovery member: {recover}; otherwise see docs/how-to/back-up-and-restore.md"
