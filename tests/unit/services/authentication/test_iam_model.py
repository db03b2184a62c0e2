"""Every operation of AWS IAM beside its service model: each member that a request may have, and each demand on it.

``IdentityClients`` compares all answers.
"""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from botocore.model import OperationModel, Shape

from keystead.core.identities.operations.table import OPERATIONS
from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.protocols.aws_query.decoding import IAM_SERVICE_NAME, MAX_BODY_BYTES
from keystead.identifiers import AccountId, root_arn
from tests.simulators.identity_clients import ACCOUNT, IdentityClients

DOCUMENT = json.dumps({"Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}})
TRUST = json.dumps({"Statement": {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}})
POLICY = f"arn:aws:iam::{ACCOUNT}:policy/use"
TAG = {"Key": "team", "Value": "red"}
VALUES: dict[str, Any] = {
    "AccessKeyId": "to be known",
    "AllUsers": False,
    "AssignmentStatus": "Assigned",
    "AssumeRolePolicyDocument": TRUST,
    "Description": "",  # as Terraform sends it
    "EntityFilter": "User",
    "Marker": "/",
    "MaxItems": 7,
    "MaxSessionDuration": 7200,
    "MaxSigninSessionDuration": 7200,
    "NewPath": "/new/",
    "NewUserName": "ben",
    "OnlyAttached": True,
    "Path": "/",
    "PathPrefix": "/",
    "PermissionsBoundary": POLICY,
    "PolicyArn": POLICY,
    "PolicyDocument": DOCUMENT,
    "PolicyName": "own",
    "PolicyUsageFilter": "PermissionsPolicy",
    "ResetMaxSigninSessionDuration": True,
    "RoleName": "app",
    "Scope": "All",
    "ServiceName": "codecommit.amazonaws.com",
    "SetAsDefault": True,
    "Status": "Inactive",
    "TagKeys": ["team"],
    "Tags": [TAG],
    "UserName": "bob",
    "VersionId": "v2",
}
"""A value for each member of requests, with which most operations succeed."""
VALUE_OVERRIDES: dict[str, dict[str, Any]] = {
    "AttachRolePolicy": {"PolicyArn": f"{POLICY}-too"},
    "AttachUserPolicy": {"PolicyArn": f"{POLICY}-too"},
    "CreateRole": {"RoleName": "new"},
    "CreateUser": {"UserName": "new"},
    "DeletePolicy": {"PolicyArn": f"{POLICY}-too"},
    "DeleteRole": {"RoleName": "free"},
    "DeleteUser": {"UserName": "free"},
    "UpdateAssumeRolePolicy": {"PolicyDocument": TRUST},
}
UNSUPPORTED_MEMBERS = {"MaxSigninSessionDuration"}
"""Members that would not do what they say."""
EXPECTED_ERRORS = {"DeleteLoginProfile": "NoSuchEntity", "GetLoginProfile": "NoSuchEntity"}
"""Nobody has a password here."""


class World:
    """An account in which every operation has something to do."""

    def __init__(self) -> None:
        self.clients = IdentityClients()
        self.iam = iam = self.clients.make_client("iam", check=False)
        for name in ("bob", "free"):
            iam.create_user(UserName=name)
        for name in ("app", "free"):
            iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST, Description="Signs")
        for name in ("use", "use-too"):
            iam.create_policy(PolicyName=name, PolicyDocument=DOCUMENT, Tags=[TAG])
        iam.create_policy_version(PolicyArn=POLICY, PolicyDocument=DOCUMENT)
        for kind, named in (("user", {"UserName": "bob"}), ("role", {"RoleName": "app"})):
            getattr(iam, f"put_{kind}_policy")(**named, PolicyName="own", PolicyDocument=DOCUMENT)
            getattr(iam, f"attach_{kind}_policy")(**named, PolicyArn=POLICY)
            getattr(iam, f"put_{kind}_permissions_boundary")(**named, PermissionsBoundary=POLICY)
            getattr(iam, f"tag_{kind}")(**named, Tags=[TAG])
        self.key = iam.create_access_key(UserName="bob")["AccessKey"]["AccessKeyId"]
        self._first = self._kept = self.clients.credentials.current

    def save_checkpoint(self) -> None:
        """Have only what comes later undone after each request."""
        self._kept = self.clients.credentials.current

    def restore(self) -> None:
        """Undo what a test did."""
        self._kept = self._first
        self.clients.credentials.save_new_version(self._first)

    def try_request(self, operation: OperationModel, given: dict[str, Any], client: Any = None) -> str:
        """Return the code of the error that a request gets, empty if it succeeds. Nothing stays changed."""
        try:
            getattr(client or self.iam, xform_name(operation.name))(**given)
        except ClientError as error:
            return str(error.response["Error"]["Code"])
        if OPERATIONS[IAM_SERVICE_NAME, operation.name].mutates:
            self.clients.credentials.save_new_version(self._kept)
        return ""

    def make_request(self, operation: OperationModel) -> dict[str, Any]:
        """Return a request with all members that the model has."""
        members = operation.input_shape.members if operation.input_shape else ()
        values = {**VALUES, "AccessKeyId": self.key, **VALUE_OVERRIDES.get(operation.name, {})}
        return {name: values[name] for name in members if name not in UNSUPPORTED_MEMBERS}


@pytest.fixture(scope="module")
def shared_world() -> World:
    """Return one for all tests."""
    return World()


@pytest.fixture
def world(shared_world: World) -> World:
    """Return it as it was at first."""
    shared_world.restore()
    return shared_world


def list_operation_models(world: World) -> Iterator[OperationModel]:
    """Yield the models of all operations."""
    for service, name in OPERATIONS:
        if service == IAM_SERVICE_NAME:
            yield world.iam.meta.service_model.operation_model(name)


def test_every_member_of_the_model_is_accepted(world: World) -> None:
    """Terraform and others send members that change nothing, such as an empty description."""
    found = {one.name: world.try_request(one, world.make_request(one)) for one in list_operation_models(world)}
    assert {name: code for name, code in found.items() if code} == EXPECTED_ERRORS
    for operation in list_operation_models(world):
        for name in UNSUPPORTED_MEMBERS & set(operation.input_shape.members if operation.input_shape else ()):
            assert world.try_request(operation, {**world.make_request(operation), name: VALUES[name]}) == "InvalidInput"


def test_permission_for_one_operation_allows_no_other(world: World) -> None:
    """A user whom he makes has neither an access key nor permissions nor tags, by which policies give some."""
    only = {"Statement": {"Effect": "Allow", "Action": "iam:CreateUser", "Resource": "*"}}
    eve = world.clients.create_user_with_client("eve", only)
    world.save_checkpoint()
    found = {one.name: world.try_request(one, world.make_request(one), eve) for one in list_operation_models(world)}
    assert set(found.values()) == {"AccessDenied"}
    eve.create_user(UserName="new")


def test_no_operation_accesses_another_account(world: World) -> None:
    """Not even its root user, by any operation. He finds nothing, permissions boundaries for his own users included."""
    account, key = AccountId("444455556666"), world.clients.credentials.generate_access_key("AKIA")
    root = put_identity(world.clients.credentials.identities, Identity(root_arn(account), account))
    world.clients.credentials.replace_identities(add_access_key(root, root_arn(account), key))
    world.save_checkpoint()
    stranger = world.clients.make_client("iam", (key.id, key.secret.decode()), check=False)
    found = {
        one.name: world.try_request(one, world.make_request(one), stranger) for one in list_operation_models(world)
    }
    listed = {"ListAccountAliases", "ListPolicies", "ListRoles", "ListUsers", "ListVirtualMFADevices"}
    assert {name for name, code in found.items() if not code} == {"CreatePolicy"} | listed
    assert set(found.values()) == {"", "NoSuchEntity", "AccessDenied"}
    for operation, member in (("list_users", "Users"), ("list_roles", "Roles"), ("list_policies", "Policies")):
        assert getattr(stranger, operation)()[member] == []


def generate_invalid_values(shape: Shape, *, required: bool) -> Iterator[object]:
    """Yield values that the model does not allow for a member; None stands for its absence."""
    if required:
        yield None
    if shape.type_name == "string":
        longest = shape.metadata.get("max", MAX_BODY_BYTES)
        yield from ["x" * (longest + 1)] if longest < MAX_BODY_BYTES else []
        yield from ["\N{SNOWMAN}"] if {"enum", "pattern"} & shape.metadata.keys() else []
    elif "max" in shape.metadata and shape.type_name == "integer":
        yield int(shape.metadata["max"]) + 1


def test_every_constraint_of_the_model_is_enforced(world: World) -> None:
    """On members of requests, before anybody looks at what they name."""
    accepted = []
    for operation in list_operation_models(world):
        for name, shape in (operation.input_shape.members if operation.input_shape else {}).items():
            for value in generate_invalid_values(shape, required=name in operation.input_shape.required_members):
                given = {**world.make_request(operation), name: value}
                code = world.try_request(operation, {key: one for key, one in given.items() if one is not None})
                if code != "ValidationError":
                    accepted.append((operation.name, name, value, code))
    assert accepted == []
