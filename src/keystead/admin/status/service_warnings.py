"""Judges the services' monitoring reports, without I/O."""

from collections.abc import Iterator, Mapping
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.kmip import status as kmip_status
from keystead.admin.status.facts import HostFacts, read_values
from keystead.admin.status.next_steps import suggest_log_or_start
from keystead.client.access.principal_names import format_grant_command
from keystead.core import metrics, module_metrics
from keystead.core.backup.health import MAX_BACKUP_AGE_MS
from keystead.core.certificate_expiry import find_expiring_certificates
from keystead.core.clocks import MAX_HOST_SKEW_MS
from keystead.core.common_metrics import BLOCKED_AUDIT_CLEANUPS_METRIC, FAILING_WORK_METRIC, Metric
from keystead.core.failures import FailureCode
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.identities.fetch_report import list_issuer_key_download_failures
from keystead.core.identities.size_quotas import MAX_STORE_BYTES_FOR_OPERATORS, STORE_WARNING_BYTES
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import service_names
from keystead.host.advice import complete_commands, format_remote_command, get_layout
from keystead.host.endpoint import (
    DOMAIN_MEMBERSHIP_HEALTH_COMPONENT,
    format_hint_to_add_identity_service,
)
from keystead.host.layout import LayoutName
from keystead.output.formatting import format_command

_SECONDS_PER_DAY: Final = 86_400
_CERTIFICATE_WARNING_SECONDS: Final = 14 * _SECONDS_PER_DAY
"""Warn at most this long before a certificate expires, as the Prometheus rules do."""
_MAX_EVENT_LAG_SECONDS: Final = 600
_TAMPER_ALARM_SECONDS: Final = 600
_TRAIL_ADVICE: Final = "check that its disk is writable, and that its user owns all files in its directory"


def find_faults(facts: HostFacts) -> Iterator[Finding]:
    """Yield the warnings about something that has stopped working, or soon will. Processes may repeat each other."""
    services, now = facts.services, facts.now / 1000
    for report in services.list_reports(service_names.FRONT_END_SERVICE):
        yield from find_clock_warnings(report)
        yield from find_certificate_warnings(report, now)
        yield from find_host_warnings(report)
    for report in services.list_reports(service_names.AUTHENTICATION_SERVICE):
        yield from _find_authentication_warnings(report, now)
    for report in services.list_reports(service_names.KMIP_SERVICE):
        if report.problem and not facts.has_units:  # with units, it is among the problems
            what = f"the KMIP service is not ready: {complete_commands(report.problem)}"
            step = get_layout().advise_log(service_names.KMIP_SERVICE)
            yield Finding("kmip-not-ready", Severity.WARNING, what, step, separator="; ")
        yield from kmip_status.find_service_warnings(report, now)
    for report in services.list_reports(service_names.STORAGE_SERVICE):
        yield from _find_storage_warnings(report, has_units=facts.has_units)
    yield from _find_coordinator_warnings(facts)
    for service, reports in services.processes.items():
        if any(reports.values()):  # there is none if this user may not connect
            yield from find_process_warnings(service, reports)
    yield from _find_identity_service_warnings(facts)
    yield from _find_audit_warnings(facts)
    yield from _find_failing_work(facts)
    yield from _find_lost_hsms(facts)


def list_modules_without_hsm(facts: HostFacts) -> Iterator[str]:
    """Yield the service names of this host's modules that could not start again, because their HSM is unavailable."""
    for service in facts.services.processes:
        report = facts.services.get_report(service)
        if report is not None and _read_maximum(report, module_metrics.HSM_UNAVAILABLE_METRIC):
            yield service


def find_failing_module_trails(reports: Mapping[str, MonitoringReport]) -> Iterator[Finding]:
    """Yield one problem for the modules that the coordinator sees as live, although they serve nothing."""
    names = [name for name, report in reports.items() if FailureCode.TRAIL_UNWRITABLE in report.list_problem_codes()]
    if names:
        what = f"the audit trail of {' and '.join(names)} cannot be written, so requests there are refused"
        step = f"{_TRAIL_ADVICE}; for the error, {get_layout().advise_log(names[0])}"
        yield Finding("module-trail-failing", Severity.PROBLEM, what, step)


