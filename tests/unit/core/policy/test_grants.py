"""Grants: principals, operations, constraints, and grants for CreateGrant."""

from collections.abc import Iterator, Mapping
from typing import Any, NoReturn

import pytest

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.decision import Allow, MatchedGrant
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.evaluation import AttachedPolicies, evaluate, evaluate_grant_retirement
from keystead.core.policy.grants import (
    GRANTABLE_OPERATIONS,
    ContextConstraint,
    Grant,
    NewGrant,
    match_retiring_principal,
)
from keystead.core.policy.principals import Principal
from tests.unit.core.policy.world import (
    ACCOUNT,
    ALICE,
    ALICE_ARN,
    ALLOW_EVERYTHING,
    BOB,
    BOB_ARN,
    NO_POLICIES,
    OTHER_ALICE,
    OTHER_ALICE_ARN,
    OTHER_ROOT,
    ROLE_ARN,
    ROOT,
    ROOT_ARN,
    SESSION,
    SESSION_ARN,
    compile_attached_policy,
    decide,
    describe_decision,
    key_policy,
    request,
    statement,
)

NOBODY = key_policy(statement(Action="kms:PutKeyPolicy"))
TENANT = {"tenant": "7"}
EQUALS = ContextConstraint("Equals", TENANT)
SUBSET = ContextConstraint("Subset", TENANT)


def grant(
    grantee: str = ALICE_ARN, *operations: str, constraint: ContextConstraint | None = None, **more: Any
) -> Grant:
    """Return a grant, by default for Encrypt."""
    return Grant(
        id="g", grantee=grantee, operations=frozenset(operations or ("Encrypt",)), constraint=constraint, **more
    )


CASES: dict[str, tuple[Grant, Principal, str, AttachedPolicies, str]] = {
    "the grantee may": (grant(), ALICE, "kms:Encrypt", NO_POLICIES, "allowed"),
    "someone else may not": (grant(), BOB, "kms:Encrypt", (ALLOW_EVERYTHING,), "KEY"),
    "another operation is not granted": (grant(), ALICE, "kms:Decrypt", (ALLOW_EVERYTHING,), "KEY"),
    "one of several operations is": (grant(ALICE_ARN, "Sign", "Decrypt"), ALICE, "kms:Decrypt", NO_POLICIES, "allowed"),
    "half of ReEncrypt is granted by itself": (
        grant(ALICE_ARN, "ReEncryptFrom"),
        ALICE,
        "kms:ReEncryptTo",
        NO_POLICIES,
        "KEY",
    ),
    "operations are no patterns": (grant(ALICE_ARN, "*"), ALICE, "kms:Encrypt", NO_POLICIES, "KEY"),
    "what no grant can be for is not granted": (
        grant(ALICE_ARN, "ScheduleKeyDeletion"),
        ALICE,
        "kms:ScheduleKeyDeletion",
        NO_POLICIES,
        "KEY",
    ),
    "an operation of another service is not granted": (grant(), ALICE, "Encrypt", NO_POLICIES, "KEY"),
    "a role's session may": (grant(ROLE_ARN), SESSION, "kms:Encrypt", NO_POLICIES, "allowed"),
    "one session may": (grant(SESSION_ARN), SESSION, "kms:Encrypt", NO_POLICIES, "allowed"),
    "an account's user needs an identity policy": (grant(ROOT_ARN), ALICE, "kms:Encrypt", NO_POLICIES, "IDENTITY"),
    "an account's user may with it": (grant(ROOT_ARN), ALICE, "kms:Encrypt", (ALLOW_EVERYTHING,), "allowed"),
    "another account's user needs its own identity policy": (
        grant(OTHER_ALICE_ARN),
        OTHER_ALICE,
        "kms:Encrypt",
        NO_POLICIES,
        "IDENTITY",
    ),
    "another account's user may with both": (
        grant(OTHER_ALICE_ARN),
        OTHER_ALICE,
        "kms:Encrypt",
        (ALLOW_EVERYTHING,),
        "allowed",
    ),
    "a denial outweighs a grant": (
        grant(),
        ALICE,
        "kms:Encrypt",
        (compile_attached_policy(statement("Deny")),),
        "explicit",
    ),
}


@pytest.mark.parametrize(("one", "caller", "action", "identity", "expected"), CASES.values(), ids=CASES.keys())
def test_grants(one: Grant, caller: Principal, action: str, identity: AttachedPolicies, expected: str) -> None:
    """The decision on a request that only the grant can allow."""
    assert decide(NOBODY, request(caller, action), identity, (one,)) == expected


