"""Describes each problem that ``keystead status`` finds, together with the next step that fixes it."""

from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.common import systemd_units
from keystead.admin.common.finding import Finding, Severity
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain.state import DomainState, MemberRole, RootSlotKind
from keystead.core.domain_key_rotation.unreadable_keys import report_unreadable_keys
from keystead.core.failures import split_obstacle
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus, RotationStatus
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryConnectionsExhausted, RepositoryError
from keystead.host import service_names
from keystead.host.advice import (
    LOST_HOSTS_DOCS_PATH,
    complete_commands,
    format_kubectl_command,
    format_remote_command,
    get_layout,
)
from keystead.host.layout import ALL_MODULES, LayoutName
from keystead.output.formatting import format_command

FRONT_END_OR_COORDINATOR_SENTINEL: Final = "service"
"""An entry of the ``running`` set that means that the front end or the coordinator accepts connections."""
OVERLOAD_ADVICE: Final = "the host may be overloaded, so try again; if it stays so, "


def advise_module_restart(
    member: str, process_ids: Mapping[str, int | None] | None = None, state: DomainState | None = None
) -> str:
    """Say how to restart a member that runs on this host. Its name ends with that of its service."""
    service = "module-" + member.rpartition("module-")[2]
    step = get_layout().advise_restart(service, (process_ids or {}).get(service))
    slots = {} if state is None else {other.name: other.slot for other in state.members}
    if slots.get(member) is RootSlotKind.PKCS11:
        step = f"make sure that its HSM works, because it cannot start without it, and then {step}"
    if RootSlotKind.MEMORY in slots.values():
        guide = "docs/how-to/keep-root-secrets-in-memory.md#restart-a-module"
        return f"read {guide}, because a restart can lose root secrets that are in memory, and then {step}"
    return step


def find_problems(
    components: Mapping[str, bool],
    domain: DomainStatus | None,
    data: Path,
    disconnected_hosts: Collection[str] = (),
    running: Collection[str] = (),
    disconnected_services: Collection[str] = (),
    *,
    restart: Callable[[str], str] = advise_module_restart,
    is_in_emergency_mode: bool = False,
) -> Iterator[Finding]:
    """Yield the problems of this host, most urgent first.

    ``components`` is the front end's health check by component; it is empty if the front end did not respond.
    ``domain`` is None if the coordinator did not respond.

    ``running`` tells slow services from stopped ones: it lists those that still accept connections. Modules appear by
    name, and the front end and the coordinator both appear as ``FRONT_END_OR_COORDINATOR_SENTINEL``.
    """
    layout = get_layout()
    log = layout.advise_log(service_names.FRONT_END_SERVICE)
    if not components and domain is None and FRONT_END_OR_COORDINATOR_SENTINEL in running:
        what = "the service runs, but does not answer in time"
        yield Finding("service-slow", Severity.PROBLEM, what, OVERLOAD_ADVICE + log)
        return
    if not components and domain is None and layout.name is not LayoutName.KUBERNETES:
        step = f"start it: {layout.advise_start()}"
        yield Finding("service-not-running", Severity.PROBLEM, "the service does not run", step)
        return
    if not components:
        step = suggest_log_or_start(service_names.FRONT_END_SERVICE)
        yield Finding("front-end-unreachable", Severity.PROBLEM, "the front end does not answer", step)
    yield from _find_component_problems({name for name, works in components.items() if not works})
    has_database = not is_in_emergency_mode and all(components.get(name, True) for name in ("repository", "primary"))
    yield from _find_host_problems(disconnected_hosts, data, has_database=has_database)
    if domain is None:
        what = "the coordinator does not answer, so the domain cannot change, and no key ends or rotates"
        step = suggest_log_or_start(service_names.COORDINATOR_SERVICE)
        yield Finding("coordinator-unreachable", Severity.PROBLEM, what, step)
    else:
        yield from _find_domain_problems(domain, data, disconnected_hosts, disconnected_services, running, restart)


def refer_to_host_of_module(problem: Finding) -> Finding:
    """Adapt a problem to a domain with several hosts. Only its own host can tell a stopped module from a frozen one."""
    if problem.code != "module-unreachable":
        return problem
    step = f"if it is on another host, run {format_remote_command('status')} there, because its services may hang"
    return replace(problem, next_step=f"{step}; if it has stopped, {problem.next_step}")


def find_active_recovery_members(state: DomainState, media: Collection[str], data: Path) -> Iterator[Finding]:
    """Describe the members that a recovery has left active. ``media`` names all members on a medium."""
    # The request removes every member that it does not list.
    words = [member.name for member in state.members if member.name not in media]
    for name in media:
        words += ["--offline", name]
    command = format_command("domain", "request", "recover", *words, data=data)
    for member in state.members:
        if member.name in media and member.role is MemberRole.ACTIVE:
            what = f"{member.name} is active since a recovery, so changes to the domain wait for its medium"
            yield Finding("recovery-member-active", Severity.PROBLEM, what, f"mark it as offline again: {command}")


