"""Collects what ``keystead status`` needs from the services, the database and the files of a host."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import chdir, suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin.backup.common import stored_objects
from keystead.admin.backup.common.advice import suggest_proved_backup
from keystead.admin.backup.restore.start_advice import has_waiting_restore
from keystead.admin.backup.status import (
    automatic_status,
    continuous_status,
    coverage,
    full_status,
    lasting_copies,
    read_back,
)
from keystead.admin.backup.status.full_status import BackupReport
from keystead.admin.common.clone_checks import find_machine_warning
from keystead.admin.common.differing_hosts import compare_with_hosts
from keystead.admin.common.finding import Finding
from keystead.admin.common.monitoring import find_monitoring_address, query_first_process
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.host_removal import read_host_history
from keystead.admin.domain.rotation_schedule import ScheduleReport, read_schedule
from keystead.admin.kmip import status as kmip_status
from keystead.admin.repository.clock import ClockReport, read_clock_report
from keystead.admin.repository.endings import read_endings
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.admin.status import journal_reach, next_steps, readiness, replication, service_checks
from keystead.admin.status.domain_history import measure_directory
from keystead.admin.status.erasures import ErasuresReport, check_erasures
from keystead.admin.status.report import HostReport
from keystead.admin.status.service_states import ServiceState, collect_states
from keystead.admin.status.volumes import ARCHIVE_VOLUME_NAME, VolumeReport, list_volumes
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_target_report
from keystead.backup.state.drill_facts import DrillFacts, read_drill_facts
from keystead.backup.state.full_files import TargetReport
from keystead.backup.state.rollback_advice import advise_on_forgotten_users
from keystead.core import emergency_mode, metrics
from keystead.core.backup.stream_reports import StreamReport
from keystead.core.backup.ways_back import has_dependable_way
from keystead.core.common_metrics import AUDIT_TRAIL_BREAKS_METRIC, Sample
from keystead.core.domain.backup_secrets import collect_recovery_member_ids
from keystead.core.domain.history_size import HistorySize
from keystead.core.domain.hosts import group_services_by_host
from keystead.core.domain.state import DomainState
from keystead.core.failures import FailureCode
from keystead.core.identities.newer_users import read_notice_record
from keystead.core.keys.endings import Endings
from keystead.core.protocols.coordination import DomainStatus, FormatLevelStatus, RotationStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.host import builtin_database, data_directory, service_names
from keystead.host.advice import get_layout
from keystead.host.config.applied import read_declarations
from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from keystead.host.endpoint import (
    SEPARATE_USERS_ISOLATION,
    SHARED_USER_ISOLATION,
    Endpoint,
    fetch_component_health,
    read_endpoint_file,
)
from keystead.host.layout import LayoutName
from keystead.host.system import HostClock, HostDisk
from keystead.host.volume_monitor import VolumeMonitor
from keystead.identifiers import KeyId
from keystead.output.formatting import format_command, format_time
from keystead.persistence import emergency_switch
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import SELECT_VERSION_DATES
from keystead.persistence.engines.engine import is_postgresql_url, open_database_context
from keystead.persistence.engines.replication import read_replication_state
from keystead.persistence.history import lost_changes, rolled_back_keys
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.kmip_index import PendingObject, list_objects_pending_deletion
from keystead.persistence.keys.rewrapping import list_domain_keys_used_by_metadata
from keystead.persistence.stores.stream_reports import read_stream_reports
from keystead.primitives import presence
from keystead.transport.clients.coordinator_client import fetch_format_levels, fetch_rotation_status, fetch_status
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import (
    UnixNetwork,
    is_listening,
    list_worker_addresses,
    make_worker_address,
)

_QUERIED_SERVICES: Final = (
    service_names.FRONT_END_SERVICE,
    service_names.AUTHENTICATION_SERVICE,
    service_names.COORDINATOR_SERVICE,
    service_names.HOST_LINK_SERVICE,
    service_names.DATABASE_AGENT_SERVICE,
    service_names.KMIP_SERVICE,
    service_names.STORAGE_SERVICE,
    service_names.IDENTITY_SERVICE,
    service_names.AUDIT_ARCHIVER_SERVICE,
    service_names.EVENT_READER_SERVICE,
    service_names.KEY_STORE_SERVICE,
    service_names.JWKS_FETCHER_SERVICE,
    service_names.METRICS_SERVICE,
)
_COORDINATOR_ADDRESS: Final = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
_ARCHIVER_POLL_SECONDS: Final = 0.25
_MAX_ARCHIVER_POLLS: Final = 20


class ServiceFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What the services say about themselves. None stands for a process that gave no answer."""

    components: Mapping[str, bool] = {}
    """The front end's health check; empty if it did not respond."""
    identity_components: Mapping[str, bool] = {}
    processes: Mapping[str, Mapping[str, MonitoringReport | None]] = {}
    """The monitoring reports by service, and then by process."""
    hosts: list[HostReport] = []
    domain: DomainStatus | None = None
    rotation: RotationStatus | None = None
    format_levels: FormatLevelStatus | None = None
    slow: set[str] = set()
    """As for ``next_steps.find_problems``."""
    process_ids: Mapping[str, int | None] = {}
    """Of this host's modules, by service name, if one is slow."""
    states: list[ServiceState] = []
    serving_pods: list[str] | None = None
    """The module and authentication pods that work, and that a front end reaches; None outside Kubernetes."""
    unarchived_files: Mapping[str, int] = {}
    """The number of audit files that each lagging archive or log collector lacks."""
    broken_trails: Mapping[str, str] = {}
    """For each service or pod whose audit trail has an unacknowledged break, the command that verifies the trail."""
    volumes: list[VolumeReport] = []

    @property
    def is_serving(self) -> bool:
        """Whether the front end can use keys, which it can for a while without a database primary."""
        is_ready = bool(self.components) and all(works for name, works in self.components.items() if name != "primary")
        return is_ready and not self.do_all_modules_refuse

    @property
    def do_all_modules_refuse(self) -> bool:
        """Whether no module can write its audit trail. The front end notices that only at the next request."""
        codes = [report.list_problem_codes() for report in self.module_reports.values()]
        refusing = sum(FailureCode.TRAIL_UNWRITABLE in found for found in codes)
        modules = () if self.domain is None else self.domain.modules
        reachable = sum(module.reachable for module in modules)  # includes those of other hosts
        return refusing >= max(len(codes), reachable, 1)

    @property
    def silent(self) -> list[str]:
        """The services that should run, and of which a process sent no report."""
        return [state.service for state in self.states if state.is_missing or state.hanging]

    @property
    def disconnected_hosts(self) -> list[str]:
        """The names of the other hosts that this one does not reach."""
        return [host.name for host in self.hosts if not host.connected]

    @property
    def module_reports(self) -> dict[str, MonitoringReport]:
        """The reports of this host's security modules, by service."""
        modules = (service for service in self.processes if service.startswith("module-"))
        return {module: report for module in modules if (report := self.get_report(module))}

    def get_report(self, service: str) -> MonitoringReport | None:
        """Return the report of a service's first process."""
        return self.processes.get(service, {}).get(service)

    def list_reports(self, service: str) -> list[MonitoringReport]:
        """Return the reports of all processes of a service that have answered."""
        return [report for report in self.processes.get(service, {}).values() if report is not None]


class DatabaseFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What the database contains, or else the error of reading it."""

    error: RepositoryError | None = None
    keys: int | None = None
    key_problems: list[Finding] = []
    rolled_back_keys: list[KeyId] = []
    journal: journal_reach.JournalReport | None = None
    last_backup: BackupReport | None = None
    version_dates: Mapping[int, int] = {}
    drills: DrillFacts | None = None
    jobs: lasting_copies.Jobs = lasting_copies.Jobs()
    stream_reports: list[StreamReport] | None = None
    kmip_deletions: list[PendingObject] = []
    replication_findings: list[Finding] = []


class BackupFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The findings of ``admin.backup.status`` about the backups that this host takes by itself."""

    continuous: continuous_status.ContinuousBackupReport | None = None
    automatic: automatic_status.AutomaticBackupReport | None = None
    listing: TargetReport | None = None
    """None unless it is up to date."""
    problems: list[Finding] = []
    warnings: list[Finding] = []
    restore_warnings: list[Finding] = []
    uncovered: list[str] = []
    next_step: str = ""
    """How to get a backup that is encrypted and tested."""


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """All that is known about one region of a host."""

    data: Path
    """The data directory as the operator has named it."""
    now: int
    endpoint: Endpoint
    services: ServiceFacts
    database: DatabaseFacts
    backups: BackupFacts
    repository: str = ""
    domain_state: DomainState | None = None
    history_size: HistorySize | None = None
    domain_error: OperatorError | None = None
    recovery_members: list[str] = []
    """The names of the members on a medium, even if active. They are looked up only if a module cannot be reached."""
    disconnected_services: list[str] = []
    """The names of the modules and other services on hosts that are not connected."""
    further_regions: list[str] = []
    main_data: Path | None = None
    """The directory of the first region, if this is a further one."""
    module_count: int = 0
    emergency_mode_until: str = ""
    has_units: bool = False
    unit_findings: list[Finding] = []
    missing_kmip_warnings: list[Finding] = []
    differing_hosts: Mapping[str, list[str]] = {}
    recovery_key_warnings: list[Finding] = []
    full_object_store: Path | None = None
    is_growing: bool = False
    has_waiting_restore: bool = False
    forgotten_users_step: str = ""
    """What to do if the host has gone back in time, and authenticates nobody; otherwise empty."""
    copy_reason: str = ""
    """Why the data is a copy; empty for the original."""
    waiting_for_take_over: list[str] = []
    machine_warning: Finding | None = None
    missing: list[Finding] = []
    declared_disk_encryption: str = ""
    erasures: ErasuresReport | None = None
    clock: ClockReport | None = None
    schedule: ScheduleReport | None = None
    ending_keys: dict[str, Endings] = {}


