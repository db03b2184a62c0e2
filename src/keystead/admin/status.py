"""``keystead status``: shows whether keys can be used, the modules, the domain version and the number of keys."""

import asyncio
import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.admin import database_servers, next_steps, role_status
from keystead.admin.backup import continuous_status
from keystead.admin.console import ago, command, plain_console, table_of
from keystead.admin.database_servers import ServerReport
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.admin.lost_changes import find_loss_problems
from keystead.admin.next_steps import Problem
from keystead.core import metrics
from keystead.core.clocks import TOLERATED
from keystead.core.domain.change_preview import state_warnings
from keystead.core.domain_key_rotation.closed import closed_keys
from keystead.core.format_level import NEWEST
from keystead.core.protocols.coordination import ModuleStatus, RotationStatus, Status
from keystead.core.protocols.monitoring import Report
from keystead.errors import OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.host import data_directory, own_database, roles, terminal
from keystead.host.endpoint import (
    LISTED,
    SEPARATED,
    Endpoint,
    list_identity,
    principal_command,
    read_endpoint,
    working_parts,
)
from keystead.host.system import HostClock
from keystead.persistence.engine import display_name, is_url, opened
from keystead.persistence.key_reader import SqlKeyReader
from keystead.persistence.rewrapping import homes_of_heads
from keystead.persistence.rotations import last_backup
from keystead.transport.coordinator_client import format_levels, rotation
from keystead.transport.coordinator_client import status as ask_coordinator
from keystead.transport.monitoring import read_reports
from keystead.transport.unix import UnixNetwork, all_numbered, numbered, socket_path

_UNKNOWN: Final = "unknown"
_DAY: Final = 86_400
_SOON: Final = 14 * _DAY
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


class BackupReport(msgspec.Struct, frozen=True):
    """The last backup in the JSON output."""

    taken: int
    """Time of the backup, in milliseconds since the Unix epoch."""
    restorable: bool | None
    """Whether the domain still has the domain keys that the backup needs; None if those are unknown."""


class ServiceStatus(msgspec.Struct, frozen=True):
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


def show_status(data: Path, *, as_json: bool) -> int:
    """Print the status of the installation in a data directory; return DONE if keys are usable, else UNREACHABLE.

    Raises OperatorError if Keystead has never been started there.
    """
    report = asyncio.run(_report(data))
    if as_json:
        terminal.show_json(report)
    else:
        _print(report, data)
    return terminal.Exit.DONE if report.healthy else terminal.Exit.UNREACHABLE


async def _report(data: Path) -> ServiceStatus:
    endpoint = read_endpoint(data)
    os.chdir(data)
    url = urlsplit(endpoint.url)
    domain, hosts = await _domain(), await _hosts()
    repository = data_directory.repository_of(Path())
    parts = await working_parts(endpoint.host or url.hostname or "", url.port or 0, tls=url.scheme == "https")
    servers, of_servers = await _servers(repository)
    try:
        (keys, closed, backup), refused = await _keys(data), []
    except RepositoryError as error:
        keys, closed, backup = None, [], None
        is_unnoticed = is_url(repository) and parts.get("repository") and parts.get("primary", True)
        refused = [next_steps.problem_of_database(error)] if is_unnoticed else []
    away = [one.name for one in hosts if not one.connected]
    running = _find_running(domain, hosts, endpoint.host or url.hostname or "", url.port or 0)
    of_roles, unwatched = await role_status.check_units() if parts or domain else ([], [])
    continuous_backup = await _read_continuous_backup()
    return ServiceStatus(
        healthy=bool(parts) and all(works for name, works in parts.items() if name != "primary") and not closed,
        endpoint=endpoint.url,
        region=endpoint.region,
        further_regions=list(data_directory.DataDirectory(Path()).further_regions()),
        isolation=endpoint.isolation,
        domain=None
        if domain is None
        else DomainReport(domain.domain.hex(), domain.version, domain.in_flight, domain.stage),
        modules=[] if domain is None else [_module(module, domain) for module in domain.modules],
        keys=keys,
        problems=[
            *of_roles,
            *next_steps.problems(parts, domain, data, endpoint.isolation, away, running),
            *refused,
            *of_servers,
            *closed,
            *next_steps.problems_of_rotation(None if domain is None else await _rotation(), data),
            *continuous_status.find_continuous_backup_problems(continuous_backup, data),
        ],
        warnings=[
            *_warnings(),
            *unwatched,
            *database_servers.warnings(servers),
            *backup_warnings(backup, data),
            *await _reported_warnings(),
            *await upgrade_warnings(),
            *await _identity_warnings(endpoint, data),
        ],
        identity=endpoint.identity,
        hosts=hosts,
        database=display_name(repository) if is_url(repository) else "",
        backup=backup,
        database_servers=servers,
        continuous_backup=continuous_backup,
    )