CONSTRAINED: dict[str, tuple[ContextConstraint, str, Mapping[str, str], str]] = {
    "the equal encryption context": (EQUALS, "Encrypt", TENANT, "allowed"),
    "a larger one is not equal": (EQUALS, "Encrypt", TENANT | {"a": "b"}, "KEY"),
    "none is not equal": (EQUALS, "Encrypt", {}, "KEY"),
    "order does not matter": (
        ContextConstraint("Equals", {"a": "b", "c": "d"}),
        "Encrypt",
        {"c": "d", "a": "b"},
        "allowed",
    ),
    "the equal one is a subset": (SUBSET, "Encrypt", TENANT, "allowed"),
    "a larger one has it as a subset": (SUBSET, "Decrypt", TENANT | {"a": "b"}, "allowed"),
    "another value is no subset": (SUBSET, "Decrypt", {"tenant": "8"}, "KEY"),
    "another case of the value is no subset": (ContextConstraint("Subset", {"t": "x"}), "Decrypt", {"t": "X"}, "KEY"),
    "another case of the name is no subset": (SUBSET, "GenerateDataKey", {"Tenant": "7"}, "KEY"),
    "ReEncrypt is constrained": (SUBSET, "ReEncryptTo", {}, "KEY"),
    "key pairs are constrained": (SUBSET, "GenerateDataKeyPair", {}, "KEY"),
    "DescribeKey is not constrained": (EQUALS, "DescribeKey", {}, "allowed"),
    "RetireGrant is not constrained": (EQUALS, "RetireGrant", {}, "allowed"),
    "what has no encryption context is not granted under a constraint": (EQUALS, "Sign", {}, "KEY"),
}


@pytest.mark.parametrize(
    ("constraint", "operation", "encryption_context", "expected"), CONSTRAINED.values(), ids=CONSTRAINED.keys()
)
def test_constraints(
    constraint: ContextConstraint, operation: str, encryption_context: Mapping[str, str], expected: str
) -> None:
    """The grant allows the operation only with a matching encryption context."""
    one = grant(ALICE_ARN, operation, constraint=constraint)
    asked = request(ALICE, f"kms:{operation}", encryption_context=encryption_context)
    assert decide(NOBODY, asked, NO_POLICIES, (one,)) == expected


class Unread(dict[str, str]):
    """An encryption context that must not be iterated."""

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def keys(self) -> NoReturn:
        """Fail."""
        raise AssertionError("it was gone through")


def test_encryption_contexts_are_not_copied_for_each_grant() -> None:
    """A key may have thousands of grants, and an encryption context thousands of pairs."""
    assert not EQUALS.is_satisfied_by(Unread(tenant="7", another="8"))
    assert not SUBSET.is_satisfied_by(Unread(tenant="8", another="8"))


BOTH = frozenset({"Encrypt", "CreateGrant"})
PASSED_ON: dict[str, tuple[ContextConstraint | None, NewGrant | None, str]] = {
    "the same operations": (None, NewGrant(BOTH), "allowed"),
    "fewer operations": (None, NewGrant(frozenset({"Encrypt"})), "allowed"),
    "one operation more": (None, NewGrant(BOTH | {"Decrypt"}), "KEY"),
    "nothing that says what": (None, None, "KEY"),
    "a constraint where there was none": (None, NewGrant(BOTH, EQUALS), "allowed"),
    "no constraint where there was one": (SUBSET, NewGrant(BOTH), "KEY"),
    "the same subset": (SUBSET, NewGrant(BOTH, SUBSET), "allowed"),
    "a subset of more pairs": (SUBSET, NewGrant(BOTH, ContextConstraint("Subset", TENANT | {"a": "b"})), "allowed"),
    "a subset of other pairs": (SUBSET, NewGrant(BOTH, ContextConstraint("Subset", {"a": "b"})), "KEY"),
    "equality in place of a subset": (SUBSET, NewGrant(BOTH, EQUALS), "allowed"),
    "equality without the pairs of the subset": (SUBSET, NewGrant(BOTH, ContextConstraint("Equals", {})), "KEY"),
    "the same equality": (EQUALS, NewGrant(BOTH, EQUALS), "allowed"),
    "another equality": (EQUALS, NewGrant(BOTH, ContextConstraint("Equals", TENANT | {"a": "b"})), "KEY"),
    "a subset in place of equality": (EQUALS, NewGrant(BOTH, SUBSET), "KEY"),
}


@pytest.mark.parametrize(("constraint", "new_grant", "expected"), PASSED_ON.values(), ids=PASSED_ON.keys())
def test_passing_on(constraint: ContextConstraint | None, new_grant: NewGrant | None, expected: str) -> None:
    """A grantee can create only grants with no more permissions than its own."""
    one = grant(ALICE_ARN, *BOTH, constraint=constraint)
    assert decide(NOBODY, request(ALICE, "kms:CreateGrant", new_grant=new_grant), NO_POLICIES, (one,)) == expected