async def collect_facts(data: Path, endpoint: Endpoint | None = None, pods: ServiceFacts | None = None) -> HostFacts:
    """Examine a data directory and its services; raises OperatorError if Keystead has never been started there.

    On Kubernetes, the caller supplies the endpoint, and what the services in the pods have said.
    """
    endpoint = endpoint or read_endpoint_file(data)
    verify_command = format_command("audit", "verify", data=data)
    is_production = endpoint.isolation == SEPARATE_USERS_ISOLATION
    recovery_key_warnings = list(coverage.find_recovery_key_warnings(data, is_production=is_production))
    main_data = data_directory.find_shared_services_directory(data)
    with chdir(data):  # the addresses of sockets are relative
        directory = Path.cwd()
        services = await (_query_services(endpoint, verify_command) if pods is None else _add_coordinator(pods))
        is_running = services.components or services.domain
        unit_findings = await service_checks.check_systemd_services() if is_running else []
        repository = data_directory.locate_repository(Path())
        state, domain_error = _read_domain_state()
        clock = None
        try:
            database = await _read_database(repository, data)
            if services.domain is not None:
                clock = await read_clock_report(repository, endpoint.region)
        except RepositoryError as error:
            database = DatabaseFacts(error=error)
        backups = await _read_backups(directory, endpoint, services, database)
        lacks_own_backups = is_left_out_of_backups(
            services, database, backups, has_units=service_checks.is_systemd_host()
        )
        has_proved_backup = not lacks_own_backups and _has_proved_backup(backups.automatic, database)
        return HostFacts(
            data=data,
            now=HostClock().now(),
            endpoint=endpoint,
            services=services,
            database=database,
            backups=backups,
            repository=repository,
            domain_state=state,
            history_size=None if state is None else measure_directory(data_directory.DOMAIN_DIRECTORY, state),
            domain_error=domain_error,
            recovery_members=[] if state is None else _list_recovery_members(services.domain),
            disconnected_services=[] if state is None else _list_disconnected_services(services.disconnected_hosts),
            further_regions=list(data_directory.DataDirectory(directory).list_additional_regions()),
            main_data=None if main_data == data else main_data,
            module_count=len(service_names.read_module_list(directory)),
            emergency_mode_until=_read_emergency_mode_expiry(repository),
            has_units=service_checks.is_systemd_host(),
            forgotten_users_step=find_step_for_forgotten_users(directory, services),
            unit_findings=unit_findings,
            missing_kmip_warnings=kmip_status.find_missing_service_warnings(
                services.get_report(service_names.AUTHENTICATION_SERVICE),
                services.get_report(service_names.KMIP_SERVICE),
                directory,
                has_other_hosts=bool(services.hosts),
            ),
            differing_hosts=await compare_with_hosts(
                directory, [host.name for host in services.hosts if host.connected]
            ),
            recovery_key_warnings=recovery_key_warnings,
            is_growing=presence.exists(directory / data_directory.GROWTH_DIRECTORY),
            has_waiting_restore=has_waiting_restore(directory),
            copy_reason=copy_mark.describe_copy(directory),
            waiting_for_take_over=list(copy_mark.list_waiting_work(directory)),
            machine_warning=find_machine_warning(directory),
            full_object_store=_find_full_object_store(directory),
            missing=list(readiness.find_missing_items(directory, endpoint, has_proved_backup=has_proved_backup)),
            declared_disk_encryption=read_declarations(directory).disk_encryption,
            clock=clock,
            schedule=None if services.domain is None else await read_schedule(),
            ending_keys=await _read_ending_keys() if services.domain is not None and database.error is None else {},
            erasures=await check_erasures(repository) if services.is_serving and database.error is None else None,
        )


