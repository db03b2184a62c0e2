"""Judges the services' monitoring reports, without I/O."""

from collections.abc import Iterator, Mapping
from typing import Final

from keystead.admin.backup.status.automatic_status import MAX_BACKUP_AGE_MS
from keystead.admin.kmip import status as kmip_status
from keystead.admin.status.facts import HostFacts, read_values
from keystead.core import metrics
from keystead.core.clocks import MAX_HOST_SKEW_MS
from keystead.core.common_metrics import BLOCKED_AUDIT_CLEANUPS_METRIC
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.identities.fetch_report import list_issuer_key_download_failures
from keystead.core.identities.size_quotas import MAX_STORE_BYTES_FOR_OPERATORS, STORE_WARNING_BYTES
from keystead.core.protocols.coordination import FormatLevelStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import service_names
from keystead.host.advice import format_remote_command
from keystead.host.endpoint import (
    DOMAIN_MEMBERSHIP_HEALTH_COMPONENT,
    SEPARATE_USERS_ISOLATION,
    format_hint_to_add_identity_service,
)
from keystead.output.formatting import format_command

_SECONDS_PER_DAY: Final = 86_400
_CERTIFICATE_WARNING_SECONDS: Final = 14 * _SECONDS_PER_DAY
"""Warn this long before a certificate expires, as the Prometheus rules do."""
_MAX_EVENT_LAG_SECONDS: Final = 600
_TAMPER_ALARM_SECONDS: Final = 600


def find_faults(facts: HostFacts) -> Iterator[str]:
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
            yield f"the KMIP service is not ready: {report.problem}"
        yield from kmip_status.find_service_warnings(report, now)
    for report in services.list_reports(service_names.STORAGE_SERVICE):
        yield from _find_storage_warnings(report)
    yield from _find_coordinator_warnings(facts)
    for reports in services.processes.values():
        if any(reports.values()):  # there is none if this user may not connect
            yield from find_process_warnings(reports)
    yield from _find_identity_service_warnings(facts)
    yield from _find_audit_warnings(facts)


def find_recommendations(facts: HostFacts) -> Iterator[str]:
    """Yield the warnings about past events, and about a setup that works but could be safer or faster."""
    services = facts.services
    front_ends = services.processes.get(service_names.FRONT_END_SERVICE, {})
    yield from find_module_count_warnings(len(front_ends), facts.module_count)
    for report in services.list_reports(service_names.AUTHENTICATION_SERVICE):
        yield from find_identity_store_warnings(report)
    yield from find_upgrade_warnings(services.format_levels)
    yield from find_host_name_warnings(services.get_report(service_names.IDENTITY_SERVICE), facts.endpoint.isolation)


def find_blind_spots(facts: HostFacts) -> Iterator[str]:
    """Yield what could not be examined, because a check must not pass for lack of an answer."""
    expected = [service_names.COORDINATOR_SERVICE]
    if not facts.is_further_region:
        expected += [service_names.FRONT_END_SERVICE, service_names.AUTHENTICATION_SERVICE]
    for service in dict.fromkeys([*expected, *facts.services.silent]):
        if not facts.services.list_reports(service):
            yield f"the {service} service sent no report: read its log, or run this command as root"
    failing = {metrics.JOURNAL_COPY_FAILING_METRIC.name, metrics.KEY_INDEX_FAILING_METRIC.name}
    for report in facts.services.list_reports(service_names.COORDINATOR_SERVICE):
        if any(sample.metric in failing and sample.value for sample in report.samples):
            yield (
                "this host may not notice lost changes: "
                "look for journal_not_copied or keys_not_compared in the coordinator's log"
            )


def _find_coordinator_warnings(facts: HostFacts) -> Iterator[str]:
    """Yield the critical alerts that only the coordinator's metrics show."""
    report = facts.services.get_report(service_names.COORDINATOR_SERVICE)
    if report is None:
        return
    for member, age in read_values(report, metrics.TAMPER_ALARM_AGE_METRIC.name).items():
        if age < _TAMPER_ALARM_SECONDS:
            yield (
                f"{member} has refused an altered or rolled-back key record within the last ten minutes: "
                "find out who wrote to the database (docs/how-to/health-and-metrics.md)"
            )
    if facts.backups.problems:  # these are more specific
        return
    tested = report.get_timestamp(metrics.BACKUP_TEST_TIME_METRIC)
    if metrics.FULL_BACKUP_FAILING_METRIC.sample(1) in report.samples:
        yield "automatic full backups are failing: read the coordinator's log"
    elif tested is not None and facts.now - tested * 1000 > MAX_BACKUP_AGE_MS:
        yield f"no backup has passed its test within two days; next: {facts.backups.next_step}"


