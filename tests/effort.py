"""How often tests repeat random examples: few times in ``make test``, many times in ``make soak``.

``make soak TIMES=20`` multiplies the repetitions.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from random import SystemRandom  # noqa: TID251 - every run needs a different seed

SOAK_MULTIPLIER = int(os.environ.get("KEYSTEAD_SOAK", "0"))
"""Multiplies the repetitions of a soak; 0 outside of one."""


def choose_repetitions(test: int, soak: int) -> int:
    """Return the number of repetitions."""
    return soak * SOAK_MULTIPLIER if SOAK_MULTIPLIER else test


@contextmanager
def use_random_seed() -> Iterator[int]:
    """Yield a new random seed, or ``KEYSTEAD_SEED`` if it is set; a failure names the seed."""
    seed = int(os.environ.get("KEYSTEAD_SEED") or SystemRandom().getrandbits(32))
    try:
        yield seed
    except BaseException as error:
        error.add_note(f"run it again with KEYSTEAD_SEED={seed}")
        raise
