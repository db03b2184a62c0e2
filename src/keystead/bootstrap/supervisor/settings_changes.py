"""Records the settings with which ``keystead up`` runs, and changes them when ``keystead host apply`` asks."""

import asyncio
import shlex
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.bootstrap.supervisor.children import Supervisor
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, UnreachableError
from keystead.host import service_names
from keystead.host.config import applied, supervised
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.supervised import Process, RegionSpec
from keystead.host.data_directory import RUN_DIRECTORY, DataDirectory, RegionDirectory
from keystead.host.plan import SETTINGS_REQUEST_DIRECTORY, StartupPlan
from keystead.host.system import HostDisk
from keystead.host.terminal import try_print_message
from keystead.transport.monitoring import read_report

RESTART_TIMEOUT_SECONDS: Final = 60.0
_POLL_INTERVAL_SECONDS: Final = 0.1
_SETTLING_SECONDS: Final = 2.0
"""A restarted module reports ready before it holds the others' root secrets again. They try four times a second."""


def follow_applied_settings(plan: StartupPlan) -> StartupPlan:
    """Return the plan with the settings that were applied since it was made."""
    with suppress(OperatorError, OSError):
        return plan.follow(applied.read_record(RUN_DIRECTORY, HostSettings) or plan.chosen)
    return plan


def record_settings(plan: StartupPlan) -> None:
    """Record settings that have worked, and order a backup if they are new."""
    try:
        _write_options_for_last_release(plan.chosen)
        with suppress(OperatorError):  # a damaged record is replaced
            if applied.read_record(RUN_DIRECTORY, HostSettings) == plan.chosen:
                return
        from keystead.backup.state.continuous_files import request_full_backup  # noqa: PLC0415 - few starts need it

        applied.write_record(RUN_DIRECTORY, plan.chosen)
        request_full_backup(Path())
    except (OperatorError, OSError) as error:  # keys must be usable even on a full disk
        try_print_message(f"warning: the settings in effect could not be recorded and backed up: {error}")


def _write_options_for_last_release(settings: HostSettings) -> None:
    """Leave what 0.12 needs to keep its TLS and its issuers, while it can still run here. Ends with 0.14."""
    installation, disk = DataDirectory(Path()).read_installation(), HostDisk(RUN_DIRECTORY)
    if installation is None or installation.format_level >= MAX_SUPPORTED_FORMAT_LEVEL:
        return
    words = [f"--tls-name={name}" for name in settings.tls_names]
    words += [f"--issuer-host={host}" for host in settings.issuer_hosts]
    words += [f"--tls-cert={settings.tls_cert}"] if settings.tls_cert else []
    if disk.read("options") != (content := shlex.join(words).encode()):
        disk.write("options", content)


def remove_request() -> None:
    """Tell ``keystead host apply`` that the record shows the outcome."""
    shutil.rmtree(SETTINGS_REQUEST_DIRECTORY, ignore_errors=True)


async def serve_request(
    plan: StartupPlan,
    supervisor: Supervisor,
    regions: Sequence[RegionSpec],
    create_keys: Callable[[StartupPlan, RegionDirectory], None],
) -> StartupPlan:
    """Apply the requested settings, if there are any, and return the plan that is in effect afterwards."""
    try:
        requested = applied.read_record(SETTINGS_REQUEST_DIRECTORY, HostSettings)
        if requested is None:
            return plan
        changed = plan.follow(requested)
        for served in regions:
            create_keys(changed, served.location)
        await _switch_or_return(supervisor, _list_processes(plan, regions), _list_processes(changed, regions))
    except (OperatorError, OSError) as error:
        try_print_message(f"the new settings were not applied: {error}")
    else:
        plan = changed
        record_settings(plan)
        try_print_message("applied the new settings")
    with suppress(OSError):
        supervised.remove_unused_files(plan)
    remove_request()
    return plan


def _list_processes(plan: StartupPlan, regions: Sequence[RegionSpec]) -> dict[str, Process]:
    processes = supervised.configure_all(plan, regions)
    return {supervised.format_process_name(process.name, process.location): process for process in processes}


async def _switch_or_return(supervisor: Supervisor, old: Mapping[str, Process], new: Mapping[str, Process]) -> None:
    """Restart the processes that differ, one at a time. If one does not come back, return those, and raise."""
    restarted: list[str] = []
    try:
        for name in [name for name in new if new[name] != old.get(name)]:
            await _require_safe_restart(new[name], new)
            was_ready = name in old and await _is_ready(old[name])
            restarted.append(name)
            await _restart(supervisor, new[name], must_be_ready=was_ready)
    except OperatorError, OSError:
        for name in reversed(restarted):
            if name in old:
                await _require_safe_restart(old[name], old)
                with suppress(UnreachableError):  # it may not have been ready before
                    await _restart(supervisor, old[name], must_be_ready=True)
            else:
                await supervisor.remove(name)
        raise
    for name in old.keys() - new.keys():
        await supervisor.remove(name)


async def _restart(supervisor: Supervisor, process: Process, *, must_be_ready: bool) -> None:
    (spec,) = supervised.write_processes([process])
    await supervisor.replace(spec)
    deadline = asyncio.get_running_loop().time() + RESTART_TIMEOUT_SECONDS
    while must_be_ready and not await _is_ready(process):
        if error := supervisor.find_startup_error(spec.name):
            raise UnreachableError(f"{spec.name} cannot start: {error.problem}", error.next_step)
        if asyncio.get_running_loop().time() > deadline:
            raise UnreachableError(f"{spec.name} did not come back", f"read {spec.log}")
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)


async def _require_safe_restart(process: Process, processes: Mapping[str, Process]) -> None:
    """Raise ForbiddenError for a running module that may hold the last copy of a root secret, or has lost its HSM."""
    from keystead.core.module_metrics import HSM_UNAVAILABLE_METRIC  # noqa: PLC0415 - few starts need it

    neighbours = [other for other in processes.values() if other.location == process.location]
    modules = [other for other in neighbours if service_names.is_security_module_name(other.name)]
    slots = {service_names.detect_root_slot(module.location.directory / module.name) for module in modules}
    if process not in modules or slots == {"file"} or await _read_report(process) is None:
        return
    await asyncio.sleep(_SETTLING_SECONDS)
    for module in modules:
        report = await _read_report(module)
        is_failing = report is None or (bool(report.problem) and module != process)
        if is_failing or (report and HSM_UNAVAILABLE_METRIC.sample(1) in report.samples):
            problem = f"{process.name} was not restarted, because that could lose keys: {module.name} is not ready"
            raise ForbiddenError(problem, "repair that module, and apply the settings again")


async def _is_ready(process: Process) -> bool:
    report = await _read_report(process)
    return report is not None and not report.problem


async def _read_report(process: Process) -> MonitoringReport | None:
    from keystead.transport.unix import UnixNetwork  # noqa: PLC0415 - as in the first start

    address = service_names.format_regional_address(process.location, f"{process.name}.monitoring")
    try:
        return await read_report(UnixNetwork(), address)
    except PeerUnavailable:
        return None
