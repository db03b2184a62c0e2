"""``keystead upgrade``: shows the format level of an installation, and raises it (``spec/format-level.md``)."""

import asyncio
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead import errors
from keystead.admin.domain.documents import DomainDocumentLocation, enter_data_directory, read_domain
from keystead.admin.provision.upgrade import new_defaults
from keystead.admin.repository.clock import require_confirmed_clock, require_no_key_held
from keystead.backup.state.continuous_files import request_full_backup
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.host.advice import get_layout
from keystead.host.data_directory import DOMAIN_DIRECTORY, REGIONS_DIRECTORY, DataDirectory, locate_repository
from keystead.host.endpoint import is_development_data_directory
from keystead.host.layout import LayoutName
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, confirm, print_json, print_lines, print_message
from keystead.identifiers import MIN_FORMAT_LEVEL_FOR_VERSION_4_KEY_IDS
from keystead.output.formatting import create_table, format_command
from keystead.output.printing import create_console
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.persistence.engines import engine
from keystead.transport.clients.coordinator_client import fetch_format_levels
from keystead.transport.unix import UnixNetwork

_MAX_WAIT_FOR_COORDINATOR_SECONDS: Final = 5.0
"""How long to wait for the coordinator to write the level to the domain directory, which it does once a second."""
_POLL_INTERVAL_SECONDS: Final = 0.05
_MIN_FORMAT_LEVEL_FOR_HOLDS: Final = 7
_MIN_FORMAT_LEVEL_FOR_DISUSE_HOLDS: Final = 8
_MIN_FORMAT_LEVEL_FOR_LOSS_HOLDS: Final = 9
_MIN_FORMAT_LEVEL_AFTER_EMAIL_CHANGE: Final = 12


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
    """The modules, and the services that have a session with one. That excludes key store services, which have none."""


def show_upgrade(data: Path, *, as_json: bool) -> int:
    """Print the progress of the upgrade; return WAITING until it is finished."""
    enter_data_directory(data.resolve())
    report = _build_report(_query_format_levels())
    _print_report(report, data, as_json=as_json)
    if report.finished:
        return ExitStatus.DONE
    if report.level < _MIN_FORMAT_LEVEL_AFTER_EMAIL_CHANGE:
        new_defaults.announce_email_verification(Path.cwd())
    try:
        _require_holds_survive_rollback(report.level)
    except errors.ForbiddenError as error:  # Helm and Compose go back without a command that could refuse
        print_message(f"warning: do not go back yet, because {error.problem}", error.next_step)
    return ExitStatus.WAITING


def _require_holds_survive_rollback(level: int) -> None:
    """Raise ForbiddenError if a version that starts on data of this format level would destroy what is held."""
    if level < _MIN_FORMAT_LEVEL_FOR_HOLDS:
        require_confirmed_clock(Path.cwd())
    if level < _MIN_FORMAT_LEVEL_FOR_LOSS_HOLDS:
        require_no_key_held(Path.cwd(), keeps_unused_keys=level >= _MIN_FORMAT_LEVEL_FOR_DISUSE_HOLDS)


def finish_upgrade(data: Path, *, yes: bool, as_json: bool) -> int:
    """Enable the new data formats, after the operator confirms that a rollback will then need a backup.

    Raises OperatorError.
    """
    enter_data_directory(data.resolve())
    report = _build_report(_query_format_levels())
    if not report.finished:
        if not yes:
            _require_confirmation(report, data)
        report = _build_report(_query_format_levels(MAX_SUPPORTED_FORMAT_LEVEL))
    _prevent_rollback(report.level)
    _wait_until_format_level_is_written(report.level)
    new_defaults.replace_legacy_key(Path.cwd())
    request_full_backup(Path())
    _print_report(report, data, as_json=as_json)
    _advise_history_switches(data)
    return ExitStatus.DONE


def _advise_history_switches(data: Path) -> None:
    with suppress(errors.OperatorError):  # the upgrade is finished, and status reports damaged documents
        settings = read_domain(DomainDocumentLocation(data=Path())).state.parameters
        if settings.has_salted_branch_ids:
            return
        options = ["--salted-branch-ids"]
        problem = "a receipt can still count for a restored domain in which its key works again"
        if not settings.has_bounded_history:
            options.insert(0, "--bounded-history")
            problem = "until the domain's history is bounded, each rotation enlarges it permanently"
        command = format_command("domain", "request", "change-parameters", *options, data=data)
        condition = "once partner regions, and the computers on which you use a recovery member, are upgraded"
        print_message(problem, f"{condition}, have a quorum approve: {command}")


def _wait_until_format_level_is_written(level: int) -> None:
    """Wait until the coordinator has written the new format level to the file that other commands read.

    The level is in force even if the wait times out.
    """
    deadline = time.monotonic() + _MAX_WAIT_FOR_COORDINATOR_SECONDS
    while read_data_format_level(HostDisk(DOMAIN_DIRECTORY)) < level and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL_SECONDS)


