"""Names of condition keys are normalized in the same way in policies and requests."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from keystead.core.identities.principals import AccessKey, Identity
from keystead.core.identities.session import StsSession, build_credential_conditions
from keystead.core.operations.conditions import get_encryption_context_conditions, get_request_tag_conditions
from keystead.core.policy.condition_keys import ConditionValue, fold_case
from keystead.core.protocols.aws_json.shapes import Tag
from tests.unit.core.policy.world import decide, make_key_policy, make_policy_request, make_statement

SIGMA, SMALL_SIGMA, LAST_SIGMA = "\u03a3", "\u03c3", "\u03c2"
SHARP_S, CAPITAL_SHARP_S = "\u00df", "\u1e9e"
NAMES = st.text(st.sampled_from(f"aA:'{SIGMA}{LAST_SIGMA}{SHARP_S}{CAPITAL_SHARP_S}") | st.characters(), min_size=1)


def _make_request_tag_conditions(name: str) -> dict[str, ConditionValue]:
    return get_request_tag_conditions([Tag(tag_key=name, tag_value="x")])


def _make_principal_tag_conditions(name: str) -> dict[str, ConditionValue]:
    identity = Identity("arn:aws:iam::111122223333:role/a", "ID", tags={name: "y"})
    session = StsSession(
        key=AccessKey("", b""), arn=identity.arn, unique_id="ID", name="a", issued=0, expires=0, tags={name: "x"}
    )
    return dict(build_credential_conditions(identity, session))


CONDITION_BUILDER_BY_PREFIX = {
    "kms:EncryptionContext:": lambda name: get_encryption_context_conditions({name: "x"}),
    "aws:RequestTag/": _make_request_tag_conditions,
    "aws:PrincipalTag/": _make_principal_tag_conditions,
}


@pytest.mark.parametrize("prefix", CONDITION_BUILDER_BY_PREFIX)
@pytest.mark.parametrize("name", [SIGMA, f"A{SIGMA}", f"{SIGMA}a", f"a:{SIGMA}", CAPITAL_SHARP_S])
def test_a_deny_applies_to_every_spelling_of_a_name(prefix: str, name: str) -> None:
    """In lower and upper case, as a condition key and as a variable."""
    for written in (name, name.lower()):
        by_key = {"StringEquals": {f"{prefix}{written}": "x"}}
        by_variable = {"StringEquals": {"aws:username": f"${{{prefix}{written}}}"}}
        asked = make_policy_request(context={**CONDITION_BUILDER_BY_PREFIX[prefix](name), "aws:username": "x"})
        for condition in (by_key, by_variable):
            policy = make_key_policy(make_statement(), make_statement("Deny", Condition=condition))
            assert decide(policy, asked) == "explicit"


@given(NAMES, NAMES)
@example("a:", SIGMA)
@example(f"A{SIGMA}", "a")
def test_folding_parts_equals_folding_the_whole(first: str, second: str) -> None:
    """Folding twice changes nothing."""
    folded = fold_case(first + second)
    assert folded == fold_case(first) + fold_case(second) == fold_case(folded)


def test_variants_of_a_letter_are_equal() -> None:
    """All sigmas, and both forms of sharp s. But a sharp s is not equal to ``ss``."""
    assert fold_case(SIGMA) == fold_case(SMALL_SIGMA) == fold_case(LAST_SIGMA)
    assert fold_case(SHARP_S) == fold_case(CAPITAL_SHARP_S) != fold_case("ss")
    assert fold_case("aws:RequestTag/Dept") == "aws:requesttag/dept"


def test_values_are_folded_like_names() -> None:
    """With operators that ignore case."""
    condition = {"StringEqualsIgnoreCase": {"aws:username": f"A{SIGMA}"}}
    asked = make_policy_request(context={"aws:username": f"a{SMALL_SIGMA}"})
    assert decide(make_key_policy(make_statement(), make_statement("Deny", Condition=condition)), asked) == "explicit"
