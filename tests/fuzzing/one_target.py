"""Fuzz one target: ``python -m tests.fuzzing.one_target NAME INPUTS FOLDER``. Atheris ends the process."""

import sys
from pathlib import Path

import atheris

from tests.effort import TIMES

with atheris.instrument_imports(include=["keystead"]):
    from tests.fuzzing.targets import TARGETS

SLOW = 10
"""Seconds after which an input counts as a hang."""
MEMORY = 256
"""The process needs 100 MiB before the first input."""
LONGEST = 1_800
"""The time limit per target with ``TIMES=1``, regardless of the number of inputs."""


def main(name, inputs, folder):
    """Fuzz from the seeds, with the corpus in ``folder``. Failing inputs go to its parent directory."""
    check, seeds, _ = TARGETS[name]
    for number, seed in enumerate(seeds):
        (Path(folder) / str(number)).write_bytes(seed)
    limits = {"runs": inputs, "max_total_time": LONGEST * max(TIMES, 1), "timeout": SLOW, "rss_limit_mb": MEMORY}
    options = [f"-{option}={value}" for option, value in limits.items()]
    faults = f"-artifact_prefix={Path(folder).parent}/"
    atheris.Setup([sys.argv[0], *options, faults, "-print_final_stats=1", folder], check)
    atheris.Fuzz()


main(*sys.argv[1:])