def _find_audit_warnings(facts: HostFacts) -> Iterator[str]:
    for name, command in facts.services.broken_trails.items():
        yield (
            f"audit files of {name} were removed, truncated or replaced: "
            f"find out why (docs/how-to/audit-trail.md), and then run {command} --acknowledge"
        )
    for report in facts.services.list_reports(service_names.AUDIT_ARCHIVER_SERVICE):
        if any(sample.value for sample in report.samples if sample.metric == BLOCKED_AUDIT_CLEANUPS_METRIC.name):
            yield (
                "expired audit files stay on disk, because an archive lacks one or has a different copy: "
                "look for part_not_removed in the archiver's log (docs/how-to/audit-trail.md)"
            )
    for destination, count in facts.services.unarchived_files.items():
        yield (
            f"{destination} lacks {count} of the finished audit files: "
            "the archiver's log says why (docs/how-to/audit-trail.md)"
        )
    for report in facts.services.list_reports(service_names.EVENT_READER_SERVICE):
        lags = [sample.value for sample in report.samples if sample.metric == metrics.EVENT_INDEX_LAG_METRIC.name]
        if max(lags, default=0) > _MAX_EVENT_LAG_SECONDS:
            yield "accounts cannot look up their newest events: read the event reader's log"


def _find_identity_service_warnings(facts: HostFacts) -> Iterator[str]:
    if not facts.endpoint.identity:
        return
    components = facts.services.identity_components
    if not components.get(DOMAIN_MEMBERSHIP_HEALTH_COMPONENT, True):
        yield f"the domain does not list the identity service: {format_hint_to_add_identity_service(facts.data)}"
    elif not components or not all(components.values()):
        yield "the identity service does not work: read its log"
    for report in facts.services.list_reports(service_names.IDENTITY_SERVICE):
        yield from find_certificate_warnings(report, facts.now / 1000, "the identity service")


def _find_storage_warnings(report: MonitoringReport) -> list[str]:
    return [
        f"invalid lifecycle rules can delete too much in {sample.value:.0f} of the buckets, which the storage service "
        "logs as lifecycle_rules_invalid: put the lifecycle configuration of each again, and correct what is rejected"
        for sample in report.samples
        if sample.metric == metrics.INVALID_LIFECYCLE_RULES_METRIC.name and sample.value
    ]


def _find_authentication_warnings(report: MonitoringReport, now: float) -> list[str]:
    failures = list_issuer_key_download_failures(report.samples)
    return [
        *find_identity_key_warnings(report),
        *_find_identity_size_warnings(report),
        *_find_identity_trail_warnings(report),
        *kmip_status.find_client_warnings(report, now),
        *kmip_status.find_permission_warnings(report),
        *[f"cannot fetch the keys of the issuer {url}: {cause}" for url, cause in failures.items()],
    ]


def _find_identity_size_warnings(report: MonitoringReport) -> list[str]:
    return [
        f"the identity store has {sample.value / 2**20:.1f} MiB, and nothing can be added beyond "
        f"{MAX_STORE_BYTES_FOR_OPERATORS >> 20} MiB: remove users, roles or policies that are no longer needed"
        for sample in report.samples
        if sample.metric == metrics.IDENTITY_STORE_BYTES_METRIC.name and sample.value > STORE_WARNING_BYTES
    ]


def _find_identity_trail_warnings(report: MonitoringReport) -> Iterator[str]:
    if metrics.IDENTITY_TRAIL_FAILING_METRIC.sample(1) in report.samples:
        yield (
            "the authentication service cannot open its audit trail, so it refuses new sessions and changes of users: "
            "check that its disk is writable, and that its user owns all files in its directory"
        )


def find_module_count_warnings(front_ends: int, modules: int) -> list[str]:
    """Return a warning if a host has fewer security modules than front end processes, which limits throughput."""
    if front_ends <= max(modules, 1):
        return []
    what = f"this host has cores for {front_ends} security modules and has {modules}, which limits its speed"
    return [f"{what}: see docs/how-to/add-and-remove-modules.md"]


