"""The automatic backups in ``keystead status`` and ``keystead backup list``."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common import advice, bucket_advice, stored_objects, ways
from keystead.admin.backup.common.unfinished_change import find_unfinished_change
from keystead.admin.backup.status import drill_status, target_status
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full import recovery_keys
from keystead.backup.settings.coverage import lacks_applied_settings
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.full_files import TargetReport
from keystead.core.backup.catalog import BackupEntry, BackupPolicy, Proof, count_overdue
from keystead.core.backup.health import MAX_BACKUP_AGE_MS
from keystead.core.backup.segments import derive_stream_id
from keystead.core.backup.ways_back import WayBack, has_dependable_way
from keystead.core.failures import FailureCode
from keystead.errors import OperatorError
from keystead.host import volumes
from keystead.host.advice import complete_commands, get_layout
from keystead.host.layout import LayoutName
from keystead.host.system import HostClock
from keystead.output.formatting import format_command, format_elapsed

FAILED_TEST_ADVICE: Final = "keep the earlier backups, and see docs/how-to/back-up-and-restore.md#if-a-test-fails"
ON_HOST_WARNING: Final = Finding(
    "backup-target-on-host",
    Severity.WARNING,
    "the backup target is on the same file system or disk as the data, so one failure can destroy both",
    "set up backups to another disk or host",
)
IN_MEMORY_WARNING: Final = Finding(
    "backup-target-in-memory",
    Severity.WARNING,
    "the backup target is in memory, so a restart of this host erases all backups",
    ON_HOST_WARNING.next_step,
)


class RecipientReport(msgspec.Struct, frozen=True):
    """A recovery key that opens the backups."""

    fingerprint: str
    added: int
    drilled: bool
    """Whether a drill that still counts has succeeded with it."""


class AutomaticBackupReport(msgspec.Struct, frozen=True, kw_only=True):
    """The automatic backups in ``keystead status --json``. Times are in milliseconds since the Unix epoch."""

    target: str
    recipients: list[RecipientReport]
    taken: int | None = None
    proof: Proof | None = None
    """The result of testing the last backup."""
    proved_at: int | None = None
    """The time of the last backup that was proved, and that the target still has."""
    restorable: bool = False
    """Whether the target, a recovery key and ``also_needs`` restore this host, up to the continuous backup's lag."""
    passed_test: bool = False
    """Whether the target has a backup that passed its test and can be opened. It may lack the latest changes."""
    also_needs: str | None = None
    is_on_host: bool = False
    failure: str | None = None
    failure_code: FailureCode | None = None
    """Of the coordinator's last attempt, if that has failed."""
    overdue: int = 0
    """The number of backups that expired over a week ago, and whose files the target refuses to delete."""
    ways_back: Sequence[WayBack] = ()
    is_unread: bool = False
    """Whether ``restorable`` is false only because the coordinator did not read the last backup back when asked."""
    restorable_as_of: int | None = None
    """The time of the reading that ``restorable`` relies on, if the last backup is too large to be read each time."""


class StoredBackupReport(msgspec.Struct, frozen=True):
    """One encrypted backup in the JSON output of commands."""

    file: str
    taken: int
    size: int
    proof: Proof
    is_damaged: bool
    has_root_secrets: bool
    recipients: Sequence[str]
    recoverable_keys: Sequence[str] | None = None
    """In a list: the shredded and suspended keys that it brings back; None if that is not known."""
    further_region: str | None = None
    """The additional region that the backup is of; None for the region of the data directory."""
    is_unreadable: bool = False
    """Whether it counts as damaged because the target answers with an error."""


def summarize_entry(entry: BackupEntry, file: str) -> StoredBackupReport:
    """Return the public part of a catalog entry."""
    return StoredBackupReport(
        file,
        entry.taken,
        entry.size,
        entry.proof,
        entry.is_damaged,
        entry.has_root_secrets,
        entry.recipients,
        is_unreadable=entry.is_unreadable,
    )