async def _domain() -> Status | None:
    try:
        return await ask_coordinator(UnixNetwork(), roles.address(roles.COORDINATOR))
    except PeerUnavailable:
        return None


async def _rotation() -> RotationStatus | None:
    try:
        return await rotation(UnixNetwork(), roles.address(roles.COORDINATOR))
    except (PeerUnavailable, Refusal):
        return None


def _find_running(domain: Status | None, hosts: list[HostReport], host: str, port: int) -> set[str]:
    """Return the processes that accept connections but have not responded."""
    if domain is None:
        return {next_steps.SERVICE} if role_status.is_service_running(host, port) else set()
    silent = [module.name for module in domain.modules if not module.reachable]
    return role_status.find_running_modules(silent, [other.name for other in hosts]) if silent else set()


async def _keys(data: Path) -> tuple[int, list[Problem], BackupReport | None]:
    """Return the number of keys, the problems that make keys unusable, and the last backup.

    Raises RepositoryError.
    """
    async with opened(data_directory.repository_of(Path())) as database:
        count, homes = await SqlKeyReader(database).count(), await homes_of_heads(database)
        taken, losses = await last_backup(database), await find_loss_problems(database, data)
    try:
        state = read_domain(DomainSource(data=Path())).state
    except OperatorError:  # reported among the warnings
        return count, losses, None
    closed = [*losses, *(Problem(*one) for one in closed_keys(homes, state))]
    if taken is None:
        return count, closed, None
    needed, alive = taken[1], {entry.id for entry in state.domain_keys}
    return count, closed, BackupReport(taken[0], None if needed is None else needed <= alive)


async def _hosts() -> list[HostReport]:
    """Return the other hosts of the domain, and whether this host's link is connected to each."""
    reports = await read_reports(UnixNetwork(), {roles.LINK: _monitoring_address(roles.LINK)})
    found = reports[roles.LINK]
    samples = () if found is None else found.samples
    return [HostReport(one.labels[0], bool(one.value)) for one in samples if one.metric == metrics.HOST_CONNECTED.name]


async def _servers(repository: str) -> tuple[list[ServerReport], list[Problem]]:
    """Return the servers of the built-in PostgreSQL cluster and their problems, if the hosts use it."""
    if not own_database.is_own(repository):
        return [], []
    (agent,) = (await read_reports(UnixNetwork(), {roles.DATABASE: _monitoring_address(roles.DATABASE)})).values()
    return database_servers.servers_in(agent), list(database_servers.problems(agent))


async def _read_continuous_backup() -> continuous_status.ContinuousBackupReport | None:
    reports = await read_reports(UnixNetwork(), {roles.COORDINATOR: _monitoring_address(roles.COORDINATOR)})
    return continuous_status.summarize_continuous_backup(reports[roles.COORDINATOR])


def backup_warnings(backup: BackupReport | None, data: Path) -> list[str]:
    """Return a warning if the last backup can no longer be restored."""
    if backup is None or backup.restorable is not False:
        return []
    again = command("backup", "--to", "keystead.backup", data=data)
    return [f"the last backup cannot be restored: a domain key that it needs has been dropped. Take another: {again}"]


async def _reported_warnings() -> list[str]:
    """Return the warnings that follow from the services' monitoring reports, without duplicates."""
    found: list[str] = []
    now = HostClock().now() / 1000
    for role, judge in (
        (roles.CRYPTOGRAPHY, partial(_front_end_warnings, now=now)),
        (roles.AUTHENTICATION, register_warnings),
    ):
        addresses = all_numbered(_monitoring_address(role))
        reports = await read_reports(UnixNetwork(), {numbered(role, n): one for n, one in enumerate(addresses, 1)})
        for report in filter(None, reports.values()):  # also None if this user may not connect
            found += judge(report)
        if any(reports.values()):
            found += process_warnings(reports)
        if role == roles.CRYPTOGRAPHY:
            found += module_warnings(len(reports), len(roles.read_roster(Path())))
    return list(dict.fromkeys(found))