def find_process_warnings(reports: Mapping[str, MonitoringReport | None]) -> list[str]:
    """Return a warning for each process of a multi-process service that is not doing its share of the work."""
    if len(reports) == 1:  # a single process's failure is reported among the problems
        return []
    problems = {name: "does not answer" if report is None else report.problem for name, report in reports.items()}
    return [f"{name} leaves its work to others: {problem}" for name, problem in problems.items() if problem]


def find_clock_warnings(front_end: MonitoringReport) -> list[str]:
    """Return a warning if clocks differ enough for another host's modules to reject this host's requests."""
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
    if not differing:
        return []
    return [
        f"clocks differ, so that requests can fail. Compared with this host's, {', '.join(differing)}: synchronize them"
    ]


def find_certificate_warnings(report: MonitoringReport, now: float, owner: str = "this host") -> list[str]:
    """Return a warning for each host whose TLS certificate expires within two weeks."""
    names = {metrics.CERTIFICATE_EXPIRY_METRIC.name: owner, metrics.HOST_CERTIFICATE_EXPIRY_METRIC.name: "{}"}
    seconds_left = {
        names[sample.metric].format(*sample.labels): sample.value - now
        for sample in report.samples
        if sample.metric in names
    }
    return [
        f"the certificate of {host} "
        f"{f'ends in {seconds / _SECONDS_PER_DAY:.0f} days' if seconds > 0 else 'has ended'}: "
        "replace it (docs/how-to/tls.md)"
        for host, seconds in seconds_left.items()
        if seconds <= _CERTIFICATE_WARNING_SECONDS
    ]


def find_host_warnings(front_end: MonitoringReport) -> list[str]:
    """Return a warning for each other host that is connected, but serves no clients."""
    idle = [
        sample.labels[0]
        for sample in front_end.samples
        if sample.metric == metrics.HOST_READY_METRIC.name and not sample.value
    ]
    return [f"{host} serves no clients: {format_remote_command('status')} there says why" for host in idle]


def find_identity_store_warnings(authentication: MonitoringReport) -> list[str]:
    """Return a warning for each of these problems with the identity store.

    - It was rolled back.
    - Users, sessions and buckets are still encrypted with one shared key instead of separate keys.
    """
    values = {sample.metric: sample.value for sample in authentication.samples}
    warnings = []
    if values.get(metrics.IDENTITY_STORE_ROLLBACKS_METRIC.name):
        warnings.append(
            "the database had older users and access keys than this host, which stored the newest again: was it "
            "restored? See docs/how-to/users-and-roles.md"
        )
    if values.get(metrics.IDENTITY_STORE_UPGRADED_METRIC.name) == 0:
        warnings.append(
            "one key encrypts users, sessions and buckets, and never ends. Once no upgrade is unfinished, run "
            f"{format_command('principal', 'replace-keys')}"
        )
    return warnings


def find_identity_key_warnings(authentication: MonitoringReport) -> list[str]:
    """Return a warning if no host has the key to decrypt the newest version of the identity store."""
    if metrics.IDENTITY_STORE_KEY_MISSING_METRIC.sample(1) not in authentication.samples:
        return []
    what = "the database has newer users under a key that no host gives, so they cannot be changed"
    step = "If a removed host may still write there, change that password. Then see docs/how-to/users-and-roles.md"
    return [f"{what}. {step}"]


def find_upgrade_warnings(levels: FormatLevelStatus | None) -> list[str]:
    """Return a reminder if an upgrade is unfinished."""
    if levels is None or levels.level >= max(levels.newest, MAX_SUPPORTED_FORMAT_LEVEL):
        return []
    return [f"an upgrade is not finished: see {format_command('upgrade', 'status')}"]


def find_host_name_warnings(identity: MonitoringReport | None, isolation: str) -> list[str]:
    """Return a warning if the identity service of a production host accepts requests signed for any host name."""
    if (
        identity is None
        or isolation != SEPARATE_USERS_ISOLATION
        or metrics.IDENTITY_SERVICE_HOSTNAMES_METRIC.sample(0) not in identity.samples
    ):
        return []
    risk = "the identity service accepts requests signed for any host, so a front end could forward them"
    return [f"{risk}. Set names in identity.toml: see docs/how-to/identity-service.md"]
