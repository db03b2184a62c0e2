"""AWS IAM as Terraform's provider for AWS calls it: each resource is made, read, changed and deleted, in its order."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.simulators.identity_clients import ACCOUNT, IdentityClients

SIGN_POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}]}
DECRYPT_POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"}]}
TRUST_POLICY = {
    "Version": "2012-10-17",
    "Statement": [
        {"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/ci/bob"}, "Action": "sts:AssumeRole"}
    ],
}


@pytest.fixture
def iam() -> Any:
    """Return a client of the root user."""
    return IdentityClients().make_client("iam")


def get_error_code(call: Callable[..., object], **parameters: object) -> str:
    """Return the code of the error that a call fails with."""
    with pytest.raises(ClientError) as caught:
        call(**parameters)
    return str(caught.value.response["Error"]["Code"])


def test_the_life_cycle_of_a_user(iam: Any) -> None:
    """``aws_iam_user``, with ``force_destroy``."""
    tags = [{"Key": "team", "Value": "red"}]
    made = iam.create_user(UserName="bob", Path="/ci/", Tags=tags)["User"]
    iam.get_waiter("user_exists").wait(UserName="bob")
    read = iam.get_user(UserName="bob")["User"]
    assert read == made
    assert (read["Arn"], read["Path"], read["Tags"]) == (f"arn:aws:iam::{ACCOUNT}:user/ci/bob", "/ci/", tags)
    iam.update_user(UserName="bob", NewUserName="ben", NewPath="/staff/")
    iam.tag_user(UserName="ben", Tags=[{"Key": "Team", "Value": "blue"}])
    iam.untag_user(UserName="ben", TagKeys=["none"])
    read = iam.get_user(UserName="ben")["User"]
    assert (read["UserId"], read["Path"]) == (made["UserId"], "/staff/")
    assert read["Tags"] == iam.list_user_tags(UserName="ben")["Tags"] == [{"Key": "Team", "Value": "blue"}]
    assert iam.list_groups_for_user(UserName="ben")["Groups"] == []
    key = iam.create_access_key(UserName="ben")["AccessKey"]["AccessKeyId"]
    assert get_error_code(iam.delete_user, UserName="ben") == "DeleteConflict"
    for listed in iam.list_access_keys(UserName="ben")["AccessKeyMetadata"]:
        assert listed["AccessKeyId"] == key
        iam.delete_access_key(UserName="ben", AccessKeyId=key)
    assert iam.list_ssh_public_keys(UserName="ben")["SSHPublicKeys"] == []
    assert iam.list_virtual_mfa_devices(AssignmentStatus="Assigned")["VirtualMFADevices"] == []
    assert iam.list_mfa_devices(UserName="ben")["MFADevices"] == []
    assert get_error_code(iam.delete_login_profile, UserName="ben") == "NoSuchEntity"
    assert iam.list_signing_certificates(UserName="ben")["Certificates"] == []
    assert iam.list_service_specific_credentials(UserName="ben")["ServiceSpecificCredentials"] == []
    iam.delete_user(UserName="ben")
    assert get_error_code(iam.get_user, UserName="ben") == "NoSuchEntity"


def test_the_life_cycle_of_a_role(iam: Any) -> None:
    """``aws_iam_role`` with policies of both kinds. Its trust policy is read as it was written."""
    trust = json.dumps(TRUST_POLICY)
    with pytest.raises(ClientError, match=r'MalformedPolicyDocument.* Invalid principal in policy: "AWS":"arn:.*/bob"'):
        iam.create_role(RoleName="app", AssumeRolePolicyDocument=trust)
    iam.create_user(UserName="bob", Path="/ci/")
    made = iam.create_role(
        RoleName="app", AssumeRolePolicyDocument=trust, Description="Signs", MaxSessionDuration=7200, Tags=[]
    )["Role"]
    arn = iam.create_policy(PolicyName="decrypt", PolicyDocument=json.dumps(DECRYPT_POLICY))["Policy"]["Arn"]
    iam.put_role_policy(RoleName="app", PolicyName="sign", PolicyDocument=json.dumps(SIGN_POLICY))
    iam.attach_role_policy(RoleName="app", PolicyArn=arn)
    iam.get_waiter("role_exists").wait(RoleName="app")
    read = iam.get_role(RoleName="app")["Role"]
    assert read == made | {"MaxSessionDuration": 7200, "RoleLastUsed": {}}
    assert (read["AssumeRolePolicyDocument"], read["MaxSessionDuration"]) == (TRUST_POLICY, 7200)
    assert iam.list_role_policies(RoleName="app")["PolicyNames"] == ["sign"]
    assert iam.get_role_policy(RoleName="app", PolicyName="sign")["PolicyDocument"] == SIGN_POLICY
    attached = iam.list_attached_role_policies(RoleName="app")["AttachedPolicies"]
    assert attached == [{"PolicyName": "decrypt", "PolicyArn": arn}]
    iam.update_assume_role_policy(RoleName="app", PolicyDocument=trust.replace("user/ci/bob", "root"))
    iam.update_role_description(RoleName="app", Description="")
    iam.update_role(RoleName="app", MaxSessionDuration=3600)
    iam.put_role_permissions_boundary(RoleName="app", PermissionsBoundary=arn)
    read = iam.get_role(RoleName="app")["Role"]
    assert read["PermissionsBoundary"]["PermissionsBoundaryArn"] == arn
    assert ("Description" in read, read["MaxSessionDuration"]) == (False, 3600)
    iam.delete_role_permissions_boundary(RoleName="app")
    assert iam.list_instance_profiles_for_role(RoleName="app")["InstanceProfiles"] == []
    assert get_error_code(iam.delete_role, RoleName="app") == "DeleteConflict"
    iam.detach_role_policy(RoleName="app", PolicyArn=arn)
    assert get_error_code(iam.delete_role, RoleName="app") == "DeleteConflict"
    iam.delete_role_policy(RoleName="app", PolicyName="sign")
    iam.delete_role(RoleName="app")
    assert get_error_code(iam.get_role, RoleName="app") == "NoSuchEntity"


def test_the_life_cycle_of_a_managed_policy(iam: Any) -> None:
    """``aws_iam_policy``, ``aws_iam_user_policy_attachment`` and ``aws_iam_policy_attachment``."""
    made = iam.create_policy(
        PolicyName="use", Path="/kms/", Description="Uses keys", PolicyDocument=json.dumps(SIGN_POLICY)
    )
    arn = made["Policy"]["Arn"]
    iam.get_waiter("policy_exists").wait(PolicyArn=arn)
    read = iam.get_policy(PolicyArn=arn)["Policy"]
    assert (read, read["DefaultVersionId"], read["Path"]) == (made["Policy"], "v1", "/kms/")
    for number in range(2, 6):
        iam.create_policy_version(PolicyArn=arn, PolicyDocument=json.dumps(DECRYPT_POLICY), SetAsDefault=number == 5)
    full = {"PolicyArn": arn, "PolicyDocument": json.dumps(SIGN_POLICY)}
    assert get_error_code(iam.create_policy_version, **full) == "LimitExceeded"
    assert get_error_code(iam.delete_policy_version, PolicyArn=arn, VersionId="v5") == "DeleteConflict"
    iam.delete_policy_version(PolicyArn=arn, VersionId="v1")
    assert iam.create_policy_version(**full)["PolicyVersion"]["VersionId"] == "v6"
    version = iam.get_policy_version(PolicyArn=arn, VersionId="v5")["PolicyVersion"]
    assert (version["Document"], version["IsDefaultVersion"]) == (DECRYPT_POLICY, True)
    iam.create_user(UserName="bob")
    iam.attach_user_policy(UserName="bob", PolicyArn=arn)
    iam.attach_user_policy(UserName="bob", PolicyArn=arn)
    assert iam.list_entities_for_policy(PolicyArn=arn)["PolicyUsers"][0]["UserName"] == "bob"
    assert iam.get_policy(PolicyArn=arn)["Policy"]["AttachmentCount"] == 1
    assert get_error_code(iam.delete_policy, PolicyArn=arn) == "DeleteConflict"
    iam.detach_user_policy(UserName="bob", PolicyArn=arn)
    assert get_error_code(iam.detach_user_policy, UserName="bob", PolicyArn=arn) == "NoSuchEntity"
    assert get_error_code(iam.delete_policy, PolicyArn=arn) == "DeleteConflict"
    for version in iam.list_policy_versions(PolicyArn=arn)["Versions"]:
        if not version["IsDefaultVersion"]:
            iam.delete_policy_version(PolicyArn=arn, VersionId=version["VersionId"])
    iam.tag_policy(PolicyArn=arn, Tags=[{"Key": "team", "Value": "red"}])
    assert iam.list_policy_tags(PolicyArn=arn)["Tags"] == iam.get_policy(PolicyArn=arn)["Policy"]["Tags"]
    iam.untag_policy(PolicyArn=arn, TagKeys=["team"])
    iam.delete_policy(PolicyArn=arn)
    assert get_error_code(iam.get_policy, PolicyArn=arn) == "NoSuchEntity"


def test_the_life_cycle_of_an_inline_policy(iam: Any) -> None:
    """``aws_iam_user_policy``."""
    iam.create_user(UserName="bob")
    for document in (SIGN_POLICY, DECRYPT_POLICY):
        iam.put_user_policy(UserName="bob", PolicyName="use", PolicyDocument=json.dumps(document, indent=2))
        assert iam.get_user_policy(UserName="bob", PolicyName="use")["PolicyDocument"] == document
    assert iam.list_user_policies(UserName="bob")["PolicyNames"] == ["use"]
    broken = {"UserName": "bob", "PolicyName": "use", "PolicyDocument": "{}"}
    assert get_error_code(iam.put_user_policy, **broken) == "MalformedPolicyDocument"
    iam.delete_user_policy(UserName="bob", PolicyName="use")
    assert get_error_code(iam.get_user_policy, UserName="bob", PolicyName="use") == "NoSuchEntity"
    assert get_error_code(iam.delete_user_policy, UserName="bob", PolicyName="use") == "NoSuchEntity"


def test_the_life_cycle_of_an_access_key() -> None:
    """``aws_iam_access_key``. An inactive one authenticates nobody, with the error for an unknown one."""
    clients = IdentityClients()
    iam = clients.make_client("iam")
    iam.create_user(UserName="bob")
    made = iam.create_access_key(UserName="bob")["AccessKey"]
    sts = clients.make_client("sts", (made["AccessKeyId"], made["SecretAccessKey"]))
    assert sts.get_caller_identity()["Arn"] == f"arn:aws:iam::{ACCOUNT}:user/bob"
    (read,) = iam.list_access_keys(UserName="bob")["AccessKeyMetadata"]
    assert read == {name: value for name, value in made.items() if name != "SecretAccessKey"}
    key = {"UserName": "bob", "AccessKeyId": made["AccessKeyId"]}
    assert iam.get_access_key_last_used(AccessKeyId=made["AccessKeyId"])["UserName"] == "bob"  # to import it
    iam.update_access_key(**key, Status="Inactive")
    assert iam.list_access_keys(UserName="bob")["AccessKeyMetadata"][0]["Status"] == "Inactive"
    assert get_error_code(sts.get_caller_identity) == "InvalidClientTokenId"
    iam.update_access_key(**key, Status="Active")
    assert sts.get_caller_identity()["Account"] == ACCOUNT
    iam.delete_access_key(**key)
    assert get_error_code(sts.get_caller_identity) == "InvalidClientTokenId"
    assert get_error_code(iam.delete_access_key, **key) == "NoSuchEntity"


def test_lists_are_paginated(iam: Any) -> None:
    """Also while others are deleted in between. Data sources read them."""
    for number in range(7):
        iam.create_user(UserName=f"user-{number}", Path="/a/" if number % 2 else "/b/")
        iam.create_role(
            RoleName=f"role-{number}", AssumeRolePolicyDocument=json.dumps(TRUST_POLICY).replace("user/ci/bob", "root")
        )
        iam.create_policy(PolicyName=f"policy-{number}", PolicyDocument=json.dumps(SIGN_POLICY))
    first = iam.list_users(MaxItems=3)
    assert first["IsTruncated"]
    iam.delete_user(UserName="user-2")
    rest = iam.list_users(Marker=first["Marker"])
    assert [user["UserName"] for user in rest["Users"]] == ["user-3", "user-4", "user-5", "user-6"]
    for operation, member in (("list_users", "Users"), ("list_roles", "Roles"), ("list_policies", "Policies")):
        pages = iam.get_paginator(operation).paginate(PaginationConfig={"PageSize": 2})
        assert len(pages.build_full_result()[member]) == (6 if member == "Users" else 7)
    assert len(iam.list_users(PathPrefix="/a/")["Users"]) == 3
    assert iam.list_policies(Scope="AWS")["Policies"] == iam.list_policies(OnlyAttached=True)["Policies"] == []
