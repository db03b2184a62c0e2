"""``change-rules`` can start from the present rules."""

import shlex
from types import SimpleNamespace

import pytest

from keystead.admin.domain.changes import build_change_to_edit_rules, build_change_to_replace_rules
from keystead.errors import ForbiddenError, FormatError, UnsatisfiableRule

OPERATORS = [SimpleNamespace(name=name, id=name.encode().ljust(16)) for name in ("ada", "ben", "cy", "dee")]
DEFAULT, ADD = "1 of (ada, ben) and 1 of (cy)", "add-domain-key=1 of (ada, cy)"


def parse(default, *rules):
    return build_change_to_replace_rules(SimpleNamespace(operators=OPERATORS), default, rules)


STATE = SimpleNamespace(operators=OPERATORS, rules=parse(DEFAULT, ADD).rules)
STATE.find_operator = {operator.id: operator for operator in OPERATORS}.get


def test_an_operator_is_replaced_in_every_rule_and_group():
    expected = parse(DEFAULT.replace("ada", "dee"), ADD.replace("ada", "dee"))
    assert build_change_to_edit_rules(STATE, None, [], {"ada": "dee"}) == expected


def test_rules_that_are_not_given_are_kept():
    assert build_change_to_edit_rules(STATE, "1 of (cy)", [], {}) == parse("1 of (cy)", ADD)
    rule = "add-domain-key=1 of (cy)"
    assert build_change_to_edit_rules(STATE, None, [rule], {}) == parse(DEFAULT, rule)


@pytest.mark.parametrize(
    ("old", "new", "error"), [("ada", "cy", ForbiddenError), ("dee", "ada", FormatError), ("ada", "eve", FormatError)]
)
def test_a_replacement_that_cannot_be_meant_is_refused(old, new, error):
    with pytest.raises(error):
        build_change_to_edit_rules(STATE, None, [], {old: new})


def test_a_kept_rule_that_has_become_too_strict_gets_advice_that_works():
    with pytest.raises(ForbiddenError) as refusal:
        build_change_to_edit_rules(STATE, "2 of (ben, dee)", [], {})
    _, rule = shlex.split(refusal.value.next_step.partition(": ")[2])
    assert build_change_to_edit_rules(STATE, "2 of (ben, dee)", [rule], {}) == parse("2 of (ben, dee)", rule)


def test_an_impossible_default_rule_is_not_blamed_on_the_others():
    with pytest.raises(UnsatisfiableRule):
        build_change_to_edit_rules(STATE, "3 of (ben, dee)", [], {})
