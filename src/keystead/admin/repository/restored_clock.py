"""Confirms the clock of a restored host if that can destroy nothing, and otherwise lists what it could destroy."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import msgspec

from keystead.admin.backup.status.earlier_status import list_remaining_backups
from keystead.admin.repository import clock, endings
from keystead.backup.state.continuous_files import read_catalog, read_policy
from keystead.core.backup.catalog import DAY_MS, DEFAULT_KEPT_DAYS
from keystead.core.keys.endings import Endings
from keystead.errors import RepositoryError, UnreachableError
from keystead.host.advice import format_command, select_region
from keystead.host.data_directory import locate_repository, read_region_installations
from keystead.host.system import HostClock
from keystead.output.formatting import format_time


class ClockOutcome(msgspec.Struct, frozen=True):
    """Both members are empty if nothing waited for a confirmation."""

    has_confirmed: bool = False
    obstacles: list[str] = []


def confirm_if_harmless(data: Path) -> ClockOutcome:
    """Confirm the clock in all regions of a running host, or in none; raises OperatorError, OSError."""
    regions = read_region_installations(data)
    obstacles: list[str] = []
    is_needed = False
    try:
        for directory, installation in regions.items():
            repository = locate_repository(directory)
            reading = clock.read_clock_report(repository, installation.region, clock.CONFIRMATION_TIMEOUT_SECONDS)
            if report := asyncio.run(reading):
                is_needed = True
                found, now = asyncio.run(endings.read_endings(repository)), HostClock().now()
                with select_region(directory):
                    obstacles += [*list_endangered_keys(report, found, now), *list_expired_backups(directory, now)]
        if obstacles or not is_needed:
            return ClockOutcome(obstacles=obstacles)
        for directory in regions:
            clock.confirm_region(directory)
    except RepositoryError as error:
        status = format_command("status", data=data)
        raise UnreachableError(f"cannot confirm the clock in the database: {error}", f"check {status}") from None
    return ClockOutcome(has_confirmed=True)


def list_endangered_keys(report: clock.ClockReport, found: Endings, now: int) -> list[str]:
    """Name the keys whose last change the backup may lack, and any doubt that does not come from the restore."""
    is_only_restore = report.is_complete and not report.awaits_backup and all(gap.is_restore for gap in report.gaps)
    doubts = [] if is_only_restore and not report.held_count else [report.describe()]
    return [*doubts, *endings.describe_endings(found, now)]


def list_expired_backups(data: Path, now: int) -> Iterator[str]:
    """Name the backups that are older than the retention. A clock that is far ahead shows here too."""
    policy, catalog = read_policy(data), read_catalog(data)
    days = DEFAULT_KEPT_DAYS if policy is None else policy.keep_days
    earlier = [remaining.backup for remaining in list_remaining_backups(data) if remaining.backup.is_superseded]
    taken = {backup.path: backup.secrets.taken for backup in earlier}
    if catalog is not None and policy is not None:
        taken |= {entry.path: entry.taken for entry in catalog.entries[: -policy.keep]}
    for path, time in taken.items():
        if now - time >= days * DAY_MS:
            yield f"the backup {path} of {format_time(time)} has expired, after {days} days"
