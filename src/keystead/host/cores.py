"""Determines how many CPU cores this process may use, and how many processes a host needs to keep them busy.

Control groups limit containers and systemd services (cgroups(7)). Their CPU quota is not reflected in the number of
cores that the kernel reports.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import ceil
from pathlib import Path, PurePath
from typing import Final

ALL_CORES: Final = 0
"""The value of the ``cores`` setting that means all cores that the process may use."""
MIN_MODULES_IN_NEW_DOMAIN: Final = 2
"""A new domain has at least two security modules, because a single one cannot restart without downtime."""
_CAP_ON_DEFAULT_MODULE_COUNT: Final = 16
"""Limited because each module uses 33 MiB, and each additional one makes changes to the domain slower."""
_CORES_PER_FRONT_END: Final = 2
"""The front end accounts for half of a request's CPU time (slightly more with TLS), so it gets half of the cores."""
_CORES_PER_AUTHENTICATION_SERVICE: Final = 6


def compute_front_end_count(cores: int) -> int:
    """Return the number of front ends needed for this many cores."""
    return max(1, cores // _CORES_PER_FRONT_END)


def compute_authentication_service_count(cores: int) -> int:
    """Return the number of authentication services needed for this many cores."""
    return max(1, ceil(cores / _CORES_PER_AUTHENTICATION_SERVICE))


def compute_module_count(cores: int, minimum: int = MIN_MODULES_IN_NEW_DOMAIN) -> int:
    """Return the number of security modules for a new host with this many cores: one per front end."""
    return min(max(minimum, compute_front_end_count(cores)), _CAP_ON_DEFAULT_MODULE_COUNT)


def resolve_core_count(cores: int) -> int:
    """Return the number of cores to use: the ``cores`` setting, or all usable cores if it is ``ALL_CORES``."""
    return count_usable_cores() if cores == ALL_CORES else cores


def count_usable_cores(root: Path = Path("/")) -> int:
    """Return the number of cores that this process may use, given its affinity and its cgroup quotas."""
    quotas = read_cgroup_limits(root, "cpu", _read_cgroup_v1_cpu_quota, _read_cgroup_v2_cpu_quota)
    return max(1, int(min([len(os.sched_getaffinity(0)), *quotas])))


def read_cgroup_limits(
    root: Path, controller: str, read_v1: Callable[[Path], float], read_v2: Callable[[Path], float]
) -> Iterator[float]:
    """Yield the limits that a controller puts on this process: that of its own group, and then those of the parents."""
    with suppress(OSError, ValueError):  # a host without control groups, or of another kind
        for line in (root / "proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers == "":
                yield from _read_cgroup_hierarchy_quotas(root / "sys/fs/cgroup", path, read_v2)
            elif controller in controllers.split(","):
                yield from _read_cgroup_hierarchy_quotas(root / "sys/fs/cgroup" / controller, path, read_v1)


def _read_cgroup_hierarchy_quotas(mounted: Path, path: str, read: Callable[[Path], float]) -> Iterator[float]:
    """Yield the quotas of a control group and its parents, as far as this process can see them."""
    group = PurePath(path).relative_to("/")
    for ancestor in (group, *group.parents):
        with suppress(OSError, ValueError):  # it has no quota; in a container, outer groups are not there
            yield read(mounted / ancestor)


def _read_cgroup_v2_cpu_quota(group: Path) -> float:
    """Return the quota of a cgroup v2 group; raises ValueError if it is ``max``."""
    quota, period = (group / "cpu.max").read_text().split()
    return int(quota) / int(period)


def _read_cgroup_v1_cpu_quota(group: Path) -> float:
    """Return the quota of a cgroup v1 group; raises ValueError if it has none."""
    quota, period = (int((group / f"cpu.cfs_{name}_us").read_text()) for name in ("quota", "period"))
    if quota < 0:
        raise ValueError("the control group has no CPU quota")
    return quota / period
