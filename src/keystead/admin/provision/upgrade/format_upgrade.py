"""``keystead upgrade``: shows the format level and what an upgrade ends, and raises it (``spec/format-level.md``)."""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import chdir, suppress
from pathlib import Path
from typing import Final, Protocol

from msgspec.structs import replace

from keystead import errors
from keystead.admin.backup.common.advice import format_setup_command
from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.domain.documents import DomainDocumentLocation, enter_data_directory, read_domain
from keystead.admin.provision.upgrade import erase_jobs, host_survey, new_defaults
from keystead.admin.provision.upgrade.cluster_upgrade import examine_cluster
from keystead.admin.provision.upgrade.forecast import (
    FLOOR_VERSION,
    GUIDE,
    MIGRATION_GUIDE,
    UpgradeFacts,
    UpgradeFinding,
    forecast_backups,
    is_older,
)
from keystead.admin.provision.upgrade.report import ProcessReport, UpgradeReport, describe_upgrade
from keystead.backup.state.continuous_files import request_full_backup
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL, VERSION_BY_LEVEL
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.host.advice import get_layout
from keystead.host.data_directory import DOMAIN_DIRECTORY, REGIONS_DIRECTORY, DataDirectory, locate_repository
from keystead.host.endpoint import is_development_data_directory
from keystead.host.layout import LayoutName
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus, confirm, print_message
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.persistence.engines import engine
from keystead.transport.clients.coordinator_client import fetch_format_levels
from keystead.transport.unix import UnixNetwork

_MAX_WAIT_FOR_COORDINATOR_SECONDS: Final = 5.0
"""How long to wait for the coordinator to write the level to the domain directory, which it does once a second."""


class CheckForecast(Protocol):
    """The rules of ``status --check``, which are in a higher layer."""

    def __call__(self, data: Path, *, can_roll: bool) -> Iterable[UpgradeFinding]:
        """Return the findings that will fail ``status --check`` after the upgrade."""


def show_upgrade(data: Path, forecast_check: CheckForecast) -> Result:
    """Return the progress of the upgrade, and what it would refuse or end. It is WAITING until it is finished."""
    if cluster := get_selected_cluster():
        return _build_result(*examine_cluster(cluster), {})
    directory, origin = data.resolve(), Path.cwd()
    enter_data_directory(directory)
    levels = _query_levels_of_any_version()
    report = _build_report(levels)
    if report.finished:
        return _build_finished_result(report, data)
    # Without an answer from the coordinator, the modules may run all the same.
    has_old_services = not report.processes or any(is_older(process.level) for process in report.processes)
    facts = host_survey.gather_facts(data, levels.level, levels.newest, has_old_services=has_old_services)
    findings = host_survey.list_findings(directory, facts)
    named = {finding.code for finding in findings}
    if "no-automatic-backups" in named:
        named |= {"no-current-backup", "production-backup"}
    with chdir(origin):  # the advice names the data as the operator did
        findings += [
            found for found in forecast_check(data, can_roll=not facts.needs_migration) if found.code not in named
        ]
    return _build_result(replace(report, findings=findings), facts, _list_regions(data))


def _query_levels_of_any_version() -> FormatLevelStatus:
    """Ask the coordinator, or the database for data below the floor: its version may be stopped, or be 0.1.0."""
    try:
        return _query_format_levels()
    except errors.UnreachableError:
        with suppress(errors.OperatorError, errors.RepositoryError):
            level = host_survey.read_level()
            if level is not None and level < MIN_WRITTEN_FORMAT_LEVEL:
                return FormatLevelStatus(level, 0, (), ())
        raise


def finish_upgrade(data: Path, *, yes: bool) -> Result:
    """Enable the new data formats, after the operator confirms that a rollback will then need a backup.

    Raises OperatorError.
    """
    enter_data_directory(data.resolve())
    report = _build_report(_query_format_levels())
    if report.level < MIN_WRITTEN_FORMAT_LEVEL:
        raise errors.ForbiddenError(
            f"the upgrade cannot be finished yet, because the data still has the formats of {report.oldest_version}",
            f"follow the steps of {format_command('upgrade', 'status', data=data)}",
        )
    changed = not report.finished
    if changed:
        _warn_of_backups(data, report)
        if not yes:
            _require_confirmation(report, data)
        report = _build_report(_query_format_levels(MAX_SUPPORTED_FORMAT_LEVEL))
    _prevent_rollback(report.level)
    _wait_until_format_level_is_written(report.level)
    new_defaults.replace_legacy_key(Path.cwd())
    erase_jobs.limit_erase_jobs(Path.cwd())
    if changed:
        request_full_backup(Path())
    result = _build_finished_result(report, data)
    lines = result.lines if changed else [f"the upgrade is finished already (format level {report.level})"]
    return replace(result, changed=changed, lines=lines, remarks=[*result.remarks, *_advise_history_switches(data)])


