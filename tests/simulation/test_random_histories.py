"""Random histories of whole installations in virtual time keep all invariants, and are determined by their seeds."""

import gc
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.effort import choose_repetitions, use_random_seed
from tests.simulation.random_history import CHECKED_INVARIANTS, run_history
from tests.simulators.invariants import check_invariants

FIRST_SEED = 1
SEED_COUNT = choose_repetitions(1, 3)
ROOT = Path(__file__).parents[2]
RUN_HISTORY_PROGRAM = (
    f"from tests.simulation.random_history import run_history; print(*run_history({FIRST_SEED}).trace, sep='\\n')"
)
ENVIRONMENT = os.environ | {"PYTHONHASHSEED": "77"}


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + SEED_COUNT))
def test_a_seed_gives_the_same_history_each_time(seed: int) -> None:
    """And the history violates no invariant."""
    run = run_history(seed)
    check_invariants(run.history).require(*CHECKED_INVARIANTS)
    assert run_history(seed).trace == run.trace


def test_a_seed_gives_the_same_history_in_another_process() -> None:
    """With another hash seed, which changes the order of sets, so that any failure can be reproduced."""
    run = subprocess.run(
        [sys.executable, "-c", RUN_HISTORY_PROGRAM], cwd=ROOT, env=ENVIRONMENT, check=True, capture_output=True
    )
    assert run.stdout.decode().splitlines() == run_history(FIRST_SEED).trace


def test_a_history_leaves_no_memory_behind() -> None:
    """An installation has no reference cycle that the garbage collector cannot free."""
    run = run_history(FIRST_SEED)
    gc.collect()
    assert run.loop() is None


@pytest.mark.slow
@pytest.mark.parametrize("_number", range(choose_repetitions(10, 1_000)))
def test_invariants_hold_in_new_random_histories(_number: int) -> None:
    with use_random_seed() as seed:
        check_invariants(run_history(seed).history).require(*CHECKED_INVARIANTS)