def _find_component_problems(failing: Collection[str]) -> Iterator[Finding]:
    """Describe the failing components, which have their names from the response to ``GET /readyz``."""
    if "modules" in failing:
        step = f"read their logs, and never delete their files: {get_layout().locate_log(ALL_MODULES)}"
        yield Finding("no-module", Severity.PROBLEM, "no security module answers", step)
    if "authentication" in failing:
        what = "the authentication service does not answer, or has no session with a security module"
        step = suggest_log_or_start(service_names.AUTHENTICATION_SERVICE)
        yield Finding("authentication-unreachable", Severity.PROBLEM, what, step)
    if "repository" in failing:
        step = "check its server or its disk (docs/how-to/postgresql.md)"
        yield Finding("database-unreadable", Severity.PROBLEM, "the database cannot be read", step)
    if "primary" in failing:
        what = "the database has no primary: keys cannot be changed, and can be used for a minute at most"
        step = "wait for a standby to take over (docs/how-to/database-failover.md)"
        yield Finding("database-no-primary", Severity.PROBLEM, what, step)
    if "clock" in failing:
        what = "this host's clock is wrong, so it leaves requests to other hosts"
        yield Finding("clock-wrong", Severity.PROBLEM, what, "synchronize it (docs/explanation/several-hosts.md)")


def _find_domain_problems(
    domain: DomainStatus,
    data: Path,
    disconnected_hosts: Collection[str],
    disconnected_services: Collection[str],
    running: Collection[str],
    restart: Callable[[str], str],
) -> Iterator[Finding]:
    if domain.in_flight is not None:
        yield _describe_pending_domain_change(domain, data, disconnected_hosts)
    prefixes = tuple(f"{host}-module-" for host in disconnected_hosts)  # of hosts that are still joining, too
    for module in domain.modules:
        if not module.reachable and (module.name in disconnected_services or module.name.startswith(prefixes)):
            continue  # its host is reported; removing only the module would leave the host's other keys valid
        if not module.reachable and module.name in running:
            step = f"{OVERLOAD_ADVICE}{get_layout().advise_log(ALL_MODULES)}; if it hangs, {restart(module.name)}"
            what = f"{module.name} cannot be reached, although it runs"
            yield Finding("module-slow", Severity.PROBLEM, what, step, subject=module.name)
        else:
            yield from _find_module_problems(module, domain, data)


def _describe_pending_domain_change(domain: DomainStatus, data: Path, disconnected_hosts: Collection[str]) -> Finding:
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
        if disconnected_hosts and get_layout().name is LayoutName.SYSTEMD:
            step += "; 'host remove' abandons a rotation's change by itself, so the rest is only for other changes"
        step += f"; if {', '.join(unreachable)} will never run again, first: {abandon}"
    return Finding("domain-change-waiting", Severity.PROBLEM, f"a change of the domain waits for {names}", step)


def find_rotation_problems(rotation: RotationStatus | None, data: Path) -> Iterator[Finding]:
    """Yield a problem if a rotation of domain keys is waiting for an operator."""
    if rotation is not None and (rotation.paused or rotation.trouble):
        why = "is paused" if rotation.paused else f"cannot go on: {complete_commands(rotation.trouble)}"
        step = f"see {format_command('rotation', 'status', data=data)}"
        yield Finding("rotation-stopped", Severity.PROBLEM, f"the rotation of domain keys {why}", step)
    # While keys are being rewrapped, even a healthy standby may lag.
    if rotation is not None and rotation.stage in {"resealed", "retired"}:
        for obstacle in rotation.obstacles:
            cause, cure = split_obstacle(complete_commands(obstacle))
            if cure is not None:
                what = f"the old domain keys cannot be dropped, because {cause}"
                yield Finding("domain-key-drop-blocked", Severity.PROBLEM, what, cure)


def find_unreadable_keys(used_domain_keys: Collection[bytes], state: DomainState) -> Iterator[Finding]:
    """Yield a problem for each domain key that stored keys need, but that is retired or dropped."""
    for what, step in report_unreadable_keys(used_domain_keys, state, format_command):
        yield Finding("domain-key-unusable", Severity.PROBLEM, what, step)


