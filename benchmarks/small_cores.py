"""Limits a server to a number of CPU cores: real ones, or fractional ones made with cgroups(7)."""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

SMALL_CORE_SHARE: Final = 0.2
"""The share of a real core that a fractional core gets; less if the machine has too few cores."""
_SERVER_SHARE: Final = 0.8
"""The share of the machine for servers. The rest is for the client."""
_PERIOD_MICROSECONDS: Final = 10_000
"""The CPU quota period.

The kernel's default is ten times as long, and would stall a core for much longer than a request takes.
"""
_PROCESS_LIST_FILE: Final = "cgroup.procs"
_CGROUP_V1_ROOT: Final = Path("/sys/fs/cgroup/cpu")
_CGROUP_V2_ROOT: Final = Path("/sys/fs/cgroup")


class Cores(NamedTuple):
    """Processor cores for one server."""

    number: int
    size: float
    """The size of each core, as a share of a real one."""


def choose_cores(number: int) -> Cores:
    """Return this many real cores if enough remain for the client, and fractional ones otherwise."""
    machine = len(os.sched_getaffinity(0))
    is_enough = number <= _SERVER_SHARE * machine
    return Cores(number, 1.0 if is_enough else min(SMALL_CORE_SHARE, _SERVER_SHARE * machine / number))


@contextmanager
def limit_to_cores(cores: Cores, processes: Sequence[psutil.Process]) -> Iterator[None]:
    """Limit the processes of a server for the duration of the block: together to the cores, and each to one.

    A single process may use all of them. Raises RuntimeError if this machine cannot make small cores.
    """
    if cores.size == 1:
        _pin(processes, set(sorted(os.sched_getaffinity(0))[: cores.number]))
        yield
        return
    root, made = _find_cgroup_root(), list[Path]()
    try:
        whole = root / f"keystead-benchmark-{processes[0].pid}"
        _create_cgroup(whole, cores.number * cores.size, made)
        for process in processes:
            _create_cgroup(whole / str(process.pid), cores.size * (cores.number if len(processes) == 1 else 1), made)
            (made[-1] / _PROCESS_LIST_FILE).write_text(str(process.pid))
        yield
    finally:
        for group in reversed(made):
            for process in (group / _PROCESS_LIST_FILE).read_text().split():
                with suppress(ProcessLookupError):  # it has ended
                    (root / _PROCESS_LIST_FILE).write_text(process)
            group.rmdir()


def _pin(processes: Sequence[psutil.Process], cores: set[int]) -> None:
    for process in processes:
        for thread in process.threads():
            os.sched_setaffinity(thread.id, cores)


def _find_cgroup_root() -> Path:
    """Return the group that has the controller for processor time."""
    if (_CGROUP_V1_ROOT / "cpu.shares").exists():
        return _CGROUP_V1_ROOT
    with suppress(OSError):
        if "cpu" in (_CGROUP_V2_ROOT / "cgroup.controllers").read_text().split():
            return _CGROUP_V2_ROOT
    raise RuntimeError("this machine has too few cores, and no control groups that could make small ones")


def _create_cgroup(group: Path, cores: float, made: list[Path]) -> None:
    """Create a cgroup whose processes together use at most ``cores``, and append it to ``made``."""
    quota = str(round(cores * _PERIOD_MICROSECONDS))
    try:
        if (group.parent / "cgroup.subtree_control").exists():
            (group.parent / "cgroup.subtree_control").write_text("+cpu")
        group.mkdir()
    except OSError as error:
        raise RuntimeError(f"this machine has too few cores, and cannot make small ones: {error}") from None
    made.append(group)
    if (group / "cpu.max").exists():
        (group / "cpu.max").write_text(f"{quota} {_PERIOD_MICROSECONDS}")
    else:
        (group / "cpu.cfs_period_us").write_text(str(_PERIOD_MICROSECONDS))
        (group / "cpu.cfs_quota_us").write_text(quota)
