"""Policy variables: where they are allowed, and their effect."""

import pytest

from keystead.core.policy.condition_keys import ConditionValue
from tests.unit.core.policy.world import (
    ALICE,
    KEY,
    decide,
    format_policy,
    get_parse_error,
    key_policy,
    request,
    statement,
)

ALLOWED, DENIED = "allowed", "KEY"
TEAM = "${aws:PrincipalTag/team}"
OWN: dict[str, ConditionValue] = {"aws:principaltag/team": "red", "aws:resourcetag/team": "red"}

JUDGED: dict[str, tuple[str, str | list[str], dict[str, ConditionValue], str]] = {
    "a variable is the request's value": ("StringEquals", TEAM, OWN, ALLOWED),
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
    "nor is one with the value": ("StringNotEquals", TEAM, OWN, DENIED),
    "a negated operator allows when the variable has another value": (
        "StringNotEquals",
        TEAM,
        {"aws:principaltag/team": "blue", "aws:resourcetag/team": "red"},
        ALLOWED,
    ),
    "names of variables ignore case": ("StringEquals", "${AWS:principaltag/TEAM}", OWN, ALLOWED),
    "spaces around a name do not count": ("StringEquals", "${ aws:PrincipalTag/team }", OWN, ALLOWED),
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
        OWN | {"aws:resourcetag/team": "team-red-x"},
        ALLOWED,
    ),
    "two variables stand side by side": (
        "StringEquals",
        f"{TEAM}{TEAM}",
        OWN | {"aws:resourcetag/team": "redred"},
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
        OWN | {"aws:resourcetag/team": "red-1"},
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
        OWN | {"aws:resourcetag/team": "arn:aws:iam::111122223333:role/red"},
        ALLOWED,
    ),
    "a value does not reach over a colon of an ARN": (
        "ArnLike",
        f"arn:aws:iam::{TEAM}:role/x",
        {"aws:principaltag/team": "1:role/y", "aws:resourcetag/team": "arn:aws:iam::1:role/y:role/x"},
        DENIED,
    ),
}


@pytest.mark.parametrize(("operator", "value", "context", "expected"), JUDGED.values(), ids=JUDGED.keys())
def test_variables_in_conditions(
    operator: str, value: str | list[str], context: dict[str, ConditionValue], expected: str
) -> None:
    """A condition on the resource's team tag with a variable."""
    policy = key_policy(statement(Condition={operator: {"aws:ResourceTag/team": value}}))
    assert decide(policy, request(context=context)) == expected


def test_a_missing_variable_does_not_weaken_a_deny() -> None:
    """A deny unless a tag equals the caller's own applies to callers without that tag."""
    deny = statement("Deny", Condition={"StringNotEquals": {"aws:ResourceTag/team": TEAM}})
    policy = key_policy(statement(), deny)
    assert decide(policy, request(context={"aws:resourcetag/team": "red"})) == "explicit"
    assert decide(policy, request(context=OWN)) == "allowed"


@pytest.mark.parametrize("variable", ["${aws:ResourceTag/team}", "${aws:ResourceTag/team, 'blue'}"])
def test_a_variable_with_two_tags_is_tested_with_each(variable: str) -> None:
    """Their names differ only in case. Deny applies if either matches, Allow if both do."""
    equal = {"StringEquals": {"aws:PrincipalTag/team": variable}}
    unequal = {"StringNotEquals": {"aws:PrincipalTag/team": variable}}
    for team, allows, denies in (("red", "KEY", "explicit"), ("blue", "KEY", "allowed")):
        asked = request(context={"aws:principaltag/team": team, "aws:resourcetag/team": ("red", "green")})
        assert decide(key_policy(statement(Condition=equal)), asked) == allows
        assert decide(key_policy(statement(), statement("Deny", Condition=equal)), asked) == denies
        assert decide(key_policy(statement(), statement("Deny", Condition=unequal)), asked) == "explicit"


