"""CheckPermissions tells what the operations themselves would decide."""

import json
from contextlib import nullcontext

import msgspec
import pytest

from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.protocols.aws_json.extension import OPERATIONS as MODEL
from keystead.core.protocols.proof import IdentityPolicyClaims
from keystead.errors import ServiceError
from keystead.identifiers import PrincipalArn
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, SimulatedService

ALICE = f"arn:aws:iam::{ACCOUNT}:user/alice"
CHECK_PERMISSIONS_OPERATION = "Keystead.CheckPermissions"
EXPECTED_PERMISSIONS = {
    "kms:DisableKey": True,
    "kms:EnableKey": False,
    "kms:DescribeKey": True,
    "keystead:ShredKey": False,
}


@pytest.fixture
def service():
    return SimulatedService(policies=PolicyAuthorizer())


@pytest.fixture
def alice_client(service):
    """Return a function that sends a request as alice, who may disable keys and enable none."""
    allowed = {"Effect": "Allow", "Action": ["kms:D*", "kms:EnableKey"], "Resource": "*"}
    attached = IdentityPolicyClaims("AIDAALICE", "", (json.dumps({"Statement": allowed}),), "", ())

    def send(name, **members):
        service.proofs += 1
        claims = msgspec.structs.replace(service.make_claims(name), principal=PrincipalArn(ALICE), attached=attached)
        return service.call_with_claims(name, MODEL[name].input(**members), claims)

    return send


@pytest.fixture
def key_id(service):
    """Return a key whose policy denies EnableKey to everybody."""
    account = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "*", "Resource": "*"}
    denied = {"Effect": "Deny", "Principal": "*", "Action": "kms:EnableKey", "Resource": "*"}
    return service.create(policy=json.dumps({"Statement": [account, denied]}))


def test_reported_permissions_match_the_operations(service, alice_client, key_id):
    """With the same reason, and nothing is done."""
    answer = alice_client(CHECK_PERMISSIONS_OPERATION, key_id=key_id, actions=list(EXPECTED_PERMISSIONS))
    assert answer.key_id == service.read_key_metadata(key_id).arn
    assert {one.action: one.is_allowed for one in answer.permissions} == EXPECTED_PERMISSIONS
    assert service.read_key_metadata(key_id).state == "Enabled"
    for decision in answer.permissions:
        name = decision.action.replace("keystead:", "Keystead.").removeprefix("kms:")
        with nullcontext() if decision.is_allowed else pytest.raises(ServiceError) as refusal:
            alice_client(name, key_id=key_id)
        assert decision.reason == (refusal and refusal.value.message)


def test_permissions_on_keys_of_other_accounts_cannot_be_checked(service, alice_client):
    """They look as if they did not exist."""
    theirs = service.read_key_metadata(service.create(OTHER_ACCOUNT)).arn
    with pytest.raises(ServiceError, match="does not exist in this Region"):
        alice_client(CHECK_PERMISSIONS_OPERATION, key_id=theirs, actions=["kms:Decrypt"])


def test_without_a_key_the_identity_policies_decide(alice_client):
    response = alice_client(CHECK_PERMISSIONS_OPERATION, actions=["kms:EnableKey", "kms:CreateAlias"])
    assert [permission.is_allowed for permission in response.permissions] == [True, False]


def test_only_who_may_destroy_a_key_learns_its_aliases(service, alice_client, key_id):
    service.call("CreateAlias", alias_name="alias/payroll", target_key_id=key_id)
    actions = ["kms:DescribeKey", "kms:ScheduleKeyDeletion"]
    assert alice_client(CHECK_PERMISSIONS_OPERATION, key_id=key_id, actions=actions).aliases is None
    assert service.call(CHECK_PERMISSIONS_OPERATION, key_id=key_id, actions=actions).aliases == ["alias/payroll"]
