"""A Deny of an AWS action stops Keystead's own action with the same effect, in modules and in predictions."""

import json

import pytest

from keystead.admin.iam.policy_review import KNOWN_ACTIONS
from keystead.cli.app import run_cli
from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import covers_action
from keystead.core.policy.decision import AccessDenied
from keystead.core.policy.document import parse_policy
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.errors import ServiceError
from tests.simulators.operations import ACCOUNT, SimulatedService, expect_service_error

ALLOW = {"Effect": "Allow", "Principal": "*", "Action": ["kms:*", "keystead:*"], "Resource": "*"}
OWN_ACTIONS = {"ReKey", "ReKeyToOtherKey", "ReinstateKey", "ShredKey", "SuspendKey"}
SHORT_WINDOW = {"NumericLessThan": {"kms:ScheduleKeyDeletionPendingWindowInDays": "21"}}
RECENTLY_USED = {"NumericLessThan": {"kms:TrailingDaysWithoutKeyUsage": "90"}}


@pytest.fixture
def service():
    return SimulatedService(policies=PolicyAuthorizer())


def make_policy(**denial):
    return json.dumps({"Statement": [ALLOW, {"Effect": "Deny", "Principal": "*", "Resource": "*", **denial}]})


def create_key(service, **denial):
    return service.create(policy=make_policy(**denial), bypass_policy_lockout_safety_check=True)


def list_denied(service, key):
    actions = [f"keystead:{name}" for name in OWN_ACTIONS]
    checked = service.call("Keystead.CheckPermissions", key_id=key, actions=actions).permissions
    return {entry.action.removeprefix("keystead:") for entry in checked if not entry.is_allowed}


@pytest.mark.parametrize(
    ("denial", "denied"),
    [
        ({"Action": "kms:*"}, OWN_ACTIONS),
        ({"Action": "kms:ReEncryptFrom"}, {"ReKeyToOtherKey"}),
        ({"Action": "kms:ReEncryptTo"}, {"ReKey"}),
        ({"Action": "KMS:schedule*"}, {"ShredKey", "SuspendKey"}),
        ({"Action": "kms:ScheduleKeyDeletion", "Condition": SHORT_WINDOW}, {"ShredKey", "SuspendKey"}),
        ({"Action": "kms:DisableKey"}, {"SuspendKey"}),
        ({"Action": "kms:EnableKey"}, {"ReinstateKey"}),
        ({"Action": "kms:Decrypt"}, set()),
        ({"Action": "kms:*", "Condition": {"StringNotEquals": {"kms:CallerAccount": ACCOUNT}}}, set()),
        ({"NotAction": "keystead:*"}, set()),
        ({"NotAction": "kms:*"}, OWN_ACTIONS),
    ],
)
def test_modules_and_explanations_deny_the_same_actions(service, tmp_path, denial, denied):
    key = create_key(service, **denial)
    assert list_denied(service, key) == denied
    file = tmp_path / "policy.json"
    file.write_text(make_policy(**denial))
    command = ["policy", "explain", str(file), "--principal", f"arn:aws:iam::{ACCOUNT}:root"]
    command += ["--key", service.read_key_metadata(key).arn]
    assert {name for name in OWN_ACTIONS if run_cli([*command, "--action", name])} == denied


def test_an_allow_of_the_aws_actions_allows_none_of_ours(service):
    assert list_denied(service, service.create()) == OWN_ACTIONS


@pytest.mark.parametrize("condition", [{}, SHORT_WINDOW, RECENTLY_USED])
def test_a_guard_against_deletion_stops_every_way_to_destroy_a_key(service, condition):
    key = create_key(service, Action="kms:ScheduleKeyDeletion", Condition=condition)
    requests = {
        "ShredKey": {},
        "HandOverKey": {},
        "PutShreddingRule": {"age_in_days": 30},
        "EndKeyMaterial": {"key_material_id": "old"},
    }
    for operation, members in requests.items():
        with pytest.raises(AccessDenied, match="kms:ScheduleKeyDeletion also applies"):
            service.call(f"Keystead.{operation}", key_id=key, **members)


@pytest.mark.parametrize(
    "denial",
    [
        {"Action": ["kms:Decrypt", "kms:ReEncryptFrom"]},
        {"Action": "kms:ReEncrypt*", "Condition": {"Bool": {"kms:ReEncryptOnSameKey": "false"}}},
        {"Action": "kms:ReEncrypt*", "Condition": {"BoolIfExists": {"kms:ReEncryptOnSameKey": "false"}}},
    ],
)
def test_data_that_must_not_leave_its_key_can_be_rekeyed_within_it(service, denial):
    key, other = create_key(service, **denial), service.create()
    ciphertext = service.encrypt(key)
    service.call("Keystead.ReKey", ciphertext_blob=ciphertext, new_key_id=key)
    with expect_service_error("AccessDeniedException"):
        service.call("Keystead.ReKey", ciphertext_blob=ciphertext, new_key_id=other)


@pytest.mark.parametrize(("denied", "own"), [("kms:List*", "SearchKeys"), ("cloudtrail:*", "LookupEvents")])
def test_actions_without_a_key_obey_a_deny_too(denied, own):
    _, denial = parse_policy(make_policy(Action=denied)).statements
    assert covers_action(denial, f"keystead:{own}", PolicyEvaluationBudget())


def test_a_new_action_needs_an_equivalent_or_a_reason():
    own = {action for action in KNOWN_ACTIONS if action.startswith("keystead:")}
    assert {action for action in own if not get_aws_equivalent(action).actions} == {
        "keystead:CreateKmipObjects",  # also needs kms:CreateKey
        "keystead:DescribeDomain",  # AWS has nothing like it
        "keystead:RewrapObject",  # S3 requests list their permissions in core.objects.access
        "keystead:ShredAccountKey",  # only extends keystead:ShredKey, whose equivalents apply
    }


@pytest.mark.parametrize("claim", ["corp:groups", "login.example:groups"])
def test_a_refused_deny_on_a_claim_says_where_it_belongs(service, claim):
    with pytest.raises(ServiceError, match="trust policy"):
        create_key(service, Action="kms:*", Condition={"StringEquals": {claim: "guests"}})
