"""The time until ``keystead up`` is ready, and until it serves again after a process was killed."""

import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from benchmarks.report import Figure, Options
from benchmarks.service import SERVICES_BY_LABEL, run_temporary_keystead
from tests.acceptance.downtime import Probe


def measure(options: Options) -> list[Figure]:
    """Return the seconds of first starts and of restarts."""
    first, again = [], []
    for _ in range(options.rounds):
        with TemporaryDirectory(prefix="keystead-") as folder:
            first.append(measure_start_seconds(Path(folder)))
            again.append(measure_start_seconds(Path(folder)))
    return [
        Figure(name="first start, empty directory", value=median(first), unit="s", goal="under 3 s"),
        Figure(name="start on an existing directory", value=median(again), unit="s", goal="under 3 s"),
        *measure_downtimes(options.rounds),
    ]


def measure_downtimes(rounds: int) -> list[Figure]:
    """Return the seconds from the kill of each process until the service serves again."""
    with run_temporary_keystead() as service:
        probe = Probe(service)
        return [
            Figure(
                name=f"back after kill -9: {name}",
                value=median(probe.kill_and_measure_downtime(role) for _ in range(rounds)),
                unit="s",
                goal="under 2 s",
            )
            for name, role in SERVICES_BY_LABEL.items()
        ]


def measure_start_seconds(data: Path) -> float:
    """Return the duration of a start; raises RuntimeError if it fails."""
    command = [sys.executable, "-m", "keystead", "up", "--data", str(data), "--port", "0"]
    begun = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        if process.stdout is None or "ready" not in process.stdout.readline():
            raise RuntimeError("keystead did not start")
        taken = time.perf_counter() - begun
        process.terminate()
        process.stdout.read()
    return taken
