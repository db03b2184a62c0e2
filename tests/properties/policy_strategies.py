"""Hypothesis strategies for policies and the requests that they decide."""

import json
from typing import Any

from hypothesis import strategies as st

from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.grants import GRANTABLE_OPERATIONS, ContextConstraint, Grant, NewGrant
from keystead.core.policy.operators import OPERATORS
from keystead.core.policy.request import EvaluationRequest
from keystead.errors import ServiceError
from tests.unit.core.policy.world import (
    ALICE,
    ALICE_ARN,
    BOB_ARN,
    FEDERATED,
    KEY,
    OTHER_ALICE,
    OTHER_ALICE_ARN,
    OTHER_ROOT,
    OTHER_ROOT_ARN,
    ROLE_ARN,
    ROOT,
    ROOT_ARN,
    SESSION,
    SESSION_ARN,
    Json,
    compile_attached_policy,
    make_policy_request,
    make_statement,
)

ARNS = [ALICE_ARN, BOB_ARN, ROLE_ARN, SESSION_ARN, ROOT_ARN, OTHER_ALICE_ARN, OTHER_ROOT_ARN]
ACTIONS = ["kms:Encrypt", "kms:Decrypt", "kms:CreateGrant", "kms:CreateKey", "kms:PutKeyPolicy"]
VALUES = st.sampled_from(["red", "blue", "", "*", "5", "2026-03-01", "true", "192.0.2.7", "AAEC", ROLE_ARN])
KEYS = ["aws:PrincipalTag/team", "aws:TagKeys", "kms:EncryptionContext:tenant", "aws:SourceIp"]


def is_valid_condition_value(operator: str, value: str) -> bool:
    """Whether the operator accepts the value."""
    try:
        parse_policy(json.dumps({"Version": "2012-10-17", "Statement": make_conditional_statement(operator, value)}))
    except ServiceError:
        return False
    return True


def make_conditional_statement(operator: str, value: str) -> Json:
    """Return a statement with one condition."""
    return make_statement(Condition={operator: {"aws:TagKeys": [value]}})


VALID_OPERATOR_VALUE_PAIRS = [
    (prefix + operator + suffix, value)
    for prefix in ("", "ForAllValues:", "ForAnyValue:")
    for operator in OPERATORS
    for suffix in ("", "IfExists")
    for value in ["red", "r*", "5", "2026-03-01", "true", "192.0.2.0/24", "AAEC", ROLE_ARN, "${aws:PrincipalTag/team}"]
    if is_valid_condition_value(prefix + operator + suffix, value)
]
PRINCIPALS = st.just("*") | st.lists(st.sampled_from(ARNS), min_size=1, max_size=3).map(lambda arns: {"AWS": arns})
# Made once: Hypothesis validates each new strategy, which takes longer than to draw from it.
CONDITIONS = st.sampled_from(VALID_OPERATOR_VALUE_PAIRS)
ANY_KEY, LISTED_KEY = st.sampled_from(KEYS), st.sampled_from(KEYS[:2])
EFFECTS = st.sampled_from(["Allow", "Allow", "Deny"])
ACTION_ELEMENTS, RESOURCE_ELEMENTS = (
    st.sampled_from(["Action", "NotAction"]),
    st.sampled_from(["Resource", "NotResource"]),
)
ACTION_PATTERNS = st.sampled_from([*ACTIONS, "kms:*", "kms:?ncrypt"])
RESOURCES = st.sampled_from(["*", "*", KEY, "arn:aws:kms:*:*:key/${aws:PrincipalTag/team}"])


@st.composite
def conditions(draw: st.DrawFn) -> dict[str, Any]:
    """Draw a Condition element, usually empty."""
    if draw(st.booleans()):
        return {}
    operator, value = draw(CONDITIONS)
    return {operator: {draw(LISTED_KEY if "ForAll" in operator else ANY_KEY): value}}


@st.composite
def statements(draw: st.DrawFn, effect: str | None = None) -> Json:
    """Draw a well-formed statement."""
    elements: Json = {"Condition": draw(conditions())}
    listed = draw(PRINCIPALS)
    elements["NotPrincipal" if listed != "*" and draw(st.booleans()) else "Principal"] = listed
    elements[draw(ACTION_ELEMENTS)] = draw(ACTION_PATTERNS)
    elements[draw(RESOURCE_ELEMENTS)] = draw(RESOURCES)
    return make_statement(effect or draw(EFFECTS), **elements)


def policies(effect: str | None = None) -> st.SearchStrategy[list[Json]]:
    """Draw the statements of a policy."""
    return st.lists(statements(effect), min_size=1, max_size=5)


def remove_principals(written: list[Json]) -> list[Json]:
    """Return the statements as those of an identity policy."""
    return [{name: value for name, value in one.items() if "Principal" not in name} for one in written]


def make_attached_policy(written: list[Json], kind: PolicyKind = PolicyKind.IDENTITY) -> CompiledPolicy:
    """Return an attached policy."""
    return compile_attached_policy(*remove_principals(written), kind=kind)


CONTEXTS = st.dictionaries(
    st.sampled_from([key.lower() for key in KEYS]), VALUES | st.lists(VALUES, max_size=2).map(tuple), max_size=3
)
ENCRYPTION_CONTEXTS = st.dictionaries(st.sampled_from(["tenant", "x"]), st.sampled_from(["7", "8"]), max_size=2)
CONSTRAINTS = st.none() | st.builds(ContextConstraint, st.sampled_from(["Equals", "Subset"]), ENCRYPTION_CONTEXTS)
OPERATIONS = st.frozensets(st.sampled_from(sorted(GRANTABLE_OPERATIONS)), min_size=1)
GRANTS = st.lists(
    st.builds(Grant, id=st.just("g"), grantee=st.sampled_from(ARNS), operations=OPERATIONS, constraint=CONSTRAINTS),
    max_size=3,
).map(tuple)


CALLERS = st.sampled_from([ALICE, SESSION, FEDERATED, ROOT, OTHER_ALICE, OTHER_ROOT])
REQUESTED_ACTIONS = st.sampled_from(ACTIONS)
NEW_GRANTS = st.none() | st.builds(NewGrant, OPERATIONS, CONSTRAINTS)


@st.composite
def requests(draw: st.DrawFn) -> EvaluationRequest:
    """Draw a request on the key."""
    context: dict[str, ConditionValue] = draw(CONTEXTS)
    return make_policy_request(
        draw(CALLERS),
        draw(REQUESTED_ACTIONS),
        context=context,
        encryption_context=draw(ENCRYPTION_CONTEXTS),
        new_grant=draw(NEW_GRANTS),
    )


KINDS = st.sampled_from([kind for kind in PolicyKind if kind not in {PolicyKind.KEY, PolicyKind.TRUST}])
IDENTITIES = st.lists(st.builds(make_attached_policy, policies(), KINDS), max_size=3).map(tuple)
"""The policies attached to the caller and to the account."""
EVALUATION_INPUTS = (policies(), requests(), IDENTITIES, GRANTS)
Grants = tuple[Grant, ...]
