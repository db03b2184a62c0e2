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
from keystead.host.layout import format_compose_command
from keystead.host.service_names import MODULE_LIST_FILE, detect_root_slot, is_security_module_name, read_module_list
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.output.result import Remark
from keystead.transport.monitoring import read_reports_from_processes
from keystead.transport.unix import UnixNetwork

RESTART_TIMEOUT_SECONDS: Final = 120.0
_CRASHES_TO_GIVE_UP: Final = 5
_NOT_RUNNING: Final = HealthReport(live=False, ready=False, problem="")
_SERVICES_WITH_TARGET: Final = frozenset({"audit", "storage", "fetcher", "keystores"})
"""These services are not ready while a server outside the host is unreachable. That must not undo a change."""
_SETTLING_SECONDS: Final = 2.0
"""A restarted module reports ready before it holds the others' root secrets again. They try four times a second."""


def is_host_running(root: Path = Path("/")) -> bool:
    """Return whether systemd is currently running the services of the host under ``root``."""
    command = ("systemctl", "show", "--property=ActiveState", "--value", systemd_units.TARGET_UNIT)
    return root == Path("/") and systemd_units.run_command(*command).strip() == "active"


def require_spare_module(services: Sequence[str]) -> None:
    """Raise ForbiddenError if a module that serves would restart while another one is not ready."""
    if not any(map(is_security_module_name, services)):
        return
    health = {name: _read_health(name) for name in read_module_list(production.STATE_DIRECTORY)}
    failing = [name for name in health if not health[name].ready]
    if failing and any(health[name].ready for name in services if name in health):
        raise ForbiddenError(
            f"nothing was changed, because the modules must restart, and {failing[0]} is not ready: "
            f"{health[failing[0]].problem}",
            f"run {format_command('status')}, fix the problems that it reports, and try again",
        )


def require_stopped_modules(removed: Sequence[str]) -> None:
    """Raise ForbiddenError if a module that the host no longer lists still runs. It may be the last with the keys."""
    for name in filter(is_security_module_name, removed):
        if _read_health(name).live:
            raise ForbiddenError(
                f"nothing was changed, because {name} still runs, although {MODULE_LIST_FILE} does not list it",
                "list it again, or remove it as in docs/how-to/add-and-remove-modules.md",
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
        for remark in advise_restarts(root, services):
            print_message(remark.text)
    elif is_host_running(root):
        for name, was_ready in {name: _read_health(name).ready for name in services}.items():
            restart_and_wait(name, must_be_ready=was_ready)


def advise_restarts(
    root: Path, restarted: Sequence[str], added: Sequence[str] = (), removed: Sequence[str] = ()
) -> list[Remark]:
    """Return the steps that are left if a command cannot reach the services' manager, or the host is stopped."""
    if not existing_host.is_in_containers(root):
        return [Remark(f"{systemd_units.format_unit_name(name)} is set up, and starts with the host") for name in added]
    steps = {"stop": removed, "restart": [name for name in restarted if not compose.is_unused(name)]}
    return [Remark(f"next: {format_compose_command(verb, *services)}") for verb, services in steps.items() if services]


class Restarts:
    """The restarts of one change of settings on a running host, which can be undone."""

    def __init__(self, services: Sequence[str]) -> None:
        """Note which of the services work before the change."""
        self._before = {name: _read_health(name) for name in services}
        self._touched: list[str] = []

    def run(self, removed: Sequence[str], restarted: Sequence[str], added: Sequence[str]) -> list[Remark]:
        """Say which services still wait for something. Raises OperatorError if one that ran does not come back."""
        waiting = []
        for name in removed:
            self._touched.append(name)
            systemd_units.run_command("systemctl", "stop", systemd_units.format_unit_name(name))
        for name in (*restarted, *added):
            before = self._before.get(name, _NOT_RUNNING)
            require_safe_restart(name)
            self._touched.append(name)
            try:
                health = _restart(name, must_be_ready=before.ready and name not in _SERVICES_WITH_TARGET)
            except UnreachableError as error:
                if before.live:
                    raise
                waiting.append(Remark(error.problem, [error.next_step]))
                continue
            if name in _SERVICES_WITH_TARGET and not health.ready:
                waiting.append(Remark(f"the {name} service runs, but is not ready: {health.problem}"))
        return waiting

    def undo(self, added: Sequence[str]) -> None:
        """Start the services again, now that they have their former files; raises OperatorError."""
        for name in reversed(self._touched):
            if name in added:
                systemd_units.run_command("systemctl", "stop", systemd_units.format_unit_name(name))
            elif self._before[name].live:
                restart_and_wait(name, must_be_ready=self._before[name].ready and name not in _SERVICES_WITH_TARGET)


def restart_and_wait(service_name: str, *, must_be_ready: bool) -> None:
    """Restart a service, and wait until it answers or is ready; raises OperatorError."""
    require_safe_restart(service_name)
    _restart(service_name, must_be_ready=must_be_ready)


def _restart(service_name: str, *, must_be_ready: bool) -> HealthReport:
    unit = systemd_units.format_unit_name(service_name)
    systemd_units.run_command("systemctl", "restart", unit)
    earlier_crashes, health = systemd_units.count_restarts(service_name), _NOT_RUNNING
    for _ in poll(RESTART_TIMEOUT_SECONDS):
        health = _read_health(service_name)
        if health.ready if must_be_ready else health.live:
            print_message(f"{unit} runs")
            return health
        if systemd_units.count_restarts(service_name) >= earlier_crashes + _CRASHES_TO_GIVE_UP:
            raise UnreachableError(
                f"{unit} cannot start: {systemd_units.read_last_error(service_name)}",
                f"read journalctl -u {unit}, and repeat the command",
            )
    raise UnreachableError(
        f"{unit} is still not ready {RESTART_TIMEOUT_SECONDS:.0f} s after it was started: {health.problem}",
        f"read journalctl -u {unit}, and repeat the command",
    )


def _read_health(service_name: str) -> HealthReport:
    return query_health(production.locate_configuration(production.CONFIGURATION_DIRECTORY, service_name))
