"""Whoever may manage some users or roles cannot widen his own rights by it. Each test tries."""

import json
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.core.identities import size_quotas
from keystead.core.identities.operations import policies
from keystead.core.identities.operations.users_and_roles import list_account_identities
from keystead.core.identities.principals import MAX_TOTAL_POLICY_BYTES, Identity, add_access_key, put_identity
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import ServiceError
from keystead.transport.unix import MAX_MESSAGE_BYTES
from tests.simulators.identity_clients import ACCOUNT, IdentityClients

pytestmark = pytest.mark.slow

IAM = f"arn:aws:iam::{ACCOUNT}:"
ALLOW_ALL_POLICY = {"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}


def make_policy(*actions: str, resource: str = "*", **condition: object) -> dict[str, object]:
    """Return a policy with one statement."""
    allowed = {"Effect": "Allow", "Action": [f"iam:{action}" for action in actions], "Resource": resource}
    return {"Version": "2012-10-17", "Statement": {**allowed, "Condition": condition}}


@pytest.fixture
def clients() -> IdentityClients:
    """Return a service with a root user."""
    return IdentityClients()


def get_error_code(call: Callable[..., object], **parameters: object) -> str:
    """Return the code of the error that a call fails with."""
    with pytest.raises(ClientError) as caught:
        call(**parameters)
    return str(caught.value.response["Error"]["Code"])


def test_a_manager_of_a_path_cannot_manage_users_outside_it(clients: IdentityClients) -> None:
    """Neither by a name, nor by moving users into the path or out of it, nor by a list."""
    root = clients.make_client("iam")
    root.create_user(UserName="boss", Path="/staff/")
    eve = clients.create_user_with_client("eve", make_policy("*", resource=f"{IAM}user/bots/*"))
    eve.create_user(UserName="robot", Path="/bots/")
    eve.create_access_key(UserName="robot")
    eve.update_user(UserName="robot", NewUserName="robbie")
    assert [user["UserName"] for user in eve.list_users(PathPrefix="/bots/")["Users"]] == ["robbie"]
    for call, parameters in (
        (eve.create_user, {"UserName": "admin"}),
        (eve.create_user, {"UserName": "admin", "Path": "/bots-too/"}),
        (eve.create_access_key, {"UserName": "boss"}),
        (eve.create_access_key, {}),
        (eve.update_user, {"UserName": "boss", "NewPath": "/bots/"}),
        (eve.update_user, {"UserName": "robbie", "NewPath": "/staff/"}),
        (eve.put_user_policy, {"UserName": "eve", "PolicyName": "all", "PolicyDocument": json.dumps(ALLOW_ALL_POLICY)}),
        (eve.list_users, {}),
        (eve.list_users, {"PathPrefix": "/bot"}),
        (eve.list_account_aliases, {}),
    ):
        assert get_error_code(call, **parameters) == "AccessDenied", parameters


def test_a_manager_with_a_boundary_cannot_create_principals_without_it(clients: IdentityClients) -> None:
    """As AWS documents how to delegate: the boundary in the request counts, or else that of the user."""
    root = clients.make_client("iam")
    boundary, other = (
        root.create_policy(PolicyName=name, PolicyDocument=json.dumps(ALLOW_ALL_POLICY))["Policy"]["Arn"]
        for name in ("boundary", "other")
    )
    root.create_user(UserName="boss")
    bounded = {"StringEquals": {"iam:PermissionsBoundary": boundary}}
    eve = clients.create_user_with_client(
        "eve", make_policy("CreateUser", "*UserPolicy", "PutUserPermissionsBoundary", **bounded)
    )
    eve.create_user(UserName="robot", PermissionsBoundary=boundary)
    eve.attach_user_policy(UserName="robot", PolicyArn=other)
    for call, parameters in (
        (eve.create_user, {"UserName": "admin"}),
        (eve.create_user, {"UserName": "admin", "PermissionsBoundary": other}),
        (eve.put_user_permissions_boundary, {"UserName": "robot", "PermissionsBoundary": other}),
        (eve.delete_user_permissions_boundary, {"UserName": "robot"}),
        (eve.attach_user_policy, {"UserName": "boss", "PolicyArn": other}),
        (eve.attach_user_policy, {"UserName": "eve", "PolicyArn": other}),
    ):
        assert get_error_code(call, **parameters) == "AccessDenied", parameters


def test_a_manager_of_some_policies_attaches_no_others(clients: IdentityClients) -> None:
    """Nor can he change what they say."""
    root = clients.make_client("iam")
    small, large = (
        root.create_policy(PolicyName=name, PolicyDocument=json.dumps(document))["Policy"]["Arn"]
        for name, document in (("small", make_policy("GetUser")), ("large", ALLOW_ALL_POLICY))
    )
    eve = clients.create_user_with_client("eve", make_policy("AttachUserPolicy", ArnEquals={"iam:PolicyARN": small}))
    eve.attach_user_policy(UserName="eve", PolicyArn=small)
    assert get_error_code(eve.attach_user_policy, UserName="eve", PolicyArn=large) == "AccessDenied"
    changed = {"PolicyArn": small, "PolicyDocument": json.dumps(ALLOW_ALL_POLICY), "SetAsDefault": True}
    assert get_error_code(eve.create_policy_version, **changed) == "AccessDenied"


def test_tags_need_a_permission_of_their_own(clients: IdentityClients) -> None:
    """Policies give rights by them, so nobody brings them along with a new user."""
    eve = clients.create_user_with_client(
        "eve",
        make_policy("CreateUser", "CreatePolicy"),
        make_policy("TagUser", "DeleteUser", StringEquals={"aws:ResourceTag/team": "red"}),
    )
    tags = [{"Key": "team", "Value": "red"}]
    assert get_error_code(eve.create_user, UserName="bob", Tags=tags) == "AccessDenied"
    document = json.dumps(ALLOW_ALL_POLICY)
    assert get_error_code(eve.create_policy, PolicyName="p", PolicyDocument=document, Tags=tags) == "AccessDenied"
    eve.create_user(UserName="bob")
    assert get_error_code(eve.tag_user, UserName="bob", Tags=tags) == "AccessDenied"
    clients.make_client("iam").tag_user(UserName="bob", Tags=tags)
    eve.delete_user(UserName="bob")


def test_an_access_key_is_accessible_only_through_its_owner(clients: IdentityClients) -> None:
    """Not by a caller who names himself and the key of somebody else."""
    own = make_policy("*AccessKey*", resource=f"{IAM}user/${{aws:username}}")
    eve, bob = clients.create_user_with_client("eve", own), clients.create_user_with_client("bob", own)
    (key,) = bob.list_access_keys()["AccessKeyMetadata"]
    for named in ({}, {"UserName": "eve"}):
        assert get_error_code(eve.delete_access_key, AccessKeyId=key["AccessKeyId"], **named) == "NoSuchEntity"
    assert get_error_code(eve.delete_access_key, AccessKeyId=key["AccessKeyId"], UserName="bob") == "AccessDenied"
    for key_id in (key["AccessKeyId"], "AKIANOBODYNOBODYNOBO"):
        assert get_error_code(eve.get_access_key_last_used, AccessKeyId=key_id) == "AccessDenied"


def test_other_accounts_are_out_of_reach(clients: IdentityClients) -> None:
    """Even for a root user: names and policies are those of the caller's account."""
    root, stranger = clients.make_client("iam"), "arn:aws:iam::444455556666:user/bob"
    document = json.dumps(ALLOW_ALL_POLICY)
    policy = root.create_policy(PolicyName="all", PolicyDocument=document)["Policy"]["Arn"]
    clients.credentials.replace_identities(
        put_identity(clients.credentials.identities, Identity(stranger, "AIDASTRANGER"))
    )
    assert get_error_code(root.get_user, UserName="bob") == "NoSuchEntity"
    assert root.list_users()["Users"] == []
    root.create_user(UserName="bob")
    key = clients.credentials.generate_access_key("AKIA")
    other_root = Identity("arn:aws:iam::444455556666:root", "444455556666")
    clients.credentials.replace_identities(
        add_access_key(put_identity(clients.credentials.identities, other_root), other_root.arn, key)
    )
    other = clients.make_client("iam", (key.id, key.secret.decode()))
    assert other.get_user()["User"]["Arn"] == other_root.arn
    for call in (other.get_policy, other.delete_policy):
        assert get_error_code(call, PolicyArn=policy) == "NoSuchEntity"
    assert get_error_code(other.attach_user_policy, UserName="bob", PolicyArn=policy) == "NoSuchEntity"
    assert (
        get_error_code(other.put_user_permissions_boundary, UserName="bob", PermissionsBoundary=policy)
        == "NoSuchEntity"
    )
    assert other.list_policies()["Policies"] == []


def test_a_service_control_policy_applies_to_the_root_user(clients: IdentityClients) -> None:
    """He has all permissions otherwise, and cannot change this one."""
    root = clients.make_client("iam")
    limits = '{"Statement":{"Effect":"Allow","NotAction":"iam:Create*","Resource":"*"}}'
    (identity,) = clients.credentials.identities
    clients.credentials.replace_identities((replace(identity, policies=(limits,)),))
    assert get_error_code(root.create_user, UserName="bob") == "AccessDenied"
    for name in ("root", ACCOUNT):
        assert get_error_code(root.delete_user_policy, UserName=name, PolicyName="policy-1") == "NoSuchEntity"


def test_a_user_session_cannot_create_long_term_access_keys(clients: IdentityClients) -> None:
    """Unless it was opened with a second factor. Sessions of roles have to say whom they mean."""
    clients.create_user_with_client("eve", ALLOW_ALL_POLICY)
    root = clients.make_client("iam")
    eve, role = f"{IAM}user/eve", f"{IAM}role/admin"
    assert (
        get_error_code(clients.make_client("iam", clients.make_session_credentials(eve)).create_access_key)
        == "InvalidClientTokenId"
    )
    assert get_error_code(
        clients.make_client("iam", clients.make_session_credentials(eve, second_factor=True)).create_access_key
    ) == ("ValidationError")
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}}
    root.create_role(RoleName="admin", AssumeRolePolicyDocument=json.dumps(trust))
    root.put_role_policy(RoleName="admin", PolicyName="all", PolicyDocument=json.dumps(ALLOW_ALL_POLICY))
    admin = clients.make_client("iam", clients.make_session_credentials(role, name="web"))
    assert get_error_code(admin.get_user) == "ValidationError"
    assert admin.create_access_key(UserName="eve")["AccessKey"]["UserName"] == "eve"


