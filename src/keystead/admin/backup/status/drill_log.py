"""``keystead backup drill --record`` and ``--interval-days``."""

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.status.drill_status import describe_secret
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.backup.full import create
from keystead.backup.state.continuous_files import forget_failed_drill
from keystead.backup.state.drill_facts import read_trials
from keystead.core.backup.drills import DEFAULT_INTERVAL_DAYS, NO_MEMBER, STORED_OBJECTS, Drill, DrillLog, add_drills
from keystead.core.backup.ways_back import Trial, WayKind
from keystead.core.domain.state import DomainState
from keystead.errors import NotFoundError, RepositoryError, UnreachableError
from keystead.host.advice import format_command
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY, locate_repository
from keystead.host.system import HostClock
from keystead.output.formatting import format_time
from keystead.output.result import Remark, Result
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.drill_log import read_drill_log, update_drill_log
from keystead.primitives import presence


class DrillLogReport(msgspec.Struct, frozen=True):
    """The output of the command."""

    secrets: list[Trial]
    interval_days: int
    objects_tried: int | None = None
    """When a test of the operator's own copy of the embedded object store was last recorded."""


def change_drill_log(data: Directory, declared: list[str], interval_days: int | None) -> Result:
    """Apply the changes, and return when each secret was last tried; raises OperatorError."""
    report = call_at(data, _apply_changes, declared, interval_days)
    verdict = f"recorded a drill with {', '.join(declared)}" if declared else "set the interval of drills"
    return Result(report=report, changed=True, headlines=[Remark(verdict)], lines=list(_describe_log(report)))


def _apply_changes(data: Path, declared: list[str], interval_days: int | None) -> DrillLogReport:
    state = create.verify_domain(data, create.require_installation(data).domain)
    try:
        report = asyncio.run(_change_log(data, state, declared, interval_days))
    except RepositoryError as error:
        raise UnreachableError(f"cannot use the database: {error}", f"follow {format_command('status')}") from None
    if set(declared) - {STORED_OBJECTS}:
        forget_failed_drill(data)
    return report


def _describe_log(report: DrillLogReport) -> Iterator[str]:
    if not report.secrets:
        yield "there is no encrypted backup that a drill could open"
    for trial in report.secrets:
        yield f"{describe_secret(trial)}: {'no drill yet' if trial.tried is None else format_time(trial.tried)}"
    if report.objects_tried is not None:
        yield f"your copy of the stored objects: {format_time(report.objects_tried)}"
    yield f"the check fails after {report.interval_days or DEFAULT_INTERVAL_DAYS} days without a drill"


async def _change_log(
    data: Path, state: DomainState, declared: Sequence[str], interval_days: int | None
) -> DrillLogReport:
    def change(log: DrillLog) -> DrillLog:
        interval = log.interval_days if interval_days is None else interval_days
        return replace(log, drills=add_drills(log.drills, drills), interval_days=interval)

    async with open_database_context(locate_repository(data)) as database:
        trials = await read_trials(data, database, state)
        drills = [_declare_drill(name, trials, state, data) for name in declared]
        await update_drill_log(database, change)
        log, _ = await read_drill_log(database)
        return DrillLogReport(await read_trials(data, database, state), log.interval_days, log.objects_tried)


def _declare_drill(name: str, trials: Sequence[Trial], state: DomainState, data: Path) -> Drill:
    now = HostClock().now()
    others = [STORED_OBJECTS] if presence.is_dir(data / OBJECT_STORE_DIRECTORY) else []
    if name in others:
        return Drill(NO_MEMBER, state.version, now, name, is_declared=True)
    for trial in trials:
        if name in trial.names and trial.kind is WayKind.BACKUP:
            return Drill(NO_MEMBER, state.version, now, name, is_declared=True)
        if name in trial.names:
            member = next(member for member in state.members if member.name == name)
            return Drill(member.id.hex(), state.version, now, is_declared=True)
    choices = ", ".join([*(name for trial in trials for name in trial.names), *others])
    step = f"choose among {choices}" if choices else "take an encrypted backup first"
    raise NotFoundError(f"nothing was recorded: no recovery key or member {name} opens the last backup", step)
