"""Tests for quorum rules as text."""

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from keystead.core.domain.quorum import OperatorThreshold, QuorumRules, Rule, RuleThreshold
from keystead.core.domain.rule_syntax import find_operator, format_operator_name, format_rule, parse_rule
from keystead.core.domain.state import DomainState, Operator, Permission
from keystead.errors import FormatError
from keystead.primitives.openssh import OperatorKey
from tests.simulators.parties import make_person, make_quorum_rule
from tests.simulators.simulated_host import SeededRandomness

ADA, BEN, CY, DEE, EVE = EVERYONE = [make_person(name) for name in ("ada", "ben", "cy", "dee", "2")]


def make_state(*more: Operator) -> DomainState:
    """Return a state with all operators and these additional ones."""
    operators = sorted((*(one.operator for one in EVERYONE), *more), key=lambda one: one.id)
    return DomainState(bytes(32), 0, (), tuple(operators), QuorumRules(make_quorum_rule(1, ADA)), ())


def make_second_ada() -> Operator:
    """Return another operator named ada."""
    return Operator.from_public_key(
        "ada", OperatorKey.generate(SeededRandomness(7, "namesake"), "").public_key, frozenset({Permission.GOVERN})
    )


def rules() -> st.SearchStrategy[Rule]:
    """Generate rules of every form, valid or not."""
    ids = st.sets(st.sampled_from([one.operator.id for one in EVERYONE]), min_size=1)
    groups = st.builds(lambda count, chosen: OperatorThreshold(count, tuple(sorted(chosen))), st.integers(1, 64), ids)
    return st.recursive(
        groups,
        lambda inner: st.builds(RuleThreshold, st.integers(1, 64), st.lists(inner, min_size=1, max_size=4).map(tuple)),
        max_leaves=8,
    )


@given(rules())
@example(
    RuleThreshold(2, (RuleThreshold(2, (make_quorum_rule(1, ADA), make_quorum_rule(1, BEN))), make_quorum_rule(1, CY)))
)
def test_a_formatted_rule_can_be_parsed(rule: Rule) -> None:
    """Nothing is lost."""
    assert parse_rule(format_rule(rule, make_state()), make_state()) == rule


VALID_RULE_CASES = {
    "two of three": ("2 of (ada, ben, cy)", make_quorum_rule(2, ADA, BEN, CY)),
    "spaces do not matter": (" 2 of(ada,ben ,cy ) ", make_quorum_rule(2, ADA, BEN, CY)),
    "two groups": (
        "2 of (ada, ben, cy) and 1 of (dee)",
        RuleThreshold(2, (make_quorum_rule(2, ADA, BEN, CY), make_quorum_rule(1, DEE))),
    ),
    "one of two groups": (
        "1 of (2 of (ada, ben); 1 of (dee))",
        RuleThreshold(1, (make_quorum_rule(2, ADA, BEN), make_quorum_rule(1, DEE))),
    ),
    "brackets around a rule": (
        "1 of ((2 of (ada, ben)); 1 of (dee))",
        RuleThreshold(1, (make_quorum_rule(2, ADA, BEN), make_quorum_rule(1, DEE))),
    ),
    "a name that is a number": ("1 of (2, ada)", make_quorum_rule(1, EVE, ADA)),
    "an operator by its id": (f"1 of ({ADA.operator.id.hex()[:8]})", make_quorum_rule(1, ADA)),
}


@pytest.mark.parametrize(("words", "rule"), VALID_RULE_CASES.values(), ids=VALID_RULE_CASES)
def test_every_form_of_the_grammar_is_parsed(words: str, rule: Rule) -> None:
    """These are the forms that people write."""
    assert parse_rule(words, make_state()) == rule


INVALID_RULE_STRINGS = {
    "nothing": "",
    "no count": "of (ada)",
    "a count of zero": "0 of (ada)",
    "too large a count": "65 of (ada)",
    "no such operator": "1 of (zoe)",
    "too few digits of an id": f"1 of ({ADA.operator.id.hex()[:7]})",
    "twice the same": "1 of (ada, ada)",
    "nobody": "1 of ()",
    "not closed": "1 of (ada",
    "words after it": "1 of (ada) or 1 of (ben)",
    "an end too early": "1 of (ada) and",
    "too deep": "(" * 20 + "1 of (ada)" + ")" * 20,
}


@pytest.mark.parametrize("words", INVALID_RULE_STRINGS.values(), ids=INVALID_RULE_STRINGS)
def test_an_invalid_rule_is_refused(words: str) -> None:
    """The parser does not guess."""
    with pytest.raises(FormatError):
        parse_rule(words, make_state())


@given(st.text(alphabet="ada ben0123of(),;", max_size=60))
def test_any_text_is_a_rule_or_raises_format_error(words: str) -> None:
    """No text raises another error."""
    try:
        parse_rule(words, make_state())
    except FormatError:
        return


def test_a_shared_name_identifies_nobody() -> None:
    """Operators with the same name are shown by id."""
    both = make_state(make_second_ada())
    assert format_operator_name(ADA.operator.id, both) == ADA.operator.id.hex()[:8]
    assert (
        format_operator_name(make_second_ada().id, make_state()) == make_second_ada().id.hex()[:8]
    )  # who is not listed has none
    with pytest.raises(FormatError, match="several operators"):
        find_operator("ada", both.operators)


def test_a_name_takes_precedence_over_an_id() -> None:
    """This matters if a name looks like the beginning of another operator's id."""
    called = msgspec.structs.replace(make_second_ada(), name=ADA.operator.id.hex()[:8])
    assert find_operator(called.name, make_state(called).operators) == called