def test_a_denied_caller_does_not_learn_who_exists(clients: IdentityClients) -> None:
    """The error is the same, and names no path."""
    clients.make_client("iam").create_user(UserName="boss", Path="/secret/")
    eve, messages = clients.create_user_with_client("eve"), []
    for name in ("boss", "none"):
        with pytest.raises(ClientError) as caught:
            eve.get_user(UserName=name)
        messages.append(str(caught.value).replace(name, "NAME"))
    assert messages[0] == messages[1]
    assert "on resource: user NAME because no identity-based policy allows" in messages[0]


def get_policies_in_proof(clients: IdentityClients, arn: str) -> IdentityPolicyClaims:
    """Return what proofs say of the policies of a user."""
    (key,) = next(identity.keys for identity in clients.credentials.identities if identity.arn == arn)
    found = clients.credentials.find(key.id, None)
    assert found is not None
    assert found.holder.attached is not None
    return found.holder.attached


def test_proofs_contain_the_default_version_of_managed_policies(clients: IdentityClients) -> None:
    """After the inline ones. The boundary too."""
    root = clients.make_client("iam")
    clients.create_user_with_client("bob", ALLOW_ALL_POLICY)
    document = '{"Statement":{"Effect":"Allow","Action":"kms:Sign","Resource":"*"}}'
    arn = root.create_policy(PolicyName="sign", PolicyDocument=document)["Policy"]["Arn"]
    root.attach_user_policy(UserName="bob", PolicyArn=arn)
    root.put_user_permissions_boundary(UserName="bob", PermissionsBoundary=arn)
    found = get_policies_in_proof(clients, f"{IAM}user/bob")
    assert (len(found.policies), found.policies[1], found.boundary) == (2, document, document)
    later = document.replace("Sign", "Verify")
    root.create_policy_version(PolicyArn=arn, PolicyDocument=later)
    assert get_policies_in_proof(clients, f"{IAM}user/bob").boundary == document
    root.set_default_policy_version(PolicyArn=arn, VersionId="v2")
    found = get_policies_in_proof(clients, f"{IAM}user/bob")
    assert (found.policies[1], found.boundary) == (later, later)


