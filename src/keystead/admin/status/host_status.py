"""``keystead status``: shows whether keys can be used, the modules, the domain version and the number of keys."""

import asyncio
import os
from collections.abc import Mapping
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin.backup.advice import format_backup_command
from keystead.admin.backup.status import automatic_status, continuous_status, coverage, full_status
from keystead.admin.backup.status.full_status import BackupReport
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.kmip import status as kmip_status
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.admin.status import database_servers, journal_reach, next_steps, readiness, service_checks
from keystead.admin.status.database_servers import ServerReport
from keystead.admin.status.erasures import ErasuresReport, check_erasures, describe_erasures
from keystead.admin.status.next_steps import Problem
from keystead.core import emergency_mode, metrics
from keystead.core.clocks import MAX_HOST_SKEW_MS
from keystead.core.domain.change_preview import list_state_warnings
from keystead.core.domain_key_rotation.unreadable_keys import report_unreadable_keys
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.identities.fetch_report import list_issuer_key_download_failures
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus, RotationStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.host import builtin_database, data_directory, manual, service_names, terminal
from keystead.host.advice import complete_commands, format_remote_command
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.endpoint import (
    DOMAIN_MEMBERSHIP_HEALTH_COMPONENT,
    SEPARATE_USERS_ISOLATION,
    Endpoint,
    fetch_component_health,
    format_hint_to_add_identity_service,
    read_endpoint_file,
)
from keystead.host.setup_record import read_setup_record
from keystead.host.system import HostClock
from keystead.identifiers import KeyId
from keystead.output.formatting import create_console, create_table, format_command, format_time
from keystead.persistence import emergency_switch, lost_changes, rolled_back_keys
from keystead.persistence.database import Database
from keystead.persistence.engine import format_display_name, is_postgresql_url, open_database_context
from keystead.persistence.key_reader import SqlKeyReader
from keystead.persistence.kmip_index import list_objects_pending_deletion
from keystead.persistence.rewrapping import list_domain_keys_used_by_metadata
from keystead.transport.clients.coordinator_client import fetch_format_levels, fetch_rotation_status, fetch_status
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork, list_worker_addresses, make_worker_address, parse_socket_path

_UNKNOWN_VALUE_TEXT: Final = "unknown"
_SECONDS_PER_DAY: Final = 86_400
_CERTIFICATE_WARNING_SECONDS: Final = 14 * _SECONDS_PER_DAY
"""Warn this long before a certificate expires, as the Prometheus rules do."""


class DomainReport(msgspec.Struct, frozen=True):
    """The domain in the JSON output."""

    id: str
    version: int
    installing: int | None
    stage: str


class ModuleReport(msgspec.Struct, frozen=True):
    """A module in the JSON output."""

    name: str
    id: str
    state: str
    version: int | None
    trouble: str


class HostReport(msgspec.Struct, frozen=True):
    """Another host of the domain in the JSON output."""

    name: str
    connected: bool


class StatusReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead status``."""

    healthy: bool
    endpoint: str
    region: str
    further_regions: list[str]
    """The other regions. Each has its own status, in its own directory."""
    isolation: str
    domain: DomainReport | None
    modules: list[ModuleReport]
    keys: int | None
    problems: list[Problem]
    warnings: list[str]
    """Risks that do not yet prevent the use of keys, such as clock skew or an unfinished upgrade.

    They include a rolled-back identity store and a failing identity service.
    """
    identity: str = ""
    """URL of the identity service; empty if there is none."""
    hosts: list[HostReport] = []
    database: str = ""
    """The PostgreSQL database; empty for this host's SQLite file."""
    backup: BackupReport | None = None
    database_servers: list[ServerReport] = []
    """The servers of the built-in PostgreSQL cluster, if the hosts use it."""
    continuous_backup: continuous_status.ContinuousBackupReport | None = None
    """None if this host has no continuous backup, or if its coordinator does not respond."""
    automatic_backup: automatic_status.AutomaticBackupReport | None = None
    """None if this host takes no backups by itself, or if this user may not read their state."""
    emergency_mode_until: str = ""
    """When this host's emergency mode expires; empty if it is off."""
    missing: list[readiness.MissingItem] = []
    """What a production host still lacks."""
    declared_disk_encryption: str = ""
    """The encryption that the operator has declared, and that the host cannot see."""
    journal: journal_reach.JournalReport | None = None
    """None if no change has been recorded, or if the database does not respond."""
    usable_except: list[str] = []
    """The IDs of the rolled-back keys, if they are the only reason why ``healthy`` is false."""
    not_backed_up: list[str] = []
    """What a restore from this host's backups would not bring back."""
    erasures: ErasuresReport | None = None
    """None while keys cannot be used."""


