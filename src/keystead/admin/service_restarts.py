"""Starts a service that was added to a systemd host, and restarts the services that depend on it."""

import time
from collections.abc import Sequence
from typing import Final

from keystead.admin import units
from keystead.admin.console import command
from keystead.admin.health import Health, health_of
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host import production
from keystead.host.configuring import SERVICES
from keystead.host.terminal import print_message

RESTART_TIMEOUT_SECONDS: Final = 120.0
_POLL_INTERVAL_SECONDS: Final = 0.2


def list_dependent_roles(service: str, configured: Sequence[str]) -> list[str]:
    """Return the configured services that must restart when ``service`` is added, in restart order."""
    return [name for kind in SERVICES[service].dependents for name in configured if name.partition("-")[0] == kind]


def is_host_running() -> bool:
    """Return whether systemd is currently running the services of this host."""
    return units.run("systemctl", "show", "--property=ActiveState", "--value", units.TARGET).strip() == "active"


def require_ready(dependents: Sequence[str]) -> None:
    """Raise ForbiddenError unless these services are ready, so that no restart stops the last working module."""
    for role in dependents:
        health = _read_health(role)
        if not health.ready:
            raise ForbiddenError(
                f"{units.name_of(role)} would have to restart, but is not ready: {health.problem}",
                f"repair it first; see {command('status')}",
            )


def start_service(service: str, dependents: Sequence[str]) -> None:
    """Restart the dependent services one at a time, then start the new service; raises OperatorError."""
    for role in dependents:
        _restart(role, must_be_ready=True)
    _restart(service, must_be_ready=False)  # it may wait for the quorum's approval


def _restart(role: str, *, must_be_ready: bool) -> None:
    unit = units.name_of(role)
    units.run("systemctl", "restart", unit)
    deadline = time.monotonic() + RESTART_TIMEOUT_SECONDS
    while True:
        health = _read_health(role)
        if health.ready if must_be_ready else health.live:
            break
        if time.monotonic() > deadline:
            raise UnreachableError(
                f"{unit} does not work {RESTART_TIMEOUT_SECONDS:.0f} s after its start: {health.problem}",
                f"read journalctl -u {unit}, and repeat the command",
            )
        time.sleep(_POLL_INTERVAL_SECONDS)
    print_message(f"{unit} runs")


def _read_health(role: str) -> Health:
    return health_of(production.CONFIGURATION / f"{role}.toml")
