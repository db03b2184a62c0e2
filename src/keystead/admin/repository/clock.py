"""``keystead repository confirm-clock``, and what ``keystead status`` says about gaps and held keys."""

import asyncio
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.repository import endings
from keystead.backup.full.create import require_installation
from keystead.core.clock_gaps import Gap
from keystead.errors import OperatorError, RepositoryError, UnreachableError
from keystead.host.advice import format_command, get_layout
from keystead.host.data_directory import locate_repository, read_region_installations
from keystead.host.questions import require_yes
from keystead.host.retention_clock import CLOCK_HISTORY_FILE, RetentionClock
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.host.waiting import poll_async
from keystead.identifiers import KeyId
from keystead.output.formatting import format_time
from keystead.output.result import Result
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys import held_keys
from keystead.primitives import presence

CONFIRMATION_TIMEOUT_SECONDS: Final = 60.0
"""A minute, which covers the start of a coordinator. The result of a longer sweep is there for the next attempt."""


class ClockReport(msgspec.Struct, frozen=True):
    """The unconfirmed gaps of one region, and the keys that they hold."""

    region: str
    gaps: tuple[Gap, ...]
    held_keys: list[KeyId]
    """The first of the held keys."""
    held_count: int
    is_complete: bool
    """False until the coordinator has examined all keys."""
    awaits_backup: bool = False
    """Whether keys also wait for the leading host's first comparison with its continuous backup."""
    has_revivable_key: bool = True
    """False if only imported material is held."""

    @property
    def is_noteworthy(self) -> bool:
        """Whether something waits even if no key is held: retention, or a rotation that a sweep has left out."""
        return any(gap.is_long for gap in self.gaps) or (self.awaits_backup and self.is_complete)

    def describe(self) -> str:
        """Say why the data may be outdated, and what is held."""
        reasons = []
        if self.gaps:
            period = f"between {format_time(self.gaps[0].start)} and {format_time(self.gaps[-1].end)}"
            if all(gap.is_restore for gap in self.gaps):
                cause = "because of a restore or a loss of changes"
                reasons.append(f"{cause}, nothing is destroyed yet that became due {period}")
            else:
                reasons.append(f"downtime or a jump of the clock covers the time {period}")
        if self.awaits_backup:
            reasons.append("no key ends or rotates until the leading host is compared with its continuous backup")
        text = f"in {self.region}, {', and '.join(reasons)}"
        if self.held_count:
            keys = ", ".join(self.held_keys)
            text += f", so these keys or their imported material are due, but not destroyed yet: {keys}"
        if unnamed := self.held_count - len(self.held_keys):
            text += f" and {unnamed} more (key_held in the coordinator's log)"
        return text if self.is_complete else f"{text} (the coordinator has not examined all keys yet)"


def suggest_next_step(report: ClockReport, data: Path) -> str:
    """Return the operator's choices for the region with this directory."""
    confirmation = format_command("repository", "confirm-clock", data=data)
    repair = "if the clock is wrong, correct it" if report.gaps else "get the continuous backup to work"
    if not report.held_count:
        effect = "let that time count for retention" if report.gaps else "confirm that the host was not reverted"
        return f"{repair}. Otherwise {effect}: {confirmation}"
    rescue = endings.suggest_revival(data) if report.has_revivable_key else "have the owners import the material again"
    return (
        f"{repair} (docs/how-to/wrong-clock.md). Otherwise {rescue}; "
        f"then destroy the rest, apart from keys for which status shows a later date: {confirmation}"
    )


async def read_clock_report(
    repository: str, region: str, timeout_seconds: float = endings.SWEEP_TIMEOUT_SECONDS
) -> ClockReport | None:
    """Return None if nothing waits for a confirmation; raises RepositoryError.

    Waits for a sweep, so that the report reflects a start or an undeletion just before.
    """
    report = None
    async with open_database_context(repository) as database:
        async for _ in poll_async(timeout_seconds):
            record, now = await held_keys.read_clock_record(database), HostClock().now()
            if record is None or not ((gaps := record.history.observe(now).gaps) or record.awaits_backup):
                return None
            held = record.held
            is_current = gaps == held.gaps and not held.is_old(now)
            is_complete = is_current and not await held_keys.is_sweep_needed(database, record)
            may_revive = not held.endings.earliest_expiry or endings.has_revivable_key(held.endings, now)
            named = list(held.named)
            report = ClockReport(region, gaps, named, held.count, is_complete, record.awaits_backup, may_revive)
            if is_complete:
                break
    return report


def confirm_clock(data: Path, *, yes: bool) -> Result:
    """Let the skipped time count in all regions of a data directory; raises OperatorError."""
    require_installation(data)
    regions = read_region_installations(data)
    reports = []
    lines = []
    changed = False
    try:
        for directory, installation in regions.items():
            repository = locate_repository(directory)
            if report := asyncio.run(read_clock_report(repository, installation.region, CONFIRMATION_TIMEOUT_SECONDS)):
                _require_complete_list(report)
                reports.append(report)
                found = asyncio.run(endings.read_endings(repository))
                lines += [report.describe(), *endings.describe_endings(found, HostClock().now())]
        if not any(report.held_count for report in reports):
            status = format_command("status", data=data)
            lines.append(f"no key waits for this confirmation; {status} lists those that wait until a date")
        print_message(f"this host's clock says {format_time(HostClock().now())}", *lines)
        require_yes("Is the clock right, and may all keys, material and backups that are due be destroyed?", yes=yes)
        for directory in regions:
            changed |= confirm_region(directory)
    except RepositoryError as error:
        status = format_command("status", data=data)
        raise UnreachableError(f"cannot confirm the clock in the database: {error}", f"check {status}") from None
    if not (changed or reports):
        return Result(report={"confirmed": []}, changed=False, lines=["nothing waits for a confirmation of the clock"])
    verdict = (
        "the clock is confirmed: whatever is due will be destroyed. A key that status lists with a later date "
        "is kept until then"
    )
    return Result(report={"confirmed": reports}, changed=True, lines=[verdict])


def _require_complete_list(report: ClockReport) -> None:
    if not report.is_complete:
        raise UnreachableError(
            f"the clock was not confirmed, because nothing lists what that would destroy: {report.describe()}",
            f"if Keystead runs, try again in a few minutes; otherwise start it first: {get_layout().advise_start()}",
        )


def confirm_region(data: Path) -> bool:
    """Let the skipped time count in one region, and return whether that changed anything.

    Raises OperatorError, RepositoryError.
    """
    had_gaps = _confirm_for_retention(data)
    return asyncio.run(_confirm_for_keys(data)) or had_gaps


async def _confirm_for_keys(data: Path) -> bool:
    """Return whether a clock that was ahead had extended the wait after a loss."""
    async with open_database_context(locate_repository(data)) as database:
        record, now = await held_keys.read_clock_record(database), HostClock().now()
        await held_keys.record_confirmation(database, now)
    return record is not None and record.lost_until > now


def _confirm_for_retention(data: Path) -> bool:
    """Return whether a service had gaps."""
    clock, had_gaps = HostClock(), False
    for file in presence.glob(data, f"*/{CLOCK_HISTORY_FILE}"):
        try:
            with act_as_owner(file.parent):
                retention = RetentionClock(HostDisk(file.parent, writer="operator"), clock, clock.now())
                had_gaps |= retention.has_gaps()
                retention.confirm()
        except OSError as error:
            raise OperatorError(
                f"cannot write {file}: {error.strerror}", "check its permissions and the free space, and try again"
            ) from None
    return had_gaps