RETIRING: dict[str, tuple[Grant, Principal, bool]] = {
    # description: grant, caller without attached policies, and whether it may retire the grant
    "the retiring principal may": (grant(retiring=BOB_ARN), BOB, True),
    "the retiring role's session may": (grant(retiring=ROLE_ARN), SESSION, True),
    "the grantee may not by itself": (grant(retiring=BOB_ARN), ALICE, False),
    "the grantee may if that was granted": (grant(ALICE_ARN, "RetireGrant"), ALICE, True),
    "someone else may not if that was granted": (grant(ALICE_ARN, "RetireGrant"), BOB, False),
    "the account's root user may": (grant(), ROOT, True),
    "another account's root user may not": (grant(), OTHER_ROOT, False),
    "another account's root user may if it is the retiring principal": (
        grant(retiring=OTHER_ROOT.arn),
        OTHER_ROOT,
        True,
    ),
    "a user of the retiring account may not by itself": (grant(retiring=OTHER_ROOT.arn), OTHER_ALICE, False),
}


def retires(one: Grant, caller: Principal, *identity: CompiledPolicy) -> str:
    """Return the decision on retiring a grant that ``ACCOUNT`` issued."""
    asked = request(caller, "kms:RetireGrant")
    return describe_decision(
        evaluate_grant_retirement(
            asked, match_retiring_principal(one, caller, ACCOUNT), identity, PolicyEvaluationBudget()
        )
    )


@pytest.mark.parametrize(("one", "caller", "may"), RETIRING.values(), ids=RETIRING.keys())
def test_retiring(one: Grant, caller: Principal, *, may: bool) -> None:
    """Who may retire a grant without further policies. For an account, only its root user."""
    assert (retires(one, caller) == "allowed") is may


@pytest.mark.parametrize(("one", "caller", "may"), RETIRING.values(), ids=RETIRING.keys())
def test_service_control_policies_apply_to_retirement(one: Grant, caller: Principal, *, may: bool) -> None:
    """Even to principals that the grant names."""
    elsewhere = compile_attached_policy(statement(Action="kms:Encrypt"), kind=PolicyKind.ACCOUNT)
    assert (retires(one, caller, elsewhere) == "ACCOUNT") is may
    assert retires(one, caller, compile_attached_policy(statement("Deny"), kind=PolicyKind.ACCOUNT)) == "explicit"


@pytest.mark.parametrize("kind", [PolicyKind.BOUNDARY, PolicyKind.SESSION])
@pytest.mark.parametrize("caller", [BOB, SESSION], ids=["a user", "a role's session"])
def test_boundaries_and_session_policies_need_not_allow_retirement(kind: PolicyKind, caller: Principal) -> None:
    """An explicit deny prevents it."""
    one = grant(retiring=ROLE_ARN if caller is SESSION else BOB_ARN)
    assert retires(one, caller, compile_attached_policy(statement(Action="kms:Encrypt"), kind=kind)) == "allowed"
    assert (
        retires(one, caller, compile_attached_policy(statement("Deny", Action="kms:RetireGrant"), kind=kind))
        == "explicit"
    )


@pytest.mark.parametrize(
    ("one", "caller", "may"),
    [
        (grant(), BOB, True),
        (grant(retiring=OTHER_ROOT.arn), OTHER_ALICE, True),
        (grant(), OTHER_ALICE, False),
        (grant(retiring=BOB_ARN), OTHER_ALICE, False),
    ],
    ids=["of the account", "of the retiring account", "of no account of the grant", "of another user's account"],
)
def test_an_account_can_delegate_retirement(one: Grant, caller: Principal, *, may: bool) -> None:
    """By identity policies."""
    assert (retires(one, caller, ALLOW_EVERYTHING) == "allowed") is may


def test_a_decision_names_the_grant_that_allows() -> None:
    """By id."""
    others = tuple(Grant(id=str(n), grantee=BOB_ARN, operations=frozenset({"Encrypt"})) for n in range(3))
    mine = Grant(id="mine", grantee=ALICE_ARN, operations=frozenset({"Encrypt"}))
    assert evaluate(request(), NOBODY, NO_POLICIES, (*others, mine)) == Allow((MatchedGrant("mine"),))


def test_grantable_operations_are_those_of_the_model() -> None:
    """Exactly."""
    assert len(GRANTABLE_OPERATIONS) == 19
    for operation in sorted(GRANTABLE_OPERATIONS - {"CreateGrant"}):
        assert (
            decide(NOBODY, request(ALICE, f"kms:{operation}"), NO_POLICIES, (grant(ALICE_ARN, operation),)) == "allowed"
        )
