"""``keystead upgrade``: shows the format level of an installation, and raises it (``spec/format-level.md``)."""

import asyncio
import time
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.admin.console import command, plain_console, table_of
from keystead.admin.domain.documents import enter
from keystead.core.format_level import NEWEST, VERSIONS
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.host.data_directory import DOMAIN, REGIONS, DataDirectory, repository_of
from keystead.host.endpoint import is_of_up
from keystead.host.roles import COORDINATOR, address
from keystead.host.system import HostDisk
from keystead.host.terminal import Exit, confirm, show, show_json
from keystead.persistence import engine
from keystead.persistence.domain_directory import format_level
from keystead.transport.coordinator_client import format_levels
from keystead.transport.unix import UnixNetwork

_PUBLISHED_WITHIN: Final = 5.0
"""The coordinator writes the level to the domain's directory once a second."""
_PAUSE: Final = 0.05


class ProcessReport(msgspec.Struct, frozen=True):
    """A module or service in the JSON output."""

    name: str
    level: int
    """The newest format level that the process can read; 0 if it does not respond."""


class UpgradeReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead upgrade status``."""

    level: int
    newest: int
    finished: bool
    oldest_version: str
    """The oldest version that can be started on this data."""
    processes: list[ProcessReport]
    """The modules, and the services that have a session with one. Key store services have no session."""


def show_upgrade(data: Path, *, as_json: bool) -> int:
    """Print the progress of the upgrade; return WAITING until it is finished."""
    enter(data.resolve())
    report = _report(_ask())
    _print(report, data, as_json=as_json)
    return Exit.DONE if report.finished else Exit.WAITING


def finish_upgrade(data: Path, *, yes: bool, as_json: bool) -> int:
    """Warn that a rollback will need a backup, and raise the level if the operator confirms; raises OperatorError."""
    enter(data.resolve())
    report = _report(_ask())
    if not report.finished:
        if not yes:
            _confirm(report, data)
        report = _report(_ask(NEWEST))
    _close_way_back(report.level)
    _wait_until_published(report.level)
    _print(report, data, as_json=as_json)
    return Exit.DONE


def _wait_until_published(level: int) -> None:
    """Wait until later commands on this host can see the level. It is in force even if the wait times out."""
    limit = time.monotonic() + _PUBLISHED_WITHIN
    while format_level(HostDisk(DOMAIN)) < level and time.monotonic() < limit:
        time.sleep(_PAUSE)


def _close_way_back(level: int) -> None:
    """Make ``keystead up`` of older versions reject the data directory, which is the working directory."""
    directory = DataDirectory(Path())
    installation = directory.installation()
    if installation is not None and installation.format_level < level and is_of_up(directory.path):
        directory.replace_installation(replace(installation, format_level=level))


def undo_upgrade(data: Path, *, as_json: bool) -> int:
    """Revert the database to the older version's schema; raises OperatorError.

    Only a coordinator of this version uses the parts that are removed, so none may be running.
    """
    enter(data.resolve())
    if _coordinator_is_new():
        raise errors.ForbiddenError(
            "the coordinator of this version is running", "stop it first; keys stay usable without it"
        )
    try:
        done = asyncio.run(engine.undo_upgrade(repository_of(Path())))
    except errors.RepositoryUnavailable as error:
        raise errors.OperatorError(f"the database was not changed: {error}", "repeat the command") from None
    if not done:
        raise errors.ForbiddenError(
            "this version has added nothing that could be removed",
            "after a finished upgrade, a rollback needs a backup: see docs/how-to/upgrade.md",
        )
    if as_json:
        show_json({"undone": True})
    else:
        show("the database has the older version's schema again; next: start that version")
    return Exit.DONE


def _coordinator_is_new() -> bool:
    """Return whether a coordinator that reads the newest format level responds. Version 0.1.0 just disconnects."""
    try:
        return asyncio.run(format_levels(UnixNetwork(), address(COORDINATOR))).newest >= NEWEST
    except errors.PeerUnavailable:
        return False


def _ask(raise_to: int | None = None) -> FormatLevelStatus:
    try:
        return asyncio.run(format_levels(UnixNetwork(), address(COORDINATOR), raise_to))
    except errors.PeerUnavailable as error:
        raise errors.UnreachableError(
            f"the coordinator does not answer: {error}", "start it, in this version of keystead; it is upgraded first"
        ) from None
    except errors.Refusal as refusal:
        raise errors.ForbiddenError(
            f"the upgrade cannot be finished yet: {refusal}", "start these processes in this version of keystead"
        ) from None


def _report(found: FormatLevelStatus) -> UpgradeReport:
    newest = max(found.newest, NEWEST)  # the leading coordinator may be older than this command
    return UpgradeReport(
        level=found.level,
        newest=newest,
        finished=found.level >= newest,
        oldest_version=VERSIONS.get(found.level, ""),
        processes=[ProcessReport(one.name, one.newest) for one in (*found.modules, *found.services)],
    )


def _confirm(report: UpgradeReport, data: Path) -> None:
    """Ask the operator to confirm; raises OperatorError without a confirmation."""
    cost = (
        f"Version {report.oldest_version} will no longer start on this data. The only way to roll back is to restore a "
        "backup, which loses all later changes."
    )
    if confirm(f"{cost} Finish the upgrade?"):
        return
    raise errors.OperatorError(
        f"the upgrade was not finished. {cost}", f"{command('upgrade', 'finish', '--yes', data=data)}"
    )


def _print(report: UpgradeReport, data: Path, *, as_json: bool) -> None:
    if as_json:
        show_json(report)
        return
    console = plain_console()
    if report.finished:
        console.print(f"the upgrade is finished (format level {report.level})")
    else:
        console.print(
            f"the upgrade is not finished (format level {report.level} of {report.newest}): "
            f"version {report.oldest_version} can still be started on this data"
        )
        table = table_of("process", "reads level")
        for process in report.processes:
            table.add_row(process.name, str(process.level or "no answer"))
        console.print(table)
        behind = [one.name for one in report.processes if one.level < report.newest]
        console.print(
            f"next: start in this version: {', '.join(behind)}"
            if behind
            else f"next, once you no longer need to roll back: {command('upgrade', 'finish', data=data)}",
        )
    for region in DataDirectory(Path()).further_regions():
        console.print(f"and {region}: {command('upgrade', 'status', data=data / REGIONS / region)}")
