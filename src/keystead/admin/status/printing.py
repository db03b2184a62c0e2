"""Prints the result of ``keystead status`` for people."""

from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.status import automatic_status, continuous_status, full_status
from keystead.admin.backup.ways import describe_way
from keystead.admin.domain.rotation_schedule import describe_schedule
from keystead.admin.provision.database import database_servers
from keystead.admin.repository.endings import describe_endings, has_revivable_key, suggest_revival
from keystead.admin.status import journal_reach, volumes
from keystead.admin.status.erasures import describe_erasures
from keystead.admin.status.event_reach import describe_event_reach
from keystead.admin.status.report import StatusReport
from keystead.host import data_directory, manual, terminal
from keystead.host.endpoint import SHARED_USER_ISOLATION
from keystead.host.system import HostClock
from keystead.output.formatting import create_table, format_command, format_time
from keystead.output.printing import create_console

_UNKNOWN_VALUE_TEXT: Final = "unknown"
_MAX_PRINTED_KEYS_PER_KIND: Final = 10


def print_status(report: StatusReport, data: Path) -> None:
    """Print the state of the host, followed by its problems and warnings."""
    console = create_console()
    _print_service(report, data)
    console.print(f"endpoint   {report.endpoint} ({report.region})")
    if report.identity:
        console.print(f"identity   {report.identity}")
    for region in report.further_regions:
        console.print(
            f"           and {region}: "
            f"{format_command('status', data=data / data_directory.REGIONS_DIRECTORY / region)}"
        )
    _print_isolation(report.isolation)
    if report.hosts:
        disconnected_hosts = ", ".join(entry.name for entry in report.hosts if not entry.connected)
        console.print(
            "hosts      "
            f"{len(report.hosts) + 1}"
            f"{f', not connected: {disconnected_hosts}' if disconnected_hosts else ', all connected'}"
        )
    if report.database:
        console.print(f"database   {database_servers.format_summary(report.database_servers) or report.database}")
    _print_keys(report)
    _print_backups(report)
    _print_ending_keys(report, data)
    _print_volumes(report)
    if report.domain is None:
        console.print("domain     unknown: the coordinator does not respond")
        _print_advice(report)
        return
    in_progress = f", installing {report.domain.installing} ({report.domain.stage})" if report.domain.installing else ""
    console.print(f"domain     version {report.domain.version}{in_progress}, id {report.domain.id[:16]}")
    terminal.print_lines(*describe_schedule(report.automatic_rotation))
    # A module without a name is not a member, and so serves nothing.
    troubled = [entry for entry in report.modules if entry.state != "live" or entry.trouble or not entry.name]
    console.print(f"modules    {_describe_modules(report, len(report.modules) - len(troubled))}")
    disconnected_prefixes = tuple(f"{entry.name}-module-" for entry in report.hosts if not entry.connected)
    # The modules of a disconnected host are not listed, because the host is the problem.
    troubled = [entry for entry in troubled if not entry.name.startswith(disconnected_prefixes)]
    if not troubled:
        _print_advice(report)
        return
    table = create_table("module", "id", "state", "version", "trouble")
    for module in troubled:
        version = "" if module.version is None else str(module.version)
        table.add_row(module.name, module.id[:16], module.state, version, module.trouble)
    console.print(table)
    _print_advice(report)


def print_check(failures: list[str]) -> None:
    """Print the verdict of ``--check`` on the first line, which monitoring systems show, and then the reasons."""
    terminal.print_lines("check failed" if failures else "check passed", *(f"- {failure}" for failure in failures))


def _print_service(report: StatusReport, data: Path) -> None:
    console = create_console()
    console.print(f"service    {_describe_service(report)}")
    shares_front_end = bool(report.further_regions) or data_directory.find_shared_services_directory(data) != data
    if shares_front_end and report.domain and not report.serving:
        console.print("           the fault may be in another region, because all share one front end: check each")


def _describe_service(report: StatusReport) -> str:
    usable = "emergency mode: keys can only decrypt and verify" if report.emergency_mode_until else "keys can be used"
    if report.usable_except:
        return f"{usable}, except for {len(report.usable_except)} that a rollback has blocked"
    if report.healthy:
        return usable
    return "requests are served, but some or all keys cannot be used" if report.serving else "keys cannot be used"


def _describe_modules(report: StatusReport, live_count: int) -> str:
    if report.healthy and not live_count:
        return f"{len(report.modules)}; some serve clients, but the coordinator sees none as live"
    return f"{len(report.modules)}, {live_count} of them live"


def _print_isolation(isolation: str) -> None:
    console = create_console()
    console.print(f"isolation: {isolation}")
    if isolation == SHARED_USER_ISOLATION:
        console.print("           to move to production: keystead help production")


def _print_keys(report: StatusReport) -> None:
    console = create_console()
    console.print(f"keys       {_UNKNOWN_VALUE_TEXT if report.keys is None else report.keys}")
    for line in describe_erasures(report.erasures):
        console.print(line)
    if report.journal is not None:
        console.print(f"journal    {journal_reach.describe_journal_reach(report.journal)}")
    if report.events_since is not None:
        console.print(f"events     {describe_event_reach(report.events_since, HostClock().now())}")


def _print_backups(report: StatusReport) -> None:
    console = create_console()
    backup = full_status.describe_backup(report.backup, HostClock().now())
    if report.automatic_backup is not None:
        backup = automatic_status.describe_automatic_backups(
            report.automatic_backup, report.continuous_backup, HostClock().now()
        )
    elif report.lacks_own_backups:
        backup = "none on this host"
    continuous = continuous_status.describe_continuous_backup(report.continuous_backup)
    console.print(f"backup     {_UNKNOWN_VALUE_TEXT if report.keys is None else backup}{continuous}")
    if report.automatic_backup is not None:
        console.print(f"           {automatic_status.describe_recipients(report.automatic_backup)}")
    if last := report.automatic_backup or report.backup:
        console.print(f"           not in these backups: {', '.join(report.not_backed_up)}")
        for way in last.ways_back:
            console.print(f"way back   {describe_way(way, HostClock().now())}")


def _print_ending_keys(report: StatusReport, data: Path) -> None:
    now = HostClock().now()
    for region, endings in report.ending_keys.items():
        lines = describe_endings(endings, now, _MAX_PRINTED_KEYS_PER_KIND)
        if has_revivable_key(endings, now):
            directory = data if region == report.region else data / data_directory.REGIONS_DIRECTORY / region
            lines.append(suggest_revival(directory))
        if lines:
            heading = f"ending     keys in {region}, as of {format_time(endings.checked)}:"
            terminal.print_lines(heading, *(f"           {line}" for line in lines))


def _print_volumes(report: StatusReport) -> None:
    for volume in report.volumes:
        create_console().print(f"space      {volume.name}: {volumes.describe_space(volume)}")


def _print_advice(report: StatusReport) -> None:
    console = create_console()
    if report.declared_disk_encryption:
        console.print(f"disks      declared encrypted, not verified: {report.declared_disk_encryption}")
    for finding in report.findings:
        console.print(f"{finding.severity}: {finding.what}", style="yellow")
        if finding.next_step:
            console.print(f"  next: {finding.next_step}", style="yellow")
    for hint in manual.list_reading_hints(msgspec.json.encode(report).decode()):
        console.print(hint)
