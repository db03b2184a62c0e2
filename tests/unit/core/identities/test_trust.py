"""Trust policies: strict when they are set, and about principals rather than their names."""

import json

import pytest

from keystead.core.identities.principals import Identity, PrincipalNameIndex
from keystead.core.identities.trust import compile_trust_policy, prepare_trust_policy, render_trust_policy
from keystead.core.policy.decision import Allow
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.principals import build_principal
from keystead.core.policy.request import EvaluationRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId

ACCOUNT = "123456789012"
ALICE, APP = f"arn:aws:iam::{ACCOUNT}:user/alice", f"arn:aws:iam::{ACCOUNT}:role/team/app"
NAMES = PrincipalNameIndex((Identity(f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT), Identity(ALICE, "AIDAALICEALICEALICE")))
GITHUB = "token.actions.githubusercontent.com"
PROVIDER = {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{GITHUB}"}


def make_trust_policy(**members):
    """Return a trust policy of one statement, in which alice may take the role unless ``members`` say otherwise."""
    statement = {"Effect": "Allow", "Principal": {"AWS": ALICE}, "Action": "sts:AssumeRole"} | members
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


def make_web_identity_statement(subject, operator="StringLike", **audience):
    """Return a statement that admits tokens with this subject."""
    conditions = {operator: {f"{GITHUB}:sub": subject}}
    for one, value in (audience or {"StringEquals": "keystead"}).items():
        conditions.setdefault(one, {})[f"{GITHUB}:aud"] = value
    return {"Principal": PROVIDER, "Action": "sts:AssumeRoleWithWebIdentity", "Condition": conditions}


def can_assume_role(stored, unique_id, arn=ALICE):
    """Whether a user with this id, who has no other policies, may take the role."""
    asked = EvaluationRequest(
        principal=build_principal(arn, unique_id=unique_id),
        action="sts:AssumeRole",
        resource=APP,
        resource_account=AccountId(ACCOUNT),
    )
    return isinstance(evaluate(asked, compile_trust_policy(stored), ()), Allow)


def test_a_new_user_with_a_former_users_name_cannot_assume_that_users_roles():
    stored = prepare_trust_policy(make_trust_policy(), NAMES)
    assert can_assume_role(stored, "AIDAALICEALICEALICE")
    assert not can_assume_role(stored, "AIDAANOTHERANOTHER")
    assert render_trust_policy(stored, NAMES) == make_trust_policy()
    assert "AIDAALICEALICEALICE" in render_trust_policy(stored, PrincipalNameIndex(()))


@pytest.mark.parametrize(
    "members",
    [
        {"Condition": {"StringEquals": {"sts:ExternalId": "7", "aws:RequestTag/team": "red"}}},
        {"Condition": {"Bool": {"aws:MultiFactorAuthPresent": "true"}}, "Action": ["sts:AssumeRole", "sts:TagSession"]},
        {"Principal": {"AWS": ACCOUNT}, "Condition": {"StringLike": {"sts:RoleSessionName": "${aws:username}"}}},
        make_web_identity_statement("repo:acme/app:ref:refs/heads/main"),
    ],
)
def test_valid_policies_are_accepted(members):
    assert prepare_trust_policy(make_trust_policy(**members), NAMES)


@pytest.mark.parametrize(
    "members",
    [
        {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/bob"}},
        {"Principal": {"AWS": "999999999999"}},
        {"Action": "kms:Decrypt"},
        {"Action": "*"},
        {"Resource": "*"},
        {"Condition": {"StringNotEquals": {"sts:ExternalID2": "7"}}},
        {"Condition": {"StringEquals": {"aws:PrincipalOrgID": "o-1"}}},
        {"Condition": {"StringLike": {"sts:RoleSessionName": "${aws:usrname}"}}},
        {"Condition": {"StringEquals": {f"{GITHUB}:sub": "repo:acme/app"}}},
        {"Principal": PROVIDER, "Condition": {"StringEquals": {"gitlab.com:sub": "project_path:acme/app"}}},
    ],
)
def test_a_misleading_trust_policy_is_rejected(members):
    with pytest.raises(ServiceError, match="MalformedPolicyDocument"):
        prepare_trust_policy(make_trust_policy(**members), NAMES)


def test_not_principal_is_rejected():
    """Everybody else in the world would be admitted."""
    statement = {"Effect": "Allow", "NotPrincipal": {"AWS": ALICE}, "Action": "sts:AssumeRole"}
    with pytest.raises(ServiceError, match="MalformedPolicyDocument"):
        prepare_trust_policy(json.dumps({"Statement": [statement]}), NAMES)


@pytest.mark.parametrize(
    "subject",
    [
        "repo:acme/*",
        "repo:acme/app*",
        ["repo:acme/app:environment:production", "repo:acme/app:ref:refs/tags/v*"],
        "project_path:acme/app:ref_type:branch:ref:*",
        "organization:acme:project:*",
        "system:serviceaccount:shop:*",
        "system:serviceaccount:shop:pay?",
        "repo:acme@1234/*",
        "1234|ada",
    ],
)
def test_a_subject_may_have_wildcards_after_its_organization(subject):
    policy = make_trust_policy(**make_web_identity_statement(subject))
    assert prepare_trust_policy(policy.replace(GITHUB, "login.example.com"), NAMES)


@pytest.mark.parametrize(
    "members",
    [
        *map(
            make_web_identity_statement,
            ["*", "repo:*", "repo:acme*", "repo:acme@*/*", "repo:acm?/app", "repo:*/app", "1234|*", "${aws:username}"],
        ),
        *map(
            make_web_identity_statement,
            ["system:serviceaccount:*", "system:serviceaccount:shop*", "system:serviceaccount:*:payments"],
        ),
        make_web_identity_statement(["repo:acme/*", "repo:acme*"]),
        *[
            make_web_identity_statement("repo:acme/app", operator)
            for operator in ("StringEqualsIfExists", "ForAllValues:StringEquals", "StringNotEquals")
        ],
        make_web_identity_statement("repo:acme/*", StringLike="*"),
        make_web_identity_statement("repo:acme/*", StringEqualsIfExists="keystead"),
        make_web_identity_statement("repo:acme/*", Null="false"),
        {**make_web_identity_statement("repo:acme/*"), "Condition": {}},
        {
            **make_web_identity_statement("repo:acme/*"),
            "Principal": {"Federated": [PROVIDER["Federated"], f"{PROVIDER['Federated']}/b"]},
        },
    ],
)
@pytest.mark.parametrize("issuer", [GITHUB, "login.example.com"])
def test_a_policy_that_admits_tokens_of_strangers_is_refused(members, issuer):
    """Everybody can have a token of a public provider, and an organization whose name begins like another one.

    GitHub's subjects also have to name their owner, so only the other issuer depends on the rule for wildcards.
    """
    with pytest.raises(ServiceError, match="MalformedPolicyDocument"):
        prepare_trust_policy(make_trust_policy(**members).replace(GITHUB, issuer), NAMES)


def test_deny_statements_for_tokens_are_not_restricted():
    assert prepare_trust_policy(make_trust_policy(**make_web_identity_statement("*") | {"Effect": "Deny"}), NAMES)
