"""Policy variables: where they are allowed, and their effect."""

import pytest

from keystead.core.policy.condition_keys import ConditionValue
from tests.unit.core.policy.world import (
    ALICE,
    KEY,
    decide,
    format_policy,
    get_parse_error,
    make_key_policy,
    make_policy_request,
    make_statement,
)

ALLOWED, DENIED = "allowed", "KEY"
TEAM = "${aws:PrincipalTag/team}"
TEAM_TAG_CONTEXT: dict[str, ConditionValue] = {"aws:principaltag/team": "red", "aws:resourcetag/team": "red"}

CONDITION_CASES: dict[str, tuple[str, str | list[str], dict[str, ConditionValue], str]] = {
    "a variable is the request's value": ("StringEquals", TEAM, TEAM_TAG_CONTEXT, ALLOWED),
    "another value is not the variable's": (
        "StringEquals",
        TEAM,
        {"aws:principaltag/team": "blue", "aws:resourcetag/team": "red"},
        DENIED,
    ),
    "a variable without a value matches nothing": ("StringEquals", TEAM, {"aws:resourcetag/team": "red"}, DENIED),
    "a variable without a value matches nothing in any case": (
        "StringEqualsIgnoreCase",
        TEAM,
        {"aws:resourcetag/team": "red"},
        DENIED,
    ),
    "what stands beside a variable without a value matches": (
        "StringEquals",
        [TEAM, "red"],
        {"aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "a variable without a value does not match its own text": (
        "StringEquals",
        TEAM,
        {"aws:resourcetag/team": TEAM},
        DENIED,
    ),
    "a variable without a value is no ground to allow by a negated operator": (
        "StringNotEquals",
        TEAM,
        {"aws:resourcetag/team": "red"},
        DENIED,
    ),
    "nor is one with the value": ("StringNotEquals", TEAM, TEAM_TAG_CONTEXT, DENIED),
    "a negated operator allows when the variable has another value": (
        "StringNotEquals",
        TEAM,
        {"aws:principaltag/team": "blue", "aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "names of variables ignore case": ("StringEquals", "${AWS:principaltag/TEAM}", TEAM_TAG_CONTEXT, ALLOWED),
    "spaces around a name do not count": ("StringEquals", "${ aws:PrincipalTag/team }", TEAM_TAG_CONTEXT, ALLOWED),
    "a default stands in for a missing value": (
        "StringEquals",
        "${aws:PrincipalTag/team, 'red'}",
        {"aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "a default does not replace a value": (
        "StringEquals",
        "${aws:PrincipalTag/team, 'red'}",
        {"aws:principaltag/team": "blue", "aws:resourcetag/team": "red"},
        DENIED,
    ),
    "an empty default is a value": (
        "StringEquals",
        "${aws:PrincipalTag/team,''}red",
        {"aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "a variable stands among text": (
        "StringEquals",
        f"team-{TEAM}-x",
        TEAM_TAG_CONTEXT | {"aws:resourcetag/team": "team-red-x"},
        ALLOWED,
    ),
    "two variables stand side by side": (
        "StringEquals",
        f"{TEAM}{TEAM}",
        TEAM_TAG_CONTEXT | {"aws:resourcetag/team": "redred"},
        ALLOWED,
    ),
    "a key of several values is no variable": (
        "StringEquals",
        TEAM,
        {"aws:principaltag/team": ("red", "blue"), "aws:resourcetag/team": "red"},
        DENIED,
    ),
    "a key of several values that has one is a variable": (
        "StringEquals",
        TEAM,
        {"aws:principaltag/team": ("red",), "aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "a star in a value is a star": (
        "StringLike",
        TEAM,
        {"aws:principaltag/team": "*", "aws:resourcetag/team": "red"},
        DENIED,
    ),
    "a wildcard beside a variable is a wildcard": (
        "StringLike",
        f"{TEAM}-*",
        TEAM_TAG_CONTEXT | {"aws:resourcetag/team": "red-1"},
        ALLOWED,
    ),
    "a variable in a value is not read again": (
        "StringEquals",
        TEAM,
        {"aws:principaltag/team": "${aws:username}", "aws:username": "red", "aws:resourcetag/team": "red"},
        DENIED,
    ),
    "a star in braces is a star": ("StringLike", "${*}", {"aws:resourcetag/team": "*"}, ALLOWED),
    "a star in braces is no wildcard": ("StringLike", "${*}", {"aws:resourcetag/team": "red"}, DENIED),
    "a question mark in braces is a question mark": ("StringLike", "${?}", {"aws:resourcetag/team": "?"}, ALLOWED),
    "a question mark in braces is no wildcard": ("StringLike", "${?}", {"aws:resourcetag/team": "r"}, DENIED),
    "a dollar in braces is a dollar": ("StringEquals", "${$}{x}", {"aws:resourcetag/team": "${x}"}, ALLOWED),
    "a dollar alone is a dollar": ("StringEquals", "$5", {"aws:resourcetag/team": "$5"}, ALLOWED),
    "a variable without regard to case is compared so": (
        "StringEqualsIgnoreCase",
        TEAM,
        {"aws:principaltag/team": "RED", "aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "a variable stands for a truth value": (
        "Bool",
        TEAM,
        {"aws:principaltag/team": "true", "aws:resourcetag/team": "True"},
        ALLOWED,
    ),
    "a variable that is not a boolean matches nothing": (
        "Bool",
        TEAM,
        {"aws:principaltag/team": "yes", "aws:resourcetag/team": "true"},
        DENIED,
    ),
    "a variable without a value is no truth value": ("Bool", TEAM, {"aws:resourcetag/team": "false"}, DENIED),
    "what is no truth value does not match itself": (
        "Bool",
        TEAM,
        {"aws:principaltag/team": "yes", "aws:resourcetag/team": "yes"},
        DENIED,
    ),
    "a variable stands for a part of an ARN": (
        "ArnLike",
        f"arn:aws:iam::*:role/{TEAM}",
        TEAM_TAG_CONTEXT | {"aws:resourcetag/team": "arn:aws:iam::111122223333:role/red"},
        ALLOWED,
    ),
    "a value does not reach over a colon of an ARN": (
        "ArnLike",
        f"arn:aws:iam::{TEAM}:role/x",
        {"aws:principaltag/team": "1:role/y", "aws:resourcetag/team": "arn:aws:iam::1:role/y:role/x"},
        DENIED,
    ),
}


@pytest.mark.parametrize(
    ("operator", "value", "context", "expected"), CONDITION_CASES.values(), ids=CONDITION_CASES.keys()
)
def test_variables_in_conditions(
    operator: str, value: str | list[str], context: dict[str, ConditionValue], expected: str
) -> None:
    """A condition on the resource's team tag with a variable."""
    policy = make_key_policy(make_statement(Condition={operator: {"aws:ResourceTag/team": value}}))
    assert decide(policy, make_policy_request(context=context)) == expected


def test_a_missing_variable_does_not_weaken_a_deny() -> None:
    """A deny unless a tag equals the caller's own applies to callers without that tag."""
    deny = make_statement("Deny", Condition={"StringNotEquals": {"aws:ResourceTag/team": TEAM}})
    policy = make_key_policy(make_statement(), deny)
    assert decide(policy, make_policy_request(context={"aws:resourcetag/team": "red"})) == "explicit"
    assert decide(policy, make_policy_request(context=TEAM_TAG_CONTEXT)) == "allowed"


@pytest.mark.parametrize("variable", ["${aws:ResourceTag/team}", "${aws:ResourceTag/team, 'blue'}"])
def test_a_variable_with_two_tags_is_tested_with_each(variable: str) -> None:
    """Their names differ only in case. Deny applies if either matches, Allow if both do."""
    equal = {"StringEquals": {"aws:PrincipalTag/team": variable}}
    unequal = {"StringNotEquals": {"aws:PrincipalTag/team": variable}}
    for team, allows, denies in (("red", "KEY", "explicit"), ("blue", "KEY", "allowed")):
        asked = make_policy_request(context={"aws:principaltag/team": team, "aws:resourcetag/team": ("red", "green")})
        assert decide(make_key_policy(make_statement(Condition=equal)), asked) == allows
        assert decide(make_key_policy(make_statement(), make_statement("Deny", Condition=equal)), asked) == denies
        assert decide(make_key_policy(make_statement(), make_statement("Deny", Condition=unequal)), asked) == "explicit"


def test_variables_work_in_resources() -> None:
    """Such as a tag of the caller in the key's ARN."""
    start, _, key_id = KEY.rpartition("/")
    policy = make_key_policy(make_statement(Resource=f"{start}/${{aws:PrincipalTag/key}}"))
    assert decide(policy, make_policy_request(ALICE, context={"aws:principaltag/key": key_id})) == "allowed"
    assert decide(policy, make_policy_request(ALICE, context={"aws:principaltag/key": "*"})) == "KEY"
    assert decide(policy, make_policy_request(ALICE)) == "KEY"


def test_not_resource_with_a_missing_variable_allows_nothing() -> None:
    """And in a Deny statement it denies everything."""
    start, _, key_id = KEY.rpartition("/")
    others = {"NotResource": [f"{start}/${{aws:PrincipalTag/key}}", f"{start}/other"]}
    allow, deny = (
        make_key_policy(make_statement(**others)),
        make_key_policy(make_statement(), make_statement("Deny", **others)),
    )
    assert decide(allow, make_policy_request()) == "KEY"
    assert decide(deny, make_policy_request()) == "explicit"
    for tag, allows, denies in ((key_id, "KEY", "allowed"), ("another", "allowed", "explicit")):
        tagged = make_policy_request(context={"aws:principaltag/key": tag})
        assert decide(allow, tagged) == allows
        assert decide(deny, tagged) == denies


def test_a_second_spelling_in_a_resource_does_not_avoid_a_deny() -> None:
    """In Resource and in NotResource."""
    start, _, key_id = KEY.rpartition("/")
    own = f"{start}/${{kms:EncryptionContext:Key, 'none'}}"
    twice = make_policy_request(context={"kms:encryptioncontext:key": (key_id, "another")})
    for elements in ({"Resource": own}, {"NotResource": own}):
        assert decide(make_key_policy(make_statement(), make_statement("Deny", **elements)), twice) == "explicit"
        assert decide(make_key_policy(make_statement(**elements)), twice) == "KEY"


@pytest.mark.parametrize("values", [("another", "{}"), ("{}", "another")])
def test_an_additional_value_does_not_avoid_a_deny(values: tuple[str, ...]) -> None:
    """Each value of a multivalued key is tested, in resources and conditions."""
    start, _, key_id = KEY.rpartition("/")
    tagged = make_policy_request(
        context={"aws:tagkeys": tuple(value.format(key_id) for value in values), "aws:username": key_id}
    )
    for elements in (
        {"Resource": f"{start}/${{aws:TagKeys}}"},
        {"Condition": {"StringEquals": {"aws:username": "${aws:TagKeys}"}}},
    ):
        assert decide(make_key_policy(make_statement(), make_statement("Deny", **elements)), tagged) == "explicit"
        assert decide(make_key_policy(make_statement(**elements)), tagged) == "KEY"


def test_policies_of_version_2008_have_no_variables() -> None:
    """``${...}`` is plain text, whether valid or not."""
    for value in (TEAM, "${", "${*}"):
        policy = make_key_policy(
            make_statement(Condition={"StringEquals": {"aws:ResourceTag/team": value}}), version="2008-10-17"
        )
        assert decide(policy, make_policy_request(context={"aws:resourcetag/team": value})) == "allowed"
        assert decide(policy, make_policy_request(context=TEAM_TAG_CONTEXT)) == "KEY"


MALFORMED_VARIABLES = {
    "a variable that does not end": "${aws:username",
    "a variable without a name": "${}",
    "a name of spaces": "${ }",
    "a name that is no condition key": "${username}",
    "a default without quotes": "${aws:username, x}",
    "a default whose quote does not end": "${aws:username, 'x}",
    "a variable in a variable": "${aws:PrincipalTag/${aws:username}}",
    "a wildcard in a name": "${aws:PrincipalTag/*}",
    "an empty name with a default": "${, 'x'}",
}


@pytest.mark.parametrize("value", MALFORMED_VARIABLES.values(), ids=MALFORMED_VARIABLES.keys())
def test_malformed_variables_are_rejected(value: str) -> None:
    """Invalid variables are refused in conditions and resources."""
    in_condition = format_policy(make_statement(Condition={"StringEquals": {"aws:ResourceTag/team": value}}))
    in_resource = format_policy(make_statement(Resource=f"arn:aws:kms:*:*:key/{value}"))
    assert get_parse_error(in_condition).code == get_parse_error(in_resource).code == "MalformedPolicyDocumentException"


@pytest.mark.parametrize("operator", ["NumericEquals", "DateEquals", "IpAddress", "BinaryEquals", "Null"])
def test_other_operators_do_not_support_variables(operator: str) -> None:
    """Numbers, dates, addresses, binary values and Null."""
    refused = get_parse_error(format_policy(make_statement(Condition={operator: {"aws:ResourceTag/team": TEAM}})))
    assert refused.code == "MalformedPolicyDocumentException"