def _find_lost_hsms(facts: HostFacts) -> Iterator[Finding]:
    for service in list_modules_without_hsm(facts):
        what = f"the HSM of {service} is unavailable or lacks its root secret, so that module cannot start again"
        step = "do not stop the module or this host. Follow docs/how-to/hardware-security-modules.md#when-an-hsm-fails"
        yield Finding("hsm-unavailable", Severity.PROBLEM, what, step)


def _find_failing_work(facts: HostFacts) -> Iterator[Finding]:
    for service in facts.services.processes:
        for report in facts.services.list_reports(service):
            for event in read_values(report, FAILING_WORK_METRIC.name):
                what = f"background work of the {service} service keeps failing with the event '{event}'"
                step = f"{get_layout().advise_log(service)}; docs/reference/logs.md explains the event"
                yield Finding("background-work-failing", Severity.WARNING, what, step)


def find_recommendations(facts: HostFacts) -> Iterator[Finding]:
    """Yield the warnings about past events, and about a setup that works but could be safer or faster."""
    services = facts.services
    front_ends = services.processes.get(service_names.FRONT_END_SERVICE, {})
    yield from find_module_count_warnings(len(front_ends), facts.module_count)
    for report in services.list_reports(service_names.AUTHENTICATION_SERVICE):
        yield from find_identity_store_warnings(report)
    yield from find_upgrade_warnings(services.format_levels)


def find_blind_spots(facts: HostFacts) -> Iterator[Finding]:
    """Yield what could not be examined, because a check must not pass for lack of an answer."""
    expected = [service_names.COORDINATOR_SERVICE]
    if facts.main_data is None:
        expected += [service_names.FRONT_END_SERVICE, service_names.AUTHENTICATION_SERVICE]
    for service in dict.fromkeys([*expected, *facts.services.silent]):
        if not facts.services.list_reports(service):
            step = f"read its log, or run this command as root ({get_layout().locate_log(service)})"
            yield Finding("no-report", Severity.WARNING, f"the {service} service sent no report", step, subject=service)


def _find_coordinator_warnings(facts: HostFacts) -> Iterator[Finding]:
    """Yield the critical alerts that only the coordinator's metrics show."""
    report = facts.services.get_report(service_names.COORDINATOR_SERVICE)
    if report is None:
        return
    log = f"the coordinator's log ({get_layout().locate_log(service_names.COORDINATOR_SERVICE)})"
    for member, age in read_values(report, metrics.TAMPER_ALARM_AGE_METRIC.name).items():
        if age < _TAMPER_ALARM_SECONDS:
            what = f"{member} has refused an altered or rolled-back key record within the last ten minutes"
            guide = "docs/how-to/health-and-metrics.md"
            step = f"unless a host was in emergency mode, find out who wrote to the database ({guide})"
            yield Finding("records-altered", Severity.WARNING, what, step)
    is_blind = _read_maximum(report, metrics.JOURNAL_COPY_FAILING_METRIC, metrics.KEY_INDEX_FAILING_METRIC)
    if is_blind and facts.services.is_serving:
        step = f"look for journal_not_copied or keys_not_compared in {log}"
        yield Finding("loss-detection-failing", Severity.WARNING, "this host may not notice lost changes", step)
    if facts.backups.problems:  # these are more specific
        return
    tested = report.get_timestamp(metrics.BACKUP_TEST_TIME_METRIC)
    if _read_maximum(report, metrics.FULL_BACKUP_FAILING_METRIC):
        yield Finding("full-backup-alert", Severity.WARNING, "automatic full backups are failing", f"read {log}")
    elif tested is not None and facts.now - tested * 1000 > MAX_BACKUP_AGE_MS:
        what = "no backup has passed its test within two days"
        yield Finding("backup-test-overdue", Severity.WARNING, what, facts.backups.next_step, separator="; next: ")


