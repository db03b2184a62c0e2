"""How many cores a process may use, and what a host runs for them."""

import os
from pathlib import Path

import pytest

from keystead.host import cores
from keystead.host.cores import count_usable_cores


def write(root: Path, **files: str) -> None:
    """Write files; two underscores in a name stand for a slash."""
    for name, content in files.items():
        path = root / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)


@pytest.fixture(autouse=True)
def sixteen_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the process run on sixteen cores."""
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: frozenset(range(16)))


def test_without_a_quota_the_core_count_follows_the_cpu_affinity(tmp_path: Path) -> None:
    """So it is without control groups, and in a group that has no quota."""
    assert count_usable_cores(tmp_path) == 16
    write(tmp_path, proc__self__cgroup="0::/service\n")
    (tmp_path / "sys/fs/cgroup/service").mkdir(parents=True)
    assert count_usable_cores(tmp_path) == 16
    (tmp_path / "sys/fs/cgroup/service/cpu.max").write_text("max 100000\n")
    assert count_usable_cores(tmp_path) == 16


def test_the_smallest_quota_of_the_enclosing_cgroups_applies(tmp_path: Path) -> None:
    """That of a service may be larger than that of its slice. A part of a core is none, but there is at least one."""
    write(tmp_path, proc__self__cgroup="0::/slice/service\n")
    group = tmp_path / "sys/fs/cgroup/slice"
    (group / "service").mkdir(parents=True)
    (group / "service" / "cpu.max").write_text("800000 100000\n")
    assert count_usable_cores(tmp_path) == 8
    for quota, expected in ((350000, 3), (50000, 1)):
        (group / "cpu.max").write_text(f"{quota} 100000\n")
        assert count_usable_cores(tmp_path) == expected


def test_a_container_sees_its_quota_at_the_root(tmp_path: Path) -> None:
    """The path of its group on the host does not exist inside."""
    write(tmp_path, proc__self__cgroup="2:cpuacct,cpu:/docker/1234\n1:name=systemd:/docker/1234\n")
    (tmp_path / "sys/fs/cgroup/cpu").mkdir(parents=True)
    for quota, expected in ((-1, 16), (400000, 4)):
        (tmp_path / "sys/fs/cgroup/cpu/cpu.cfs_quota_us").write_text(f"{quota}\n")
        (tmp_path / "sys/fs/cgroup/cpu/cpu.cfs_period_us").write_text("100000\n")
        assert count_usable_cores(tmp_path) == expected


def test_the_number_of_processes_scales_with_the_cores() -> None:
    """Modules are at least two, so that one can be restarted, and never more than changes of a domain bear."""
    found = {
        count: (
            cores.compute_front_end_count(count),
            cores.compute_authentication_service_count(count),
            cores.compute_module_count(count),
        )
        for count in (1, 2, 3, 4, 6, 8, 16, 64)
    }
    assert found == {
        1: (1, 1, 2),
        2: (1, 1, 2),
        3: (1, 1, 2),
        4: (2, 1, 2),
        6: (3, 1, 3),
        8: (4, 2, 4),
        16: (8, 3, 8),
        64: (32, 11, 16),
    }
