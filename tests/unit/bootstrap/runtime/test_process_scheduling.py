"""Processes request longer scheduler slices."""

import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

from keystead.bootstrap.runtime.process import SCHEDULER_SLICE_NS

MIN_LINUX_VERSION_FOR_SLICES = (6, 12)
"""The first Linux version with a slice for each process."""


def read_scheduling_after(statement: str) -> list[str]:
    """Return niceness, policy and slice of a process after a statement, and those of its child."""
    told = dedent(
        """
        import ctypes, os, platform, struct, sys
        from keystead.bootstrap.runtime.process import request_long_scheduler_slices
        def tell():
            room = ctypes.create_string_buffer(56)
            number = {"x86_64": 315, "aarch64": 275}[platform.machine()]
            assert ctypes.CDLL(None).syscall(number, 0, room, 56, 0) == 0
            _, policy, _, niceness, _, slice = struct.unpack_from("=IIQiIQ", room.raw)
            print(niceness, policy, slice, flush=True)
        """
    )
    ended = subprocess.run(
        [sys.executable, "-c", f"{told}\n{statement}\ntell()\nif os.fork() == 0: tell()\nelse: os.wait()"],
        capture_output=True,
        text=True,
        check=True,
    )
    return ended.stdout.splitlines()


def test_scheduler_slices_are_longer_and_nothing_else_changes() -> None:
    """Niceness and policy do not change; child processes inherit the slice."""
    release = tuple(int(part) for part in Path("/proc/sys/kernel/osrelease").read_text().split(".")[:2])
    turn = SCHEDULER_SLICE_NS if release >= MIN_LINUX_VERSION_FOR_SLICES else 0
    assert (
        read_scheduling_after("os.nice(3); assert request_long_scheduler_slices()")
        == [f"{os.nice(0) + 3} 0 {turn}"] * 2
    )


def test_a_policy_that_the_operator_chose_stays() -> None:
    """A batch process stays one."""
    batch = "os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))"
    assert read_scheduling_after(f"{batch}; assert not request_long_scheduler_slices()") == read_scheduling_after(batch)
