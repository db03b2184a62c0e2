"""The processor time of running processes."""

import time
from collections.abc import Mapping

import psutil


class ProcessorTime:
    """The processor time, user and system, that processes use after this object is created."""

    def __init__(self, processes: Mapping[str, psutil.Process]) -> None:
        """Start counting for these named processes."""
        self._processes = processes
        self.restart()

    def restart(self) -> None:
        """Count from now."""
        self._before = {name: _read_cpu_seconds(process) for name, process in self._processes.items()}

    def read_microseconds(self) -> dict[str, float]:
        """Return each process's time so far."""
        return {
            name: (_read_cpu_seconds(process) - self._before[name]) * 1e6 for name, process in self._processes.items()
        }


def _read_cpu_seconds(process: psutil.Process) -> float:
    """Read the clock that clock_getcpuclockid(3) names, because the times in ``/proc`` come in steps of 10 ms."""
    return time.clock_gettime(~process.pid << 3 | 2)
