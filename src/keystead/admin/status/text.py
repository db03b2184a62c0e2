"""Puts the report of ``keystead status`` into words: the verdict, then what is wrong, then the details."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.ways import describe_way
from keystead.admin.backup.status import automatic_status, continuous_status, full_status
from keystead.admin.common.finding import Severity
from keystead.admin.domain.rotation_schedule import describe_schedule
from keystead.admin.provision.database import database_servers
from keystead.admin.repository.endings import describe_endings, has_revivable_key, suggest_revival
from keystead.admin.status import causes, journal_reach, volumes
from keystead.admin.status.erasures import describe_erasures
from keystead.admin.status.event_reach import describe_event_reach
from keystead.admin.status.report import StatusReport
from keystead.host import data_directory, manual
from keystead.host.advice import format_command
from keystead.host.endpoint import SHARED_USER_ISOLATION
from keystead.output.formatting import format_time
from keystead.output.result import Highlight, Table

_MAX_PRINTED_KEYS_PER_KIND: Final = 10


def describe_status(report: StatusReport, data: Path, now: int) -> Iterator[str | Highlight | Table]:
    """Yield the lines of ``keystead status``."""
    groups = causes.group_by_cause(report.findings)
    notes = [cause for cause, symptoms in groups.items() if cause.severity is Severity.NOTE and not symptoms]
    urgent = {cause: symptoms for cause, symptoms in groups.items() if cause not in notes}
    yield _describe_verdict(report, len(urgent))
    for cause, symptoms in urgent.items():
        yield Highlight(f"{cause.severity}: {cause.what}")
        if cause.next_step:
            yield Highlight(f"  next: {cause.next_step}")
        yield from (f"  as a result: {symptom.what}" for symptom in symptoms)
    yield ""
    yield from _describe_service(report, data)
    yield from _describe_keys(report, now)
    yield from _describe_backups(report, now)
    yield from _describe_ending_keys(report, data, now)
    yield from (f"space      {volume.name}: {volumes.describe_space(volume)}" for volume in report.volumes)
    if report.declared_disk_encryption:
        yield f"disks      declared encrypted, not verified: {report.declared_disk_encryption}"
    yield from _describe_domain(report)
    yield from (f"note: {note.what}; next: {note.next_step}" for note in notes)
    yield from manual.list_reading_hints(msgspec.json.encode(report).decode())


def describe_check(report: StatusReport, failures: list[str]) -> Iterator[str]:
    """Yield the verdict of ``--check`` on the first line, which monitoring systems show, and then the reasons."""
    yield "check failed" if failures else "check passed"
    failing = [finding for finding in report.findings if finding.severity is not Severity.NOTE]
    # The failures end with a line for each of these findings.
    lines = dict(zip(reversed(failing), reversed(failures), strict=False))
    yield from (f"- {failure}" for failure in failures if failure not in lines.values())
    for cause, symptoms in causes.group_by_cause(failing).items():
        yield f"- {lines[cause]}"
        yield from (f"  - as a result: {symptom.what}" for symptom in symptoms)


def _describe_verdict(report: StatusReport, problem_count: int) -> str:
    usable = "emergency mode: keys can only decrypt and verify" if report.emergency_mode_until else "keys can be used"
    attention = "1 problem needs attention" if problem_count == 1 else f"{problem_count} problems need attention"
    if report.usable_except:
        return f"{usable}, except for {len(report.usable_except)} that a rollback has blocked; {attention}"
    if not report.healthy and report.serving:
        return f"requests are served, but some or all keys cannot be used; {attention}"
    if _has_finding(report, "other-region-failing"):
        return f"this region works, but keys cannot be used in another one; {attention}"
    if not report.healthy:
        return f"keys cannot be used; {attention}"
    if problem_count:
        return f"{usable}, but {attention}"
    return f"{usable}, but {report.gap}" if report.gap else f"{usable}, and nothing needs attention"


def _has_finding(report: StatusReport, code: str) -> bool:
    return any(finding.code == code for finding in report.findings)


def _describe_service(report: StatusReport, data: Path) -> Iterator[str]:
    yield f"endpoint   {report.endpoint} ({report.region})"
    for region in report.further_regions:
        command = format_command("status", data=data / data_directory.REGIONS_DIRECTORY / region)
        yield f"           and {region}: {command}"
    if report.identity:
        yield f"identity   {report.identity}"
    if report.isolation == SHARED_USER_ISOLATION:
        yield f"services   run with {report.isolation}; for production: keystead help production"
    else:
        yield "services   run as separate Unix users"
    if report.hosts:
        disconnected = ", ".join(host.name for host in report.hosts if not host.connected)
        state = f"not connected: {disconnected}" if disconnected else "all connected"
        yield f"hosts      {len(report.hosts) + 1}, {state}"
    if report.serving_pods is not None:
        yield f"serving    {', '.join(report.serving_pods) or 'no module or authentication pod is known to serve'}"
    if report.database:
        yield f"database   {database_servers.format_summary(report.database_servers) or report.database}"


def _describe_keys(report: StatusReport, now: int) -> Iterator[str]:
    yield f"keys       {'unknown' if report.keys is None else report.keys}"
    yield from describe_erasures(report.erasures)
    if report.journal is not None:
        yield f"change log {journal_reach.describe_journal_reach(report.journal)}"
    if report.events_since is not None:
        yield f"events     {describe_event_reach(report.events_since, now)}"


def _describe_backups(report: StatusReport, now: int) -> Iterator[str]:
    automatic = report.automatic_backup
    if report.keys is None:
        backup = "unknown"
    elif automatic is not None:
        backup = automatic_status.describe_automatic_backups(automatic, report.continuous_backup, now)
    else:
        backup = "none on this host" if report.lacks_own_backups else full_status.describe_backup(report.backup, now)
    yield f"backup     {backup}{continuous_status.describe_continuous_backup(report.continuous_backup)}"
    if automatic is not None:
        yield f"           {automatic_status.describe_recipients(automatic)}"
    if last := automatic or report.backup:
        if len(report.not_backed_up) > 1:  # the audit trails always are, as --help says
            yield f"           not in these backups: {', '.join(report.not_backed_up)}"
        if _has_finding(report, "backup-target-missing"):
            yield "opened by  nothing while the backup target is missing"
        else:
            yield from (f"opened by  {describe_way(way, now)}" for way in last.ways_back)


def _describe_ending_keys(report: StatusReport, data: Path, now: int) -> Iterator[str]:
    for region, endings in report.ending_keys.items():
        lines = describe_endings(endings, now, _MAX_PRINTED_KEYS_PER_KIND)
        if has_revivable_key(endings, now):
            directory = data if region == report.region else data / data_directory.REGIONS_DIRECTORY / region
            lines.append(suggest_revival(directory))
        if lines:
            yield f"ending     keys in {region}, as of {format_time(endings.checked)}:"
            yield from (f"           {line}" for line in lines)


def _describe_domain(report: StatusReport) -> Iterator[str | Table]:
    if (domain := report.domain) is None:
        yield "domain     unknown: the coordinator does not respond"
        return
    in_progress = f", installing {domain.installing} ({domain.stage})" if domain.installing else ""
    yield f"domain     version {domain.version}{in_progress}, id {domain.id[:16]}"
    yield from describe_schedule(report.automatic_rotation)
    # A module without a name is not a member, and so serves nothing.
    troubled = [module for module in report.modules if module.state != "live" or module.trouble or not module.name]
    live_count = len(report.modules) - len(troubled)
    if report.healthy and not live_count:
        yield f"modules    {len(report.modules)}; some serve clients, but the coordinator sees none as live"
    else:
        yield f"modules    {len(report.modules)}, {live_count} of them live"
    # The modules of a disconnected host are not listed, because the host is the problem.
    disconnected_prefixes = tuple(f"{host.name}-module-" for host in report.hosts if not host.connected)
    rows = [
        (module.name, module.id[:16], module.state, str(module.version or ""), module.trouble)
        for module in troubled
        if not module.name.startswith(disconnected_prefixes)
    ]
    if rows:
        yield Table(("module", "id", "state", "version", "trouble"), rows)
