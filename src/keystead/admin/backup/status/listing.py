"""``keystead backup list``: this host's retained backups, and the shredded and suspended keys that they bring back."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.bucket_advice import describe_retention_failure
from keystead.admin.backup.settings.regions import list_regions_with_backups
from keystead.admin.backup.settings.setup import require_policy, warn_about_regions_without_backups
from keystead.admin.backup.status import automatic_status, target_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.backup.state import continuous_files, full_files
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.output.formatting import format_command, format_time
from keystead.services.security_module.backup_proof import ClosedKeys

_MAX_COMPARISON_AGE_MS: Final = 2 * 3_600_000


def list_backups(data: Path, *, as_json: bool) -> int:
    """Print the backups in each region's catalog, oldest first; raises OperatorError."""
    require_policy(data)
    reports = _read_reports(data)
    for region in list_regions_with_backups(data):
        reports += [replace(report, further_region=region.name) for report in _read_reports(region)]
    warn_about_regions_without_backups(data)
    for region in [data, *list_regions_with_backups(data)]:
        _warn_of_other_backups(region)
    if as_json:
        print_json(reports)
        return ExitStatus.DONE
    if not reports:
        print_message(f"no automatic backup is stored yet; {format_command('status', data=data)} shows why")
        return ExitStatus.DONE
    for report in reports:
        _print_backup(report)
    if any(report.recoverable_keys is not None for report in reports):
        print_message("each of them also brings back keys that were shredded or suspended after the newest one")
    return ExitStatus.DONE


def _read_reports(data: Path) -> list[StoredBackupReport]:
    catalog = continuous_files.read_catalog(data)
    entries = () if catalog is None else catalog.entries
    names = [f"{full_files.DIRECTORY}/{entry.id}{full_files.CLOSED_KEYS_SUFFIX}" for entry in entries]
    closed = [continuous_files.read_state_file(data, name, ClosedKeys) for name in names]
    reports = [
        replace(automatic_status.summarize_entry(entry, entry.path), recoverable_keys=keys)
        for entry, keys in zip(entries, find_recoverable_keys(closed), strict=True)
    ]
    if catalog is not None:
        _warn_of_unconfirmed_files(data, catalog.target, [report.file for report in reports if not report.is_damaged])
        if catalog.retention_failure:
            print_message(describe_retention_failure(catalog.retention_failure))
    return reports


def _warn_of_other_backups(data: Path) -> None:
    if others := target_status.describe_other_backups(continuous_files.read_other_backups(data)):
        print_message("these backups do not expire with this host's, and can bring back shredded keys too:", *others)
    report = continuous_files.read_target_report(data)
    is_old = report is None or abs(HostClock().now() - report.time) > _MAX_COMPARISON_AGE_MS
    if report is None or is_old or continuous_files.read_failure_reason(data):
        status = format_command("status", data=data)
        print_message(f"warning: the coordinator has not compared this list with the target lately; see {status}")
    elif doubts := target_status.list_doubts(report):
        print_message(f"warning: {report.target} may have further backups:", *doubts)


def _warn_of_unconfirmed_files(data: Path, target: str, files: Sequence[str]) -> None:
    """The catalog keeps its results while the coordinator is stopped, or cannot reach the target."""
    advice = f"{format_command('status', data=data)} says whether the backups work"
    if "://" in target:
        return
    if missing := [f"not found: {Path(target, file)}" for file in files if not os.path.lexists(Path(target, file))]:
        print_message("warning: these backups are listed, but may be lost", *missing, f"mount the target; {advice}")


def find_recoverable_keys(backups: Sequence[ClosedKeys | None]) -> list[list[str] | None]:
    """Return for each backup the keys that were closed later, or whose material it has although they were shredded.

    A backup also brings back keys that are younger than itself, because the continuous backup follows it. The result
    is None for a backup in which no key was opened. If that is the newest one, the result is None for all, because
    only the newest backup tells which keys are closed now.
    """
    newest = backups[-1] if backups else None
    if newest is None:
        return [None] * len(backups)
    closed_now = {*newest.shredded, *newest.suspended}
    results: list[list[str] | None] = []
    for closed in backups:
        if closed is None:
            results.append(None)
            continue
        unavailable = {*closed.shredded, *closed.suspended} - set(closed.recoverable)
        results.append(sorted(closed_now - unavailable))
    return results


def _print_backup(report: StoredBackupReport) -> None:
    state = "missing or damaged" if report.is_damaged else report.proof
    if report.is_unreadable:
        state = "unreadable"
    region = "" if report.further_region is None else f"  in {report.further_region}"
    print_lines(f"{format_time(report.taken)}  {state}  for {', '.join(report.recipients)}  {report.file}{region}")
    if report.recoverable_keys is None:
        print_lines(
            "  with the root secrets or recovery member of its time, brings back every key shredded or suspended later,"
            " and earlier shredded keys that still awaited their drop"
        )
    elif report.recoverable_keys:
        print_lines(f"  can bring back these shredded or suspended keys: {', '.join(report.recoverable_keys)}")
