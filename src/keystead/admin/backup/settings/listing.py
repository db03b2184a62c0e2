"""``keystead backup list``: this host's retained backups, and the shredded and suspended keys that they bring back."""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.common.regions import list_regions_with_backups
from keystead.admin.backup.settings.setup import find_regions_without_backups, require_policy
from keystead.admin.backup.status import automatic_status, lasting_copies, target_status
from keystead.admin.backup.status.automatic_status import StoredBackupReport
from keystead.admin.backup.status.earlier_status import describe_earlier_backups
from keystead.admin.backup.status.extra_copies import describe_extra_copies
from keystead.backup.state import continuous_files, full_files
from keystead.core.backup.catalog import Proof
from keystead.host.exit_status import ExitStatus
from keystead.output.formatting import format_command, format_time
from keystead.output.result import Remark, Result
from keystead.services.security_module.backup_proof import ClosedKeys

_UNKNOWN_KEYS_WARNING: Final = (
    "with the root secrets or recovery member of its time, each brings back every key shredded or suspended later, "
    "and earlier shredded keys that still awaited their drop"
)


def list_backups(data: Path) -> Result:
    """Return the backups in each region's catalog, oldest first; raises OperatorError."""
    require_policy(data)
    further = list_regions_with_backups(data)
    reports = _read_reports(data)
    for region in further:
        reports += [replace(report, further_region=region.name) for report in _read_reports(region)]
    problems = [problem for region in [data, *further] for problem in _find_problems(region)]
    result = _describe_backups(reports, [*problems, *find_regions_without_backups(data)], data)
    has_losses = any(map(_is_unusable, reports)) or any(map(_list_missing_files, [data, *further]))
    return replace(result, status=ExitStatus.FAILED) if has_losses else result


def _is_unusable(backup: StoredBackupReport) -> bool:
    return backup.is_damaged or backup.is_unreadable or backup.proof is Proof.FAILED


def _list_missing_files(data: Path) -> list[Path]:
    """Return the backups that the catalog counts as intact, although their directory lacks them."""
    catalog = continuous_files.read_catalog(data)
    if catalog is None or "://" in catalog.target:
        return []
    files = [Path(catalog.target, entry.path) for entry in catalog.entries if not entry.is_damaged]
    return [file for file in files if not os.path.lexists(file)]


def _describe_backups(reports: Sequence[StoredBackupReport], problems: Sequence[Remark], data: Path) -> Result:
    status = format_command("status", data=data)
    verdicts = []
    if not reports:
        verdicts.append(Remark(f"no automatic backup is stored yet; {status} shows why"))
    if unusable := sum(map(_is_unusable, reports)):
        what = f"missing, damaged, unreadable or failed backups: {unusable} of {len(reports)}"
        verdicts.append(Remark(f"warning: {what}; see {status}"))
    remarks = []
    if unknown := sum(report.recoverable_keys is None for report in reports):
        remarks.append(Remark(f"the keys of {unknown} of them are not known: {_UNKNOWN_KEYS_WARNING}"))
    lines = [line for report in reports for line in _describe_backup(report)]
    return Result(report=reports, headlines=[*verdicts, *problems], lines=lines, remarks=remarks)


def _read_reports(data: Path) -> list[StoredBackupReport]:
    catalog = continuous_files.read_catalog(data)
    entries = () if catalog is None else catalog.entries
    names = [f"{full_files.DIRECTORY}/{entry.id}{full_files.CLOSED_KEYS_SUFFIX}" for entry in entries]
    closed = [continuous_files.read_state_file(data, name, ClosedKeys) for name in names]
    return [
        replace(automatic_status.summarize_entry(entry, entry.path), recoverable_keys=keys)
        for entry, keys in zip(entries, find_recoverable_keys(closed), strict=True)
    ]


def _find_problems(data: Path) -> Iterator[Remark]:
    """Yield how the target may differ from the catalog, which does not change while the coordinator is cut off."""
    status = format_command("status", data=data)
    if missing := [f"not found: {file}" for file in _list_missing_files(data)]:
        step = f"mount the target; {status} says whether the backups work"
        yield Remark("warning: these backups are listed, but may be lost", [*missing, step])
    yield from target_status.find_unlisted_copies(data)
    if earlier := list(describe_earlier_backups(data)):
        yield Remark("these backups hold the keys of their time, even those that were shredded since:", earlier)
    if others := [*target_status.describe_other_backups(data), *describe_extra_copies(data)]:
        yield Remark("these backups do not expire with this host's, and can bring back shredded keys too:", others)
    if lasting := lasting_copies.read_lasting_copies(data):
        if unencrypted := [copy.location for copy in lasting if not copy.is_encrypted]:
            yield Remark("these files of an earlier version are not encrypted, and never expire:", unencrypted)
        yield Remark(f"for the backups that never expire: {lasting_copies.suggest_deletion(lasting, data)}")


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


def _describe_backup(report: StoredBackupReport) -> Iterator[str]:
    state = "missing or damaged" if report.is_damaged else report.proof
    if report.is_unreadable:
        state = "unreadable"
    region = "" if report.further_region is None else f"  in {report.further_region}"
    yield f"{format_time(report.taken)}  {state}  for {', '.join(report.recipients)}  {report.file}{region}"
    if report.recoverable_keys:
        yield f"  can bring back these shredded or suspended keys: {', '.join(report.recoverable_keys)}"