def _read_maximum(report: MonitoringReport, *wanted: Metric) -> float:
    names = {metric.name for metric in wanted}
    return max((sample.value for sample in report.samples if sample.metric in names), default=0)


def _find_audit_warnings(facts: HostFacts) -> Iterator[Finding]:
    for name, command in facts.services.broken_trails.items():
        what = f"audit files of {name} were removed, truncated or replaced"
        step = f"find out why (docs/how-to/audit-trail.md), and then run {command} --acknowledge"
        yield Finding("audit-trail-broken", Severity.WARNING, what, step)
    log = get_layout().locate_log(service_names.AUDIT_ARCHIVER_SERVICE)
    for report in facts.services.list_reports(service_names.AUDIT_ARCHIVER_SERVICE):
        if _read_maximum(report, BLOCKED_AUDIT_CLEANUPS_METRIC):
            what = "expired audit files stay on disk, because an archive lacks one or has a different copy"
            step = f"look for part_not_removed in the archiver's log (docs/how-to/audit-trail.md): {log}"
            yield Finding("audit-cleanup-blocked", Severity.WARNING, what, step)
    for destination, count in facts.services.unarchived_files.items():
        what = f"{destination} lacks {count} of the finished audit files"
        step = f"the archiver's log says why (docs/how-to/audit-trail.md): {log}"
        yield Finding("audit-archive-behind", Severity.WARNING, what, step)
    for report in facts.services.list_reports(service_names.EVENT_READER_SERVICE):
        if _read_maximum(report, metrics.EVENT_INDEX_LAG_METRIC) > _MAX_EVENT_LAG_SECONDS:
            step = f"read the event reader's log: {get_layout().locate_log(service_names.EVENT_READER_SERVICE)}"
            yield Finding("event-lookup-behind", Severity.WARNING, "accounts cannot look up their newest events", step)


def _find_identity_service_warnings(facts: HostFacts) -> Iterator[Finding]:
    if not facts.endpoint.identity:
        return
    components = facts.services.identity_components
    if not components.get(DOMAIN_MEMBERSHIP_HEALTH_COMPONENT, True):
        step = format_hint_to_add_identity_service(facts.data)
        if get_layout().name is LayoutName.KUBERNETES:
            step = f"have a quorum add its key: {format_command('host', 'admit', '--key', 'FILE')}"
        what = "the domain does not list the identity service"
        yield Finding("identity-service-not-listed", Severity.WARNING, what, step)
    elif not components or not all(components.values()):
        step = suggest_log_or_start(service_names.IDENTITY_SERVICE)
        yield Finding("identity-service-failing", Severity.WARNING, "the identity service does not work", step)
    for report in facts.services.list_reports(service_names.IDENTITY_SERVICE):
        yield from find_certificate_warnings(report, facts.now / 1000, "the identity service")


def _find_storage_warnings(report: MonitoringReport, *, has_units: bool) -> Iterator[Finding]:
    if report.problem and not has_units:  # with units, it is among the problems
        what = f"the storage service is not ready: {complete_commands(report.problem)}"
        step = get_layout().advise_log(service_names.STORAGE_SERVICE)
        yield Finding("storage-not-ready", Severity.WARNING, what, step, separator="; ")
    if count := _read_maximum(report, metrics.INVALID_LIFECYCLE_RULES_METRIC):
        buckets = f"{count:.0f} of the buckets, which the storage service logs as lifecycle_rules_invalid"
        what = f"invalid lifecycle rules can delete too much in {buckets}"
        step = "put the lifecycle configuration of each again, and correct what is rejected"
        yield Finding("lifecycle-rules-invalid", Severity.WARNING, what, step)


