"""The lockout safety check, the default key policy, and explanations of decisions."""

import json

import pytest

from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import AttachedPolicies
from keystead.core.policy.explanation import explain_decision
from keystead.core.policy.grants import ContextConstraint, Grant
from keystead.core.policy.key_policy import build_default_policy, check_policy_lockout
from keystead.core.policy.principals import Principal
from keystead.errors import ServiceError
from tests.unit.core.policy.world import (
    ACCOUNT,
    ALICE,
    ALICE_ARN,
    ALLOW_EVERYTHING,
    BOB_ARN,
    NO_POLICIES,
    OTHER_ROOT_ARN,
    ROLE_ARN,
    ROOT,
    ROOT_ARN,
    SESSION,
    Json,
    compile_attached_policy,
    decide,
    make_key_policy,
    make_policy_request,
    make_statement,
)

LOCKOUT_CASES: dict[str, tuple[list[Json], Principal, AttachedPolicies, bool]] = {
    "the named user": ([make_statement(Principal={"AWS": ALICE_ARN})], ALICE, NO_POLICIES, True),
    "the role of the calling session": ([make_statement(Principal={"AWS": ROLE_ARN})], SESSION, NO_POLICIES, True),
    "the account with an identity policy": (
        [make_statement(Principal={"AWS": ROOT_ARN})],
        ALICE,
        (ALLOW_EVERYTHING,),
        True,
    ),
    "the account without one": ([make_statement(Principal={"AWS": ROOT_ARN})], ALICE, NO_POLICIES, False),
    "the root user": ([make_statement(Principal={"AWS": ROOT_ARN})], ROOT, NO_POLICIES, True),
    "the root user of an account whose policy leaves it out": (
        [make_statement(Principal={"AWS": ROOT_ARN})],
        ROOT,
        (compile_attached_policy(make_statement(Action="kms:CreateKey"), kind=PolicyKind.ACCOUNT),),
        False,
    ),
    "only this action": ([make_statement(Action="kms:PutKeyPolicy")], ALICE, NO_POLICIES, True),
    "every action but this": ([make_statement(NotAction="kms:PutKeyPolicy")], ALICE, (ALLOW_EVERYTHING,), False),
    "someone else": ([make_statement(Principal={"AWS": BOB_ARN})], ALICE, (ALLOW_EVERYTHING,), False),
    "another account": ([make_statement(Principal={"AWS": OTHER_ROOT_ARN})], ROOT, NO_POLICIES, False),
    "a denial of this action": (
        [make_statement(), make_statement("Deny", Action="kms:Put*")],
        ALICE,
        NO_POLICIES,
        False,
    ),
    "a denial of another action": (
        [make_statement(), make_statement("Deny", Action="kms:Sign")],
        ALICE,
        NO_POLICIES,
        True,
    ),
    "a condition that holds now": (
        [make_statement(Condition={"Bool": {"aws:SecureTransport": "true"}})],
        ALICE,
        NO_POLICIES,
        True,
    ),
    "a condition that does not hold now": (
        [make_statement(Condition={"IpAddress": {"aws:SourceIp": "192.0.2.1"}})],
        ALICE,
        NO_POLICIES,
        False,
    ),
}


@pytest.mark.parametrize(
    ("statements", "caller", "identity", "passes"), LOCKOUT_CASES.values(), ids=LOCKOUT_CASES.keys()
)
def test_policies_that_lock_out_the_caller_are_detected(
    statements: list[Json], caller: Principal, identity: AttachedPolicies, *, passes: bool
) -> None:
    """A new key policy must let the caller replace it."""
    asked = make_policy_request(caller, "kms:PutKeyPolicy", context={"aws:securetransport": "true"})
    if passes:
        check_policy_lockout(asked, make_key_policy(*statements), identity)
        return
    with pytest.raises(ServiceError) as refused:
        check_policy_lockout(asked, make_key_policy(*statements), identity)
    assert refused.value.code == "MalformedPolicyDocumentException"
    assert refused.value.message == "The new key policy will not allow you to update the key policy in the future."


DEFAULT_POLICY_JSON = """\
{
  "Version" : "2012-10-17",
  "Id" : "key-default-1",
  "Statement" : [ {
    "Sid" : "Enable IAM User Permissions",
    "Effect" : "Allow",
    "Principal" : {
      "AWS" : "arn:aws:iam::111122223333:root"
    },
    "Action" : "kms:*",
    "Resource" : "*"
  } ]
}"""


def test_the_default_policy_has_the_text_of_aws_kms() -> None:
    """Including white space."""
    assert build_default_policy(ACCOUNT) == DEFAULT_POLICY_JSON
    assert json.loads(DEFAULT_POLICY_JSON)["Id"] == "key-default-1"


