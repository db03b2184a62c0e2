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
    make_key_policy,
    make_policy_request,
    make_statement,
)

ADMINISTRATION_ONLY_POLICY = make_key_policy(make_statement(Action="kms:PutKeyPolicy"))
TENANT = {"tenant": "7"}
EQUALS = ContextConstraint("Equals", TENANT)
SUBSET = ContextConstraint("Subset", TENANT)


def make_grant(
    grantee: str = ALICE_ARN, *operations: str, constraint: ContextConstraint | None = None, **more: Any
) -> Grant:
    """Return a grant, by default for Encrypt."""
    return Grant(
        id="g", grantee=grantee, operations=frozenset(operations or ("Encrypt",)), constraint=constraint, **more
    )


CASES: dict[str, tuple[Grant, Principal, str, AttachedPolicies, str]] = {
    "the grantee may": (make_grant(), ALICE, "kms:Encrypt", NO_POLICIES, "allowed"),
    "someone else may not": (make_grant(), BOB, "kms:Encrypt", (ALLOW_EVERYTHING,), "KEY"),
    "another operation is not granted": (make_grant(), ALICE, "kms:Decrypt", (ALLOW_EVERYTHING,), "KEY"),
    "one of several operations is": (
        make_grant(ALICE_ARN, "Sign", "Decrypt"),
        ALICE,
        "kms:Decrypt",
        NO_POLICIES,
        "allowed",
    ),
    "half of ReEncrypt is granted by itself": (
        make_grant(ALICE_ARN, "ReEncryptFrom"),
        ALICE,
        "kms:ReEncryptTo",
        NO_POLICIES,
        "KEY",
    ),
    "operations are no patterns": (make_grant(ALICE_ARN, "*"), ALICE, "kms:Encrypt", NO_POLICIES, "KEY"),
    "what no grant can be for is not granted": (
        make_grant(ALICE_ARN, "ScheduleKeyDeletion"),
        ALICE,
        "kms:ScheduleKeyDeletion",
        NO_POLICIES,
        "KEY",
    ),
    "an operation of another service is not granted": (make_grant(), ALICE, "Encrypt", NO_POLICIES, "KEY"),
    "a role's session may": (make_grant(ROLE_ARN), SESSION, "kms:Encrypt", NO_POLICIES, "allowed"),
    "one session may": (make_grant(SESSION_ARN), SESSION, "kms:Encrypt", NO_POLICIES, "allowed"),
    "an account's user needs an identity policy": (make_grant(ROOT_ARN), ALICE, "kms:Encrypt", NO_POLICIES, "IDENTITY"),
    "an account's user may with it": (make_grant(ROOT_ARN), ALICE, "kms:Encrypt", (ALLOW_EVERYTHING,), "allowed"),
    "another account's user needs its own identity policy": (
        make_grant(OTHER_ALICE_ARN),
        OTHER_ALICE,
        "kms:Encrypt",
        NO_POLICIES,
        "IDENTITY",
    ),
    "another account's user may with both": (
        make_grant(OTHER_ALICE_ARN),
        OTHER_ALICE,
        "kms:Encrypt",
        (ALLOW_EVERYTHING,),
        "allowed",
    ),
    "a denial outweighs a grant": (
        make_grant(),
        ALICE,
        "kms:Encrypt",
        (compile_attached_policy(make_statement("Deny")),),
        "explicit",
    ),
}


@pytest.mark.parametrize(("one", "caller", "action", "identity", "expected"), CASES.values(), ids=CASES.keys())
def test_grants_give_the_expected_decision(
    one: Grant, caller: Principal, action: str, identity: AttachedPolicies, expected: str
) -> None:
    """The decision on a request that only the grant can allow."""
    assert decide(ADMINISTRATION_ONLY_POLICY, make_policy_request(caller, action), identity, (one,)) == expected


CONSTRAINT_CASES: dict[str, tuple[ContextConstraint, str, Mapping[str, str], str]] = {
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
    ("constraint", "operation", "encryption_context", "expected"),
    CONSTRAINT_CASES.values(),
    ids=CONSTRAINT_CASES.keys(),
)
def test_constraints_restrict_the_encryption_context(
    constraint: ContextConstraint, operation: str, encryption_context: Mapping[str, str], expected: str
) -> None:
    """The grant allows the operation only with a matching encryption context."""
    one = make_grant(ALICE_ARN, operation, constraint=constraint)
    asked = make_policy_request(ALICE, f"kms:{operation}", encryption_context=encryption_context)
    assert decide(ADMINISTRATION_ONLY_POLICY, asked, NO_POLICIES, (one,)) == expected


