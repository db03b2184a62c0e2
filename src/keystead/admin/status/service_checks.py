"""Finds the services of a host that are stopped, slow, or not monitored by the metrics exporter."""

import socket
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.admin.common.monitoring import find_monitoring_address
from keystead.admin.status import next_steps
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.advice import get_layout
from keystead.host.config import production
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import read_monitoring_address
from keystead.host.layout import LayoutName
from keystead.primitives import presence
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork, find_listening_process, is_listening

_OPTIONAL_SERVICES: Final = [name for name, service in SERVICES.items() if service.enabled_by]
"""The services to query directly. The front end and the coordinator already report on all others."""
_CONNECT_TIMEOUT_SECONDS: Final = 1.0


def is_systemd_host() -> bool:
    """Return whether the working directory is the data directory of a systemd installation."""
    return Path.cwd() == production.STATE_DIRECTORY and get_layout().name is LayoutName.SYSTEMD


async def check_systemd_services() -> list[Finding]:
    """Return problems and warnings for the optional services of a systemd installation.

    Other installations are skipped: containers have configuration files for services that were never meant to run.
    """
    if not is_systemd_host():
        return []
    return await check_configured_services(production.CONFIGURATION_DIRECTORY)


async def check_configured_services(directory: Path) -> list[Finding]:
    """Return problems and warnings for each optional service that has a configuration file, and so should run."""
    addresses: dict[str, str] = {}
    problems: list[Finding] = []
    for path in [production.locate_configuration(directory, service) for service in _OPTIONAL_SERVICES]:
        try:
            if presence.exists(path) and (address := read_monitoring_address(path)) is not None:
                addresses[path.stem] = address
        except OperatorError as error:
            problems.append(Finding("configuration-invalid", Severity.PROBLEM, error.problem, error.next_step))
    reports = await read_reports_from_processes(UnixNetwork(), addresses)
    slow = [service for service, report in reports.items() if report is None and is_listening(addresses[service])]
    problems += next_steps.find_systemd_service_problems(reports, slow)
    return problems


def is_keystead_running(host: str, port: int) -> bool:
    """Return whether the coordinator or the front end accepts connections, however slowly it responds."""
    if is_listening(service_names.format_socket_address(service_names.COORDINATOR_SERVICE)):
        return True
    try:
        socket.create_connection((host, port), _CONNECT_TIMEOUT_SECONDS).close()
    except TimeoutError:  # its queue of connections is full
        return True
    except OSError:
        return False
    return True


def find_module_processes() -> dict[str, int | None]:
    """Return the process ID of each module of this host. A hanging module's main socket soon refuses to tell it."""
    modules = service_names.read_module_list(Path())
    return {name: find_listening_process(find_monitoring_address(name)) for name in modules}


def find_running_modules(members: Iterable[str], other_hosts: Collection[str]) -> set[str]:
    """Return the names of the members that run on this host and accept connections.

    ``members`` are all modules of the domain. If several of them could be a module that listens here, such as after
    the loss of hosts that this host no longer knows, none is returned.
    """
    listening = [
        name
        for name in service_names.read_module_list(Path())
        if is_listening(service_names.format_socket_address(name))
    ]
    remote = tuple(f"{host}-module-" for host in other_hosts)
    local = [member for member in members if not member.startswith(remote)]
    candidates = ([member for member in local if f"-{member}".endswith(f"-{name}")] for name in listening)
    return {matching[0] for matching in candidates if len(matching) == 1}