def show_status(data: Path, *, as_json: bool) -> int:
    """Print the status of the installation in a data directory; return DONE if keys are usable, else UNREACHABLE.

    Raises OperatorError if Keystead has never been started there.
    """
    report = _complete_advice(asyncio.run(_collect_status(data)))
    if as_json:
        terminal.print_json(report)
    else:
        _print_status(report, data)
    return terminal.ExitStatus.DONE if report.healthy else terminal.ExitStatus.UNREACHABLE


def _complete_advice(report: StatusReport) -> StatusReport:
    """Complete the commands in the messages that problems and warnings quote from the services."""
    problems = [Problem(complete_commands(found.what), complete_commands(found.next_step)) for found in report.problems]
    return msgspec.structs.replace(report, problems=problems, warnings=list(map(complete_commands, report.warnings)))


async def _collect_status(data: Path) -> StatusReport:
    endpoint = read_endpoint_file(data)
    backup_command = format_backup_command(data)
    recovery_key_warnings = coverage.find_recovery_key_warnings(data)
    os.chdir(data)
    url = urlsplit(endpoint.url)
    domain, hosts = await _query_domain_status(), await _query_other_hosts()
    repository = data_directory.locate_repository(Path())
    components = await fetch_component_health(
        endpoint.host or url.hostname or "", url.port or 0, tls=url.scheme == "https"
    )
    emergency_mode_until = _read_emergency_mode_expiry(repository)
    if emergency_mode_until:  # the missing primary is reported with the mode
        components = {name: works for name, works in components.items() if name != "primary"}
    servers, server_problems = await _query_database_servers(repository, emergency_mode_until)
    try:
        keys, key_problems, backup, backup_warnings = await _read_key_status(data, backup_command)
        async with open_database_context(repository) as database:
            journal = await journal_reach.read_journal_reach(database, HostClock().now())
            blocked = await _list_rolled_back_keys(database)
        database_problems = []
    except RepositoryError as error:
        keys, key_problems, backup, backup_warnings = None, [], None, []
        journal, blocked = None, []
        is_unnoticed = (
            is_postgresql_url(repository)
            and components.get("repository")
            and components.get("primary", not emergency_mode_until)
        )
        database_problems = [next_steps.describe_database_problem(error)] if is_unnoticed else []
    disconnected_hosts = [host.name for host in hosts if not host.connected]
    running = _find_slow_processes(domain, hosts, endpoint.host or url.hostname or "", url.port or 0)
    unit_problems, unwatched = await service_checks.check_systemd_services() if components or domain else ([], [])
    continuous_backup = await read_continuous_backup_status()
    automatic, automatic_problems, automatic_warnings = automatic_status.check_automatic_backups(
        Path.cwd(), continuous_backup
    )
    regions = await _read_backups_of_further_regions()
    is_serving = bool(components) and all(works for name, works in components.items() if name != "primary")
    are_others_usable = is_serving and blocked and len(key_problems) == 1
    return StatusReport(
        healthy=is_serving and not key_problems,
        usable_except=list(blocked) if are_others_usable else [],
        endpoint=endpoint.url,
        region=endpoint.region,
        further_regions=list(regions),
        isolation=endpoint.isolation,
        domain=None
        if domain is None
        else DomainReport(domain.domain.hex(), domain.version, domain.in_flight, domain.stage),
        modules=[] if domain is None else [_build_module_report(module, domain) for module in domain.modules],
        keys=keys,
        problems=[
            *unit_problems,
            *next_steps.find_problems(components, domain, data, endpoint.isolation, disconnected_hosts, running),
            *database_problems,
            *server_problems,
            *key_problems,
            *next_steps.find_rotation_problems(None if domain is None else await _query_rotation_status(), data),
            *continuous_status.find_continuous_backup_problems(continuous_backup, Path.cwd(), backup_command),
            *automatic_problems,
            *coverage.find_region_problems(Path.cwd(), regions, has_automatic_backups=automatic is not None),
        ],
        warnings=[
            *_find_domain_warnings(),
            *unwatched,
            *database_servers.list_warnings(servers),
            *(backup_warnings if automatic is None else automatic_warnings),
            *continuous_status.find_continuous_backup_warnings(Path.cwd()),
            *recovery_key_warnings,
            *_find_object_store_warnings(),
            *await _collect_service_warnings(),
            *await _find_missing_kmip_service_warnings(has_other_hosts=bool(hosts)),
            *([] if keys is None else await _find_kmip_deletion_warnings(repository)),
            *await find_upgrade_warnings(),
            *await _find_identity_service_warnings(endpoint, data),
        ],
        identity=endpoint.identity,
        hosts=hosts,
        database=format_display_name(repository) if is_postgresql_url(repository) else "",
        backup=backup,
        database_servers=servers,
        continuous_backup=continuous_backup,
        automatic_backup=automatic,
        missing=readiness.list_missing_items(
            Path.cwd(), endpoint, has_proved_backup=_has_proved_backup(automatic, backup)
        ),
        declared_disk_encryption=read_setup_record(Path()).disk_encryption,
        emergency_mode_until=emergency_mode_until,
        journal=journal,
        not_backed_up=coverage.list_uncovered(Path.cwd(), endpoint, automatic, regions),
        erasures=await check_erasures(repository) if is_serving and keys is not None else None,
    )