async def _read_ending_keys() -> dict[str, Endings]:
    found = {}
    for directory, installation in data_directory.read_region_installations(Path.cwd()).items():
        with suppress(RepositoryError):  # the check of that region reports it
            found[installation.region] = await read_endings(data_directory.locate_repository(directory))
    return found


async def _add_coordinator(services: ServiceFacts) -> ServiceFacts:
    domain = await query_coordinator(fetch_status)
    rotation = None if domain is None else await query_coordinator(fetch_rotation_status)
    levels = await query_coordinator(fetch_format_levels)
    return msgspec.structs.replace(services, domain=domain, rotation=rotation, format_levels=levels)


async def _query_services(endpoint: Endpoint, verify_command: str) -> ServiceFacts:
    modules = service_names.read_module_list(Path())
    queried = [*_QUERIED_SERVICES, *modules, *map(service_names.format_device_service_name, modules)]
    sockets = [_COORDINATOR_ADDRESS, *map(find_monitoring_address, queried)]
    if endpoint.isolation == SHARED_USER_ISOLATION and not any(map(is_listening, sockets)):
        # This installation is stopped, so whatever answers on its port is another one.
        return ServiceFacts(volumes=await _query_volumes({}))
    components = await _query_components(endpoint, endpoint.url, service_names.FRONT_END_SERVICE)
    reports = await asyncio.gather(*map(_query_processes, queried))
    processes = dict(zip(queried, reports, strict=True))
    states = collect_states(processes, HostClock().now())
    first = {service: processes[service][service] for service in processes}
    connected = read_values(first[service_names.HOST_LINK_SERVICE], metrics.HOST_CONNECTED_METRIC.name)
    hosts = [HostReport(name, bool(value)) for name, value in connected.items()]
    url = urlsplit(endpoint.url)
    services = await _add_coordinator(ServiceFacts())
    slow = _find_slow_processes(services.domain, hosts, endpoint.host or url.hostname or "", url.port or 0)
    return msgspec.structs.replace(
        services,
        components=components,
        identity_components=await _query_components(endpoint, endpoint.identity, service_names.IDENTITY_SERVICE),
        processes=processes,
        hosts=hosts,
        slow=slow,
        process_ids=service_checks.find_module_processes() if slow else {},
        states=states,
        volumes=await _query_volumes(first),
        broken_trails={name: verify_command for name in first if list_broken_trails(first[name])},
        unarchived_files=await _count_unarchived_files(first[service_names.AUDIT_ARCHIVER_SERVICE]),
    )