def check_automatic_backups(
    data: Path,
    continuous: ContinuousBackupReport | None,
    dates: Mapping[int, int] | None = None,
    drills: DrillFacts | None = None,
) -> tuple[AutomaticBackupReport | None, list[Finding], list[Finding]]:
    """Return the report, problems and warnings. The report is None if backups are off, or cannot be read."""
    try:
        report, findings = _build_report(data, continuous, dates, drills)
        if report is not None:
            findings += filter(None, [find_unfinished_change(data)])
            findings += target_status.find_target_findings(data)
            findings += _find_problems(report, data)
    except (OSError, OperatorError) as error:
        # Under systemd, a monitoring user may not read these files, and relies on what the database knows.
        is_denied = isinstance(error, PermissionError)
        what = f"this host's automatic backups were not checked: {error}"
        step = "run this command as the owner of the data, or repair that file"
        return None, [], [Finding("backups-not-checked", Severity.NOTE if is_denied else Severity.WARNING, what, step)]
    problems = [finding for finding in findings if finding.severity is Severity.PROBLEM]
    return report, problems, [finding for finding in findings if finding not in problems]


def _build_report(
    data: Path, continuous: ContinuousBackupReport | None, dates: Mapping[int, int] | None, drills: DrillFacts | None
) -> tuple[AutomaticBackupReport | None, list[Finding]]:
    policy = continuous_files.read_policy(data)
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    if policy is None or settings is None:
        return None, []
    keys = recovery_keys.read_record(data)
    drilled = set() if drills is None else _list_drilled_keys(keys, policy, drills)
    drills = drills or DrillFacts()
    recipients = [
        RecipientReport(recipient.fingerprint, recipient.added, recipient.fingerprint in drilled)
        for recipient in keys.recipients
    ]
    catalog = continuous_files.read_catalog(data)
    report = AutomaticBackupReport(target=settings.target, recipients=recipients)
    if catalog is not None and (failure := catalog.last_failure):
        report = msgspec.structs.replace(report, failure=failure.text, failure_code=failure.code)
    if catalog is None or not catalog.entries:
        return report, []
    last = catalog.entries[-1]
    state = read_domain(DomainDocumentLocation(data=data)).state
    # The continuous backup carries changes of the domain, such as added modules, but no replaced sealing key.
    has_sealing_keys = all(holder.until <= last.domain_version for holder in state.holders)
    current = (derive_stream_id(settings.stream_key), keys.digest)
    is_current = has_sealing_keys and (last.stream_id, last.keys_digest) == current
    is_continued = continuous is not None and not continuous.failing and not continuous.needs_full_backup
    ways_back = ways.read_ways_of_entry(data, state, last, dates, drills.log.drills)
    can_be_opened = has_dependable_way(ways_back)
    is_readable = not stored_objects.is_own_storage(data, settings.s3)
    damage = "the last full backup is missing or damaged in the target" if last.is_damaged else None
    if last.is_unreadable:
        damage = "the last full backup cannot be read from the target"
    failed_drill = list(drill_status.find_failed_drill(data, ways_back))
    is_undisputed = not any(
        [*target_status.find_rivals(data), *target_status.find_listing_problems(data), *failed_drill]
    )
    overdue = count_overdue(catalog.entries, policy, HostClock().now(), drills.kept)
    report = msgspec.structs.replace(
        report,
        taken=last.taken,
        proof=last.proof,
        proved_at=next(
            (entry.taken for entry in catalog.entries[::-1] if entry.is_usable and entry.proof is Proof.PROVED), None
        ),
        restorable=last.is_usable and is_current and is_continued and can_be_opened and is_readable and is_undisputed,
        passed_test=can_be_opened and is_readable and any(entry.is_usable for entry in catalog.entries),
        also_needs=ways.describe_needed_secrets(ways_back),
        ways_back=ways_back if last.is_usable and is_readable else (),
        is_on_host=last.is_on_host,
        failure=report.failure or damage or last.problem or None,
        overdue=overdue if catalog.is_deletion_refused else 0,
    )
    warnings = [describe_target_on_host(settings.target, data)] if last.is_on_host else []
    if not can_be_opened:
        warnings.append(advice.report_unopenable_backup(ways_back))
    if catalog.retention_failure:
        warnings.append(_report_kept_backups(catalog.retention_failure))
    return report, warnings + failed_drill


def _list_drilled_keys(keys: recovery_keys.WriterKeys, policy: BackupPolicy, drills: DrillFacts) -> set[str]:
    # Earlier versions recorded no time with a drill, but it was after its recovery key was added.
    added_since_revert = {key.fingerprint for key in keys.recipients if key.added >= drills.reverted_at}
    return {drill.recipient for drill in drills.log.drills} | added_since_revert.intersection(policy.drilled)


