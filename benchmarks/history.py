"""What everyday commands and idle services cost after many rotations of the domain key."""

import resource
import time
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.report import Figure, Options
from benchmarks.service import find_processes
from keystead.core.protocols.coordination import RotationAction
from keystead.persistence.domain.domain_directory import DomainDirectory
from tests.acceptance.backup.shipped_changes import run
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.service import Service, modify_repository, running_keystead
from tests.acceptance.unbounded_domains import create_unbounded_installation

ROTATIONS: Final = 173
_COMMANDS: Final = ("status", "domain show", "rotation status", "principal list", "audit verify")


class _FollowingOperator(DomainOperator):
    """Verifies each version of the domain only once."""

    @cached_property
    def _directory(self) -> DomainDirectory:
        return super().directory

    @property
    def directory(self) -> DomainDirectory:
        self._directory.refresh()
        return self._directory


def measure(options: Options) -> list[Figure]:
    """Return the processor time of each command and of the services, and its ratio to a new installation."""
    with TemporaryDirectory(prefix="keystead-") as name:
        data = Path(name, "data")
        create_unbounded_installation(data)
        with running_keystead(data) as service:
            young = measure_costs(service, options.seconds)
            rotate_repeatedly(service, ROTATIONS)
            old = measure_costs(service, options.seconds)
            size = sum(file.stat().st_size for file in service.data.glob("domain/*"))
    figures = [Figure(name=name, value=old[name], unit="s of CPU", ratio=old[name] / young[name]) for name in old]
    return [*figures, Figure(name=f"domain documents after {ROTATIONS} rotations", value=size / 1e6, unit="MB")]


def rotate_repeatedly(service: Service, rotations: int) -> None:
    """Add, retire and drop domain keys, without the waiting periods."""
    operator = _FollowingOperator(service)
    operator.set_min_retirement_time(0)
    for _ in range(rotations):
        operator.send_command(RotationAction.BEGIN)
        operator.wait_for_stage("resealed")
        modify_repository(service.data, ("UPDATE domain_keys SET added = added - 3600000", ()))
        operator.wait_for_stage("retired")
        status = operator.send_command(RotationAction.WAIVE_BACKUP)
        operator.drop(*status.old)
        operator.wait_for_stage("dropped")


def measure_costs(service: Service, idle_seconds: float) -> dict[str, float]:
    """Return the processor seconds of each command, and those of the idle services in a minute."""
    run("status", "--data", service.data)  # verifies the new versions of the domain
    costs = {}
    for command in _COMMANDS:
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        run(*command.split(), "--data", service.data)
        costs[command] = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    processes = find_processes(service).values()
    before = sum(sum(process.cpu_times()[:2]) for process in processes)
    time.sleep(idle_seconds)
    used = sum(sum(process.cpu_times()[:2]) for process in processes) - before
    return costs | {"an idle minute of the services": used * 60 / idle_seconds}
