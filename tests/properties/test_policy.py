"""Properties of all policies and requests: a denial wins, permissions add up, and order is irrelevant."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import AttachedPolicies, evaluate
from keystead.core.policy.explanation import explain_decision
from keystead.core.policy.key_policy import check_policy_lockout
from keystead.core.policy.named_principals import find_policy_principals, require_existing_principals
from keystead.core.policy.patterns import compile_matcher, parse_pattern
from keystead.core.policy.principals import PrincipalMatch
from keystead.core.policy.request import EvaluationRequest
from keystead.errors import ServiceError
from tests.properties.policy_strategies import (
    EVALUATION_INPUTS,
    GRANTS,
    KEYS,
    PRINCIPALS,
    VALUES,
    Grants,
    make_attached_policy,
    policies,
    requests,
    statements,
)
from tests.unit.core.policy.world import (
    Json,
    compile_attached_policy,
    describe_decision,
    format_policy,
    make_key_policy,
    make_statement,
)

REFUSALS = {"MalformedPolicyDocumentException", "LimitExceededException"}
TEMPLATES = VALUES | st.sampled_from(["r*", "?ed", "${aws:PrincipalTag/team}", "${aws:username, 'red'}", "${*}"])


def is_request_allowed(
    asked: EvaluationRequest, written: list[Json], identity: AttachedPolicies, grants: Grants
) -> bool:
    """Return whether a key policy of these statements allows the request."""
    return describe_decision(evaluate(asked, make_key_policy(*written), identity, grants)) == "allowed"


@given(*EVALUATION_INPUTS)
def test_a_denial_wins(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants
) -> None:
    """A statement that denies everything to everyone leaves nothing allowed, wherever it stands."""
    if asked.action != "kms:CreateKey":
        assert (
            describe_decision(evaluate(asked, make_key_policy(make_statement("Deny"), *written), identity, grants))
            == "explicit"
        )
    denying = (*identity, compile_attached_policy(make_statement("Deny")))
    assert describe_decision(evaluate(asked, make_key_policy(*written), denying, grants)) == "explicit"


@given(*EVALUATION_INPUTS, statements("Allow"))
def test_another_permission_never_removes_access(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants, more: Json
) -> None:
    """In the key policy or an identity policy."""
    if not is_request_allowed(asked, written, identity, grants):
        return
    assert is_request_allowed(asked, [*written, more], identity, grants)
    assert is_request_allowed(asked, written, (*identity, make_attached_policy([more])), grants)


@given(*EVALUATION_INPUTS, GRANTS)
def test_another_grant_never_removes_access(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants, more: Grants
) -> None:
    if is_request_allowed(asked, written, identity, grants):
        assert is_request_allowed(asked, written, identity, grants + more)


@given(*EVALUATION_INPUTS, statements("Deny"))
def test_another_denial_never_gives_access(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants, more: Json
) -> None:
    if is_request_allowed(asked, written, identity, grants):
        return
    assert not is_request_allowed(asked, [*written, more], identity, grants)
    assert not is_request_allowed(asked, written, (*identity, make_attached_policy([more])), grants)


@given(*EVALUATION_INPUTS, st.sampled_from([PolicyKind.BOUNDARY, PolicyKind.SESSION]), policies())
def test_a_first_boundary_or_session_policy_never_gives_access(
    written: list[Json],
    asked: EvaluationRequest,
    identity: AttachedPolicies,
    grants: Grants,
    kind: PolicyKind,
    more: list[Json],
) -> None:
    if any(policy.kind is kind for policy in identity):
        return
    if not is_request_allowed(asked, written, identity, grants):
        assert not is_request_allowed(asked, written, (*identity, make_attached_policy(more, kind)), grants)


@given(*EVALUATION_INPUTS)
def test_account_policies_never_give_access(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants
) -> None:
    others = tuple(policy for policy in identity if policy.kind is not PolicyKind.ACCOUNT)
    if is_request_allowed(asked, written, identity, grants):
        assert is_request_allowed(asked, written, others, grants)


@given(*EVALUATION_INPUTS)
def test_account_policies_apply_to_every_caller_of_the_account(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants
) -> None:
    """Whatever else allows the request."""
    others = tuple(policy for policy in identity if policy.kind is not PolicyKind.ACCOUNT)
    elsewhere = compile_attached_policy(make_statement(Action="s3:*"), kind=PolicyKind.ACCOUNT)
    assert not is_request_allowed(asked, written, (*others, elsewhere), grants)


@given(*EVALUATION_INPUTS, st.randoms(use_true_random=False))
def test_the_order_of_statements_policies_and_grants_is_irrelevant(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants, order: Any
) -> None:
    expected = describe_decision(evaluate(asked, make_key_policy(*written), identity, grants))
    statements_then, grants_then = order.sample(written, len(written)), tuple(order.sample(grants, len(grants)))
    attached_then = tuple(order.sample(identity, len(identity)))
    assert describe_decision(evaluate(asked, make_key_policy(*statements_then), attached_then, grants_then)) == expected


@st.composite
def tenant_statements(draw: st.DrawFn) -> Json:
    """Draw a statement that requires certain values of the request, or similar ones."""
    operator = draw(st.sampled_from(["StringEquals", "StringEqualsIfExists", "StringNotEquals", "StringLike"]))
    qualifier, keys = draw(st.sampled_from([("", KEYS), ("ForAnyValue:", KEYS[:2]), ("ForAllValues:", KEYS[:2])]))
    values = draw(st.lists(TEMPLATES, min_size=1, max_size=3))
    others = draw(st.sampled_from([{}, {"StringLike": {KEYS[0]: "*e*"}}]))
    principals = {"Principal": draw(PRINCIPALS)}
    return make_statement(
        "Allow", Condition={qualifier + operator: {draw(st.sampled_from(keys)): values}, **others}, **principals
    )


@given(st.lists(tenant_statements(), min_size=1, max_size=6), requests())
def test_indexed_statements_decide_like_a_linear_search(written: list[Json], asked: EvaluationRequest) -> None:
    """Statements are indexed by the values that they require."""
    policy = make_key_policy(*written)
    named, _ = policy.get_statements_for_action(asked.action, PolicyEvaluationBudget()).allows.match(
        asked, PolicyEvaluationBudget(), PrincipalMatch.DIRECT
    )
    assert named == max(one.match_request(asked, PolicyEvaluationBudget()) for one in policy.statements)


@given(*EVALUATION_INPUTS)
def test_an_explanation_agrees_with_the_decision(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants
) -> None:
    """Its last line is the decision, and it names the statement that denies."""
    policy = make_key_policy(*written)
    *reasons, last = explain_decision(asked, policy, identity, grants)
    expected = describe_decision(evaluate(asked, policy, identity, grants))
    assert (last == "allowed") == (expected == "allowed")
    assert any(line.endswith("matches and denies") for line in reasons) == (expected == "explicit")


@given(*EVALUATION_INPUTS)
def test_well_formed_policies_raise_only_the_lockout_error(
    written: list[Json], asked: EvaluationRequest, identity: AttachedPolicies, grants: Grants
) -> None:
    policy = make_key_policy(*written)
    assert describe_decision(evaluate(asked, policy, identity, grants)) in {
        "allowed", "explicit", *(kind.name for kind in PolicyKind)
    }  # fmt: skip
    try:
        check_policy_lockout(asked, policy, identity)
    except ServiceError as error:
        assert error.code == "MalformedPolicyDocumentException"  # noqa: PT017, either outcome is right


WORDS = st.sampled_from(
    ["Version", "Id", "Statement", "Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource"]
) | st.sampled_from(
    ["Condition", "AWS", "Allow", "Deny", "*", "kms:*", "2012-10-17", "StringEquals", "Null", "Bool", "true", "${"]
)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | WORDS | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(WORDS | st.text(max_size=5), inner, max_size=5),
    max_leaves=20,
)


@st.composite
def nearly_valid_policies(draw: st.DrawFn) -> Json:
    """Draw a policy with one arbitrary element in one statement."""
    one = draw(statements())
    one[draw(st.sampled_from([*one, "Condition", "Sid", "Surprise"]))] = draw(JSON)
    return {"Version": draw(st.sampled_from(["2012-10-17", "2008-10-17"])), "Statement": [one]}


@given(
    st.binary() | st.text() | (JSON | nearly_valid_policies()).map(json.dumps), st.sampled_from(PolicyKind), requests()
)
def test_any_text_is_a_working_policy_or_refused(
    written: str | bytes, kind: PolicyKind, asked: EvaluationRequest
) -> None:
    """Arbitrary bytes and JSON lead to a decision or to one of two errors of the service."""
    try:
        document = parse_policy(written, kind)
    except ServiceError as error:
        assert error.code in REFUSALS  # noqa: PT017, either outcome is right
        return
    policy = compile_policy(document)
    evaluate(asked, policy, (policy,))
    explain_decision(asked, policy, (policy,))


@given(
    st.text()
    | (JSON | nearly_valid_policies()).map(json.dumps)
    | policies().map(lambda written: format_policy(*written))
)
def test_the_front_end_finds_every_principal_that_the_module_finds(written: str) -> None:
    """Otherwise the module would refuse the policy, because it does not know whether a principal exists."""
    named = find_policy_principals(written)
    try:
        policy = compile_policy(parse_policy(written))
    except ServiceError:
        return
    require_existing_principals(policy, dict.fromkeys(named, ""))


@given(st.text("ab*?", max_size=12), st.text("ab", max_size=12))
def test_the_fast_pattern_matcher_agrees_with_the_definition(written: str, text: str) -> None:
    def matches(parts: str, rest: str) -> bool:
        if not parts:
            return not rest
        if parts[0] == "*":
            return matches(parts[1:], rest) or (bool(rest) and matches(parts, rest[1:]))
        return bool(rest) and parts[0] in ("?", rest[0]) and matches(parts[1:], rest[1:])

    assert compile_matcher(parse_pattern(written))(text, PolicyEvaluationBudget()) == matches(written, text)
