"""Details in which IAM follows AWS: letter case, response members, validation errors and rejected policies."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from keystead.core.identities.principals import Identity, put_identity
from tests.simulators.identity_clients import ACCOUNT, IdentityClients

TRUST_STATEMENT = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
ALLOW = {"Effect": "Allow", "Action": "iam:*", "Resource": "*"}


def format_policy(*statements: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def get_error(call: Callable[..., object], **parameters: object) -> tuple[str, str]:
    with pytest.raises(ClientError) as caught:
        call(**parameters)
    error = caught.value.response["Error"]
    return error["Code"], error["Message"]


@pytest.fixture
def clients() -> IdentityClients:
    return IdentityClients()


@pytest.fixture
def iam(clients: IdentityClients) -> Any:
    return clients.make_client("iam", check=False)


def test_names_are_found_and_sorted_in_any_case(iam: Any) -> None:
    for name in ("carl", "Bert", "anna"):
        iam.create_user(UserName=name)
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=format_policy(TRUST_STATEMENT))
    assert iam.get_user(UserName="bERT")["User"]["UserName"] == "Bert"
    assert iam.get_role(RoleName="bert")["Role"]["RoleName"] == "Bert"
    pages = iam.get_paginator("list_users").paginate(PaginationConfig={"PageSize": 1})
    assert list(pages.search("Users[].UserName")) == ["anna", "Bert", "carl"]
    iam.delete_role(RoleName="BERT")
    assert [role["RoleName"] for role in iam.list_roles()["Roles"]] == ["anna", "carl"]


def test_another_case_does_not_bypass_a_deny(clients: IdentityClients, iam: Any) -> None:
    iam.create_user(UserName="Admin")
    deny = {"Effect": "Deny", "Action": "iam:*", "Resource": f"arn:aws:iam::{ACCOUNT}:user/Admin"}
    helpdesk = clients.create_user_with_client("helpdesk", {"Statement": [ALLOW, deny]})
    assert get_error(helpdesk.create_access_key, UserName="admin")[0] == "AccessDenied"


def test_names_that_differ_only_in_case_must_be_spelled_exactly(clients: IdentityClients, iam: Any) -> None:
    iam.create_user(UserName="anna")
    twin = Identity(f"arn:aws:iam::{ACCOUNT}:user/Anna", "AIDA" + "A" * 17)
    clients.credentials.replace_identities((*clients.credentials.identities, twin))  # as earlier versions allowed
    assert [iam.get_user(UserName=name)["User"]["UserName"] for name in ("anna", "Anna")] == ["anna", "Anna"]
    assert get_error(iam.delete_user, UserName="ANNA")[0] == "NoSuchEntity"
    pages = iam.get_paginator("list_users").paginate(PaginationConfig={"PageSize": 1})
    assert list(pages.search("Users[].UserName")) == ["Anna", "anna"]


def test_a_role_has_the_members_that_aws_returns_and_keeps_omitted_settings(iam: Any) -> None:
    boundary = iam.create_policy(PolicyName="limit", PolicyDocument=format_policy(ALLOW))["Policy"]["Arn"]
    settings = {"MaxSessionDuration": 14_400, "PermissionsBoundary": boundary}
    created = iam.create_role(RoleName="app", AssumeRolePolicyDocument=format_policy(TRUST_STATEMENT), **settings)
    assert "MaxSessionDuration" not in created["Role"]
    iam.update_role(RoleName="app", Description="Runs at night")
    role = iam.get_role(RoleName="app")["Role"]
    assert (role["MaxSessionDuration"], role["RoleLastUsed"]) == (14_400, {})
    assert role["PermissionsBoundary"]["PermissionsBoundaryType"] == "Policy"
    iam.update_role(RoleName="app", MaxSessionDuration=3600)
    assert iam.get_role(RoleName="app")["Role"]["Description"] == "Runs at night"


def test_a_policy_name_in_place_of_its_arn_is_a_validation_error(iam: Any) -> None:
    iam.create_user(UserName="anna")
    for call in (iam.attach_user_policy, iam.detach_user_policy):
        assert get_error(call, UserName="anna", PolicyArn="the-name-of-a-policy")[0] == "ValidationError"


INVALID_RESOURCES = (
    *("arn:aws:s3:eu-west-1::ledger/*", "arn:aws-cn:s3:::ledger/*", "arn:aws:*:*:*:*"),
    *(f"arn:aws:iam::{ACCOUNT}:users/anna", f"arn:aws:iam::{ACCOUNT}:anna"),
)


def test_policies_with_arns_that_aws_rejects_are_rejected(clients: IdentityClients, iam: Any) -> None:
    iam.create_role(RoleName="app", AssumeRolePolicyDocument=format_policy(TRUST_STATEMENT))
    iam.create_user(UserName="anna")
    iam.put_user_policy(UserName="anna", PolicyName="all", PolicyDocument=format_policy(ALLOW | {"Action": "*"}))
    sts = clients.make_client("sts", clients.make_session_credentials(f"arn:aws:iam::{ACCOUNT}:user/anna"))
    role = {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/app", "RoleSessionName": "web"}
    for arn in INVALID_RESOURCES:
        policy = format_policy(ALLOW, ALLOW | {"Effect": "Deny", "Resource": ["*", arn]})
        for code, message in (
            get_error(iam.create_policy, PolicyName="new", PolicyDocument=policy),
            get_error(iam.put_role_policy, RoleName="app", PolicyName="new", PolicyDocument=policy),
            get_error(sts.assume_role, **role, Policy=policy),
        ):
            assert (code, message[:13]) == ("MalformedPolicyDocument", "Statement 2: ")
            assert f'"{arn}"' in message
    valid = ["arn:*:kms:*:*:*", "arn:aws:iam::*:*", "arn:aws:iam::*:u*", "arn:aws:iam::${aws:PrincipalAccount}:user/*"]
    iam.create_policy(PolicyName="new", PolicyDocument=format_policy(ALLOW | {"Resource": valid}))


@pytest.mark.parametrize(("sid", "problem"), [("Keep", "must be unique"), ("Keep it", "must be alpha-numeric")])
def test_sids_of_new_policies_are_unique_and_alphanumeric(
    clients: IdentityClients, iam: Any, sid: str, problem: str
) -> None:
    role = iam.create_role(RoleName="web", AssumeRolePolicyDocument=format_policy(TRUST_STATEMENT))["Role"]["Arn"]
    user = iam.create_user(UserName="anna")["User"]["Arn"]
    iam.put_user_policy(UserName="anna", PolicyName="all", PolicyDocument=format_policy(ALLOW | {"Action": "*"}))
    sts = clients.make_client("sts", clients.make_session_credentials(user))
    identity, trust = (format_policy(base | {"Sid": "Keep"}, base | {"Sid": sid}) for base in (ALLOW, TRUST_STATEMENT))
    for code, message in (
        get_error(iam.create_policy, PolicyName="new", PolicyDocument=identity),
        get_error(iam.create_role, RoleName="app", AssumeRolePolicyDocument=trust),
        get_error(sts.assume_role, RoleArn=role, RoleSessionName="web", Policy=identity),
    ):
        assert code == "MalformedPolicyDocument"
        assert message.startswith(f'Statement 2 ("{sid}"): ')
        assert problem in message


@pytest.mark.parametrize("version", [{}, {"Version": "2008-10-17"}])
@pytest.mark.parametrize(
    "element",
    [
        {"Resource": "arn:aws:iam::*:user/${aws:username}"},
        {"Condition": {"StringEquals": {"aws:ResourceTag/owner": "${aws:username}"}}},
    ],
)
def test_a_managed_policy_needs_the_current_version_only_for_variables(
    iam: Any, version: dict[str, str], element: dict[str, object]
) -> None:
    plain = json.dumps({**version, "Statement": ALLOW})
    arn = iam.create_policy(PolicyName="plain", PolicyDocument=plain)["Policy"]["Arn"]
    statements = [ALLOW, ALLOW | {"Effect": "Deny", **element}]
    document = json.dumps({**version, "Statement": statements})
    for code, message in (
        get_error(iam.create_policy, PolicyName="new", PolicyDocument=document),
        get_error(iam.create_policy_version, PolicyArn=arn, PolicyDocument=document),
    ):
        assert (code, message[:13]) == ("MalformedPolicyDocument", "Statement 2: ")
        assert "${aws:username}" in message
    iam.create_policy_version(PolicyArn=arn, PolicyDocument=format_policy(*statements))


def test_stored_policies_that_would_now_be_rejected_keep_working(clients: IdentityClients, iam: Any) -> None:
    policy = format_policy(*[ALLOW | {"Sid": "Manage users", "Resource": ["*", *INVALID_RESOURCES]}] * 2)
    user = Identity(f"arn:aws:iam::{ACCOUNT}:user/old", "AIDA" + "A" * 17, (policy,))
    clients.credentials.replace_identities(put_identity(clients.credentials.identities, user))
    key = iam.create_access_key(UserName="old")["AccessKey"]
    own = clients.make_client("iam", (key["AccessKeyId"], key["SecretAccessKey"]))
    own.tag_user(UserName="old", Tags=[{"Key": "team", "Value": "red"}])
    assert own.get_user_policy(UserName="old", PolicyName="policy-1")["PolicyDocument"] == json.loads(policy)
