"""Finds the services of a host that are stopped, slow, or not monitored by the metrics exporter."""

import socket
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from keystead.admin import next_steps, units
from keystead.admin.health import read_monitoring_address
from keystead.admin.next_steps import Problem
from keystead.errors import OperatorError
from keystead.host import production, roles
from keystead.host.configuration import load
from keystead.host.configuring import SERVICES
from keystead.host.role_configuration import MetricsConfiguration
from keystead.transport.monitoring import read_reports
from keystead.transport.unix import UnixNetwork, is_listening

_OPTIONAL_ROLES: Final = [name for name, service in SERVICES.items() if service.enabled_by]
"""The front end and the coordinator report on all other services."""
_CONNECT_TIMEOUT_SECONDS: Final = 1.0


async def check_units() -> tuple[list[Problem], list[str]]:
    """Return problems and warnings for the optional services, if systemd runs the host in the working directory.

    Containers are skipped, because they have configuration files for services that were never meant to run.
    """
    if Path.cwd() != production.STATE or not units.are_installed():
        return [], []
    return await check_configured_roles(production.CONFIGURATION)


async def check_configured_roles(folder: Path) -> tuple[list[Problem], list[str]]:
    """Return problems and warnings for each optional service that has a configuration file, and so should run."""
    addresses: dict[str, str] = {}
    problems: list[Problem] = []
    for path in [folder / f"{role}.toml" for role in _OPTIONAL_ROLES]:
        try:
            if path.exists() and (address := read_monitoring_address(path)) is not None:
                addresses[path.stem] = address
        except OperatorError as error:
            problems.append(Problem(error.problem, error.next_step))
    reports = await read_reports(UnixNetwork(), addresses)
    slow = [role for role, report in reports.items() if report is None and is_listening(addresses[role])]
    return [*problems, *next_steps.problems_of_roles(reports, slow)], _warn_of_unwatched(folder, addresses)


def _warn_of_unwatched(folder: Path, addresses: dict[str, str]) -> list[str]:
    path = folder / f"{roles.METRICS}.toml"
    try:
        watched = load(path, MetricsConfiguration).processes.values()
    except OperatorError:  # the host has no exporter, or one that reports this error itself
        return []
    return [
        f'no alert tells when {units.name_of(role)} fails: add {role} = "{address}" to [processes] in {path}'
        for role, address in addresses.items()
        if address not in watched and role != roles.METRICS
    ]


def is_service_running(host: str, port: int) -> bool:
    """Return whether the coordinator or the front end accepts connections, however slowly it responds."""
    if is_listening(roles.address(roles.COORDINATOR)):
        return True
    try:
        socket.create_connection((host, port), _CONNECT_TIMEOUT_SECONDS).close()
    except TimeoutError:  # its queue of connections is full
        return True
    except OSError:
        return False
    return True


def find_running_modules(members: Iterable[str], other_hosts: Collection[str]) -> set[str]:
    """Return the domain members that are modules of this host and accept connections."""
    listening = [name for name in roles.read_roster(Path()) if is_listening(roles.address(name))]
    remote = tuple(f"{host}-module-" for host in other_hosts)
    return {
        member
        for member in members
        if not member.startswith(remote) and any(member == name or member.endswith(f"-{name}") for name in listening)
    }