def _front_end_warnings(report: Report, now: float) -> list[str]:
    return [*clock_warnings(report), *certificate_warnings(report, now), *host_warnings(report)]


def module_warnings(front_ends: int, modules: int) -> list[str]:
    """Return a warning if a host has fewer modules than front ends, each of which can keep one module busy."""
    if front_ends <= max(modules, 1):
        return []
    what = f"this host has cores for {front_ends} security modules and has {modules}, which limits its speed"
    return [f"{what}: see docs/how-to/add-and-remove-modules.md"]


def process_warnings(reports: Mapping[str, Report | None]) -> list[str]:
    """Return a warning for each process of a multi-process service that is not doing its share of the work."""
    if len(reports) == 1:  # a single process's failure is reported among the problems
        return []
    wrong = {name: "does not answer" if one is None else one.problem for name, one in reports.items()}
    return [f"{name} leaves its work to others: {problem}" for name, problem in wrong.items() if problem]


def _monitoring_address(role: str) -> str:
    """Return a service's monitoring address. In production, the data directory has links to the real sockets."""
    coordinator = socket_path(roles.address(roles.COORDINATOR))
    if coordinator.is_symlink():
        return f"unix:{coordinator.readlink().parent.parent / role / 'monitoring'}"
    return roles.monitoring_address(role)


def clock_warnings(front_end: Report) -> list[str]:
    """Return a warning if other clocks differ from this host's by more than proofs tolerate."""
    names = {metrics.HOST_CLOCK_OFFSET.name: "that of {}", metrics.DATABASE_CLOCK_OFFSET.name: "that of the database"}
    differing = [
        f"{names[one.metric].format(*one.labels)} is {abs(one.value):.0f} s {'ahead' if one.value > 0 else 'behind'}"
        for one in front_end.samples
        if one.metric in names and abs(one.value) * 1000 >= TOLERATED
    ]
    if not differing:
        return []
    return [
        f"clocks differ, so that requests can fail. Compared with this host's, {', '.join(differing)}: synchronize them"
    ]


def certificate_warnings(front_end: Report, now: float) -> list[str]:
    """Return a warning for each host whose TLS certificate expires within two weeks."""
    names = {metrics.CERTIFICATE_EXPIRES.name: "this host", metrics.HOST_CERTIFICATE_EXPIRES.name: "{}"}
    left = {names[one.metric].format(*one.labels): one.value - now for one in front_end.samples if one.metric in names}
    return [
        f"the certificate of {host} {f'ends in {seconds / _DAY:.0f} days' if seconds > 0 else 'has ended'}: "
        "replace it (docs/how-to/tls.md)"
        for host, seconds in left.items()
        if seconds <= _SOON
    ]


def host_warnings(front_end: Report) -> list[str]:
    """Return a warning for each other host that is connected, but serves no clients."""
    idle = [one.labels[0] for one in front_end.samples if one.metric == metrics.HOST_READY.name and not one.value]
    return [f"{host} serves no clients: keystead status there says why" for host in idle]


def register_warnings(authentication: Report) -> list[str]:
    """Return warnings if the identity store was rolled back, lacks a key, or still has the single key of 0.2."""
    values = {one.metric: one.value for one in authentication.samples}
    found = []
    if values.get(metrics.REGISTER_WENT_BACK.name):
        found.append(
            "the database had older users and access keys than this host, which stored the newest again: was it "
            "restored? See docs/how-to/users-and-roles.md"
        )
    if values.get(metrics.REGISTER_LACKS_KEY.name):
        found.append(
            "the database has newer users under a key that no host gives, so they cannot be changed. If a removed host "
            "may still write there, change that password. Then see docs/how-to/users-and-roles.md"
        )
    if values.get(metrics.REGISTER_KEYS.name) == 0:
        found.append(
            "one key encrypts users, sessions and buckets, and never ends. Once no upgrade is unfinished, run "
            f"{principal_command('replace-keys', Path.cwd())}"
        )
    return found


async def upgrade_warnings() -> list[str]:
    """Return a reminder if an upgrade is unfinished. The working directory must be the data directory."""
    try:
        levels = await format_levels(UnixNetwork(), roles.address(roles.COORDINATOR))
    except (PeerUnavailable, Refusal):
        return []
    return (
        ["an upgrade is not finished: see keystead upgrade status"] if levels.level < max(levels.newest, NEWEST) else []
    )


