"""Starts a service that was added to a systemd host, and restarts the services that depend on it."""

import time
from collections.abc import Sequence
from typing import Final

from keystead.admin.provision.layouts import systemd_units
from keystead.admin.status.health import HealthReport, query_health
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host.config import production
from keystead.host.config.service_table import SERVICES
from keystead.host.terminal import print_message
from keystead.output.formatting import format_command

RESTART_TIMEOUT_SECONDS: Final = 120.0
_POLL_INTERVAL_SECONDS: Final = 0.2


def list_dependent_services(service: str, configured: Sequence[str]) -> list[str]:
    """Return the configured services that must restart when ``service`` is added, in restart order."""
    return [name for kind in SERVICES[service].dependents for name in configured if name.partition("-")[0] == kind]


def is_host_running() -> bool:
    """Return whether systemd is currently running the services of this host."""
    return (
        systemd_units.run_command(
            "systemctl", "show", "--property=ActiveState", "--value", systemd_units.TARGET_UNIT
        ).strip()
        == "active"
    )


def require_ready(dependents: Sequence[str]) -> None:
    """Raise ForbiddenError unless all services that are about to be restarted are ready.

    If one security module is already down, restarting another could leave none working.
    """
    for service_name in dependents:
        health = _read_health(service_name)
        if not health.ready:
            raise ForbiddenError(
                f"{systemd_units.format_unit_name(service_name)} must be restarted to use the new service, "
                f"but is not ready: {health.problem}",
                f"run {format_command('status')}, fix the problems that it reports, and try again",
            )


def start_service(service: str, dependents: Sequence[str]) -> None:
    """Start a newly added service; raises OperatorError.

    The existing services that will use it (``dependents``) are restarted first, one at a time.
    """
    for service_name in dependents:
        restart_and_wait(service_name, must_be_ready=True)
    restart_and_wait(service, must_be_ready=False)  # it may wait for the quorum's approval


def restart_and_wait(service_name: str, *, must_be_ready: bool) -> None:
    """Restart a service, and wait until it answers or is ready; raises OperatorError."""
    unit = systemd_units.format_unit_name(service_name)
    systemd_units.run_command("systemctl", "restart", unit)
    deadline = time.monotonic() + RESTART_TIMEOUT_SECONDS
    while True:
        health = _read_health(service_name)
        if health.ready if must_be_ready else health.live:
            break
        if time.monotonic() > deadline:
            raise UnreachableError(
                f"{unit} is still not ready {RESTART_TIMEOUT_SECONDS:.0f} s after it was started: {health.problem}",
                f"read journalctl -u {unit}, and repeat the command",
            )
        time.sleep(_POLL_INTERVAL_SECONDS)
    print_message(f"{unit} runs")


def _read_health(service_name: str) -> HealthReport:
    return query_health(production.CONFIGURATION_DIRECTORY / f"{service_name}.toml")
