"""Reaches the monitoring sockets of a host's services. The working directory must be the data directory."""

from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import service_names
from keystead.host.config import production
from keystead.primitives import presence
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork, parse_socket_path


async def query_first_process(service: str) -> MonitoringReport | None:
    """Return the report of a service's first process; None if it does not respond."""
    reports = await read_reports_from_processes(UnixNetwork(), {service: find_monitoring_address(service)})
    return reports[service]


def find_monitoring_address(service: str) -> str:
    """Return a service's monitoring address. In production, it is derived from the coordinator socket's symlink."""
    coordinator = parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
    if presence.is_symlink(coordinator):
        socket = parse_socket_path(production.format_monitoring_address(service))
        return f"unix:{coordinator.readlink().parent.parent / socket.relative_to(production.RUNTIME_DIRECTORY)}"
    return service_names.format_monitoring_address(service)
