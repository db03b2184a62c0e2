"""Each parser reads its seeds and cheap mutations of them in one way. ``make soak`` looks for more with Atheris."""

from random import Random  # noqa: TID251, the seed is the test's

import pytest

from tests.effort import use_random_seed
from tests.fuzzing.targets import TARGETS

MUTATION_COUNT = 2_000


def mutate_seed(seeds, dice):
    """Return a seed with some bytes replaced, removed or taken from another seed."""
    data = bytearray(dice.choice(seeds))
    for _ in range(dice.randint(1, 4)):
        start, other = dice.randint(0, len(data)), dice.choice(seeds)
        taken = dice.randint(0, len(other))
        put = dice.choice([b"", dice.randbytes(1), dice.randbytes(1) * 9, other[taken : taken + dice.randint(1, 30)]])
        data[start : start + dice.choice([0, len(put), 9])] = put
    return bytes(data)


@pytest.mark.parametrize("name", TARGETS)
def test_mutated_input_is_parsed_unambiguously_or_rejected(name):
    check, seeds = TARGETS[name].check, tuple(TARGETS[name].seeds)
    for data in seeds:
        check(data)
    with use_random_seed() as seed:
        dice = Random(seed)
        for _ in range(MUTATION_COUNT):
            data = mutate_seed(seeds, dice)
            try:
                check(data)
            except Exception as error:
                error.add_note(repr(data))
                raise
