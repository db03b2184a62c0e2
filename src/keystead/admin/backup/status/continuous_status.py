"""The continuous backup in ``keystead status``, from the metrics and files of this host's coordinator."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.advice import describe_newer_notice, format_setup_command, suggest_recreating_target
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.common.monitoring import query_first_process
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_failure_reason, read_foreign_origin, read_newer_notice
from keystead.core import metrics
from keystead.core.backup.health import MAX_LAG_SECONDS
from keystead.core.failures import Failure, FailureCode
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.advice import complete_commands, get_layout
from keystead.host.layout import LayoutName
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.output.formatting import format_command, format_elapsed
from keystead.primitives import presence

_ROLLBACK_DOCS_PATH: Final = "docs/how-to/disaster-recovery.md#after-a-rollback"


class ContinuousBackupReport(msgspec.Struct, frozen=True):
    """The state of the continuous backup in ``keystead status --json``."""

    lag_seconds: float
    """Time since the target last had every change."""
    failing: bool
    needs_full_backup: bool
    host_rolled_back: bool


async def read_continuous_backup_status() -> ContinuousBackupReport | None:
    """Ask the coordinator of the working directory about its continuous backup."""
    return summarize_continuous_backup(await query_first_process(COORDINATOR_SERVICE))


def summarize_continuous_backup(coordinator: MonitoringReport | None) -> ContinuousBackupReport | None:
    """Return the state of the continuous backup; None if it is off or the coordinator does not respond."""
    values = {} if coordinator is None else {sample.metric: sample.value for sample in coordinator.samples}
    lag_seconds = values.get(metrics.CONTINUOUS_BACKUP_LAG_METRIC.name)
    if lag_seconds is None:
        return None
    return ContinuousBackupReport(
        lag_seconds=lag_seconds,
        failing=bool(values.get(metrics.CONTINUOUS_BACKUP_FAILING_METRIC.name)) or lag_seconds > MAX_LAG_SECONDS,
        needs_full_backup=bool(values.get(metrics.FULL_BACKUP_NEEDED_METRIC.name)),
        host_rolled_back=bool(values.get(metrics.HOST_ROLLBACK_DETECTED_METRIC.name)),
    )


def describe_continuous_backup(report: ContinuousBackupReport | None) -> str:
    """Return the text that ``keystead status`` appends to the line about the last full backup."""
    if report is None:
        return ""
    if report.needs_full_backup:
        return "; continuous backup needs a new full backup"
    return f"; continuous backup complete as of {_format_lag(report)} ago"


def find_continuous_backup_problems(
    report: ContinuousBackupReport | None, data: Path, full_backup: str
) -> Iterator[Finding]:
    """Yield the problems that would prevent a restore up to the present. None of them affects key use.

    ``data`` is the absolute path of the data directory, and ``full_backup`` is the command that takes a full backup.
    """
    if report is None:
        return
    origin = reason = newer = None
    with suppress(OSError):  # under systemd, only root can read these files
        origin = read_foreign_origin(data)
        reason = read_failure_reason(data)
        newer = read_newer_notice(data)
    # The coordinator decides: this command may see the directory through another mount, or from outside a container.
    if origin is not None and report.failing:
        yield Finding("data-directory-copied", Severity.PROBLEM, origin.describe_copy(), _suggest_step_for_copy(data))
        return
    if newer is not None:
        step = f"once no changes are missing, set up backups with a current recovery key: {format_setup_command(data)}"
        yield Finding("backup-settings-reverted", Severity.PROBLEM, describe_newer_notice(newer), step)
        if newer.end is not None:
            return
    elif report.host_rolled_back:
        yield Finding(
            "host-rolled-back",
            Severity.PROBLEM,
            "this host has gone back in time: the backup target has newer users, key stores or domain documents. "
            "The host takes the newer users itself if it can read them",
            f"restore them ({_ROLLBACK_DOCS_PATH}), or repeat the other changes and run {full_backup}",
        )
    elif report.needs_full_backup:
        what = "the continuous backup cannot be restored up to now without a new full backup"
        yield Finding("full-backup-needed", Severity.PROBLEM, what, full_backup)
    if report.failing:
        yield from _describe_failure(reason or Failure(""), _format_lag(report), data)


def _suggest_step_for_copy(data: Path) -> str:
    if get_layout().name is LayoutName.KUBERNETES:
        return "restore a backup instead of copying volumes (docs/how-to/disaster-recovery.md#restore-on-kubernetes)"
    return (
        f"in a test copy: {format_command('backup', 'continuous', '--off', data=data)}; "
        f"after a move: {format_setup_command(data)}; "
        f"if this is an older snapshot, restore a backup instead (docs/how-to/restore.md)"
    )


def _describe_failure(failure: Failure, lag: str, data: Path) -> Iterator[Finding]:
    what = f"the continuous backup is failing: the target lacks the changes of the last {lag}"
    step = f"{_suggest_repair(failure.code, data)} (docs/reference/backups.md)"
    if failure.code is FailureCode.TARGET_MISSING:
        cause = f"the backup target is missing, or has lost its files: {failure.text}"
        yield Finding("backup-target-missing", Severity.PROBLEM, cause, step)
    elif failure.text and failure.code is not FailureCode.DATABASE_LACKS_CHANGES:  # which has a finding of its own
        what += f", because of this error: {complete_commands(failure.text)}"
    yield Finding("continuous-backup-failing", Severity.PROBLEM, what, step, subject=failure.code)


def _suggest_repair(code: FailureCode, data: Path) -> str:
    if code is FailureCode.DATABASE_LACKS_CHANGES:
        return f"it resumes once the lost changes are recovered or accepted: {format_command('repository', 'losses')}"
    if code is FailureCode.TARGET_FULL and get_layout().name is LayoutName.KUBERNETES:
        return "if the target is full, enlarge it, or lower backup.keep and backup.keepDays"
    if code is FailureCode.TARGET_FULL:
        return "if the target is full, enlarge it, or set up backups again with a lower --keep and --keep-days"
    log = get_layout().locate_log(COORDINATOR_SERVICE)
    search = f"check the target, and look for continuous_backup_failed in the coordinator's log: {log}"
    return suggest_recreating_target(code, data) or search


def find_continuous_backup_warnings(data: Path) -> list[Finding]:
    """Return a warning if a restore has switched continuous backup off, and no operator has decided about it since."""
    directory = data / COORDINATOR_SERVICE
    with suppress(OSError):
        was_enabled = presence.exists(directory / state_files.REPLAY_START_POSITION_FILE)
        if was_enabled and not presence.exists(directory / state_files.SETTINGS_FILE):
            what = "continuous backup is off since this host was restored"
            return [Finding("backups-off-since-restore", Severity.WARNING, what, format_setup_command(data))]
    return []


def _format_lag(report: ContinuousBackupReport) -> str:
    return format_elapsed(0, int(report.lag_seconds * 1000))
