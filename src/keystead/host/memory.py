"""Finds out how much memory a process may use, and chooses the default budget for its caches."""

import os
from pathlib import Path
from typing import Final

from keystead.host import cores
from keystead.primitives.cache import DEFAULT_BUDGET_BYTES

_CACHE_SHARE_OF_MEMORY: Final = 0.25
"""Small, because services lock their memory, so the kernel cannot swap any of it out."""


def choose_cache_budget(*, runs_alone: bool, root: Path = Path("/")) -> int:
    """Return the budget in bytes. ``runs_alone`` says that no other service or worker shares the control group."""
    limits = _read_cgroup_limits(root)
    available = read_available_bytes(root)
    if runs_alone and limits and limits[0] == available:  # a limit that was set for just this process
        return int(available * _CACHE_SHARE_OF_MEMORY)
    core_count = cores.count_usable_cores(root)
    processes = (
        cores.compute_front_end_count(core_count)
        + cores.compute_authentication_service_count(core_count)
        + cores.compute_module_count(core_count)
    )
    return min(DEFAULT_BUDGET_BYTES, int(available * _CACHE_SHARE_OF_MEMORY / processes))


def read_available_bytes(root: Path = Path("/")) -> int:
    """Return the host's memory, or the limit of a control group if that is lower."""
    host_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return int(min([host_bytes, *_read_cgroup_limits(root)]))


def _read_cgroup_limits(root: Path) -> list[float]:
    return list(cores.read_cgroup_limits(root, "memory", _read_cgroup_v1_limit, _read_cgroup_v2_limit))


def _read_cgroup_v1_limit(group: Path) -> float:
    return int((group / "memory.limit_in_bytes").read_text())


def _read_cgroup_v2_limit(group: Path) -> float:
    return min(float((group / name).read_text().replace("max", "inf")) for name in ("memory.max", "memory.high"))
