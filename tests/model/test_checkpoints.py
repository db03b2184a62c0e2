"""Skipping is safe in every reachable state, and each of its rules is necessary."""

from dataclasses import fields

import pytest

from tests.effort import choose_repetitions
from tests.model.checkpoints import CheckpointModel, Guards
from tests.model.explorer import InvariantViolation, explore

VIOLATION_BY_REMOVED_RULE = {
    "successor_needs_quorum": "forged state",
    "base_has_same_authority": "forged state",
    "base_is_on_same_branch": "forgets a drop",
    "changes_are_kept": "stuck",
    "bases_are_kept": "stuck",
}


def test_a_reader_reaches_the_newest_state_and_no_forged_one():
    explored = explore(CheckpointModel(Guards(), min(choose_repetitions(4, 5), 5)), 1_000_000)
    assert explored.list_action_kinds() == {"install", "restore", "read"}


@pytest.mark.parametrize("rule", [rule.name for rule in fields(Guards)])
def test_every_rule_is_necessary(rule):
    with pytest.raises(InvariantViolation, match=VIOLATION_BY_REMOVED_RULE[rule]):
        explore(CheckpointModel(Guards(**{rule: False}), 4), 1_000_000)