def describe_target_on_host(target: str, data: Path) -> Finding:
    """Return the finding for a target that would be lost with the host. Data in memory gets the usual warning."""
    is_weaker = volumes.is_in_memory(Path(target)) and not volumes.is_in_memory(data)
    return IN_MEMORY_WARNING if is_weaker else ON_HOST_WARNING


def _report_kept_backups(reason: str) -> Finding:
    what = bucket_advice.describe_retention_failure(reason)
    step = "permit deletion, or check that the target's own rules expire them"
    return Finding("expired-backups-kept", Severity.NOTE, what, step, separator="; ")


def _find_problems(report: AutomaticBackupReport, data: Path) -> Iterator[Finding]:
    retry = format_command("backup", "now", data=data)
    reason = complete_commands(report.failure or "")
    if report.proof is Proof.FAILED:
        what = f"the last full backup failed its test: {reason}"
        yield Finding("backup-test-failed", Severity.PROBLEM, what, FAILED_TEST_ADVICE)
    elif report.failure is not None:
        what = f"automatic full backups are failing: {reason}"
        step = advice.suggest_recreating_target(report.failure_code or FailureCode.OTHER, data)
        step = step or f"correct that, and run {retry}"
        yield Finding("full-backup-failing", Severity.PROBLEM, what, step, subject=report.failure_code or "")
    elif report.taken is None or HostClock().now() - report.taken > MAX_BACKUP_AGE_MS:
        what = "the backup target has no full backup of the last two days"
        yield Finding("full-backup-overdue", Severity.PROBLEM, what, retry)
    elif lacks_applied_settings(data):
        what = "the automatic backups lack the applied settings, so a restore would undo their last change"
        yield Finding("backup-lacks-settings", Severity.PROBLEM, what, retry)
    if report.overdue:
        setting = "backup.keepDays" if get_layout().name is LayoutName.KUBERNETES else "--keep-days"
        yield Finding(
            "backup-target-growing",
            Severity.PROBLEM,
            f"{report.target} keeps growing: it refuses to delete backups that expired over a week ago",
            "permit deletion, or expire them with the target's own rules. If those keep files longer, "
            f"raise {setting} to match. Then run {retry}",
        )


def limit_to_reading(report: AutomaticBackupReport, listing: TargetReport | None, asked: int) -> AutomaticBackupReport:
    """Return a report that claims only what the coordinator has read. ``listing`` is None if it has not answered."""
    if not report.restorable:
        return report
    if listing is None:
        return msgspec.structs.replace(report, restorable=False, is_unread=True)
    if listing.time >= asked:
        return report
    return msgspec.structs.replace(report, restorable_as_of=max(listing.time, report.taken or 0))  # read when stored


def describe_automatic_backups(
    report: AutomaticBackupReport, continuous: ContinuousBackupReport | None, now: int
) -> str:
    """Return the text about the last full backup."""
    if report.taken is None:
        return "no full backup yet"
    if report.proof is Proof.PROVED and report.proved_at != report.taken:
        return "the last full backup is missing or damaged, cannot be restored up to now"
    text = f"encrypted, {report.proof} {format_elapsed(report.taken, now)} ago"
    if report.proof is not Proof.PROVED and report.proved_at is not None:
        text += f", last proved {format_elapsed(report.proved_at, now)} ago"
    if report.also_needs is not None:
        return f"{text}, cannot be restored without {report.also_needs}"
    if report.restorable and report.restorable_as_of is not None:
        return f"{text}, intact when it was read back {format_elapsed(report.restorable_as_of, now)} ago"
    return f"{text}, {describe_restorability(report, continuous)}"


def describe_restorability(report: AutomaticBackupReport, continuous: ContinuousBackupReport | None) -> str:
    """Say whether the backups restore the present state. Only the coordinator knows what it has yet to ship."""
    if report.restorable:
        return "can be restored"
    if report.is_unread:
        return "could not be read back just now"
    if continuous is None and report.proof is Proof.PROVED and report.failure is None:
        return "cannot be checked up to now without the coordinator's report"
    return "cannot be restored up to now"


def describe_recipients(report: AutomaticBackupReport) -> str:
    """Return the text about the target and the recovery keys."""
    names = [
        recipient.fingerprint + ("" if recipient.drilled else " (no drill yet)") for recipient in report.recipients
    ]
    return f"to {report.target}, for the recovery key{'s' * (len(names) > 1)} {', '.join(names)}"