class NonIterableContext(dict[str, str]):
    """An encryption context that must not be iterated."""

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def keys(self) -> NoReturn:
        """Fail."""
        raise AssertionError("it was gone through")


def test_encryption_contexts_are_not_copied_for_each_grant() -> None:
    """A key may have thousands of grants, and an encryption context thousands of pairs."""
    assert not EQUALS.is_satisfied_by(NonIterableContext(tenant="7", another="8"))
    assert not SUBSET.is_satisfied_by(NonIterableContext(tenant="8", another="8"))


ENCRYPT_AND_CREATE_GRANT = frozenset({"Encrypt", "CreateGrant"})
DELEGATION_CASES: dict[str, tuple[ContextConstraint | None, NewGrant | None, str]] = {
    "the same operations": (None, NewGrant(ENCRYPT_AND_CREATE_GRANT), "allowed"),
    "fewer operations": (None, NewGrant(frozenset({"Encrypt"})), "allowed"),
    "one operation more": (None, NewGrant(ENCRYPT_AND_CREATE_GRANT | {"Decrypt"}), "KEY"),
    "nothing that says what": (None, None, "KEY"),
    "a constraint where there was none": (None, NewGrant(ENCRYPT_AND_CREATE_GRANT, EQUALS), "allowed"),
    "no constraint where there was one": (SUBSET, NewGrant(ENCRYPT_AND_CREATE_GRANT), "KEY"),
    "the same subset": (SUBSET, NewGrant(ENCRYPT_AND_CREATE_GRANT, SUBSET), "allowed"),
    "a subset of more pairs": (
        SUBSET,
        NewGrant(ENCRYPT_AND_CREATE_GRANT, ContextConstraint("Subset", TENANT | {"a": "b"})),
        "allowed",
    ),
    "a subset of other pairs": (
        SUBSET,
        NewGrant(ENCRYPT_AND_CREATE_GRANT, ContextConstraint("Subset", {"a": "b"})),
        "KEY",
    ),
    "equality in place of a subset": (SUBSET, NewGrant(ENCRYPT_AND_CREATE_GRANT, EQUALS), "allowed"),
    "equality without the pairs of the subset": (
        SUBSET,
        NewGrant(ENCRYPT_AND_CREATE_GRANT, ContextConstraint("Equals", {})),
        "KEY",
    ),
    "the same equality": (EQUALS, NewGrant(ENCRYPT_AND_CREATE_GRANT, EQUALS), "allowed"),
    "another equality": (
        EQUALS,
        NewGrant(ENCRYPT_AND_CREATE_GRANT, ContextConstraint("Equals", TENANT | {"a": "b"})),
        "KEY",
    ),
    "a subset in place of equality": (EQUALS, NewGrant(ENCRYPT_AND_CREATE_GRANT, SUBSET), "KEY"),
}


@pytest.mark.parametrize(
    ("constraint", "new_grant", "expected"), DELEGATION_CASES.values(), ids=DELEGATION_CASES.keys()
)
def test_a_grantee_can_delegate_no_more_than_its_grant_allows(
    constraint: ContextConstraint | None, new_grant: NewGrant | None, expected: str
) -> None:
    """A grantee can create only grants with no more permissions than its own."""
    one = make_grant(ALICE_ARN, *ENCRYPT_AND_CREATE_GRANT, constraint=constraint)
    assert (
        decide(
            ADMINISTRATION_ONLY_POLICY,
            make_policy_request(ALICE, "kms:CreateGrant", new_grant=new_grant),
            NO_POLICIES,
            (one,),
        )
        == expected
    )


RETIREMENT_CASES: dict[str, tuple[Grant, Principal, bool]] = {
    # description: grant, caller without attached policies, and whether it may retire the grant
    "the retiring principal may": (make_grant(retiring=BOB_ARN), BOB, True),
    "the retiring role's session may": (make_grant(retiring=ROLE_ARN), SESSION, True),
    "the grantee may not by itself": (make_grant(retiring=BOB_ARN), ALICE, False),
    "the grantee may if that was granted": (make_grant(ALICE_ARN, "RetireGrant"), ALICE, True),
    "someone else may not if that was granted": (make_grant(ALICE_ARN, "RetireGrant"), BOB, False),
    "the account's root user may": (make_grant(), ROOT, True),
    "another account's root user may not": (make_grant(), OTHER_ROOT, False),
    "another account's root user may if it is the retiring principal": (
        make_grant(retiring=OTHER_ROOT.arn),
        OTHER_ROOT,
        True,
    ),
    "a user of the retiring account may not by itself": (make_grant(retiring=OTHER_ROOT.arn), OTHER_ALICE, False),
}