def _find_authentication_warnings(report: MonitoringReport, now: float) -> Iterator[Finding]:
    if FailureCode.USERS_MISSING in report.list_problem_codes():
        step = (
            "check that this host is admitted, and that the others run; "
            "if they are lost or removed, follow docs/how-to/users-and-roles.md#if-a-host-has-no-users"
        )
        yield Finding("identity-store-missing", Severity.WARNING, MISSING_STORE_PROBLEM, step)
    elif _read_maximum(report, metrics.IDENTITY_STORE_KEY_MISSING_METRIC):
        what = "the database has newer users under a key that no host gives, so they cannot be changed"
        what += ", and revocations may be missing on this host"
        step = (
            "Start the other hosts, and repair the link to them. If a removed host may still write to the database, "
            "change that password. If the host that made the changes is lost, see docs/how-to/users-and-roles.md"
        )
        yield Finding("identity-store-key-missing", Severity.WARNING, what, step, separator=". ")
    if FailureCode.USERS_OUTDATED in report.list_problem_codes():
        what = "this host lacks a change to users that another host has, so it has stopped authenticating requests"
        log = get_layout().advise_log(service_names.AUTHENTICATION_SERVICE)
        step = f"check that this host reaches the others and the database; if it does, {log}"
        yield Finding("identity-store-outdated", Severity.WARNING, what, step)
    if (size := _read_maximum(report, metrics.IDENTITY_STORE_BYTES_METRIC)) > STORE_WARNING_BYTES:
        limit_mib = MAX_STORE_BYTES_FOR_OPERATORS >> 20
        what = f"the identity store has {size / 2**20:.1f} MiB, and nothing can be added beyond {limit_mib} MiB"
        step = "remove users, roles or policies that are no longer needed"
        yield Finding("identity-store-nearly-full", Severity.WARNING, what, step)
    if _read_maximum(report, metrics.IDENTITY_TRAIL_FAILING_METRIC):
        what = "the authentication service cannot write its audit trail, so it refuses new sessions and user changes"
        yield Finding("identity-trail-failing", Severity.WARNING, what, _TRAIL_ADVICE)
    yield from kmip_status.find_client_warnings(report, now)
    yield from _find_unsafe_jobs(report)


def _find_unsafe_jobs(report: MonitoringReport) -> Iterator[Finding]:
    for sample in report.samples:
        if sample.metric == metrics.UNGUARDED_CREATOR_METRIC.name:
            principal, prefix = sample.labels
            what = f"{principal} can destroy the keys that it has created, because its job create has no Deny"
            step = (
                "if it erases keys, first give the job erase to a separate principal. "
                f"Then run: {format_grant_command(principal, prefix, 'create')}"
            )
            yield Finding("key-creator-unguarded", Severity.WARNING, what, step)
        elif sample.metric == metrics.WIDE_ERASER_METRIC.name:
            principal, prefix = sample.labels
            what = f"the job erase of {principal} also shreds keys that have a name outside its prefix"
            step = f"grant it again: {format_grant_command(principal, prefix, 'erase')}"
            yield Finding("key-eraser-too-wide", Severity.WARNING, what, step)
    yield from kmip_status.find_permission_warnings(report)
    for url, cause in list_issuer_key_download_failures(report.samples).items():
        what = f"cannot fetch the keys of the issuer {url}: {cause}"
        step = "see docs/how-to/web-identity.md#fetch-a-providers-keys-automatically"
        yield Finding("issuer-keys-not-fetched", Severity.WARNING, what, step, separator="; ")


def find_module_count_warnings(front_ends: int, modules: int) -> Iterator[Finding]:
    """Yield a note if a host has fewer security modules than front end processes, which limits throughput."""
    if front_ends > max(modules, 1):
        what = f"this host has cores for {front_ends} security modules and has {modules}, which limits its speed"
        yield Finding("few-modules", Severity.NOTE, what, "see docs/how-to/add-and-remove-modules.md")


