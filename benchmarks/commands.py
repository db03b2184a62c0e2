"""The CPU time and peak memory of a command."""

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

# A process inherits the peak memory of the one that forks it, so a small one starts the command.
_MEASURING_SCRIPT: Final = """
import resource, subprocess, sys
status = subprocess.run([sys.executable, "-m", "keystead", *sys.argv[1:]], stdout=subprocess.DEVNULL).returncode
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_maxrss / 1024, usage.ru_utime + usage.ru_stime)
sys.exit(status)
"""


class Cost(NamedTuple):
    """What a command and its child processes have used. The services' work is not included."""

    peak_mib: float
    """Of the largest process."""
    cpu_seconds: float


def measure_cost(folder: Path, *words: str, environment: Mapping[str, str] | None = None, status: int = 0) -> Cost:
    """Run ``keystead`` in a folder; raises RuntimeError unless it exits with ``status``."""
    command = [sys.executable, "-c", _MEASURING_SCRIPT, *words]
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if result.returncode != status:
        raise RuntimeError(f"keystead {' '.join(words)} failed: {result.stderr[-2000:]}")
    return Cost(*map(float, result.stdout.split()))