def _has_proved_backup(automatic: automatic_status.AutomaticBackupReport | None, last: BackupReport | None) -> bool:
    """Whether a backup has passed its test. One that needs a recovery member or an HSM can only be checked."""
    if automatic is not None:
        return automatic.restorable
    return last is not None and last.encrypted and bool(last.restorable and last.has_root_secrets)


async def _query_domain_status() -> DomainStatus | None:
    try:
        return await fetch_status(UnixNetwork(), service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
    except PeerUnavailable:
        return None


async def _query_rotation_status() -> RotationStatus | None:
    try:
        return await fetch_rotation_status(
            UnixNetwork(), service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
        )
    except (PeerUnavailable, Refusal):
        return None


def _find_slow_processes(domain: DomainStatus | None, hosts: list[HostReport], host: str, port: int) -> set[str]:
    """Return the processes that accept connections but have not responded."""
    if domain is None:
        return (
            {next_steps.FRONT_END_OR_COORDINATOR_SENTINEL} if service_checks.is_keystead_running(host, port) else set()
        )
    if all(module.reachable for module in domain.modules):
        return set()
    return service_checks.find_running_modules(
        [module.name for module in domain.modules], [other.name for other in hosts]
    )


async def _read_key_status(
    data: Path, backup_command: str
) -> tuple[int, list[Problem], BackupReport | None, list[str]]:
    """Return the number of keys, the problems that make keys unusable, the last backup and the warnings about it.

    Raises RepositoryError.
    """
    async with open_database_context(data_directory.locate_repository(Path())) as database:
        count, homes = await SqlKeyReader(database).count_keys(), await list_domain_keys_used_by_metadata(database)
        losses = await check_for_lost_changes(database, data)
        try:
            state = read_domain(DomainDocumentLocation(data=Path())).state
        except OperatorError:  # reported among the warnings
            return count, losses, None, []
        backup, backup_warnings = await full_status.check_last_backup(database, state, backup_command)
    key_problems = [*losses, *(Problem(*description) for description in report_unreadable_keys(homes, state))]
    return count, key_problems, backup, backup_warnings


async def _list_rolled_back_keys(database: Database) -> list[KeyId]:
    """Return the single keys that are blocked; none if the whole database has lost changes too."""
    keys = await rolled_back_keys.list_keys(database)
    return keys if keys and await lost_changes.summarize_losses(database) is None else []


async def _query_other_hosts() -> list[HostReport]:
    """Return the other hosts of the domain, and whether this host is connected to each."""
    reports = await read_reports_from_processes(
        UnixNetwork(), {service_names.HOST_LINK_SERVICE: _find_monitoring_address(service_names.HOST_LINK_SERVICE)}
    )
    report = reports[service_names.HOST_LINK_SERVICE]
    samples = () if report is None else report.samples
    return [
        HostReport(sample.labels[0], bool(sample.value))
        for sample in samples
        if sample.metric == metrics.HOST_CONNECTED_METRIC.name
    ]


def _read_emergency_mode_expiry(repository: str) -> str:
    """Return when this host's emergency mode expires; empty if it is off."""
    is_builtin = builtin_database.is_builtin_url(repository)
    expires = emergency_switch.read_expiry(builtin_database.PUBLIC_DIRECTORY) if is_builtin else None
    return format_time(expires) if expires and emergency_mode.is_in_force(expires, HostClock().now()) else ""


async def _query_database_servers(
    repository: str, emergency_mode_until: str
) -> tuple[list[ServerReport], list[Problem]]:
    """Return the servers of the built-in PostgreSQL cluster and their problems; both empty for any other database."""
    if not builtin_database.is_builtin_url(repository):
        return [], []
    (agent,) = (
        await read_reports_from_processes(
            UnixNetwork(),
            {service_names.DATABASE_AGENT_SERVICE: _find_monitoring_address(service_names.DATABASE_AGENT_SERVICE)},
        )
    ).values()
    return database_servers.list_servers(agent), list(database_servers.find_problems(agent, emergency_mode_until))


async def read_continuous_backup_status() -> continuous_status.ContinuousBackupReport | None:
    """Ask the coordinator of the working directory about its continuous backup."""
    reports = await read_reports_from_processes(
        UnixNetwork(), {service_names.COORDINATOR_SERVICE: _find_monitoring_address(service_names.COORDINATOR_SERVICE)}
    )
    return continuous_status.summarize_continuous_backup(reports[service_names.COORDINATOR_SERVICE])


async def _read_backups_of_further_regions() -> dict[str, automatic_status.AutomaticBackupReport | None]:
    reports = {}
    for region in data_directory.DataDirectory(Path()).list_additional_regions():
        with chdir(data_directory.REGIONS_DIRECTORY / region):  # the addresses of sockets are relative
            continuous = await read_continuous_backup_status()
            reports[region], _, _ = automatic_status.check_automatic_backups(Path.cwd(), continuous)
    return reports


def _find_object_store_warnings() -> list[str]:
    """Return a warning if the embedded object store has no space for new objects."""
    if not OBJECT_STORE_DIRECTORY.is_dir():
        return []
    from keystead.host.object_store import get_free_capacity  # noqa: PLC0415 - slow to import, and often not needed

    if get_free_capacity(OBJECT_STORE_DIRECTORY) > 0:
        return []
    return [f"the disk of {OBJECT_STORE_DIRECTORY.absolute()} is too full for new objects: free space, or enlarge it"]


async def _collect_service_warnings() -> list[str]:
    """Return the warnings that follow from the services' monitoring reports, without duplicates."""
    warnings: list[str] = []
    now = HostClock().now() / 1000
    for service, find_warnings in (
        (service_names.FRONT_END_SERVICE, partial(_find_front_end_warnings, now=now)),
        (service_names.AUTHENTICATION_SERVICE, partial(_find_authentication_warnings, now=now)),
        (service_names.KMIP_SERVICE, partial(_find_kmip_service_warnings, now=now)),
        (service_names.STORAGE_SERVICE, _find_storage_warnings),
    ):
        addresses = list_worker_addresses(_find_monitoring_address(service))
        reports = await read_reports_from_processes(
            UnixNetwork(), {make_worker_address(service, n): address for n, address in enumerate(addresses, 1)}
        )
        for report in filter(None, reports.values()):  # also None if this user may not connect
            warnings += find_warnings(report)
        if any(reports.values()):
            warnings += find_process_warnings(reports)
        if service == service_names.FRONT_END_SERVICE:
            warnings += find_module_count_warnings(len(reports), len(service_names.read_module_list(Path())))
    return list(dict.fromkeys(warnings))


def _find_front_end_warnings(report: MonitoringReport, now: float) -> list[str]:
    return [*find_clock_warnings(report), *find_certificate_warnings(report, now), *find_host_warnings(report)]


def _find_kmip_service_warnings(report: MonitoringReport, now: float) -> list[str]:
    is_failing = report.problem and not service_checks.is_systemd_host()  # with units, it is among the problems
    failures = [f"the KMIP service is not ready: {report.problem}"] if is_failing else []
    return [*failures, *kmip_status.find_service_warnings(report, now)]


async def _find_missing_kmip_service_warnings(*, has_other_hosts: bool) -> list[str]:
    names = (service_names.AUTHENTICATION_SERVICE, service_names.KMIP_SERVICE)
    reports = await read_reports_from_processes(UnixNetwork(), {name: _find_monitoring_address(name) for name in names})
    authentication, kmip = (reports[name] for name in names)
    return kmip_status.find_missing_service_warnings(authentication, kmip, Path(), has_other_hosts=has_other_hosts)


async def _find_kmip_deletion_warnings(repository: str) -> list[str]:
    try:
        async with open_database_context(repository) as database:
            pending = await list_objects_pending_deletion(database)
    except RepositoryError:  # reported among the problems
        return []
    return kmip_status.find_deletion_warnings(pending, HostClock().now() / 1000)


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
        *find_identity_store_warnings(report),
        *kmip_status.find_client_warnings(report, now),
        *kmip_status.find_permission_warnings(report),
        *[f"cannot fetch the keys of the issuer {url}: {cause}" for url, cause in failures.items()],
    ]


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