def test_variables_work_in_resources() -> None:
    """Such as a tag of the caller in the key's ARN."""
    start, _, key_id = KEY.rpartition("/")
    policy = key_policy(statement(Resource=f"{start}/${{aws:PrincipalTag/key}}"))
    assert decide(policy, request(ALICE, context={"aws:principaltag/key": key_id})) == "allowed"
    assert decide(policy, request(ALICE, context={"aws:principaltag/key": "*"})) == "KEY"
    assert decide(policy, request(ALICE)) == "KEY"


def test_not_resource_with_a_missing_variable_allows_nothing() -> None:
    """And in a Deny statement it denies everything."""
    start, _, key_id = KEY.rpartition("/")
    others = {"NotResource": [f"{start}/${{aws:PrincipalTag/key}}", f"{start}/other"]}
    allow, deny = key_policy(statement(**others)), key_policy(statement(), statement("Deny", **others))
    assert decide(allow, request()) == "KEY"
    assert decide(deny, request()) == "explicit"
    for tag, allows, denies in ((key_id, "KEY", "allowed"), ("another", "allowed", "explicit")):
        tagged = request(context={"aws:principaltag/key": tag})
        assert decide(allow, tagged) == allows
        assert decide(deny, tagged) == denies


def test_a_second_spelling_in_a_resource_does_not_avoid_a_deny() -> None:
    """In Resource and in NotResource."""
    start, _, key_id = KEY.rpartition("/")
    own = f"{start}/${{kms:EncryptionContext:Key, 'none'}}"
    twice = request(context={"kms:encryptioncontext:key": (key_id, "another")})
    for elements in ({"Resource": own}, {"NotResource": own}):
        assert decide(key_policy(statement(), statement("Deny", **elements)), twice) == "explicit"
        assert decide(key_policy(statement(**elements)), twice) == "KEY"


@pytest.mark.parametrize("values", [("another", "{}"), ("{}", "another")])
def test_an_additional_value_does_not_avoid_a_deny(values: tuple[str, ...]) -> None:
    """Each value of a multivalued key is tested, in resources and conditions."""
    start, _, key_id = KEY.rpartition("/")
    tagged = request(context={"aws:tagkeys": tuple(value.format(key_id) for value in values), "aws:username": key_id})
    for elements in (
        {"Resource": f"{start}/${{aws:TagKeys}}"},
        {"Condition": {"StringEquals": {"aws:username": "${aws:TagKeys}"}}},
    ):
        assert decide(key_policy(statement(), statement("Deny", **elements)), tagged) == "explicit"
        assert decide(key_policy(statement(**elements)), tagged) == "KEY"


def test_policies_of_version_2008_have_no_variables() -> None:
    """``${...}`` is plain text, whether valid or not."""
    for value in (TEAM, "${", "${*}"):
        policy = key_policy(
            statement(Condition={"StringEquals": {"aws:ResourceTag/team": value}}), version="2008-10-17"
        )
        assert decide(policy, request(context={"aws:resourcetag/team": value})) == "allowed"
        assert decide(policy, request(context=OWN)) == "KEY"


REFUSED = {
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


@pytest.mark.parametrize("value", REFUSED.values(), ids=REFUSED.keys())
def test_refused_variables(value: str) -> None:
    """Invalid variables are refused in conditions and resources."""
    in_condition = format_policy(statement(Condition={"StringEquals": {"aws:ResourceTag/team": value}}))
    in_resource = format_policy(statement(Resource=f"arn:aws:kms:*:*:key/{value}"))
    assert get_parse_error(in_condition).code == get_parse_error(in_resource).code == "MalformedPolicyDocumentException"


@pytest.mark.parametrize("operator", ["NumericEquals", "DateEquals", "IpAddress", "BinaryEquals", "Null"])
def test_other_operators_do_not_support_variables(operator: str) -> None:
    """Numbers, dates, addresses, binary values and Null."""
    refused = get_parse_error(format_policy(statement(Condition={operator: {"aws:ResourceTag/team": TEAM}})))
    assert refused.code == "MalformedPolicyDocumentException"
