"""Describes each problem that ``keystead status`` finds, together with the next step that fixes it."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.admin.common.problem import Problem
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain_key_rotation.replicas import CURE_SEPARATOR
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus, RotationStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryError
from keystead.host import service_names
from keystead.host.advice import (
    LOST_HOSTS_DOCS_PATH,
    format_kubectl_command,
    format_remote_command,
    is_cluster_selected,
)
from keystead.host.data_directory import LOG_DIRECTORY
from keystead.host.endpoint import SHARED_USER_ISOLATION
from keystead.output.formatting import format_command

_COMPONENT_PROBLEMS: Final[Mapping[str, tuple[str, str]]] = {
    "modules": ("no security module answers", "see the modules below, and never delete their files"),
    "authentication": (
        "the authentication service does not answer, or has no session with a security module",
        "read its log",
    ),
    "repository": ("the database cannot be read", "check its server or its disk (docs/how-to/postgresql.md)"),
    "primary": (
        "the database has no primary: keys cannot be changed, and can be used for a minute at most",
        "wait for a standby to take over (docs/how-to/database-failover.md)",
    ),
    "clock": (
        "this host's clock is wrong, so it leaves requests to other hosts",
        "synchronize it (docs/explanation/several-hosts.md)",
    ),
}
"""The problem and next step for each failed component, by its name in the response to ``GET /readyz``."""
FRONT_END_OR_COORDINATOR_SENTINEL: Final = "service"
"""An entry of the ``running`` set that means that the front end or the coordinator accepts connections."""
_OVERLOAD_ADVICE: Final = "the host may be overloaded, so try again; if it stays so, "


def find_problems(
    components: Mapping[str, bool],
    domain: DomainStatus | None,
    data: Path,
    isolation: str,
    disconnected_hosts: Collection[str] = (),
    running: Collection[str] = (),
    disconnected_services: Collection[str] = (),
) -> Iterator[Problem]:
    """Yield the problems of this host, most urgent first.

    ``components`` is the front end's health check by component; it is empty if the front end did not respond.
    ``domain`` is None if the coordinator did not respond. ``isolation`` equals ``SHARED_USER_ISOLATION`` if ``keystead
    up`` runs the services.

    ``running`` tells slow services from stopped ones: it lists those that still accept connections. Modules appear by
    name, and the front end and the coordinator both appear as ``FRONT_END_OR_COORDINATOR_SENTINEL``.
    """
    has_supervisor = isolation == SHARED_USER_ISOLATION
    if not components and domain is None and FRONT_END_OR_COORDINATOR_SENTINEL in running:
        log = _suggest_reading_log(service_names.FRONT_END_SERVICE, data, has_supervisor=has_supervisor)
        yield Problem("the service runs, but does not answer in time", _OVERLOAD_ADVICE + log)
        return
    if not components and domain is None and not is_cluster_selected():
        start = (
            format_command("up", data=data)
            if has_supervisor
            else "systemctl start keystead.target (docs/how-to/systemd.md)"
        )
        yield Problem("the service does not run", f"start it: {start}")
        return
    if not components:
        yield Problem(
            "the front end does not answer",
            _suggest_reading_log(service_names.FRONT_END_SERVICE, data, has_supervisor=has_supervisor),
        )
    for name, works in components.items():
        if not works and name in _COMPONENT_PROBLEMS:
            yield Problem(*_COMPONENT_PROBLEMS[name])
    has_database = all(components.get(name, True) for name in ("repository", "primary"))
    yield from _find_host_problems(disconnected_hosts, data, has_database=has_database)
    if domain is None:
        yield Problem(
            "the coordinator does not answer, so the domain cannot change, and no key ends or rotates",
            _suggest_reading_log(service_names.COORDINATOR_SERVICE, data, has_supervisor=has_supervisor),
        )
    else:
        yield from _find_domain_problems(domain, data, disconnected_hosts, disconnected_services, running)


def _find_domain_problems(
    domain: DomainStatus,
    data: Path,
    disconnected_hosts: Collection[str],
    disconnected_services: Collection[str],
    running: Collection[str],
) -> Iterator[Problem]:
    if domain.in_flight is not None:
        yield _describe_pending_domain_change(domain, data, disconnected_hosts)
    prefixes = tuple(f"{host}-module-" for host in disconnected_hosts)  # of hosts that are still joining, too
    for module in domain.modules:
        if not module.reachable and (module.name in disconnected_services or module.name.startswith(prefixes)):
            continue  # its host is reported; removing only the module would leave the host's other keys valid
        if not module.reachable and module.name in running:
            yield Problem(f"{module.name} cannot be reached, although it runs", f"{_OVERLOAD_ADVICE}read its log")
        else:
            yield from _find_module_problems(module, domain, data)


def _describe_pending_domain_change(domain: DomainStatus, data: Path, disconnected_hosts: Collection[str]) -> Problem:
    awaited = [member for member in domain.modules if member.waited_for]
    names = ", ".join(_format_module_name(member) for member in awaited) or "members"
    step = f"see why: {format_command('domain', 'status', data=data)}"
    # To cancel a pending domain token, every member must confirm that it has not installed it. That includes members
    # that the token removes, for which the installation itself does not wait.
    unreachable = [module.name for module in domain.modules if module.name and not module.reachable]
    can_be_abandoned = domain.stage != TokenInstallationStage.SPREADING.name.lower()
    if can_be_abandoned and not all(module.reachable for module in awaited):
        lost = [word for name in unreachable for word in ("--lost", name)]
        abandon = format_command("domain", "request", "abandon", *lost, data=data)
        if disconnected_hosts and not is_cluster_selected():
            step += "; 'host remove' abandons a rotation's change by itself, so the rest is only for other changes"
        step += f"; if {', '.join(unreachable)} will never run again, first: {abandon}"
    return Problem(f"a change of the domain waits for {names}", step)


def find_rotation_problems(rotation: RotationStatus | None, data: Path) -> Iterator[Problem]:
    """Yield a problem if a rotation of domain keys is waiting for an operator."""
    if rotation is not None and (rotation.paused or rotation.trouble):
        why = "is paused" if rotation.paused else f"cannot go on: {rotation.trouble}"
        yield Problem(f"the rotation of domain keys {why}", f"see {format_command('rotation', 'status', data=data)}")
    # While keys are being rewrapped, even a healthy standby may lag.
    if rotation is not None and rotation.stage in {"resealed", "retired"}:
        for obstacle in rotation.obstacles:
            cause, has_cure, cure = obstacle.rpartition(CURE_SEPARATOR)
            if has_cure:
                yield Problem(f"the old domain keys cannot be dropped, because {cause}", cure)


def find_systemd_service_problems(
    reports: Mapping[str, MonitoringReport | None], slow: Collection[str] = ()
) -> Iterator[Problem]:
    """Yield a problem for each systemd service that is down, slow or not ready.

    ``reports`` maps service names to health reports, for the services that the front end and the coordinator do not
    monitor. ``slow`` lists the services that accept connections but sent no report.
    """
    for service, report in reports.items():
        unit = systemd_units.format_unit_name(service)
        log = f"read its log: journalctl -u {unit}"
        if service in slow:
            yield Problem(f"{unit} runs, but does not answer in time", _OVERLOAD_ADVICE + log)
        elif report is None:
            yield Problem(f"{unit} does not answer", f"{log}; if it was stopped: systemctl start {unit}")
        elif report.problem:
            yield Problem(f"{unit} is not ready: {report.problem}", log)


def describe_database_problem(error: RepositoryError) -> Problem:
    """Return the ``Problem`` to show when the database rejects new connections while existing ones still work."""
    if is_cluster_selected():
        step = "put it into the Secret of database.passwordSecret (docs/how-to/kubernetes-operations.md)"
    else:
        step = f"{format_command('host', 'password', 'FILE')} (docs/how-to/postgresql.md)"
    return Problem(f"new connections to the database fail: {error}", f"if its password has changed: {step}")


def _format_module_name(module: ModuleStatus) -> str:
    return module.name or module.module.hex()[:16]


def _find_host_problems(disconnected_hosts: Collection[str], data: Path, *, has_database: bool) -> Iterator[Problem]:
    if not disconnected_hosts:
        return
    # Suggest one removal request for all hosts: a request for only one could not be installed without the other lost
    # hosts.
    names = sorted(disconnected_hosts)
    lost = format_command("domain", "request", "remove-host", "--lost", *names, data=data)
    if not is_cluster_selected():
        remove = format_remote_command("host", "remove", "--lost", *names, "--via", "USER@HOST", "--key", "FILE")
        lost = f"{remove} on your own computer, which also gets past a rotation; or without SSH: {lost}"
    if not has_database:
        lost = f"a removal needs the database, so follow {LOST_HOSTS_DOCS_PATH}"
    if len(names) == 1:
        yield Problem(
            f"{names[0]} is not connected",
            f"start it, or see docs/how-to/join-hosts.md if it has moved; if it is permanently lost: {lost}",
        )
    else:
        yield Problem(
            f"{', '.join(names)} are not connected",
            f"start them, or see docs/how-to/join-hosts.md if they have moved; if all are permanently lost: {lost}",
        )


def _suggest_reading_log(service: str, data: Path, *, has_supervisor: bool) -> str:
    if is_cluster_selected():
        return format_kubectl_command("describe", "pods", "--selector", f"keystead/role={service}")
    return (
        f"read {data / LOG_DIRECTORY / service}.log"
        if has_supervisor
        else f"read its log: journalctl -u keystead-{service}"
    )


def _find_module_problems(module: ModuleStatus, domain: DomainStatus, data: Path) -> Iterator[Problem]:
    name = _format_module_name(module)
    if is_cluster_selected() and not (module.reachable and module.name and module.version is not None):
        what = "is not admitted" if module.reachable else "cannot be reached by the coordinator"
        admit = format_command("host", "admit", "--key", "FILE")
        check = format_kubectl_command("get", "pods")
        step = f"{check}; if you have removed the module, lower modules.count; if its pod has a new volume: {admit}"
        yield Problem(f"{name} {what}", step)
    elif not module.reachable:
        lost = format_command("domain", "request", "remove-module", "--lost", name, data=data)
        step = f"start it, and read its log if it stops again; only if it is permanently lost: {lost}"
        yield Problem(f"{name} cannot be reached", step if module.name else "start it")
    elif module.version is None:
        yield Problem(
            f"{name} belongs to no domain yet", "have a quorum add it (docs/how-to/add-and-remove-modules.md)"
        )
    elif module.version < domain.version and domain.in_flight is None:
        yield Problem(
            f"{name} lacks changes of the domain", f"see why: {format_command('domain', 'status', data=data)}"
        )
