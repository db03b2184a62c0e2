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


def written(**members):
    """Return a trust policy of one statement, in which alice may take the role unless ``members`` say otherwise."""
    statement = {"Effect": "Allow", "Principal": {"AWS": ALICE}, "Action": "sts:AssumeRole"} | members
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


def for_token(subject, operator="StringLike", **audience):
    """Return a statement that admits tokens with this subject."""
    conditions = {operator: {f"{GITHUB}:sub": subject}}
    for one, value in (audience or {"StringEquals": "keystead"}).items():
        conditions.setdefault(one, {})[f"{GITHUB}:aud"] = value
    return {"Principal": PROVIDER, "Action": "sts:AssumeRoleWithWebIdentity", "Condition": conditions}


def admits(stored, unique_id, arn=ALICE):
    """Whether a user with this id, who has no other policies, may take the role."""
    asked = EvaluationRequest(
        principal=build_principal(arn, unique_id=unique_id),
        action="sts:AssumeRole",
        resource=APP,
        resource_account=AccountId(ACCOUNT),
    )
    return isinstance(evaluate(asked, compile_trust_policy(stored), ()), Allow)


def test_whoever_gets_the_name_of_a_former_user_cannot_take_his_roles():
    stored = prepare_trust_policy(written(), NAMES)
    assert admits(stored, "AIDAALICEALICEALICE")
    assert not admits(stored, "AIDAANOTHERANOTHER")
    assert render_trust_policy(stored, NAMES) == written()
    assert "AIDAALICEALICEALICE" in render_trust_policy(stored, PrincipalNameIndex(()))


@pytest.mark.parametrize(
    "members",
    [
        {"Condition": {"StringEquals": {"sts:ExternalId": "7", "aws:RequestTag/team": "red"}}},
        {"Condition": {"Bool": {"aws:MultiFactorAuthPresent": "true"}}, "Action": ["sts:AssumeRole", "sts:TagSession"]},
        {"Principal": {"AWS": ACCOUNT}, "Condition": {"StringLike": {"sts:RoleSessionName": "${aws:username}"}}},
        for_token("repo:acme/app:ref:refs/heads/main"),
    ],
)
def test_valid_policies_are_accepted(members):
    assert prepare_trust_policy(written(**members), NAMES)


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
def test_a_policy_that_would_not_do_what_it_says_is_refused(members):
    with pytest.raises(ServiceError, match="MalformedPolicyDocument"):
        prepare_trust_policy(written(**members), NAMES)


def test_excepting_principals_is_refused():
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
    assert prepare_trust_policy(written(**for_token(subject)), NAMES)


@pytest.mark.parametrize(
    "members",
    [
        *map(
            for_token,
            ["*", "repo:*", "repo:acme*", "repo:acme@*/*", "repo:acm?/app", "repo:*/app", "1234|*", "${aws:username}"],
        ),
        *map(for_token, ["system:serviceaccount:*", "system:serviceaccount:shop*", "system:serviceaccount:*:payments"]),
        for_token(["repo:acme/*", "repo:acme*"]),
        *[
            for_token("repo:acme/app", operator)
            for operator in ("StringEqualsIfExists", "ForAllValues:StringEquals", "StringNotEquals")
        ],
        for_token("repo:acme/*", StringLike="*"),
        for_token("repo:acme/*", StringEqualsIfExists="keystead"),
        for_token("repo:acme/*", Null="false"),
        {**for_token("repo:acme/*"), "Condition": {}},
        {**for_token("repo:acme/*"), "Principal": {"Federated": [PROVIDER["Federated"], f"{PROVIDER['Federated']}/b"]}},
    ],
)
def test_a_policy_that_admits_tokens_of_strangers_is_refused(members):
    """Everybody can have a token of a public provider, and an organization whose name begins like another one."""
    with pytest.raises(ServiceError, match="MalformedPolicyDocument"):
        prepare_trust_policy(written(**members), NAMES)


def test_a_statement_may_deny_tokens_as_it_likes():
    assert prepare_trust_policy(written(**for_token("*") | {"Effect": "Deny"}), NAMES)
