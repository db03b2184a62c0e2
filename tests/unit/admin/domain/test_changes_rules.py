"""``change-rules`` can start from the present rules."""

from types import SimpleNamespace

import pytest

from keystead.admin.domain.changes import build_change_to_edit_rules, build_change_to_replace_rules
from keystead.errors import ForbiddenError, FormatError

OPERATORS = [SimpleNamespace(name=name, id=name.encode().ljust(16)) for name in ("ada", "ben", "cy", "dee")]
DEFAULT, ADD = "1 of (ada, ben) and 1 of (cy)", "add-domain-key=1 of (ada, cy)"


def parse(default, *rules):
    return build_change_to_replace_rules(SimpleNamespace(operators=OPERATORS), default, rules)


STATE = SimpleNamespace(operators=OPERATORS, rules=parse(DEFAULT, ADD).rules)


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
