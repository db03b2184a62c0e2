"""Deny statements deny, and policies reveal nothing about other accounts."""

import json
from typing import Any

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.core.identities.issuers import put_issuer
from keystead.core.identities.principals import Identity, put_identity
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.unit.services.authentication.web_identities import GITHUB, World, make_github_token, make_trust_policy


def build_policy(*statements: dict[str, Any]) -> str:
    """Return the text of a policy."""
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def deny_in_trust_policy(world: World, **deny: Any) -> None:
    """Add a Deny statement to the role's trust policy."""
    admitted = json.loads(make_trust_policy())["Statement"]
    denied = admitted | {"Effect": "Deny"} | deny
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=build_policy(admitted, denied))


@pytest.mark.parametrize(
    ("path", "claims", "value"),
    [
        ("realm_access.roles", {"realm_access": {"roles": ["staff", "contractor"]}}, "contractor"),
        ("realm_access/roles", {"realm_access": {"roles": ["contractor"]}}, "contractor"),
        ("kubernetes.io/pod.name", {"kubernetes.io": {"pod": {"name": "debug"}}}, "debug"),
        ("oidc.example.com/project", {"oidc.example.com/project": "old"}, "old"),
        ("teams.name", {"teams": [{"name": "staff"}, {"name": "guests"}]}, "guests"),
        ("group_ids", {"group_ids": [3, 7]}, "7"),
        ("risk", {"risk": 0.5}, "0.5"),
    ],
)
def test_a_deny_on_any_claim_denies(path: str, claims: dict[str, Any], value: str) -> None:
    world = World()
    deny_in_trust_policy(world, Condition={"ForAnyValue:StringEquals": {f"{GITHUB}:{path}": value}})
    assert world.expect_error(make_github_token(**claims))[0] == "AccessDenied"
    world.assume_role(make_github_token(realm_access={"roles": ["staff"]}))


def test_a_deny_may_name_the_provider_by_domain_name_but_an_allow_may_not() -> None:
    world = World()
    deny_in_trust_policy(world, Principal={"Federated": GITHUB}, Condition={})
    assert world.expect_error()[0] == "AccessDenied"
    allowing = make_trust_policy(Principal={"Federated": GITHUB}, Condition={})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=allowing)
    assert world.expect_error()[0] == "AccessDenied"


DENY = {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}


@pytest.mark.parametrize(
    "statements",
    [
        [DENY | {"Resource": "arn:aws:s3:eu-west-1::ledger/*"}],
        [DENY | {"Resource": f"arn:aws:s3::{ACCOUNT}:ledger/*"}],
        [DENY | {"Action": "iam:DeleteUser", "Resource": f"arn:aws:iam:eu-west-1:{ACCOUNT}:user/anna"}],
        [DENY | {"Sid": "Keep"}, DENY | {"Sid": "Keep"}],
    ],
)
def test_iam_refuses_policies_with_mistakes_that_aws_refuses(statements: list[dict[str, Any]]) -> None:
    with pytest.raises(ClientError, match="MalformedPolicyDocument"):
        IdentityClients().make_client("iam").create_policy(PolicyName="odd", PolicyDocument=build_policy(*statements))


def test_a_trust_policy_cannot_look_up_the_name_behind_a_foreign_unique_id() -> None:
    clients = IdentityClients()
    arn, unique_id = "arn:aws:iam::444455556666:user/carol", "AIDAEXAMPLEEXAMPLE222"
    clients.credentials.replace_identities(put_identity(clients.credentials.identities, Identity(arn, unique_id)))
    iam = clients.make_client("iam")

    def trusting(name: str) -> str:
        return build_policy({"Effect": "Allow", "Principal": {"AWS": name}, "Action": "sts:AssumeRole"})

    for role, name, other in (("by-arn", arn, unique_id), ("by-id", unique_id, arn)):
        made = iam.create_role(RoleName=role, AssumeRolePolicyDocument=trusting(name))["Role"]
        assert made["AssumeRolePolicyDocument"] == json.loads(trusting(name))
        iam.update_assume_role_policy(RoleName=role, PolicyDocument=trusting(other))
        assert iam.get_role(RoleName=role)["Role"]["AssumeRolePolicyDocument"] == json.loads(trusting(other))


