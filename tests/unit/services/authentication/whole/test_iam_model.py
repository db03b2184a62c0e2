"""Every operation of AWS IAM beside its service model: each member that a request may have, and each demand on it.

``IdentityClients`` compares all answers.
"""

from collections.abc import Iterator

import pytest
from botocore.model import OperationModel, Shape

from keystead.core.identities.operations.table import OPERATIONS
from keystead.core.identities.principals import Identity, add_access_key, put_identity
from keystead.core.protocols.aws_query.decoding import IAM_SERVICE_NAME, MAX_BODY_BYTES
from keystead.identifiers import AccountId, root_arn
from tests.unit.services.authentication.iam_requests import (
    EXPECTED_ERRORS,
    UNSUPPORTED_MEMBERS,
    VALUES,
    World,
)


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


@pytest.mark.slow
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