async def _query_volumes(reports: Mapping[str, MonitoringReport | None]) -> list[VolumeReport]:
    """Return the volumes of the whole host, given the reports of the working directory's region."""
    here = Path.cwd()
    main = data_directory.find_shared_services_directory(here)
    # This reading needs no service, and none may be able to start on a full disk.
    samples: dict[str, Iterable[Sample]] = {str(main): VolumeMonitor(main, HostClock()).collect_samples()}
    further = data_directory.DataDirectory(main).list_additional_regions()
    for directory in (main, *(main / data_directory.REGIONS_DIRECTORY / region for region in further)):
        with chdir(directory):
            names = (*service_names.read_module_list(Path()), *_QUERIED_SERVICES)
            found = reports if directory == here else {name: await query_first_process(name) for name in names}
        for name, report in found.items():
            label = ARCHIVE_VOLUME_NAME if name == service_names.AUDIT_ARCHIVER_SERVICE else str(directory / name)
            if report is not None:
                samples[label] = report.samples
    return list_volumes(samples)


async def _query_components(endpoint: Endpoint, service_url: str, service: str) -> Mapping[str, bool]:
    if not service_url:
        return {}
    url = urlsplit(service_url)
    host = endpoint.host or url.hostname or ""
    if components := await fetch_component_health(host, url.port or 0, tls=url.scheme == "https"):
        return components
    # The container of the operator's commands has no network, but shares the services' sockets.
    if get_layout().name is LayoutName.COMPOSE and (report := await query_first_process(service)):
        return {"ready": not report.problem} | {code.value: False for code in report.list_problem_codes()}
    return {}


async def _query_processes(service: str) -> dict[str, MonitoringReport | None]:
    addresses = list_worker_addresses(find_monitoring_address(service))
    named = {make_worker_address(service, number): address for number, address in enumerate(addresses, 1)}
    return await read_reports_from_processes(UnixNetwork(), named)


def read_values(report: MonitoringReport | None, metric: str) -> dict[str, int]:
    """Return the values of a metric by its first label."""
    samples = () if report is None else report.samples
    return {sample.labels[0]: int(sample.value) for sample in samples if sample.metric == metric}


def list_broken_trails(report: MonitoringReport | None) -> list[str]:
    """Return the names of a process's audit trail directories that have an unacknowledged break."""
    return [name for name, count in read_values(report, AUDIT_TRAIL_BREAKS_METRIC.name).items() if count]


async def _count_unarchived_files(archiver: MonitoringReport | None) -> dict[str, int]:
    """Return the destinations that do not catch up within a few seconds.

    One reading cannot tell: a single missing file may be on its way, or may be all that a quiet host wrote in a week.
    """
    metric = metrics.UNARCHIVED_AUDIT_FILES_METRIC.name
    lagging = {name: count for name, count in read_values(archiver, metric).items() if count}
    for _ in range(_MAX_ARCHIVER_POLLS):
        if not lagging or archiver is None:
            break
        await asyncio.sleep(_ARCHIVER_POLL_SECONDS)
        archiver = await query_first_process(service_names.AUDIT_ARCHIVER_SERVICE)
        counts = lagging | read_values(archiver, metric)
        lagging = {name: counts[name] for name in lagging if counts[name]}
    return lagging


async def query_coordinator[T](fetch: Callable[[UnixNetwork, str], Awaitable[T]]) -> T | None:
    """Ask the coordinator of the working directory; None if it does not answer, or is too old to."""
    try:
        return await fetch(UnixNetwork(), _COORDINATOR_ADDRESS)
    except PeerUnavailable, Refusal:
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