def _warn_of_backups(data: Path, report: UpgradeReport) -> None:
    """Repeat what the upgrade has ended, for an operator who has skipped ``upgrade status``."""
    if get_layout().name is LayoutName.KUBERNETES:  # the chart refuses to end its job
        return
    facts = host_survey.gather_facts(data, report.level, report.newest, has_old_services=False)
    for finding in forecast_backups(facts, format_setup_command(Path.cwd())):
        print_message(f"warning: {finding.what}", finding.next_step)


def _advise_history_switches(data: Path) -> Iterator[Remark]:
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
        yield Remark(problem, [f"{condition}, have a quorum approve: {command}"])


def _wait_until_format_level_is_written(level: int) -> None:
    """Wait until the coordinator has written the new format level to the file that other commands read.

    The level is in force even if the wait times out.
    """
    for _ in poll(_MAX_WAIT_FOR_COORDINATOR_SECONDS, interval_seconds=0.05):
        if read_data_format_level(HostDisk(DOMAIN_DIRECTORY)) >= level:
            return


def _prevent_rollback(level: int) -> None:
    """Record the new format level, so that older versions of Keystead refuse to start on this data.

    Applies only to ``keystead up``. The data directory must be the current working directory.
    """
    directory = DataDirectory(Path())
    installation = directory.read_installation()
    if installation is not None and installation.format_level < level and is_development_data_directory(directory.path):
        directory.replace_installation_record(replace(installation, format_level=level))


def undo_upgrade(data: Path) -> Result:
    """Revert the database to the older version's schema; raises OperatorError.

    The new version's coordinator uses the tables and columns that this removes, so it must be stopped first. No other
    service needs them.
    """
    enter_data_directory(data.resolve())
    if _query_coordinator_level() >= MAX_SUPPORTED_FORMAT_LEVEL:
        step = "stop it first; keys stay usable without it"
        if get_layout().name is LayoutName.KUBERNETES:  # where this command runs in the coordinator's container
            step = f"use helm rollback instead ({GUIDE}#go-back-on-kubernetes)"
        raise errors.ForbiddenError("cannot undo the upgrade while the coordinator of this version is running", step)
    try:
        changed = asyncio.run(engine.undo_upgrade(locate_repository(Path())))
        is_undone = changed or host_survey.read_level() == MIN_WRITTEN_FORMAT_LEVEL
    except errors.RepositoryUnavailable as error:
        raise errors.OperatorError(f"the database was not changed: {error}", "repeat the command") from None
    if not is_undone:
        raise errors.ForbiddenError(
            "the database has no schema changes that can be undone",
            f"to go back after a finished upgrade, or to a version before {FLOOR_VERSION}, see {GUIDE}#go-back",
        )
    when = "again" if changed else "already"
    lines = [
        f"the database has the schema of version {FLOOR_VERSION} {when}; next: start that version",
        f"earlier versions do not start on this data; to go back, see {MIGRATION_GUIDE}#go-back-after-a-migration",
    ]
    return Result(report={"undone": True}, changed=changed, lines=lines)


def _query_coordinator_level() -> int:
    """Return the newest format level that the running coordinator supports; 0 if none responds."""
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
            f"start it: {get_layout().advise_start()}",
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


def _list_regions(data: Path) -> dict[str, str]:
    """Return the command that shows the upgrade of each additional region."""
    return {
        region: format_command("upgrade", "status", data=data / REGIONS_DIRECTORY / region)
        for region in DataDirectory(Path()).list_additional_regions()
    }


def _build_result(report: UpgradeReport, facts: UpgradeFacts, regions: dict[str, str]) -> Result:
    omitted = [Remark(f"the region {region} is not included; see {command}") for region, command in regions.items()]
    status = ExitStatus.DONE if report.finished else ExitStatus.WAITING
    return Result(report=report, lines=list(describe_upgrade(report, facts)), remarks=omitted, status=status)


def _build_finished_result(report: UpgradeReport, data: Path) -> Result:
    facts = UpgradeFacts(level=report.level, running_level=report.newest, data=data)
    return _build_result(report, facts, _list_regions(data))