async def _identity_warnings(endpoint: Endpoint, data: Path) -> list[str]:
    """Return warnings about the identity service, if the host has one."""
    if not endpoint.identity:
        return []
    url = urlsplit(endpoint.identity)
    parts = await working_parts(endpoint.host or url.hostname or "", url.port or 0, tls=url.scheme == "https")
    if not parts.get(LISTED, True):
        return [f"the domain does not list the identity service: {list_identity(data)}"]
    failures = [] if parts and all(parts.values()) else ["the identity service does not work: read its log"]
    reports = await read_reports(UnixNetwork(), {roles.IDENTITY: _monitoring_address(roles.IDENTITY)})
    return [*failures, *find_identity_name_warnings(reports[roles.IDENTITY], endpoint.isolation)]


def find_identity_name_warnings(identity: Report | None, isolation: str) -> list[str]:
    """Return a warning if the identity service of a production host accepts requests signed for any host name."""
    if identity is None or isolation != SEPARATED or metrics.IDENTITY_NAMES.sample(0) not in identity.samples:
        return []
    risk = "the identity service accepts requests signed for any host, so a front end could forward them"
    return [f"{risk}. Set names in identity.toml: see docs/how-to/identity-service.md"]


def _warnings() -> list[str]:
    try:
        return list(state_warnings(read_domain(DomainSource(data=Path())).state))
    except OperatorError as error:
        return [str(error)]


def _module(module: ModuleStatus, domain: Status) -> ModuleReport:
    if not module.reachable:
        state = "unreachable"
    elif module.version is None:
        state = "blank"
    else:
        state = "live" if module.version >= domain.version else "behind"
    return ModuleReport(module.name, module.module.hex(), state, module.version, module.trouble)


def _print(report: ServiceStatus, data: Path) -> None:
    console = plain_console()
    console.print(f"service    {'keys can be used' if report.healthy else 'keys cannot be used'}")
    console.print(f"endpoint   {report.endpoint} ({report.region})")
    if report.identity:
        console.print(f"identity   {report.identity}")
    for region in report.further_regions:
        console.print(f"           and {region}: {command('status', data=data / data_directory.REGIONS / region)}")
    console.print(f"isolation: {report.isolation}")
    if report.hosts:
        away = ", ".join(one.name for one in report.hosts if not one.connected)
        console.print(f"hosts      {len(report.hosts) + 1}{f', not connected: {away}' if away else ', all connected'}")
    if report.database:
        console.print(f"database   {database_servers.summary(report.database_servers) or report.database}")
    console.print(f"keys       {_UNKNOWN if report.keys is None else report.keys}")
    continuous = continuous_status.describe_continuous_backup(report.continuous_backup)
    console.print(f"backup     {_UNKNOWN if report.keys is None else _backup(report.backup)}{continuous}")
    if report.domain is None:
        console.print("domain     unknown: the coordinator does not respond")
        _print_advice(report)
        return
    going_on = f", installing {report.domain.installing} ({report.domain.stage})" if report.domain.installing else ""
    console.print(f"domain     version {report.domain.version}{going_on}, id {report.domain.id[:16]}")
    troubled = [one for one in report.modules if one.state != "live" or one.trouble]
    console.print(f"modules    {len(report.modules)}, {len(report.modules) - len(troubled)} of them live")
    elsewhere = tuple(f"{one.name}-module-" for one in report.hosts if not one.connected)
    troubled = [one for one in troubled if not one.name.startswith(elsewhere)]  # their host is the problem
    if not troubled:
        _print_advice(report)
        return
    table = table_of("module", "id", "state", "version", "trouble")
    for module in troubled:
        version = "" if module.version is None else str(module.version)
        table.add_row(module.name, module.id[:16], module.state, version, module.trouble)
    console.print(table)
    _print_advice(report)


def _backup(backup: BackupReport | None) -> str:
    if backup is None:
        return "none yet (docs/how-to/back-up-and-restore.md)"
    can = "" if backup.restorable is None else f", can{'' if backup.restorable else 'not'} be restored"
    return f"{ago(backup.taken, HostClock().now())} ago{can}"


def _print_advice(report: ServiceStatus) -> None:
    console = plain_console()
    for problem in report.problems:
        console.print(problem.what, style="yellow")
        console.print(f"  next: {problem.next_step}", style="yellow")
    for warning in report.warnings:
        console.print(warning, style="yellow")
