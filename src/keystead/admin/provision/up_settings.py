"""``keystead host apply`` for a directory of ``keystead up``, whose supervisor restarts the services."""

import os
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.settings.applied import back_up_settings
from keystead.admin.provision import up, up_options
from keystead.admin.provision.changes.settings_report import describe_edits, report_changes
from keystead.admin.provision.upgrade.settings_migration import needs_migration
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.advice import format_command
from keystead.host.config import applied, overrides, supervised
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import SETTINGS_FILE, Change, list_changes
from keystead.host.data_directory import LOG_DIRECTORY, RUN_DIRECTORY, DataDirectory, read_region_installations
from keystead.host.exit_status import ExitStatus
from keystead.host.plan import LIVE_SETTINGS, SETTINGS_REQUEST_DIRECTORY, IdentityEndpoint, StartupPlan
from keystead.host.waiting import poll
from keystead.output.result import Dialog, Remark, Result

_TIMEOUT_SECONDS: Final = 600.0
_SETTINGS_THAT_CUT_OFF: Final = frozenset({"trusted_proxies", "identity_names"})


def apply_settings(data: Path, dialog: Dialog, *, dry_run: bool = False, yes: bool = False) -> Result:
    """Check the settings file, have the running services follow it, and back it up; raises OperatorError."""
    result = _apply_file(data, dialog, dry_run=dry_run, yes=yes)
    backup = Result() if dry_run else back_up_settings(data, dialog)
    return replace(result, remarks=[*result.remarks, *backup.remarks], status=result.status or backup.status)


def _apply_file(data: Path, dialog: Dialog, *, dry_run: bool, yes: bool) -> Result:
    directory = DataDirectory(data.resolve())
    last = require_applied_settings(data)
    chosen = up_options.read_file(directory.path)
    chosen = applied.fill_fixed_settings(chosen, last)
    _check_settings(directory, chosen, last)
    changes = list_changes(last, chosen)
    lines = [change.describe() for change in changes]
    report, remarks = {"changes": report_changes(changes)}, _save_edits_aside(directory.path, dry_run=dry_run)
    if not changes or dry_run:
        verdict = "a run without --dry-run would change:" if changes else f"{SETTINGS_FILE} is applied already"
        return Result(report=report, changed=False, lines=[verdict, *lines], remarks=remarks)

    if _record_if_stopped(directory, chosen):
        return Result(report=report, changed=True, lines=["applied for the next start:", *lines], remarks=remarks)
    if fixed := [change.name for change in changes if change.path[0] not in LIVE_SETTINGS]:
        verdict = f"nothing was applied, because only a new start can change {', '.join(fixed)}:"
        remarks.append(Remark(f"next: stop Keystead, and run {format_command('up', data=data)}"))
        return Result(report=report, changed=False, lines=[verdict, *lines], remarks=remarks, status=ExitStatus.WAITING)
    if not yes:
        _confirm_cutting_off(changes, dialog, data)
    _request_and_wait(directory, chosen, dialog)
    return Result(report=report, changed=True, lines=["applied:", *lines], remarks=remarks)


def require_applied_settings(data: Path) -> HostSettings:
    """Return the settings in effect; raises ForbiddenError before this version's first start."""
    last = applied.read_record(data / RUN_DIRECTORY, HostSettings)
    if last is None or needs_migration(data):
        raise ForbiddenError(
            f"this version of Keystead has not run in {data} yet", f"start it first: {format_command('up', data=data)}"
        )
    return last


def _check_settings(directory: DataDirectory, chosen: HostSettings, last: HostSettings) -> None:
    """Run the checks of a start, except that no port is bound."""
    options = up_options.UpOptions(data=directory.path)
    options = up_options.complete_options(options, up_options.apply_options(chosen, options))
    up.check_names_of_generated_certificates(directory.path, chosen, last)
    identity = IdentityEndpoint(chosen.identity_port, -1) if chosen.identity else None
    plan: StartupPlan = up.build_plan(directory, options, -1, chosen.port, identity=identity)
    processes = supervised.configure_all(plan, up.describe_regions(plan))
    process_names = [f"{process.location.region}/{process.name}" for process in processes]
    overrides.require_known_processes(chosen, last, process_names)


def _save_edits_aside(data: Path, *, dry_run: bool) -> list[Remark]:
    remarks = []
    for directory in read_region_installations(data):
        if not dry_run:
            applied.restore_edited_files(directory / RUN_DIRECTORY)
        remarks += describe_edits(directory / RUN_DIRECTORY)
    return remarks


def _record_if_stopped(directory: DataDirectory, chosen: HostSettings) -> bool:
    try:
        lock = directory.lock()
    except ForbiddenError:
        return False
    try:
        applied.write_record(directory.path / RUN_DIRECTORY, chosen)
    finally:
        os.close(lock)
    return True


def _confirm_cutting_off(changes: list[Change], dialog: Dialog, data: Path) -> None:
    risky = [change for change in changes if change.path[-1] in _SETTINGS_THAT_CUT_OFF]
    warning = f"This can cut clients off: {'; '.join(change.describe() for change in risky)}."
    if risky and not dialog.confirm(f"{warning} Apply it?"):
        step = f"to confirm, run {format_command('host', 'apply', '--yes', data=data)}"
        raise ForbiddenError(f"nothing was applied without your confirmation. {warning}", step)


def _request_and_wait(directory: DataDirectory, chosen: HostSettings, dialog: Dialog) -> None:
    request = directory.path / SETTINGS_REQUEST_DIRECTORY
    dialog.report_progress("restarting the services whose settings change, one at a time")
    applied.write_record(request, chosen)
    for _ in poll(_TIMEOUT_SECONDS):
        if not applied.has_record(request) or _record_if_stopped(directory, chosen):
            break
    if applied.read_record(directory.path / RUN_DIRECTORY, HostSettings) != chosen:
        raise UnreachableError(
            "the services do not run with the new settings, so the last ones that worked stay",
            f"keystead up has printed the cause, and {directory.path / LOG_DIRECTORY} has the services' logs",
        )