def find_step_for_forgotten_users(data: Path, services: ServiceFacts) -> str:
    """Return what to do if the host has gone back in time, and authenticates nobody; otherwise an empty string.

    A stopped service has left a record, and a running one also tells users who may not read that.
    """
    main = data_directory.find_shared_services_directory(data)
    reports = services.list_reports(service_names.AUTHENTICATION_SERVICE)
    is_missing = any(FailureCode.USERS_FORGOTTEN in report.list_problem_codes() for report in reports)
    with suppress(OSError):
        is_missing = is_missing or read_notice_record(HostDisk(main / service_names.AUTHENTICATION_SERVICE)).is_missing
    return advise_on_forgotten_users(main) if is_missing else ""


def _read_domain_state() -> tuple[DomainState | None, OperatorError | None]:
    try:
        return read_domain(DomainDocumentLocation(data=Path())).state, None
    except OperatorError as error:
        return None, error


def _list_recovery_members(status: DomainStatus | None) -> list[str]:
    if status is None or all(module.reachable for module in status.modules):
        return []
    domain = read_domain(DomainDocumentLocation(data=Path()))
    once_offline = collect_recovery_member_ids(token.state for _, token in domain.iter_verified_tokens())
    running = {module.module for module in status.modules if module.reachable}
    return [member.name for member in domain.state.members if member.id in once_offline - running]


def _list_disconnected_services(disconnected: list[str]) -> list[str]:
    """Ask the domain's history, because the modules of a host that has grown are not named after it."""
    if not disconnected:
        return []
    domain = read_domain(DomainDocumentLocation(data=Path()))
    by_host = group_services_by_host(domain.state, read_host_history(domain))
    return [service.name for host in disconnected for service in by_host.get(host, ())]


async def _read_database(repository: str, data: Path) -> DatabaseFacts:
    async with open_database_context(repository) as database:
        key_problems = list(await check_for_lost_changes(database, data))
        last_backup = None
        used = await list_domain_keys_used_by_metadata(database)
        state, _ = _read_domain_state()  # after the keys, so that it has a domain key that was just added
        dates = {version: date for version, date in await database.fetch(SELECT_VERSION_DATES)}  # noqa: C416 - rows are not typed as pairs
        drills, jobs = None, lasting_copies.Jobs()
        with suppress(RepositoryError):  # an older schema lacks the table
            drills = await read_drill_facts(Path.cwd(), database)
            jobs = await lasting_copies.read_jobs(database)
        if state is not None:
            key_problems += next_steps.find_unreadable_keys(used, state)
            last_backup = await full_status.read_backup_report(database, state, dates, drills)
        kmip_deletions: list[PendingObject] = []
        with suppress(RepositoryError):  # must not hide the problems of the keys
            kmip_deletions += await list_objects_pending_deletion(database)
        return DatabaseFacts(
            keys=await SqlKeyReader(database).count_keys(),
            key_problems=key_problems,
            rolled_back_keys=await _list_rolled_back_keys(database),
            journal=await journal_reach.read_journal_reach(database, HostClock().now()),
            last_backup=last_backup,
            version_dates=dates,
            drills=drills,
            jobs=jobs,
            stream_reports=await read_stream_reports(database),
            kmip_deletions=kmip_deletions,
            replication_findings=await _check_replication(repository, database),
        )


async def _check_replication(repository: str, database: Database) -> list[Finding]:
    if not is_postgresql_url(repository) or builtin_database.is_builtin_url(repository):
        return []  # the agents of the built-in cluster choose its standbys, and report on them
    try:
        return list(replication.find_replication_risks(await read_replication_state(database)))
    except RepositoryError as error:
        step = "see PostgreSQL's log for the query that failed, and allow it for Keystead's database user"
        return [replication.describe_unchecked_standbys(str(error), step)]


async def _list_rolled_back_keys(database: Database) -> list[KeyId]:
    """Return the single keys that are blocked; none if the whole database has lost changes too."""
    keys = await rolled_back_keys.list_keys(database)
    return keys if keys and await lost_changes.summarize_losses(database) is None else []