def test_the_default_policy_delegates_to_identity_policies() -> None:
    """The root user has full access, users what identity policies allow."""
    policy = compile_policy(parse_policy(build_default_policy(ACCOUNT)))
    assert decide(policy, make_policy_request(ROOT), NO_POLICIES) == "allowed"
    assert decide(policy, make_policy_request(ALICE), NO_POLICIES) == "IDENTITY"
    assert decide(policy, make_policy_request(ALICE), (ALLOW_EVERYTHING,)) == "allowed"
    check_policy_lockout(make_policy_request(ROOT, "kms:PutKeyPolicy"), policy, NO_POLICIES)


def test_an_explanation_says_why_statements_do_not_match() -> None:
    """Each reason has its own text, and the decision comes last."""
    policy = make_key_policy(
        make_statement(Sid="bob", Principal={"AWS": BOB_ARN}),
        make_statement(Sid="sign", Action="kms:Sign"),
        make_statement(Sid="elsewhere", Resource="arn:aws:kms:eu-west-1:111122223333:key/x"),
        make_statement(
            Sid="mfa", Condition={"BoolIfExists": {"aws:SecureTransport": "true"}, "Null": {"aws:X": "false"}}
        ),
        make_statement(Principal={"AWS": ROOT_ARN}),
    )
    grants = tuple(
        Grant(id=f"g{n}", grantee=grantee, operations=frozenset({operation}))
        for n, (grantee, operation) in enumerate([(BOB_ARN, "Encrypt"), (ALICE_ARN, "Decrypt")])
    )
    assert explain_decision(
        make_policy_request(ALICE), policy, (compile_attached_policy(make_statement(Action="kms:Decrypt")),), grants
    ) == (
        'resource-based policy, statement 1 "bob": does not match: it does not name the caller',
        'resource-based policy, statement 2 "sign": does not match: it is not about the action',
        'resource-based policy, statement 3 "elsewhere": does not match: it is not about the resource',
        'resource-based policy, statement 4 "mfa": does not match: the condition "Null aws:X" does not hold',
        "resource-based policy, statement 5: matches and allows: it names the account: identity policies decide",
        'grant "g0": does not match: it is for someone else',
        (
            'grant "g1": does not match: its operations or its constraint do not fit: '
            'it allows only the operations ["Decrypt"]'
        ),
        "identity-based policy, statement 1: does not match: it is not about the action",
        "denied because no identity-based policy allows the kms:Encrypt action",
    )


def test_an_explanation_says_which_statements_match() -> None:
    """With their effect."""
    policy = make_key_policy(
        make_statement(Principal={"AWS": ALICE_ARN}), make_statement(), make_statement("Deny", Action="kms:Sign")
    )
    granted = Grant(id="g", grantee=ALICE_ARN, operations=frozenset({"Encrypt"}))
    assert explain_decision(make_policy_request(ALICE), policy, (ALLOW_EVERYTHING,), (granted,)) == (
        "resource-based policy, statement 1: matches and allows: it names the caller",
        "resource-based policy, statement 2: matches and allows: it names anyone, the role or the provider",
        "resource-based policy, statement 3: does not match: it is not about the action",
        'grant "g": matches and allows: it names the caller',
        "identity-based policy, statement 1: matches and allows",
        "allowed",
    )
    signing = explain_decision(make_policy_request(ALICE, "kms:Sign"), policy, NO_POLICIES)
    assert signing[2:] == (
        "resource-based policy, statement 3: matches and denies",
        "denied with an explicit deny in a resource-based policy",
    )


def test_an_explanation_mentions_root_users_and_actions_on_no_key() -> None:
    """Where not all policies apply."""
    root = explain_decision(
        make_policy_request(ROOT), make_key_policy(make_statement(Principal={"AWS": ROOT_ARN})), NO_POLICIES
    )
    assert root[1:] == ("root user: has all permissions of the account", "allowed")
    creating = explain_decision(make_policy_request(ALICE, "kms:CreateKey", "*"), None, NO_POLICIES)
    assert creating == (
        "key policies do not apply to kms:CreateKey",
        "denied because no identity-based policy allows the kms:CreateKey action",
    )


def test_an_explanation_contains_no_control_sequences() -> None:
    """It quotes policies in ASCII."""
    policy = make_key_policy(make_statement(Sid="\x1b[2J", Condition={"StringEquals": {"aws:\x9b2J": "x"}}))
    lines = explain_decision(make_policy_request(ALICE), policy, NO_POLICIES)
    assert all(line.isascii() and line.isprintable() for line in lines)


@pytest.mark.parametrize(("kind", "verb"), [("Equals", "equal"), ("Subset", "include")])
def test_the_explanation_names_the_context_that_a_grant_requires(kind, verb) -> None:
    constraint = ContextConstraint(kind, {"tenant": "a"})
    grant = Grant(id="g", grantee=ALICE_ARN, operations=frozenset({"Encrypt"}), constraint=constraint)
    policy = make_key_policy(make_statement(Principal={"AWS": ROOT_ARN}))
    lines = explain_decision(make_policy_request(ALICE), policy, (), (grant,))
    assert lines[1].endswith(f'the encryption context must {verb} {{"tenant": "a"}}')