def find_systemd_service_problems(
    reports: Mapping[str, MonitoringReport | None], slow: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield a problem for each systemd service that is down, slow or not ready.

    ``reports`` maps service names to health reports, for the services that the front end and the coordinator do not
    monitor. ``slow`` lists the services that accept connections but sent no report.
    """
    for service, report in reports.items():
        unit = systemd_units.format_unit_name(service)
        log = get_layout().advise_log(service)
        if service in slow:
            what = f"{unit} runs, but does not answer in time"
            step = f"{OVERLOAD_ADVICE}{log}; if it hangs, {get_layout().advise_restart(service)}"
            yield Finding("unit-slow", Severity.PROBLEM, what, step, subject=service)
        elif report is None:
            step = suggest_log_or_start(service)
            yield Finding("unit-unreachable", Severity.PROBLEM, f"{unit} does not answer", step, subject=service)
        elif report.problem:
            what = f"{unit} is not ready: {complete_commands(report.problem)}"
            yield Finding("unit-not-ready", Severity.PROBLEM, what, log, subject=service)


def describe_database_problem(error: RepositoryError) -> Finding:
    """Return the ``Finding`` to show when the database rejects new connections while existing ones still work."""
    condition = "if its password has changed:"
    steps = {
        LayoutName.UP: f"{condition} correct the password file (docs/how-to/postgresql.md)",
        LayoutName.SYSTEMD: f"{condition} {format_command('host', 'password', 'FILE')} (docs/how-to/postgresql.md)",
        LayoutName.COMPOSE: get_layout().advise_log("database"),
        LayoutName.KUBERNETES: f"{condition} put it into the Secret of database.passwordSecret "
        "(docs/how-to/kubernetes-operations.md)",
    }
    step = steps[get_layout().name]
    if isinstance(error, RepositoryConnectionsExhausted):
        step = (
            "its connections are used up. If they wait for a synchronous standby, start that; otherwise raise "
            "max_connections or the connection limit (docs/how-to/postgresql.md)"
        )
    what = f"new connections to the database fail: {error}"
    return Finding("database-connections-failing", Severity.PROBLEM, what, step)


def _format_module_name(module: ModuleStatus) -> str:
    return module.name or module.module.hex()[:16]


def _find_host_problems(disconnected_hosts: Collection[str], data: Path, *, has_database: bool) -> Iterator[Finding]:
    if not disconnected_hosts:
        return
    # Suggest one removal request for all hosts: a request for only one could not be installed without the other lost
    # hosts.
    names = sorted(disconnected_hosts)
    lost = format_command("domain", "request", "remove-host", "--lost", *names, data=data)
    if get_layout().name is LayoutName.SYSTEMD:
        remove = format_remote_command("host", "remove", "--lost", *names, "--via", "USER@HOST", "--key", "FILE")
        lost = f"{remove} on your own Linux computer, which also gets past a rotation; or without SSH: {lost}"
    if not has_database:
        lost = f"a removal needs the database, so follow {LOST_HOSTS_DOCS_PATH}"
    if len(names) == 1:
        what = f"{names[0]} is not connected"
        step = f"start it, or see docs/how-to/join-hosts.md if it has moved; if it is permanently lost: {lost}"
    else:
        what = f"{', '.join(names)} are not connected"
        step = f"start them, or see docs/how-to/join-hosts.md if they have moved; if all are permanently lost: {lost}"
    yield Finding("host-disconnected", Severity.PROBLEM, what, step)


def suggest_log_or_start(service: str) -> str:
    """Return the next step for a service that does not answer."""
    layout = get_layout()
    if layout.name is LayoutName.UP:  # whose supervisor restarts each service
        return layout.advise_log(service)
    return f"{layout.advise_log(service)}; if it was stopped: {layout.advise_start(service)}"


def _find_module_problems(module: ModuleStatus, domain: DomainStatus, data: Path) -> Iterator[Finding]:
    name = _format_module_name(module)
    if get_layout().name is LayoutName.KUBERNETES and not (
        module.reachable and module.name and module.version is not None
    ):
        what = "is not admitted" if module.reachable else "cannot be reached by the coordinator"
        admit = format_command("host", "admit", "--key", "FILE")
        check = format_kubectl_command("get", "pods")
        step = f"{check}; if you have removed the module, lower modules.count; if its pod has a new volume: {admit}"
        yield Finding("module-pod-unusable", Severity.PROBLEM, f"{name} {what}", step)
    elif not module.reachable:
        lost = format_command("domain", "request", "remove-module", "--lost", name, data=data)
        log = get_layout().locate_log(ALL_MODULES)
        step = f"start it, and read its log if it stops again ({log}); only if it is permanently lost: {lost}"
        step = step if module.name else "start it"
        subject = name if any(other.reachable for other in domain.modules) else "all"
        yield Finding("module-unreachable", Severity.PROBLEM, f"{name} cannot be reached", step, subject=subject)
    elif module.version is None:
        step = "have a quorum add it (docs/how-to/add-and-remove-modules.md)"
        yield Finding("module-not-member", Severity.PROBLEM, f"{name} belongs to no domain yet", step)
    elif module.version < domain.version and domain.in_flight is None:
        step = f"see why: {format_command('domain', 'status', data=data)}"
        yield Finding("module-behind", Severity.PROBLEM, f"{name} lacks changes of the domain", step)