def _read_emergency_mode_expiry(repository: str) -> str:
    """Return when this host's emergency mode expires; empty if it is off."""
    is_builtin = builtin_database.is_builtin_url(repository)
    expires = emergency_switch.read_expiry(builtin_database.PUBLIC_DIRECTORY) if is_builtin else None
    return format_time(expires) if expires and emergency_mode.is_in_force(expires, HostClock().now()) else ""


async def _read_backups(
    directory: Path, endpoint: Endpoint, services: ServiceFacts, database: DatabaseFacts
) -> BackupFacts:
    continuous = continuous_status.summarize_continuous_backup(services.get_report(service_names.COORDINATOR_SERVICE))
    asked = HostClock().now()
    is_compared = await read_back.refresh_comparison(directory, continuous)
    listing = read_target_report(directory) if is_compared else None
    automatic, problems, warnings = automatic_status.check_automatic_backups(
        directory, continuous, database.version_dates, database.drills
    )
    if automatic is not None:
        automatic = automatic_status.limit_to_reading(automatic, listing, asked)
    next_step = suggest_proved_backup(directory)
    regions = await _read_backups_of_further_regions()
    if automatic is not None and database.drills is not None:
        warnings += coverage.find_object_store_warnings(directory, database.drills.log, HostClock().now())
    warnings += lasting_copies.find_lasting_copies(directory, database.jobs)
    if endpoint.storage:
        warnings += stored_objects.find_outdated_copies(directory, HostClock().now())
    return BackupFacts(
        continuous=continuous,
        automatic=automatic,
        listing=listing,
        problems=[
            *continuous_status.find_continuous_backup_problems(continuous, directory, next_step),
            *problems,
            *stored_objects.find_target_problems(directory),
            *coverage.find_region_problems(directory, regions, has_automatic_backups=automatic is not None),
            *(coverage.find_key_store_problems(directory) if continuous else ()),
        ],
        warnings=warnings,
        restore_warnings=continuous_status.find_continuous_backup_warnings(directory),
        uncovered=coverage.list_uncovered(directory, endpoint, automatic, regions),
        next_step=next_step,
    )


async def _read_backups_of_further_regions() -> dict[str, automatic_status.AutomaticBackupReport | None]:
    reports = {}
    for region in data_directory.DataDirectory(Path()).list_additional_regions():
        with chdir(data_directory.REGIONS_DIRECTORY / region):  # the addresses of sockets are relative
            continuous = await continuous_status.read_continuous_backup_status()
            reports[region], _, _ = automatic_status.check_automatic_backups(Path.cwd(), continuous)
    return reports


def is_left_out_of_backups(
    services: ServiceFacts, database: DatabaseFacts, backups: BackupFacts, *, has_units: bool
) -> bool:
    """Whether the last encrypted backup is that of another host, and so says nothing about changes on this one."""
    if backups.automatic is not None or backups.continuous is not None:
        return False
    if database.last_backup is None or not database.last_backup.encrypted:
        return False
    # Pods have no backups of their own, because one backup covers all of them.
    return has_units and bool(services.hosts or backups.restore_warnings)


def _has_proved_backup(automatic: automatic_status.AutomaticBackupReport | None, database: DatabaseFacts) -> bool:
    """Whether a backup has passed its test. One that needs a recovery member or an HSM can only be checked."""
    if automatic is not None:
        return automatic.passed_test  # backups that fail or lag are problems of their own
    if database.error is not None:
        return True  # nothing is known to be missing, and the database's failure is reported
    last = database.last_backup
    return last is not None and last.encrypted and has_dependable_way(last.ways_back)


def _find_full_object_store(directory: Path) -> Path | None:
    store = directory / OBJECT_STORE_DIRECTORY
    if not presence.is_dir(store):
        return None
    from keystead.host.object_store import get_free_capacity  # noqa: PLC0415 - slow to import, and often not needed

    return None if get_free_capacity(store) > 0 else store
