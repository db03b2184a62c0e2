"""The default budget of the caches fits the limits of control groups."""

from pathlib import Path

import pytest

from keystead.bootstrap.runtime.process import apply_cache_setting
from keystead.host.memory import choose_cache_budget
from keystead.primitives.cache import DEFAULT_BUDGET_BYTES, PROCESS_BUDGET

MIB = 2**20


def write_groups(root: Path, limits: dict[str, object]) -> None:
    """Put the process into the first of these cgroup v2 groups, with two cores."""
    (root / "proc/self").mkdir(parents=True)
    (root / "proc/self/cgroup").write_text(f"0::/{next(iter(limits))}\n")
    for name, limit in limits.items():
        group = root / "sys/fs/cgroup" / name
        group.mkdir(parents=True, exist_ok=True)
        (group / "memory.max").write_text(f"{limit}\n")
        (group / "memory.high").write_text("max\n")
        (group / "cpu.max").write_text("200000 100000\n")


def test_a_process_in_its_own_container_gets_a_quarter_of_the_limit(tmp_path: Path) -> None:
    write_groups(tmp_path, {"": 256 * MIB})
    assert choose_cache_budget(runs_alone=True, root=tmp_path) == 64 * MIB


def test_the_processes_of_one_container_share_that_quarter(tmp_path: Path) -> None:
    write_groups(tmp_path, {"": 512 * MIB})
    assert choose_cache_budget(runs_alone=False, root=tmp_path) == 32 * MIB


def test_services_share_the_limit_of_a_parent_group(tmp_path: Path) -> None:
    write_groups(tmp_path, {"slice/service": "max", "slice": 512 * MIB})
    assert choose_cache_budget(runs_alone=True, root=tmp_path) == 32 * MIB


def test_the_limit_of_a_cgroup_v1_container_applies(tmp_path: Path) -> None:
    write_groups(tmp_path, {"memory": "max"})
    (tmp_path / "proc/self/cgroup").write_text("4:memory:/docker/outer-name\n")
    (tmp_path / "sys/fs/cgroup/memory/memory.limit_in_bytes").write_text(str(256 * MIB))
    assert choose_cache_budget(runs_alone=True, root=tmp_path) == 64 * MIB


def test_the_budget_is_capped_without_a_limit(tmp_path: Path) -> None:
    assert 0 < choose_cache_budget(runs_alone=True, root=tmp_path) <= DEFAULT_BUDGET_BYTES


def test_a_setting_that_exceeds_the_memory_is_ignored_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    before = PROCESS_BUDGET.limit_bytes
    apply_cache_setting(256 * MIB)  # bytes instead of MiB
    assert PROCESS_BUDGET.limit_bytes == before
    assert "cache_mib = 268435456 is ignored" in capsys.readouterr().err
