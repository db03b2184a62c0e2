"""``keystead repository confirm-clock``, and what ``keystead status`` says about gaps and held keys."""

import asyncio
from pathlib import Path

import msgspec

from keystead.admin.repository import endings
from keystead.backup.full.create import require_installation
from keystead.core.clock_gaps import Gap
from keystead.errors import ForbiddenError, OperatorError, RepositoryError, UnreachableError
from keystead.host.advice import format_command
from keystead.host.data_directory import locate_repository, read_region_installations
from keystead.host.retention_clock import CLOCK_HISTORY_FILE, RetentionClock
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import ExitStatus, confirm, print_json, print_lines, print_message
from keystead.identifiers import KeyId
from keystead.output.formatting import format_time
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys import held_keys


class ClockReport(msgspec.Struct, frozen=True):
    """The unconfirmed gaps of one region, and the keys that they hold."""

    region: str
    gaps: tuple[Gap, ...]
    held_keys: list[KeyId]
    """The first of the held keys."""
    held_count: int
    is_complete: bool
    """False until the coordinator has examined all keys."""

    def describe(self) -> str:
        """Say which time was skipped, and what is held."""
        cause = "a restore" if all(gap.is_restore for gap in self.gaps) else "downtime or a jump of the clock"
        period = f"between {format_time(self.gaps[0].start)} and {format_time(self.gaps[-1].end)}"
        text = f"in {self.region}, {cause} has skipped time {period}"
        if self.held_count:
            text += f", so these keys or their imported material are due, but held: {', '.join(self.held_keys)}"
        if unnamed := self.held_count - len(self.held_keys):
            text += f" and {unnamed} more (key_held in the coordinator's log)"
        return text if self.is_complete else f"{text} (the coordinator has not examined all keys yet)"


def suggest_next_step(report: ClockReport, data: Path) -> str:
    """Return the operator's choices for the region with this directory."""
    confirmation = format_command("repository", "confirm-clock", data=data)
    if not report.held_count:
        return f"if the clock is wrong, correct it. Otherwise let that time count for retention: {confirmation}"
    return (
        "if the clock is wrong, correct it (docs/how-to/wrong-clock.md). "
        f"Otherwise {endings.suggest_revival(data)}; "
        f"then destroy the rest, except unused keys, which stay held until their hold ends: {confirmation}"
    )


async def read_clock_report(repository: str, region: str) -> ClockReport | None:
    """Return None if there is no gap; raises RepositoryError.

    Waits briefly for a sweep, so that the report reflects a start or an undeletion just before.
    """
    report = None
    async with open_database_context(repository) as database:
        for _ in range(endings.MAX_SWEEP_POLLS):
            record = await held_keys.read_clock_record(database)
            if record is None or not (gaps := record.history.observe(HostClock().now()).gaps):
                return None
            is_complete = gaps == record.held.gaps and not await held_keys.is_sweep_needed(database, record)
            report = ClockReport(region, gaps, list(record.held.named), record.held.count, is_complete)
            if is_complete:
                break
            await asyncio.sleep(endings.SWEEP_POLL_SECONDS)
    return report


def require_confirmed_clock(data: Path) -> None:
    """Raise ForbiddenError if going back to a version that ignores gaps could destroy something in any region.

    A gap without held keys counts too: it protects backups, and keys that have become due since the last sweep.
    """
    danger = "versions before 0.7 would destroy the keys, material and backups that are due because of skipped time"
    clock = HostClock()
    for directory, installation in read_region_installations(data).items():
        try:
            report = asyncio.run(read_clock_report(locate_repository(directory), installation.region))
        except RepositoryError as error:
            # Going back may be what repairs the database, so this alone must not forbid it.
            problem = f"cannot look for held keys in the database: {error}"
            if RetentionClock(HostDisk(directory / COORDINATOR_SERVICE), clock, clock.now()).has_gaps():
                raise ForbiddenError(f"{danger}; {problem}", "start the database, and try again") from None
            print_message(f"warning: {problem}")
            continue
        if report is not None:
            raise ForbiddenError(f"{danger}: {report.describe()}", suggest_next_step(report, directory))


def require_no_unused_key_held(data: Path) -> None:
    """Raise ForbiddenError if going back to a version before 0.8 would shred a held key in any region."""
    for directory in read_region_installations(data):
        try:
            found = asyncio.run(endings.read_endings(locate_repository(directory)))
        except RepositoryError as error:  # going back may be what repairs the database
            print_message(f"warning: versions before 0.8 shred held keys, and these cannot be listed: {error}")
            continue
        overdue = endings.select_overdue(found, HostClock().now())
        if any(ending.held_until for ending in overdue.named):
            keys = "; ".join(endings.describe_endings(overdue, HostClock().now()))
            raise ForbiddenError(
                f"versions before 0.8 would shred the keys that are held as unused: {keys}",
                f"have their owners shred them, or {endings.suggest_revival(directory)}",
            )


def confirm_clock(data: Path, *, yes: bool, as_json: bool) -> int:
    """Let the skipped time count in all regions of a data directory; raises OperatorError."""
    require_installation(data)
    regions = read_region_installations(data)
    reports = []
    lines = []
    try:
        for directory, installation in regions.items():
            if report := asyncio.run(read_clock_report(locate_repository(directory), installation.region)):
                reports.append(report)
                found = asyncio.run(endings.read_endings(locate_repository(directory)))
                lines += [report.describe(), *endings.describe_endings(found, HostClock().now())]
        if all(report.is_complete and not report.held_count for report in reports):
            lines.append("no key is held because of skipped time")
        print_message(f"this host's clock says {format_time(HostClock().now())}", *lines)
        if not (
            yes or confirm("Is the clock right, and may all keys, material and backups that are due be destroyed?")
        ):
            raise ForbiddenError("the clock was not confirmed, and nothing was changed", "to confirm it, add --yes")
        for directory in regions:
            _confirm_for_retention(directory)
            asyncio.run(_confirm_for_keys(directory))
    except RepositoryError as error:
        status = format_command("status", data=data)
        raise UnreachableError(f"cannot confirm the clock in the database: {error}", f"check {status}") from None
    if as_json:
        print_json({"confirmed": reports})
    else:
        print_lines("the clock is confirmed: whatever is due will be destroyed, but unused keys only after their hold")
    return ExitStatus.DONE


async def _confirm_for_keys(data: Path) -> None:
    async with open_database_context(locate_repository(data)) as database:
        await held_keys.record_confirmation(database, HostClock().now())


def _confirm_for_retention(data: Path) -> None:
    clock = HostClock()
    for file in data.glob(f"*/{CLOCK_HISTORY_FILE}"):
        try:
            with act_as_owner(file.parent):
                RetentionClock(HostDisk(file.parent, writer="operator"), clock, clock.now()).confirm()
        except OSError as error:
            raise OperatorError(
                f"cannot write {file}: {error.strerror}", "check its permissions and the free space, and try again"
            ) from None
