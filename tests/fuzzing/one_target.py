"""Fuzz one target: ``python -m tests.fuzzing.one_target NAME INPUTS FOLDER``. Atheris ends the process."""

import sys
from pathlib import Path

import atheris

from tests.effort import SOAK_MULTIPLIER

with atheris.instrument_imports(include=["keystead"]):
    from tests.fuzzing.targets import TARGETS

INPUT_TIMEOUT_SECONDS = 10
"""Seconds after which an input counts as a hang."""
MAX_MEMORY_MIB = 256
"""The process needs 100 MiB before the first input."""
MAX_DURATION_SECONDS = 1_800
"""The time limit per target with ``TIMES=1``, regardless of the number of inputs."""


def main(name, inputs, folder):
    """Fuzz from the seeds, with the corpus in ``folder``. Failing inputs go to its parent directory."""
    check, seeds, _ = TARGETS[name]
    for number, seed in enumerate(seeds):
        (Path(folder) / str(number)).write_bytes(seed)
    limits = {
        "runs": inputs,
        "max_total_time": MAX_DURATION_SECONDS * max(SOAK_MULTIPLIER, 1),
        "timeout": INPUT_TIMEOUT_SECONDS,
        "rss_limit_mb": MAX_MEMORY_MIB,
    }
    options = [f"-{option}={value}" for option, value in limits.items()]
    faults = f"-artifact_prefix={Path(folder).parent}/"
    atheris.Setup([sys.argv[0], *options, faults, "-print_final_stats=1", folder], check)
    atheris.Fuzz()


main(*sys.argv[1:])