def test_policies_that_do_not_fit_into_a_proof_are_refused(clients: IdentityClients) -> None:
    """Wherever they would come from, and with the sum."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")

    def document(size: int) -> str:
        action = "kms:" + "a" * 100
        return json.dumps({"Statement": {"Effect": "Allow", "Action": [action] * (size // 107), "Resource": "*"}})

    half, most = document(MAX_TOTAL_POLICY_BYTES // 2 - 200), document(MAX_TOTAL_POLICY_BYTES - 1000)
    arns = [
        root.create_policy(PolicyName=name, PolicyDocument=half)["Policy"]["Arn"] for name in ("one", "two", "three")
    ]
    root.attach_user_policy(UserName="bob", PolicyArn=arns[0])
    for call, parameters in (
        (root.put_user_policy, {"UserName": "bob", "PolicyName": "p", "PolicyDocument": most}),
        (root.create_policy_version, {"PolicyArn": arns[0], "PolicyDocument": document(40_000)}),
    ):
        assert get_error_code(call, **parameters) == "LimitExceeded", parameters
    root.attach_user_policy(UserName="bob", PolicyArn=arns[1])
    with pytest.raises(ClientError, match=r"would total [0-9]{5} bytes"):
        root.put_user_permissions_boundary(UserName="bob", PermissionsBoundary=arns[2])
    large = {"PolicyArn": arns[0], "PolicyDocument": most}
    root.create_policy_version(**large)
    assert get_error_code(root.create_policy_version, **large, SetAsDefault=True) == "LimitExceeded"
    assert get_error_code(root.set_default_policy_version, PolicyArn=arns[0], VersionId="v2") == "LimitExceeded"


def fill(clients: IdentityClients, account: str, size: int) -> None:
    """Give an account users whose policies have this many bytes, as the host's command can."""
    policy = json.dumps({"Id": "x" * 32_000, **ALLOW_ALL_POLICY})
    users = [
        Identity(f"arn:aws:iam::{account}:user/u{number}", f"AIDA{account}{number}", (policy,))
        for number in range(size // len(policy) + 1)
    ]
    clients.credentials.replace_identities((*clients.credentials.identities, *users))


@pytest.mark.parametrize(
    ("account", "size", "told"),
    [
        (ACCOUNT, size_quotas.MAX_IAM_BYTES_PER_ACCOUNT, "SizePerAccount"),
        ("444455556666", size_quotas.MAX_STORE_BYTES, "identity store is full"),
    ],
    ids=["by itself", "with others"],
)
def test_no_account_makes_the_identity_store_too_large_for_other_hosts(
    clients: IdentityClients, account: str, size: int, told: str
) -> None:
    """They would not hear of revoked access keys any more. To revoke one needs no room."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")
    key = {"UserName": "bob", "AccessKeyId": root.create_access_key(UserName="bob")["AccessKey"]["AccessKeyId"]}
    fill(clients, account, size)
    with pytest.raises(ClientError, match=rf"\(LimitExceeded\).*{told}"):
        root.create_user(UserName="kim")
    root.update_access_key(**key, Status="Inactive")
    root.delete_access_key(**key)
    assert len(clients.credentials.file.ciphertext) < MAX_MESSAGE_BYTES


def test_a_full_account_does_not_use_up_the_quota_of_another(clients: IdentityClients) -> None:
    fill(clients, "444455556666", size_quotas.MAX_IAM_BYTES_PER_ACCOUNT)
    clients.make_client("iam").create_user(UserName="kim")


def test_policies_are_listed_in_one_pass_over_the_users(
    clients: IdentityClients, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With one for each policy, a large account would hold up the authentication of all requests for many seconds."""
    root = clients.make_client("iam")
    root.create_user(UserName="bob")
    for number in range(5):
        made = root.create_policy(PolicyName=f"p{number}", PolicyDocument=json.dumps(ALLOW_ALL_POLICY))["Policy"]
        root.attach_user_policy(UserName="bob", PolicyArn=made["Arn"])
    root.put_user_permissions_boundary(UserName="bob", PermissionsBoundary=made["Arn"])
    passes: list[str] = []
    monkeypatch.setattr(
        policies,
        "list_account_identities",
        lambda asked, kind: passes.append(kind.noun) or list_account_identities(asked, kind),
    )
    listed = root.list_policies(OnlyAttached=True)["Policies"]
    assert [(one["AttachmentCount"], one["PermissionsBoundaryUsageCount"]) for one in listed] == [(1, 0)] * 4 + [(1, 1)]
    assert passes == ["User", "Role"]


def test_names_must_be_unique_regardless_of_path_and_case(clients: IdentityClients) -> None:
    """As in AWS IAM: policies could not tell them apart."""
    root = clients.make_client("iam")
    document = json.dumps(ALLOW_ALL_POLICY)
    for name in ("bob", "kim"):
        root.create_user(UserName=name)
    root.create_policy(PolicyName="all", PolicyDocument=document)
    assert get_error_code(root.create_user, UserName="Bob", Path="/a/") == "EntityAlreadyExists"
    assert get_error_code(root.update_user, UserName="kim", NewUserName="BOB") == "EntityAlreadyExists"
    assert get_error_code(root.create_policy, PolicyName="ALL", PolicyDocument=document) == "EntityAlreadyExists"
    root.update_user(UserName="kim", NewUserName="Kim")
    twice = [{"Key": "team", "Value": "red"}, {"Key": "Team", "Value": "blue"}]
    assert get_error_code(root.tag_user, UserName="bob", Tags=twice) == "InvalidInput"
    assert get_error_code(root.tag_user, UserName="bob", Tags=[{"Key": "AWS:x", "Value": "y"}]) == "InvalidInput"


def test_creating_a_policy_needs_permission(clients: IdentityClients) -> None:
    user = clients.create_user_with_client("tagger", make_policy("TagPolicy"))
    with pytest.raises(ClientError, match="iam:CreatePolicy"):
        user.create_policy(PolicyName="wide", PolicyDocument=json.dumps(make_policy("*")))


def test_an_identity_policy_alone_never_reaches_another_account(clients: IdentityClients) -> None:
    """Today's operations only look up resources in the caller's account, so this calls their authorizer."""
    caller = SimpleNamespace(principal=f"{IAM}root", attached=None, account_policies=(), context={})
    authorize = clients.requests._create_authorizer(caller, 0, {})  # noqa: SLF001 - see the docstring
    authorize("iam:GetUser", f"{IAM}user/ada")
    with pytest.raises(ServiceError, match="not authorized"):
        authorize("iam:GetUser", "arn:aws:iam::444455556666:user/ada")


def test_a_permissions_boundary_must_exist(clients: IdentityClients) -> None:
    root = clients.make_client("iam")
    root.create_user(UserName="ada")
    with pytest.raises(ClientError, match="does not exist or is not attachable"):
        root.put_user_permissions_boundary(UserName="ada", PermissionsBoundary=f"{IAM}policy/missing")
    with pytest.raises(ClientError, match="does not exist or is not attachable"):
        root.create_user(UserName="ben", PermissionsBoundary=f"{IAM}policy/missing")
