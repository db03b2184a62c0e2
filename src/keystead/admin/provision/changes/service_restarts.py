"""Restarts the services of a production host whose configuration has changed."""

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.admin.common.health import HealthReport, query_health
from keystead.admin.provision import existing_host
from keystead.core.module_metrics import HSM_UNAVAILABLE_METRIC
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host import compose
from keystead.host.config import production
from keystead.host.config.reconfigure import derive_settings
from keystead.host.config.service_table import SERVICES
from keystead.host.layout import format_compose_command
from keystead.host.service_names import detect_root_slot, is_security_module_name, read_module_list
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork

RESTART_TIMEOUT_SECONDS: Final = 120.0
_SETTLING_SECONDS: Final = 2.0
"""A restarted module reports ready before it holds the others' root secrets again. They try four times a second."""


def list_dependent_services(service: str, configured: Sequence[str]) -> list[str]:
    """Return the configured services that must restart when ``service`` is added, in restart order."""
    return [name for kind in SERVICES[service].dependents for name in configured if name.partition("-")[0] == kind]


def is_host_running(root: Path = Path("/")) -> bool:
    """Return whether systemd is currently running the services of the host under ``root``."""
    command = ("systemctl", "show", "--property=ActiveState", "--value", systemd_units.TARGET_UNIT)
    return root == Path("/") and systemd_units.run_command(*command).strip() == "active"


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


def list_endangered_modules() -> list[str]:
    """Return this host's modules that are not ready, and need another module or an HSM to start."""
    return [name for name in _read_slots_outside_files() if not _read_health(name).ready]


def require_safe_restart(service_name: str) -> None:
    """Raise ForbiddenError if a service is a running module whose restart could lose keys."""
    slots = _read_slots_outside_files() if is_security_module_name(service_name) else {}
    if not slots or not _read_health(service_name).live:
        return
    time.sleep(_SETTLING_SECONDS)
    others = [name for name in read_module_list(production.STATE_DIRECTORY) if name != service_name]
    failing = [name for name in others if not _read_health(name).ready]
    has_no_keeper = slots.get(service_name) == "memory" and failing == others
    refusal = f"{service_name} was not restarted, because that could lose keys"
    if has_no_keeper or any(name in slots for name in failing):
        raise ForbiddenError(
            f"{refusal}: {failing[0] if failing else 'a second module'} is not ready",
            "repair that module, or remove it as in docs/how-to/add-and-remove-modules.md, and repeat this command",
        )
    if slots.get(service_name) == "pkcs11":
        address = production.format_monitoring_address(service_name)
        (report,) = asyncio.run(read_reports_from_processes(UnixNetwork(), {service_name: address})).values()
        if report is None or HSM_UNAVAILABLE_METRIC.sample(1) in report.samples:
            advice = "follow docs/how-to/hardware-security-modules.md#when-an-hsm-fails, and repeat this command"
            raise ForbiddenError(f"{refusal}: its HSM is unavailable", advice)


def _read_slots_outside_files() -> dict[str, str]:
    state = production.STATE_DIRECTORY
    return {name: slot for name in read_module_list(state) if (slot := detect_root_slot(state / name)) != "file"}


def restart_services(root: Path, services: Sequence[str]) -> None:
    """Restart services of a running host one at a time, or tell the operator to; raises OperatorError."""
    if existing_host.is_in_containers(root):
        if used := [name for name in services if not compose.is_unused(name)]:
            print_message(f"next: {format_compose_command('restart', *used)}")
    elif is_host_running(root):
        # A module reports ready before it holds the others' root secrets again, so the next restart could lose one.
        has_memory_slot = any(derive_settings(existing_host.read_configurations(root)).modules.values())
        manual = [name for name in services if has_memory_slot and is_security_module_name(name)]
        readiness = {name: _read_health(name).ready for name in services if name not in manual}
        for name, was_ready in readiness.items():
            restart_and_wait(name, must_be_ready=was_ready)
        if units := ", ".join(map(systemd_units.format_unit_name, manual)):
            print_message(f"next: restart {units} in turn, as docs/how-to/keep-root-secrets-in-memory.md says")


def restart_and_wait(service_name: str, *, must_be_ready: bool) -> None:
    """Restart a service, and wait until it answers or is ready; raises OperatorError."""
    unit = systemd_units.format_unit_name(service_name)
    require_safe_restart(service_name)
    systemd_units.run_command("systemctl", "restart", unit)
    problem = ""
    for _ in poll(RESTART_TIMEOUT_SECONDS):
        health = _read_health(service_name)
        if health.ready if must_be_ready else health.live:
            print_message(f"{unit} runs")
            return
        problem = health.problem
    raise UnreachableError(
        f"{unit} is still not ready {RESTART_TIMEOUT_SECONDS:.0f} s after it was started: {problem}",
        f"read journalctl -u {unit}, and repeat the command",
    )


def _read_health(service_name: str) -> HealthReport:
    return query_health(production.CONFIGURATION_DIRECTORY / f"{service_name}.toml")
