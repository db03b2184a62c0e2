"""The cases of the model of forks, and the search for a counterexample."""

from dataclasses import replace
from functools import cache
from typing import Final

import pytest

from tests.model.explorer import InvariantViolation, explore
from tests.model.no_fork import Abandonment, Case, Guards, NoForkModel, Token
from tests.model.no_freeze import DomainBlockedError, drive_to_agreement

KEY: Final = Token("key", "ABC")
WITHOUT_B: Final = Token("without-B", "AC")
WITHOUT_C: Final = Token("without-C", "AB")
WITH_D: Final = Token("with-D", "ABCD")
ONLY_A: Final = Token("only-A", "A", lost="BC")
UNREQUESTED_TOKEN: Final = Token("unasked", "ABC", signatures=1, offered=False)
HALF_SIGNED_TOKEN: Final = Token("half-signed", "ABC", signatures=1)
UNSIGNED_TOKEN: Final = Token("unsigned", "AB", signatures=0)
BOTH_ABANDONMENTS: Final = (Abandonment(0), Abandonment(1))

CASES: Final = {
    "removals": Case("ABC", (WITHOUT_B, WITHOUT_C), BOTH_ABANDONMENTS),
    "two modules": Case("AB", (Token("without-A", "B"), Token("without-B", "A")), BOTH_ABANDONMENTS),
    "newcomer": Case("ABC", (KEY, WITH_D), (Abandonment(1),), destroyed="D"),
    "signatures": Case("ABC", (HALF_SIGNED_TOKEN, UNSIGNED_TOKEN, UNREQUESTED_TOKEN), (Abandonment(0),)),
}
"""Small enough for every run; some thousand states in all."""

LARGE_CASES: Final = {
    "key or removal": Case(
        "ABC", (KEY, WITHOUT_C), (Abandonment(0), Abandonment(0, "C"), Abandonment(1)), destroyed="C"
    ),
    "recovery": Case("ABC", (KEY, ONLY_A), (Abandonment(0), Abandonment(0, "C"), Abandonment(1)), destroyed="C"),
    "newcomer or key": Case("ABC", (KEY, WITH_D), BOTH_ABANDONMENTS),
    "three tokens": Case(
        "ABC", (KEY, WITHOUT_C, ONLY_A), (Abandonment(0), Abandonment(0, "C"), Abandonment(1)), destroyed="C"
    ),
    "lost newcomer": Case(
        "ABC", (KEY, WITH_D), (Abandonment(1), Abandonment(1, "C"), Abandonment(1, "D")), destroyed="CD"
    ),
}
"""The first ones are small enough for every run too; a soak explores all."""

CASE_BY_NECESSARY_RULE: Final = {
    "quorum_for_promises": "signatures",
    "one_promise": "removals",
    "released_is_never_promised": "removals",
    "released_is_never_installed": "key or removal",
    "all_promises": "key or removal",
    "installed_never_releases": "removals",
    "releases_of_one_request": "recovery",
    "release_by_all_concerned": "key or removal",
    "unpromised_by_a_promiser": "recovery",
    "no_word_of_the_lost": "recovery",
    "promisers_meet": "two modules",
    "lost_are_destroyed": "key or removal",
    "late_ones_may_follow": "removals",
    "seen_elsewhere_is_followed": "removals",
    "any_who_has_it_is_believed": "removals",
    "keys_after_installation": "newcomer",
    "keys_for_who_has_it": "lost newcomer",
}
"""Where each rule is missed."""


def explore_and_count_states(case: Case, limit: int) -> int:
    """Return the number of reachable states; raises if an invariant is violated or no change can be installed."""
    explored = explore(NoForkModel(case), limit)
    for state in explored.reached:
        try:
            drive_to_agreement(case, state)
        except DomainBlockedError as frozen:
            raise InvariantViolation(str(frozen), explored.trace(state)) from frozen
    return len(explored.reached)


@cache
def find_counterexample(rule: str) -> tuple[str, ...]:
    """Return the shortest sequence of actions that forks or blocks the domain without the rule."""
    case = (CASES | LARGE_CASES)[CASE_BY_NECESSARY_RULE[rule]]
    with pytest.raises(InvariantViolation) as breach:
        explore_and_count_states(replace(case, guards=replace(Guards(), **{rule: False})), 60_000)
    return breach.value.trace