def _find_monitoring_address(service: str) -> str:
    """Return a service's monitoring address. In production, it is derived from the coordinator socket's symlink."""
    coordinator = parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
    if coordinator.is_symlink():
        return f"unix:{coordinator.readlink().parent.parent / service / 'monitoring'}"
    return service_names.format_monitoring_address(service)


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


def find_certificate_warnings(front_end: MonitoringReport, now: float) -> list[str]:
    """Return a warning for each host whose TLS certificate expires within two weeks."""
    names = {metrics.CERTIFICATE_EXPIRY_METRIC.name: "this host", metrics.HOST_CERTIFICATE_EXPIRY_METRIC.name: "{}"}
    seconds_left = {
        names[sample.metric].format(*sample.labels): sample.value - now
        for sample in front_end.samples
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
    - No host has the key to decrypt its newest version.
    - Users, sessions and buckets are still encrypted with one shared key instead of separate keys.
    """
    values = {sample.metric: sample.value for sample in authentication.samples}
    warnings = []
    if values.get(metrics.IDENTITY_STORE_ROLLBACKS_METRIC.name):
        warnings.append(
            "the database had older users and access keys than this host, which stored the newest again: was it "
            "restored? See docs/how-to/users-and-roles.md"
        )
    if values.get(metrics.IDENTITY_STORE_KEY_MISSING_METRIC.name):
        warnings.append(
            "the database has newer users under a key that no host gives, so they cannot be changed. If a removed host "
            "may still write there, change that password. Then see docs/how-to/users-and-roles.md"
        )
    if values.get(metrics.IDENTITY_STORE_UPGRADED_METRIC.name) == 0:
        warnings.append(
            "one key encrypts users, sessions and buckets, and never ends. Once no upgrade is unfinished, run "
            f"{format_command('principal', 'replace-keys', data=Path.cwd())}"
        )
    return warnings


async def find_upgrade_warnings() -> list[str]:
    """Return a reminder if an upgrade is unfinished. The working directory must be the data directory."""
    try:
        levels = await fetch_format_levels(
            UnixNetwork(), service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
        )
    except (PeerUnavailable, Refusal):
        return []
    return (
        [f"an upgrade is not finished: see {format_command('upgrade', 'status')}"]
        if levels.level < max(levels.newest, MAX_SUPPORTED_FORMAT_LEVEL)
        else []
    )


async def _find_identity_service_warnings(endpoint: Endpoint, data: Path) -> list[str]:
    """Return warnings about the identity service, if the host has one."""
    if not endpoint.identity:
        return []
    url = urlsplit(endpoint.identity)
    components = await fetch_component_health(
        endpoint.host or url.hostname or "", url.port or 0, tls=url.scheme == "https"
    )
    if not components.get(DOMAIN_MEMBERSHIP_HEALTH_COMPONENT, True):
        return [f"the domain does not list the identity service: {format_hint_to_add_identity_service(data)}"]
    failures = [] if components and all(components.values()) else ["the identity service does not work: read its log"]
    reports = await read_reports_from_processes(
        UnixNetwork(), {service_names.IDENTITY_SERVICE: _find_monitoring_address(service_names.IDENTITY_SERVICE)}
    )
    return [*failures, *find_host_name_warnings(reports[service_names.IDENTITY_SERVICE], endpoint.isolation)]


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


def _find_domain_warnings() -> list[str]:
    try:
        return list(list_state_warnings(read_domain(DomainDocumentLocation(data=Path())).state))
    except OperatorError as error:
        return [str(error)]


def _build_module_report(module: ModuleStatus, domain: DomainStatus) -> ModuleReport:
    if not module.reachable:
        state = "unreachable"
    elif module.version is None:
        state = "blank"
    else:
        state = "live" if module.version >= domain.version else "behind"
    return ModuleReport(module.name, module.module.hex(), state, module.version, module.trouble)


def _describe_service(report: StatusReport) -> str:
    usable = "emergency mode: keys can only decrypt and verify" if report.emergency_mode_until else "keys can be used"
    if report.usable_except:
        return f"{usable}, except for {len(report.usable_except)} that a rollback has blocked"
    return usable if report.healthy else "keys cannot be used"


def _print_status(report: StatusReport, data: Path) -> None:
    console = create_console()
    console.print(f"service    {_describe_service(report)}")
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
    _print_keys_and_backups(report)
    if report.domain is None:
        console.print("domain     unknown: the coordinator does not respond")
        _print_advice(report)
        return
    in_progress = f", installing {report.domain.installing} ({report.domain.stage})" if report.domain.installing else ""
    console.print(f"domain     version {report.domain.version}{in_progress}, id {report.domain.id[:16]}")
    troubled = [entry for entry in report.modules if entry.state != "live" or entry.trouble]
    console.print(f"modules    {len(report.modules)}, {len(report.modules) - len(troubled)} of them live")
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


def _print_isolation(isolation: str) -> None:
    console = create_console()
    console.print(f"isolation: {isolation}")
    if isolation != SEPARATE_USERS_ISOLATION:
        console.print("           to move to production: keystead help production")


def _print_keys_and_backups(report: StatusReport) -> None:
    console = create_console()
    console.print(f"keys       {_UNKNOWN_VALUE_TEXT if report.keys is None else report.keys}")
    for line in describe_erasures(report.erasures):
        console.print(line)
    if report.journal is not None:
        console.print(f"journal    {journal_reach.describe_journal_reach(report.journal)}")
    backup = full_status.describe_backup(report.backup, HostClock().now())
    if report.automatic_backup is not None:
        backup = automatic_status.describe_automatic_backups(report.automatic_backup, HostClock().now())
    continuous = continuous_status.describe_continuous_backup(report.continuous_backup)
    console.print(f"backup     {_UNKNOWN_VALUE_TEXT if report.keys is None else backup}{continuous}")
    if report.automatic_backup is not None:
        console.print(f"           {automatic_status.describe_recipients(report.automatic_backup)}")
    if report.backup is not None or report.automatic_backup is not None:
        console.print(f"           not in these backups: {', '.join(report.not_backed_up)}")


def _print_advice(report: StatusReport) -> None:
    console = create_console()
    if report.declared_disk_encryption:
        console.print(f"disks      declared encrypted, not verified: {report.declared_disk_encryption}")
    for problem in report.problems:
        console.print(problem.what, style="yellow")
        console.print(f"  next: {problem.next_step}", style="yellow")
    for warning in report.warnings:
        console.print(warning, style="yellow")
    for item in report.missing:
        console.print(f"missing: {item.what}", style="yellow")
        console.print(f"  to do: {item.next_step}", style="yellow")
    for hint in manual.list_reading_hints(msgspec.json.encode(report).decode()):
        console.print(hint)