def test_the_creator_of_a_role_can_tag_its_sessions_unless_a_service_control_policy_denies_it() -> None:
    """As ``docs/how-to/identity-service.md`` says."""
    clients = IdentityClients()
    iam = clients.create_user_with_client(
        "maker", {"Statement": {"Effect": "Allow", "Action": "iam:CreateRole", "Resource": "*"}}
    )
    trusted = {"Effect": "Allow", "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/maker"}, "Action": "sts:*"}
    role = iam.create_role(RoleName="own", AssumeRolePolicyDocument=build_policy(trusted))["Role"]["Arn"]
    key = clients.make_client("iam").create_access_key(UserName="maker")["AccessKey"]
    sts = clients.make_client("sts", (key["AccessKeyId"], key["SecretAccessKey"]))
    request = {"RoleArn": role, "RoleSessionName": "me", "Tags": [{"Key": "team", "Value": "payroll"}]}
    sts.assume_role(**request)
    limit = build_policy(DENY | {"Effect": "Allow", "Action": "*"}, DENY | {"Action": "sts:TagSession"})
    register = clients.credentials.identities
    clients.credentials.replace_identities(put_identity(register, replace(register[0], policies=(limit,))))
    with pytest.raises(ClientError, match="sts:TagSession"):
        sts.assume_role(**request)


ON_CLAIM = {"Condition": {"StringEquals": {"Cluster-A:sub": "system:serviceaccount:shop:debug"}}}
DENY_EVERYTHING = {"Effect": "Deny", "Action": "*", "Resource": "*"}


def register_cluster(world: World) -> None:
    """Register an issuer whose name has no dot."""
    world.set_issuers(put_issuer((world.issuer,), replace(world.issuer, name="cluster-a", url="https://a.example")))


@pytest.mark.parametrize(
    "statement",
    [
        DENY_EVERYTHING | ON_CLAIM,
        DENY_EVERYTHING | {"Condition": {"StringNotLike": {"cluster-a:sub": "system:*"}}},
        DENY | {"Resource": "arn:aws:s3:::bucket/${cluster-a:sub}/*"},
    ],
)
def test_no_operation_stores_an_identity_policy_with_a_deny_on_a_claim(statement: dict[str, Any]) -> None:
    world = World()
    register_cluster(world)
    iam, document = world.iam, build_policy(DENY, statement)
    iam.create_user(UserName="ada")
    managed = iam.create_policy(PolicyName="managed", PolicyDocument=build_policy(DENY))["Policy"]["Arn"]
    before = world.credentials.current
    for store, members in (
        (iam.put_role_policy, {"RoleName": "deploy", "PolicyName": "deny"}),
        (iam.put_user_policy, {"UserName": "ada", "PolicyName": "deny"}),
        (iam.create_policy, {"PolicyName": "deny"}),
        (iam.create_policy_version, {"PolicyArn": managed}),
    ):
        with pytest.raises(ClientError, match=r"MalformedPolicyDocument.*trust policy instead"):
            store(PolicyDocument=document, **members)
    assert world.credentials.current == before


def test_only_a_new_deny_on_a_registered_issuers_claim_is_refused() -> None:
    world = World()
    iam, document = world.iam, build_policy(DENY_EVERYTHING | ON_CLAIM)
    stored = iam.create_policy(PolicyName="stored", PolicyDocument=document)["Policy"]["Arn"]
    register_cluster(world)
    iam.attach_role_policy(RoleName="deploy", PolicyArn=stored)
    world.assume_role(Policy=document)
    for statement in (
        DENY_EVERYTHING | ON_CLAIM | {"Effect": "Allow"},
        DENY_EVERYTHING | {"Condition": {"StringEquals": {"s3:prefix": "a", "ec2:Region": "b", "cluster-b:sub": "c"}}},
    ):
        iam.put_role_policy(RoleName="deploy", PolicyName="accepted", PolicyDocument=build_policy(statement))
