"""A domain key rotation loses no acknowledged key in any reachable state, and each rule is necessary."""

from dataclasses import fields, replace
from typing import Final

import pytest

from tests.effort import SOAK_MULTIPLIER
from tests.model.explorer import InvariantViolation, explore, find_stuck_state
from tests.model.rotation import Bounds, Guards, RotationModel

WITHOUT_BACKUPS: Final = Bounds(backups=0)
WITH_BACKUPS: Final = Bounds()

BOUNDS_BY_REMOVED_RULES: Final = {
    ("fence_closes",): WITHOUT_BACKUPS,
    ("fence_sees_what_stays",): WITHOUT_BACKUPS,
    ("compare_and_swap",): WITHOUT_BACKUPS,
    ("fence_before_listing", "count_before_drop"): WITHOUT_BACKUPS,
    ("backup_before_drop",): WITH_BACKUPS,
}
"""Where rules are missed. The last count before a drop and the order of fence and list stand in for one another."""


def make_model_without_rules(bounds: Bounds, *rules: str) -> RotationModel:
    """Return the model without some rules."""
    return RotationModel(replace(bounds, guards=replace(Guards(), **dict.fromkeys(rules, False))))


def test_a_rotation_loses_no_acknowledged_key_and_can_always_finish() -> None:
    """For three modules, two concurrent changes and no backups."""
    model = RotationModel(WITHOUT_BACKUPS)
    explored = explore(model, 10_000)
    assert len(explored.reached) > 2_000
    assert find_stuck_state(model, explored, model.is_complete) is None
    assert {"add", "admit", "fence", "reseal", "none-left", "retire", "drop"} <= explored.list_action_kinds()


@pytest.mark.slow
def test_restoring_the_newest_backup_at_any_time_loses_no_acknowledged_key() -> None:
    bounds = replace(WITH_BACKUPS, changes=4 if SOAK_MULTIPLIER else 3)
    assert len(explore(RotationModel(bounds), 300_000).reached) > 50_000


@pytest.mark.parametrize("rules", BOUNDS_BY_REMOVED_RULES, ids=" and ".join)
def test_every_rule_is_necessary(rules: tuple[str, ...]) -> None:
    """Without it a key or a change is lost."""
    with pytest.raises(InvariantViolation, match=r"unreadable|undone"):
        explore(make_model_without_rules(BOUNDS_BY_REMOVED_RULES[rules], *rules), 60_000)


def test_every_rule_is_tested() -> None:
    assert {rule for rules in BOUNDS_BY_REMOVED_RULES for rule in rules} == {rule.name for rule in fields(Guards)}


@pytest.mark.parametrize("rule", ["fence_before_listing", "count_before_drop"])
def test_either_of_two_redundant_rules_is_enough(rule: str) -> None:
    assert len(explore(make_model_without_rules(WITHOUT_BACKUPS, rule), 10_000).reached) > 2_000
