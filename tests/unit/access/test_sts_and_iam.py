"""The operations of AWS STS and AWS IAM."""

import json
from functools import partial

import botocore
import pytest
from botocore.exceptions import ClientError

from keystead.core.identities.operations.table import OPERATIONS
from tests.simulators.identity_clients import ACCOUNT
from tests.simulators.web_tokens import encode_base64url
from tests.unit.access.installation import ALLOW_ALL, USER, replace_policies
from tests.unit.services.authentication import iam_requests as iam_model
from tests.unit.services.authentication import web_identities as web_identity

NEED_NO_SIGNATURE = {("sts", "AssumeRoleWithWebIdentity")}
"""The token of an identity provider takes the place of the signature."""
NEED_NO_PERMISSION = {"GetCallerIdentity", "GetSessionToken"}
"""As in AWS. Callers learn who they are, or get credentials with the permissions that they have anyway."""
STS_VALUES = {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/app", "RoleSessionName": "test"}


@pytest.fixture(scope="module")
def world():
    return iam_model.World()


@pytest.fixture(scope="module")
def clients(world):
    """Return the clients of a user who may do everything, by service and way of signing."""
    world.clients.create_user_with_client("ada", json.loads(ALLOW_ALL))
    key = world.iam.create_access_key(UserName="ada")["AccessKey"]
    secrets = {"signed": key["SecretAccessKey"], "wrong secret": "wrong", "unsigned": "unused"}
    made = {}
    for service in ("sts", "iam"):
        made[service] = {
            name: world.clients.make_client(service, (key["AccessKeyId"], secret)) for name, secret in secrets.items()
        }
        made[service]["unsigned"].meta.events.register_first(f"choose-signer.{service}", lambda **_: botocore.UNSIGNED)
    return made


def send(client, operation, members):
    """Return the error code of a request, or None."""
    try:
        getattr(client, botocore.xform_name(operation))(**members)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


@pytest.mark.parametrize(("service", "operation"), sorted(OPERATIONS.keys() - NEED_NO_SIGNATURE))
def test_an_operation_needs_a_signature_and_a_permission(world, clients, service, operation, request):
    credentials = world.clients.credentials
    request.addfinalizer(partial(credentials.save_new_version, credentials.current))
    signed = clients[service]["signed"]
    model = signed.meta.service_model.operation_model(operation)
    if service == "iam":
        members = world.make_request(model)
    else:
        members = {name: STS_VALUES[name] for name in model.input_shape.required_members}

    def assert_outcome(client, code):
        before = world.clients.disk.snapshot()
        assert send(client, operation, members) == code
        assert world.clients.disk.snapshot() == before

    assert_outcome(clients[service]["unsigned"], "MissingAuthenticationToken")
    assert_outcome(clients[service]["wrong secret"], "SignatureDoesNotMatch")
    # Denying only this action shows that the operation checks its own permission, and not merely any.
    deny = json.dumps({"Statement": {"Effect": "Deny", "Action": f"{service}:{operation}", "Resource": "*"}})
    for policies in [(), (ALLOW_ALL, deny)]:
        with replace_policies(credentials, USER, policies):
            assert_outcome(signed, None if operation in NEED_NO_PERMISSION else "AccessDenied")

    assert send(signed, operation, members) == iam_model.EXPECTED_ERRORS.get(operation)


def test_the_only_unsigned_operation_needs_a_signed_token_and_the_trust_of_the_role():
    assert {name for name, operation in OPERATIONS.items() if not operation.is_signed} == NEED_NO_SIGNATURE
    world = web_identity.World()
    token = web_identity.make_github_token()
    forged = f"{token.rpartition('.')[0]}.{encode_base64url(bytes(256))}"
    before = world.disk.snapshot()
    assert world.expect_error(forged)[0] == "InvalidIdentityToken"
    assert world.expect_error(web_identity.make_github_token(sub="repo:other/app"))[0] == "AccessDenied"
    assert world.disk.snapshot() == before
    assert "Credentials" in world.assume_role(token)
