"""A dropped domain key stays inaccessible in every reachable state, and each rule of offers is necessary."""

from dataclasses import fields, replace
from typing import Final

import pytest

from tests.effort import choose_repetitions
from tests.model.explorer import InvariantViolation, explore
from tests.model.offers import Bounds, Guards, OffersModel

VIOLATION_BY_REMOVED_RULES: Final = {
    ("drop_is_sealed_to_offers",): "a dropped domain key opens",
    ("offer_is_for_one_change",): "a dropped domain key opens",
    ("former_key_is_destroyed",): "a dropped domain key opens",
    ("promised_offer_is_kept",): "a member cannot follow",
    ("durable_before_it_is_told", "promised_only_if_it_opens"): "a member cannot follow",
}
"""What goes wrong without a rule; the last two stand in for one another."""


def make_model_without_rules(*rules: str) -> OffersModel:
    """Return the model without some rules."""
    return OffersModel(Bounds(guards=replace(Guards(), **dict.fromkeys(rules, False))))


@pytest.mark.parametrize(
    "bounds", [Bounds(tokens=2, keys=2), Bounds()][: choose_repetitions(1, 2)], ids=lambda one: one.tokens
)
def test_no_module_reopens_a_dropped_domain_key(bounds: Bounds) -> None:
    """For two modules that renew their sealing keys and drop two domain keys, in any order."""
    explored = explore(OffersModel(bounds), 200_000)
    ends = [state for state in explored.reached if all(one.version == bounds.versions for one in state.modules)]
    assert any(not state.line[-1].has for state in ends)


@pytest.mark.parametrize("rules", VIOLATION_BY_REMOVED_RULES, ids=" and ".join)
def test_every_rule_is_necessary(rules: tuple[str, ...]) -> None:
    """Without it a module reopens a dropped key, or cannot open a token that it promised."""
    with pytest.raises(InvariantViolation, match=VIOLATION_BY_REMOVED_RULES[rules]):
        explore(make_model_without_rules(*rules), 200_000)


def test_every_rule_is_tested() -> None:
    assert {rule for rules in VIOLATION_BY_REMOVED_RULES for rule in rules} == {rule.name for rule in fields(Guards)}


def test_restoring_a_disk_with_its_root_slot_reopens_a_dropped_key() -> None:
    """So a shredding receipt excludes old images of file root slots."""
    with pytest.raises(InvariantViolation, match="a dropped domain key opens"):
        explore(OffersModel(Bounds(restored=True)), 200_000)
