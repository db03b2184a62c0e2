"""Runs a command and another program that does the same job in turns, and compares their CPU time."""

import os
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from benchmarks.report import Figure
from benchmarks.service import run_temporary_keystead
from tests.acceptance.service import REPOSITORY

KEYSTEAD: Final = Path(sys.executable).with_name("keystead")
Command = Sequence[str | Path]


class Job(NamedTuple):
    """A command, and the commands of its peer, whose times are added up."""

    name: str
    ours: Command
    theirs: Sequence[Command]
    goal: str


class Shell(NamedTuple):
    """A directory, with the credentials of an installation that has the keys ``data`` and ``releases``."""

    folder: Path
    environment: Mapping[str, str]

    def run(self, *command: str | Path) -> str:
        """Return the standard output of a command; raises RuntimeError if it fails."""
        result = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
        if result.returncode:
            raise RuntimeError(f"{command} failed: {result.stderr[-2000:]}")
        return result.stdout.strip()

    def compare(self, jobs: Sequence[Job], rounds: int, clean_up: Callable[[], object] = lambda: None) -> list[Figure]:
        """Run all jobs in each round, and return the medians of our times, of theirs, and of the ratios."""
        times: dict[str, list[tuple[float, float]]] = {job.name: [] for job in jobs}
        for _ in range(rounds):
            for job in jobs:
                times[job.name].append((self._measure(job.ours), sum(map(self._measure, job.theirs))))
            clean_up()
        figures = []
        for job in jobs:
            ours, theirs = map(median, zip(*times[job.name], strict=True))
            ratio = median(first / second for first, second in times[job.name])
            peer = " and ".join(Path(command[0]).name for command in job.theirs)
            figures.append(Figure(name=job.name, value=ours, unit="s of CPU", ratio=ratio, goal=job.goal))
            figures.append(Figure(name=f"{job.name}, {peer}", value=theirs, unit="s of CPU"))
        return figures

    def _measure(self, command: Command) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)  # the servers count only once they have ended
        self.run(*command)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


@contextmanager
def open_shell(**variables: str) -> Iterator[Shell]:
    """Run an installation for the duration of the block."""
    with run_temporary_keystead("--cores", "1") as service, TemporaryDirectory(prefix="files-") as folder:
        own = {"HOME": folder, "KEYSTEAD_DATA": str(service.data), "AWS_EC2_METADATA_DISABLED": "true"}
        shell = Shell(Path(folder), {"PATH": os.environ["PATH"], **service.environment, **own, **variables})
        shell.run(KEYSTEAD, "key", "create", "data")
        shell.run(KEYSTEAD, "key", "create", "releases", "--spec", "ECC_NIST_P256", "--usage", "SIGN_VERIFY")
        yield shell


def find_program(path: str) -> Path:
    """Return a program that ``make bench`` installs into the checkout; raises RuntimeError if it is missing."""
    if not (REPOSITORY / path).exists():
        raise RuntimeError(f"{path} is missing: run make bench-setup")
    return REPOSITORY / path
