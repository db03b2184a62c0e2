"""The CPU time and peak memory of a command."""

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

# A process inherits the peak memory of the one that forks it, so a small one starts the command.
_MEASURING_SCRIPT: Final = """
import resource, subprocess, sys
subprocess.run([sys.executable, "-m", "keystead", *sys.argv[1:]], stdout=subprocess.DEVNULL, check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_maxrss / 1024, usage.ru_utime + usage.ru_stime)
"""


class Cost(NamedTuple):
    """What a command and its child processes have used. The services' work is not included."""

    peak_mib: float
    """Of the largest process."""
    cpu_seconds: float


def measure_cost(folder: Path, *words: str, environment: Mapping[str, str] | None = None) -> Cost:
    """Run ``keystead`` in a folder; raises RuntimeError if it fails."""
    command = [sys.executable, "-c", _MEASURING_SCRIPT, *words]
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        raise RuntimeError(f"keystead {' '.join(words)} failed: {result.stderr[-2000:]}")
    return Cost(*map(float, result.stdout.split()))