def find_process_warnings(service: str, reports: Mapping[str, MonitoringReport | None]) -> Iterator[Finding]:
    """Yield a warning for each process of a multi-process service that is not doing its share of the work."""
    if len(reports) == 1:  # a single process's failure is reported among the problems
        return
    for name, report in reports.items():
        if report is None or report.problem:
            what = f"{name} leaves its work to others: {report.problem if report else 'does not answer'}"
            step = get_layout().advise_log(service)
            yield Finding("process-failing", Severity.WARNING, what, step, separator="; ", subject=service)


def find_clock_warnings(front_end: MonitoringReport) -> Iterator[Finding]:
    """Yield a warning if clocks differ enough for another host's modules to reject this host's requests."""
    names = {
        metrics.HOST_CLOCK_OFFSET_METRIC.name: "that of {}",
        metrics.DATABASE_CLOCK_OFFSET_METRIC.name: "that of the database",
    }
    differing = [
        f"{names[sample.metric].format(*sample.labels)} is {abs(sample.value):.0f} s "
        f"{'ahead' if sample.value > 0 else 'behind'}"
        for sample in front_end.samples
        if sample.metric in names and abs(sample.value) * 1000 >= MAX_HOST_SKEW_MS
    ]
    if differing:
        what = f"clocks differ, so that requests can fail. Compared with this host's, {', '.join(differing)}"
        yield Finding("clocks-differ", Severity.WARNING, what, "synchronize them")


def find_certificate_warnings(report: MonitoringReport, now: float, owner: str = "this host") -> Iterator[Finding]:
    """Yield a warning for each host whose TLS certificate expires soon."""
    for metric in (metrics.CERTIFICATE_EXPIRY_METRIC, metrics.HOST_CERTIFICATE_EXPIRY_METRIC):
        for host, seconds in find_expiring_certificates(report, metric, now, _CERTIFICATE_WARNING_SECONDS):
            expiry = f"ends in {seconds / _SECONDS_PER_DAY:.0f} days" if seconds > 0 else "has ended"
            what = f"the certificate of {host or owner} {expiry}"
            yield Finding("certificate-expiring", Severity.WARNING, what, "replace it (docs/how-to/tls.md)")


def find_host_warnings(front_end: MonitoringReport) -> Iterator[Finding]:
    """Yield a warning for each other host that is connected, but serves no clients."""
    step = f"{format_remote_command('status')} there says why"
    if get_layout().name is LayoutName.KUBERNETES:
        step = get_layout().advise_log(service_names.FRONT_END_SERVICE)
    for host, is_ready in read_values(front_end, metrics.HOST_READY_METRIC.name).items():
        if not is_ready:
            yield Finding("host-not-serving", Severity.WARNING, f"{host} serves no clients", step, subject=host)


def find_identity_store_warnings(authentication: MonitoringReport) -> Iterator[Finding]:
    """Yield a note if the identity store was rolled back, and a warning if it has one key for all purposes."""
    if _read_maximum(authentication, metrics.IDENTITY_STORE_ROLLBACKS_METRIC):
        what = "the database had older users and access keys than this host, which stored the newest again"
        step = "was it restored? See docs/how-to/users-and-roles.md"
        yield Finding("identity-store-rolled-back", Severity.NOTE, what, step)
    if metrics.IDENTITY_STORE_UPGRADED_METRIC.sample(0) in authentication.samples:
        what = "one key encrypts users, sessions and buckets, and never ends"
        step = f"Once no upgrade is unfinished, run {format_command('principal', 'replace-keys')}"
        yield Finding("identity-store-single-key", Severity.WARNING, what, step, separator=". ")


def find_upgrade_warnings(levels: FormatLevelStatus | None) -> Iterator[Finding]:
    """Yield a reminder if an upgrade is unfinished."""
    if levels is not None and levels.level < max(levels.newest, MAX_SUPPORTED_FORMAT_LEVEL):
        step = f"see {format_command('upgrade', 'status')}"
        yield Finding("upgrade-unfinished", Severity.NOTE, "an upgrade is not finished", step)
