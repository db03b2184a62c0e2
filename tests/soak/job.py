"""Runs one unit within its time limit, and records the run."""

import fcntl
import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from tests.soak.record import Result, Run, append_run
from tests.soak.source import compute_source_digest, describe_commit
from tests.soak.units import Unit, get_timeout_factor

MAX_UNIT_SECONDS = 20 * 60
SHUTDOWN_SECONDS = 20
"""A unit gets SIGINT this long before it is killed, so that pytest can print where it was."""
STATE_DIRECTORY = Path("build/soak")


@dataclass(frozen=True)
class Workspace:
    checkout: Path
    record: Path
    timeout_seconds: float = MAX_UNIT_SECONDS - SHUTDOWN_SECONDS

    def compute_digest(self) -> str:
        return compute_source_digest(self.checkout, self.record)


class Job:
    """A running unit. ``.ci/contain`` ends its processes and cleans up, even if this process is killed."""

    def __init__(self, workspace: Workspace, unit: Unit, seed: int) -> None:
        self.unit = unit
        self._workspace = workspace
        self._timeout_seconds = workspace.timeout_seconds * get_timeout_factor(unit.name)
        directory = STATE_DIRECTORY / re.sub(r"\W+", "-", unit.name)
        self._directory = workspace.checkout / directory
        self._directory.mkdir(parents=True, exist_ok=True)
        self._wait_for_cleanup()
        now = datetime.now(UTC)
        log = directory / f"{now:%Y%m%d-%H%M%S}-{seed}.log"
        commit = describe_commit(workspace.checkout)
        self._run = Run(unit.name, commit, workspace.compute_digest(), seed, now, log=str(log))
        append_run(workspace.record, self._run)
        limit = ["timeout", "--signal=INT", f"--kill-after={SHUTDOWN_SECONDS}", str(self._timeout_seconds)]
        self._started = time.monotonic()
        with (workspace.checkout / log).open("ab") as output:
            self._process = subprocess.Popen(
                [".ci/contain", directory, *limit, sys.executable, "-u", *unit.build_arguments(seed)],
                cwd=workspace.checkout,
                env=os.environ | unit.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                # Ctrl-C must not reach the tests, because their exit would be recorded as a failure.
                start_new_session=True,
            )

    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def finish(self) -> Run:
        """Kill the unit if it is still running, and record the result."""
        seconds = time.monotonic() - self._started
        if not self.has_ended():
            result = Result.UNFINISHED
            self._process.kill()
            self._process.wait()
        elif self._process.returncode == 0:
            result = Result.PASSED
        elif seconds >= self._timeout_seconds:
            result = Result.TIMED_OUT
        else:
            result = Result.FAILED
        run = replace(self._run, result=result, seconds=round(seconds, 1))
        if self._workspace.compute_digest() != run.source:
            run = replace(run, source="")
        append_run(self._workspace.record, run)
        self._wait_for_cleanup()
        return run

    def _wait_for_cleanup(self) -> None:
        with (self._directory / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