def _prevent_rollback(level: int) -> None:
    """Record the new format level, so that older versions of Keystead refuse to start on this data.

    Applies only to ``keystead up``. The data directory must be the current working directory.
    """
    directory = DataDirectory(Path())
    installation = directory.read_installation()
    if installation is not None and installation.format_level < level and is_development_data_directory(directory.path):
        directory.replace_installation_record(replace(installation, format_level=level))


def undo_upgrade(data: Path, *, as_json: bool) -> int:
    """Revert the database to the older version's schema; raises OperatorError.

    The new version's coordinator uses the tables and columns that this removes, so it must be stopped first. No other
    service needs them.
    """
    enter_data_directory(data.resolve())
    coordinator_level = _query_coordinator_level()
    if coordinator_level >= MAX_SUPPORTED_FORMAT_LEVEL:
        step = "stop it first; keys stay usable without it"
        if get_layout().name is LayoutName.KUBERNETES:  # where this command runs in the coordinator's container
            step = "use helm rollback instead (docs/how-to/kubernetes-upgrade.md#go-back-before-you-finish)"
        raise errors.ForbiddenError("cannot undo the upgrade while the coordinator of this version is running", step)
    if not coordinator_level:  # an older one holds nothing, and its running time would look like a gap
        _require_holds_survive_rollback(read_data_format_level(HostDisk(DOMAIN_DIRECTORY)))
    try:
        done = asyncio.run(engine.undo_upgrade(locate_repository(Path())))
    except errors.RepositoryUnavailable as error:
        raise errors.OperatorError(f"the database was not changed: {error}", "repeat the command") from None
    if not done:
        raise errors.ForbiddenError(
            "the database has no schema changes that can be undone",
            "to roll back a finished upgrade, restore a backup; see docs/how-to/upgrade.md",
        )
    if as_json:
        print_json({"undone": True})
    else:
        print_lines("the database has the older version's schema again; next: start that version")
    return ExitStatus.DONE


def _query_coordinator_level() -> int:
    """Return the newest format level that the running coordinator supports; 0 if none responds.

    A coordinator of version 0.1.0 does not know this query and disconnects, which also gives 0.
    """
    try:
        return asyncio.run(fetch_format_levels(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE))).newest
    except errors.PeerUnavailable:
        return 0


def _query_format_levels(raise_to: int | None = None) -> FormatLevelStatus:
    try:
        return asyncio.run(fetch_format_levels(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE), raise_to))
    except errors.PeerUnavailable as error:
        raise errors.UnreachableError(
            f"the coordinator is not responding: {error}",
            "upgrade the coordinator to this version of Keystead first, and make sure that it is running",
        ) from None
    except errors.Refusal as refusal:
        raise errors.ForbiddenError(
            f"the upgrade cannot be finished yet: {refusal}",
            "make sure that every service is running this version of Keystead",
        ) from None


def _build_report(levels: FormatLevelStatus) -> UpgradeReport:
    newest = max(levels.newest, MAX_SUPPORTED_FORMAT_LEVEL)  # the leading coordinator may be older than this command
    return UpgradeReport(
        level=levels.level,
        newest=newest,
        finished=levels.level >= newest,
        oldest_version=VERSION_BY_LEVEL.get(levels.level, ""),
        processes=[ProcessReport(entry.name, entry.newest) for entry in (*levels.modules, *levels.services)],
    )


def _require_confirmation(report: UpgradeReport, data: Path) -> None:
    """Ask the operator to confirm; raises ForbiddenError without a confirmation."""
    warning = (
        f"Version {report.oldest_version} will no longer start on this data. The only way to roll back is to restore a "
        "backup, which loses all later changes."
    )
    if confirm(f"{warning} Finish the upgrade?"):
        return
    raise errors.ForbiddenError(
        f"the upgrade was not finished, because it needs your confirmation. {warning}",
        f"to confirm, run {format_command('upgrade', 'finish', '--yes', data=data)}",
    )


def _print_report(report: UpgradeReport, data: Path, *, as_json: bool) -> None:
    if as_json:
        print_json(report)
        for region in DataDirectory(Path()).list_additional_regions():
            command = format_command("upgrade", "status", data=data / REGIONS_DIRECTORY / region)
            print_message(f"the region {region} is not included; see {command}")
        return
    console = create_console()
    if report.finished:
        console.print(f"the upgrade is finished (format level {report.level})")
    else:
        console.print(
            f"the upgrade is not finished (format level {report.level} of {report.newest}): "
            f"version {report.oldest_version} can still be started on this data"
        )
        if report.level < MIN_FORMAT_LEVEL_FOR_VERSION_4_KEY_IDS:
            console.print("until it is finished, Terraform and OpenTofu can refer to new keys only by an alias")
        table = create_table("process", "reads level")
        for process in report.processes:
            table.add_row(process.name, str(process.level or "no answer"))
        console.print(table)
        behind = [entry.name for entry in report.processes if entry.level < report.newest]
        console.print(
            f"next: start in this version: {', '.join(behind)}"
            if behind
            else f"next, once you no longer need to roll back: {format_command('upgrade', 'finish', data=data)}",
        )
    for region in DataDirectory(Path()).list_additional_regions():
        console.print(f"and {region}: {format_command('upgrade', 'status', data=data / REGIONS_DIRECTORY / region)}")
