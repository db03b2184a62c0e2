"""An operator who follows Keystead's advice loses no key, and ends with a healthy host.

``KEYSTEAD_TEST_SOURCE`` names the ``src`` directory of another revision to test.
"""

from random import Random  # noqa: TID251 - seeded

import pytest

from tests.acceptance.service import ON_POSTGRESQL
from tests.effort import choose_repetitions, use_random_seed
from tests.forking.programs import Forking, use_forking
from tests.operators.advice import Operator
from tests.operators.steps import STEPS, History

pytestmark = pytest.mark.slow
CONTINUOUS_BACKUP = "keystead backup continuous --to TARGET"
SETUP_COMMANDS = (CONTINUOUS_BACKUP,)
STEPS_PER_HISTORY = 4


def play(folder, random, setup, steps, *, checks_restores=True):
    operator = Operator(folder)
    history = History(operator, random)
    # A history starts hundreds of processes, so even the soak forks them.
    with use_forking(Forking()):
        try:
            history.set_up(setup)
            operator.follow_status()
            for step in steps:
                print(f"== {step}")  # noqa: T201
                getattr(history, step)()
                status = operator.follow_status()
                if checks_restores:
                    operator.check_promised_restore(status)
        finally:
            operator.host.stop()


def test_the_advised_backup_restores_and_a_rolled_back_key_is_released(tmp_path):
    play(tmp_path, Random(0), CONTINUOUS_BACKUP, ["work", "roll_back_key"])


def test_a_host_that_is_reverted_across_a_rotation_keeps_its_keys(tmp_path):
    play(tmp_path, Random(0), CONTINUOUS_BACKUP, ["take_snapshot", "rotate", "revert_host"], checks_restores=False)


@pytest.mark.soak
@pytest.mark.parametrize("_number", range(choose_repetitions(16 if ON_POSTGRESQL else 1, 60)))
def test_random_histories(tmp_path, _number):
    with use_random_seed() as seed:
        random = Random(seed)
        play(tmp_path, random, random.choice(SETUP_COMMANDS), random.choices(STEPS, k=STEPS_PER_HISTORY))
