"""An operator who follows Keystead's advice loses no key, and ends with a healthy host.

``KEYSTEAD_TEST_SOURCE`` names the ``src`` directory of another revision to test.
"""

from random import Random  # noqa: TID251 - seeded

import pytest

from keystead.backup.shipping.service import SHIP_INTERVAL_SECONDS
from tests.acceptance.service import ON_POSTGRESQL
from tests.effort import choose_repetitions, use_random_seed
from tests.operators import copy_steps, owner_steps, recovery_steps, target_steps
from tests.operators.features import Feature
from tests.operators.playing import create_operator, keep_promises, play_steps, play_with_features
from tests.operators.steps import AUTOMATIC_BACKUPS, EARLIER_BACKUPS, History, choose_steps

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
SETUP_COMMANDS = (*[AUTOMATIC_BACKUPS] * 3, f"{AUTOMATIC_BACKUPS} --keep 1 --keep-days 0", EARLIER_BACKUPS)
STEPS_PER_HISTORY = 4


@pytest.fixture
def operator(tmp_path):
    with create_operator(tmp_path) as operator:
        yield operator


def play(operator, random, setup, steps):
    history = History(operator, random)
    with keep_promises(operator):
        history.set_up(setup)
        operator.follow_status()
        play_steps(history, [getattr(History, step) for step in steps])


@pytest.mark.parametrize(
    ("features", "steps"),
    [
        pytest.param({Feature.HSM}, [History.rotate_and_drop], id="an HSM after a drop"),
        pytest.param({Feature.RECOVERY_MEMBER}, [], id="a recovery member"),
    ],
)
def test_what_keystead_said_to_keep_opens_all_data(tmp_path, features, steps):
    with create_operator(tmp_path, frozenset(features)) as operator, keep_promises(operator):
        play_with_features(History(operator, Random(0)), steps)


@pytest.mark.soak
@pytest.mark.parametrize(
    "step",
    ["lose_answers", "archive_files", "return_after_replacement", "interrupt_key_replacement", "lose_recovery_key"],
)
def test_a_drill_passes_whenever_the_check_does(tmp_path, step):
    with create_operator(tmp_path, frozenset({Feature.AUTOMATIC_BACKUPS})) as operator, keep_promises(operator):
        operator.checks_restores = False  # the generated histories add those
        play_with_features(History(operator, Random(0)), [getattr(target_steps, step)])


@pytest.mark.soak
def test_extra_copies_do_not_hide_a_revert(tmp_path):
    with create_operator(tmp_path, frozenset({Feature.AUTOMATIC_BACKUPS})) as operator, keep_promises(operator):
        play_with_features(History(operator, Random(0)), [copy_steps.copy_reverted_host, target_steps.move_store])


@pytest.mark.soak
def test_deleting_old_copies_loses_no_key(tmp_path):
    with create_operator(tmp_path, frozenset({Feature.AUTOMATIC_BACKUPS})) as operator, keep_promises(operator):
        play_with_features(History(operator, Random(0)), [copy_steps.delete_old_copies])


@pytest.mark.soak
def test_a_restore_takes_the_moved_host_after_a_change_of_its_key_store(tmp_path):
    steps = [recovery_steps.move_data_directory, owner_steps.reconnect_key_store]
    with create_operator(tmp_path, frozenset({Feature.KEY_STORE})) as operator, keep_promises(operator):
        play_with_features(History(operator, Random(0)), steps)


@pytest.mark.soak
def test_automatic_backups_restore_after_a_rolled_back_key_is_released(operator):
    play(operator, Random(0), AUTOMATIC_BACKUPS, ["roll_back_key", "accept_rolled_back_key"])


def test_the_advice_leads_from_an_earlier_continuous_backup_to_automatic_ones(operator):
    play(operator, Random(0), EARLIER_BACKUPS, [])


def test_a_host_that_is_reverted_across_a_rotation_keeps_its_keys(operator):
    operator.checks_restores = False  # the advice is itself a restore
    play(operator, Random(0), AUTOMATIC_BACKUPS, ["take_snapshot", "rotate", "revert_host"])


@pytest.mark.soak
@pytest.mark.parametrize("step", ["empty_target", "replace_target_disk"])
def test_a_target_that_has_lost_everything_gets_a_new_full_backup(operator, step):
    play(operator, Random(0), AUTOMATIC_BACKUPS, [step])


@pytest.mark.soak
@pytest.mark.parametrize(
    ("setup", "steps"),
    [
        (AUTOMATIC_BACKUPS, "replace_recovery_key work"),
        (AUTOMATIC_BACKUPS, "replace_recovery_key empty_target"),
        (AUTOMATIC_BACKUPS, "replace_recovery_key replace_target_disk"),
        (AUTOMATIC_BACKUPS, "add_recovery_key"),
        (AUTOMATIC_BACKUPS, "change_target work"),
        (AUTOMATIC_BACKUPS, "set_up_again"),
        (AUTOMATIC_BACKUPS, "accept_rolled_back_key"),
        (f"{AUTOMATIC_BACKUPS} --keep 1 --keep-days 0", "back_up change_members"),
        (AUTOMATIC_BACKUPS, "work idle_for_a_week replace_target_disk"),
    ],
    ids=lambda text: {AUTOMATIC_BACKUPS: "automatic"}.get(text, text),
)
def test_the_advice_after_a_revert_loses_nothing(operator, setup, steps):
    play(operator, Random(0), setup, ["take_snapshot", *steps.split(), "revert_host", "work"])


@pytest.mark.soak
@pytest.mark.parametrize("step", ["fork", "restore_with_outdated_key"])
def test_no_restore_omits_a_key_in_silence(operator, step):
    play(operator, Random(0), AUTOMATIC_BACKUPS, [step] if ON_POSTGRESQL else ["add_region", step])


@pytest.mark.soak
def test_a_restored_host_gets_healthy_after_a_change_of_modules(operator):
    play(operator, Random(0), AUTOMATIC_BACKUPS, ["change_members", "lose_host"])


@pytest.mark.soak
@pytest.mark.parametrize("_number", range(choose_repetitions(16 if ON_POSTGRESQL else 1, 60)))
def test_random_histories(operator, _number):
    with use_random_seed() as seed:
        random = Random(seed)
        setup = random.choice(SETUP_COMMANDS)
        steps = choose_steps(random, STEPS_PER_HISTORY)
        if random.randrange(4) == 0:
            operator.target = operator.site.folder / "target-on-the-same-disk"
            operator.target.mkdir()
        if random.randrange(8) == 0:
            operator.site.clock.ship_interval_seconds = SHIP_INTERVAL_SECONDS
        print(f"seed {seed}: {setup}; {', '.join(steps)}")  # noqa: T201
        play(operator, random, setup, steps)