def decide_grant_retirement(one: Grant, caller: Principal, *identity: CompiledPolicy) -> str:
    """Return the decision on retiring a grant that ``ACCOUNT`` issued."""
    asked = make_policy_request(caller, "kms:RetireGrant")
    return describe_decision(
        evaluate_grant_retirement(
            asked, match_retiring_principal(one, caller, ACCOUNT), identity, PolicyEvaluationBudget()
        )
    )


@pytest.mark.parametrize(("one", "caller", "may"), RETIREMENT_CASES.values(), ids=RETIREMENT_CASES.keys())
def test_only_authorized_principals_can_retire_a_grant(one: Grant, caller: Principal, *, may: bool) -> None:
    """Who may retire a grant without further policies. For an account, only its root user."""
    assert (decide_grant_retirement(one, caller) == "allowed") is may


@pytest.mark.parametrize(("one", "caller", "may"), RETIREMENT_CASES.values(), ids=RETIREMENT_CASES.keys())
def test_service_control_policies_apply_to_retirement(one: Grant, caller: Principal, *, may: bool) -> None:
    """Even to principals that the grant names."""
    elsewhere = compile_attached_policy(make_statement(Action="kms:Encrypt"), kind=PolicyKind.ACCOUNT)
    assert (decide_grant_retirement(one, caller, elsewhere) == "ACCOUNT") is may
    assert (
        decide_grant_retirement(one, caller, compile_attached_policy(make_statement("Deny"), kind=PolicyKind.ACCOUNT))
        == "explicit"
    )


@pytest.mark.parametrize("kind", [PolicyKind.BOUNDARY, PolicyKind.SESSION])
@pytest.mark.parametrize("caller", [BOB, SESSION], ids=["a user", "a role's session"])
def test_boundaries_and_session_policies_need_not_allow_retirement(kind: PolicyKind, caller: Principal) -> None:
    """An explicit deny prevents it."""
    one = make_grant(retiring=ROLE_ARN if caller is SESSION else BOB_ARN)
    assert (
        decide_grant_retirement(one, caller, compile_attached_policy(make_statement(Action="kms:Encrypt"), kind=kind))
        == "allowed"
    )
    assert (
        decide_grant_retirement(
            one, caller, compile_attached_policy(make_statement("Deny", Action="kms:RetireGrant"), kind=kind)
        )
        == "explicit"
    )


@pytest.mark.parametrize(
    ("one", "caller", "may"),
    [
        (make_grant(), BOB, True),
        (make_grant(retiring=OTHER_ROOT.arn), OTHER_ALICE, True),
        (make_grant(), OTHER_ALICE, False),
        (make_grant(retiring=BOB_ARN), OTHER_ALICE, False),
    ],
    ids=["of the account", "of the retiring account", "of no account of the grant", "of another user's account"],
)
def test_an_account_can_delegate_retirement(one: Grant, caller: Principal, *, may: bool) -> None:
    """By identity policies."""
    assert (decide_grant_retirement(one, caller, ALLOW_EVERYTHING) == "allowed") is may


def test_a_decision_names_the_grant_that_allows() -> None:
    """By id."""
    others = tuple(Grant(id=str(n), grantee=BOB_ARN, operations=frozenset({"Encrypt"})) for n in range(3))
    mine = Grant(id="mine", grantee=ALICE_ARN, operations=frozenset({"Encrypt"}))
    assert evaluate(make_policy_request(), ADMINISTRATION_ONLY_POLICY, NO_POLICIES, (*others, mine)) == Allow(
        (MatchedGrant("mine"),)
    )


def test_grantable_operations_are_those_of_the_model() -> None:
    """Exactly."""
    assert len(GRANTABLE_OPERATIONS) == 19
    for operation in sorted(GRANTABLE_OPERATIONS - {"CreateGrant"}):
        assert (
            decide(
                ADMINISTRATION_ONLY_POLICY,
                make_policy_request(ALICE, f"kms:{operation}"),
                NO_POLICIES,
                (make_grant(ALICE_ARN, operation),),
            )
            == "allowed"
        )
