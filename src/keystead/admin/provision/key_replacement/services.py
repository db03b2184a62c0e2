"""Reads and writes the key files of a host's services, and restarts the processes that have older keys."""

import asyncio
import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import chdir, suppress
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.common.monitoring import find_monitoring_address
from keystead.admin.domain.signing import load_service_key
from keystead.admin.provision.changes.service_restarts import RESTART_TIMEOUT_SECONDS, restart_services
from keystead.admin.provision.key_replacement.plan import KeyFile, ServiceKey
from keystead.core.common_metrics import PROCESS_START_TIME_METRIC
from keystead.errors import UnreachableError
from keystead.host.advice import get_layout
from keystead.host.layout import LayoutName
from keystead.host.service_names import HOST_LINK_SERVICE, OPERATOR_KEY_FILE, locate_operator_key
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.host.waiting import poll
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.transport import unix
from keystead.transport.monitoring import read_reports_from_processes

SERVICES_WITH_KEYS: Final = tuple(name for name in OPERATOR_PERMISSION_BY_SERVICE if name != HOST_LINK_SERVICE)
"""The key of a link identifies its host, so it is replaced only together with the host."""


class _Process(NamedTuple):
    service: str
    directory: Path
    address: str
    """Of its monitoring socket, relative to the directory."""

    def read_start_and_readiness(self) -> tuple[float, bool]:
        """A process that does not respond counts as old."""
        with chdir(self.directory):
            (report,) = asyncio.run(read_reports_from_processes(unix.UnixNetwork(), {"": self.address})).values()
        return (report.get_timestamp(PROCESS_START_TIME_METRIC) or 0, not report.problem) if report else (0, False)


def read_keys(directories: Mapping[str, Path]) -> Iterator[ServiceKey]:
    """Yield the key of each service in the regions' directories; raises OperatorError."""
    for region, directory in directories.items():
        for service in SERVICES_WITH_KEYS:
            if presence.exists(file := directory / locate_operator_key(service)):
                spare = OperatorKey.generate(SystemRandomness(), f"keystead {service}")
                yield ServiceKey(region, service, load_service_key(file), spare)


def install_key(directory: Path, file: KeyFile) -> float:
    """Give a service its key, unless it has it. Return since when it has had it, in Unix seconds."""
    path, public_key = directory / locate_operator_key(file.service), OperatorKey.load(file.content).public_key
    if load_service_key(path).public_key != public_key:
        line = public_key.to_line(f"keystead {file.service}")
        with act_as_owner(path.parent):
            disk = HostDisk(path.parent)
            disk.write(f"{OPERATOR_KEY_FILE}.pub", f"{line}\n".encode())
            disk.write(OPERATOR_KEY_FILE, file.content)
    return path.stat().st_mtime


def restart_older_services(directories: Mapping[str, Path], since: float) -> list[str]:
    """Restart the services that have run since before a time. Return those that the operator has to restart.

    A service that does not run reads its new key when it starts. Raises OperatorError.
    """
    layout = get_layout().name
    if layout is LayoutName.UP:
        for process in _list_older_processes(directories, since):
            _restart_supervised_process(process, since)
    elif layout is LayoutName.SYSTEMD:
        restart_services(Path("/"), _list_older_services(directories, since))
    return _list_older_services(directories, since)


def _list_older_services(directories: Mapping[str, Path], since: float) -> list[str]:
    return list(dict.fromkeys(process.service for process in _list_older_processes(directories, since)))


def _list_older_processes(directories: Mapping[str, Path], since: float) -> list[_Process]:
    processes = []
    for directory in directories.values():
        with chdir(directory):
            for service in SERVICES_WITH_KEYS:
                addresses = unix.list_worker_addresses(find_monitoring_address(service))
                processes += [_Process(service, directory, address) for address in filter(unix.is_listening, addresses)]
    return [process for process in processes if process.read_start_and_readiness()[0] < since]


def _restart_supervised_process(process: _Process, since: float) -> None:
    """End a process of ``keystead up``, which starts it again, and wait until it works as well as before."""
    _, was_ready = process.read_start_and_readiness()
    with chdir(process.directory):
        process_id = unix.find_listening_process(process.address)
    if process_id is None:  # this command runs in another container
        return
    with suppress(ProcessLookupError):
        os.kill(process_id, signal.SIGTERM)
    for _ in poll(RESTART_TIMEOUT_SECONDS):
        started, is_ready = process.read_start_and_readiness()
        if started >= since and (is_ready or not was_ready):
            return
    raise UnreachableError(
        f"{process.service} is still not ready {RESTART_TIMEOUT_SECONDS:.0f} s after it was told to restart",
        f"{get_layout().advise_log(process.service)}, and repeat this command",
    )
