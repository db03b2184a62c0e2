"""What a policy says is enforced, or the policy is refused. Stored policies give no new access."""

import pytest

from keystead.admin.iam.policy_review import KNOWN_ACTIONS
from keystead.admin.iam.principals import load_policy
from keystead.core.identities.policy_validation import validate_new_policy
from keystead.core.objects.operations import OPERATIONS as S3_OPERATIONS
from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.aws_actions import AWS_ACTIONS
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.policy.request import get_principal_conditions
from keystead.core.policy.targets import TARGETS_BY_ACTION
from keystead.errors import ForbiddenError, ServiceError
from tests.unit.core.policy import world
from tests.unit.core.policy.world import PROVIDER, format_policy, make_statement

FEDERATED = {"Federated": PROVIDER}
IS_PROVIDER = {"StringEquals": {"aws:FederatedProvider": PROVIDER}}
IS_NOT_PROVIDER = {"StringNotEquals": {"aws:FederatedProvider": PROVIDER}}
OBJECT_CONTEXT = "kms:EncryptionContext:aws:s3:arn"
WITH_SESSION = FEDERATED | {"AWS": [world.ACCOUNT, world.SESSION_ARN]}


@pytest.mark.parametrize(
    ("effect", "elements", "applies_to_session", "applies_to_user"),
    [
        ("Deny", {"Principal": FEDERATED}, True, False),
        ("Deny", {"Principal": {"Federated": "id.example.com"}}, True, False),
        ("Deny", {"Principal": {"Federated": PROVIDER.replace(world.ACCOUNT, world.FOREIGN_ACCOUNT)}}, True, False),
        ("Deny", {"Principal": {"Federated": f"{PROVIDER}.other"}}, False, False),
        ("Deny", {"NotPrincipal": WITH_SESSION}, True, True),
        ("Deny", {"Condition": IS_PROVIDER}, True, False),
        ("Deny", {"Condition": {"Null": {"aws:FederatedProvider": "false"}}}, True, False),
        ("Deny", {"Condition": IS_NOT_PROVIDER}, True, True),
        ("Allow", {"Principal": FEDERATED}, False, False),
        ("Allow", {"NotPrincipal": FEDERATED}, False, True),
        ("Allow", {"Condition": IS_PROVIDER}, False, False),
        ("Allow", {"Condition": IS_NOT_PROVIDER}, False, True),
    ],
)
def test_a_stored_provider_only_takes_access_away(effect, elements, applies_to_session, applies_to_user):
    policy = world.make_key_policy(make_statement(effect, **elements))
    for caller, applies in ((world.SESSION, applies_to_session), (world.ALICE, applies_to_user)):
        request = world.make_policy_request(caller, context=get_principal_conditions(caller))
        assert (world.decide(policy, request) != "KEY") is applies


@pytest.mark.parametrize(
    ("effect", "elements", "message"),
    [
        ("Allow", {"Principal": FEDERATED}, "Name its roles"),
        ("Deny", {"NotPrincipal": WITH_SESSION}, "Name its roles"),
        ("Deny", {"Principal": {"Federated": "id.example.com"}}, "by its ARN"),
        ("Allow", {"Condition": IS_PROVIDER}, "not supported"),
        ("Deny", {"Resource": None}, "Give it both"),
        ("Deny", {"Action": None}, "Give it both"),
        ("Allow", {"Resource": None}, "Give it both"),
        ("Deny", {"Action": "kms:DeleteKey"}, "no request needs"),
        ("Deny", {"Action": ["kms:ReEncrypt", "keystead:Destroy*"]}, "no request needs"),
        ("Deny", {"Action": "kms:CreateKey"}, "in an identity policy"),
        ("Deny", {"Resource": "arn:aws:kms:*:*:key/ledger"}, "key/ledger"),
        ("Deny", {"Resource": "arn:aws:s3:::ledger"}, "in a key policy"),
        ("Deny", {"Condition": {"StringEquals": {OBJECT_CONTEXT: "arn:aws:s3:::payroll"}}}, "payroll/"),
        ("Deny", {"Resource": "arn:aws:kms:*:*:alias/a"}, "on an alias"),
        ("Deny", {"Action": "*", "Condition": {"StringEquals": {"ci:sub": "job"}}}, "ci:sub"),
        ("Deny", {"Condition": {"StringEquals": {"aws:userid": "${aws:usrid}"}}}, "aws:usrid"),
    ],
)
def test_a_key_policy_with_an_ignored_part_is_refused(effect, elements, message):
    with pytest.raises(ServiceError, match=message):
        require_enforceable_policy(parse_policy(format_policy(make_statement(effect, **elements))), is_for_key=True)


@pytest.mark.parametrize(
    "elements",
    [
        {"Principal": FEDERATED},
        {"Action": ["kms:DeleteKey", "KMS:decrypt"]},
        {"Action": "kms:ReEncrypt*"},
        {"Action": "ec2:*"},
        {"Resource": ["arn:aws:kms:*:*:key/ledger", "arn:aws:kms:*:*:key/mrk-*"]},
        {"Condition": {"StringLike": {OBJECT_CONTEXT: ["arn:aws:s3:::payroll", "arn:aws:s3:::payroll/*"]}}},
        {"Condition": {"StringEquals": {"aws:SourceVpce": "a", "kms:EncryptionContext:A": "${aws:PrincipalTag/a}"}}},
        {"Condition": {"StringNotEquals": {"other:key": "a"}}},
    ],
)
def test_a_deny_that_is_enforced_is_accepted(elements):
    require_enforceable_policy(parse_policy(format_policy(make_statement("Deny", **elements))), is_for_key=True)


def test_an_attached_policy_may_use_the_keys_of_other_services_only_for_their_actions():
    deny = make_statement("Deny", Principal=None, Condition={"StringEquals": {"ec2:Region": "a"}})
    validate_new_policy(format_policy(deny | {"Action": "ec2:*"}))
    with pytest.raises(ServiceError, match="ec2:region"):
        validate_new_policy(format_policy(deny), PolicyKind.SESSION)


def test_the_commands_refuse_such_a_policy_too(tmp_path):
    file = tmp_path / "policy.json"
    file.write_text(format_policy(make_statement("Deny", Principal=None, Condition=IS_PROVIDER)))
    with pytest.raises(ForbiddenError, match="not supported"):
        load_policy(file, PolicyKind.ACCOUNT)


def test_a_deny_with_a_variable_needs_the_version_that_has_variables():
    deny = make_statement("Deny", Principal=None, Resource="arn:aws:s3:::a/${aws:username}")
    with pytest.raises(ServiceError, match="2012-10-17"):
        validate_new_policy(format_policy(deny, version="2008-10-17"))


def format_deny(action, resource, *others, **elements):
    return format_policy(make_statement("Deny", Principal=None, Action=action, Resource=resource, **elements), *others)


@pytest.mark.parametrize(
    ("action", "resource"),
    [
        ("kms:DeleteKey", "*"),
        ("kms:Decrypt", "arn:aws:kms:*:*:alias/ledger"),
        ("kms:Decrypt", "arn:aws:kms:*:*:key/tenant-*"),
        ("kms:Decrypt", "arn:aws:kms:::key/*"),
        ("kms:CreateKey", "arn:aws:kms:*:*:key/*"),
        ("*", "arn:aws:kms:*:${aws:PrincipalAccount}:key/ledger"),
        ("s3:GetObject", "arn:aws:s3:::bucket"),
        ("s3:DeleteObjects", "*"),
        ("S3:Remove*", "arn:aws:s3:::bucket/*"),
        ("iam:CreateAccesKey", "*"),
        (["sts:AsumeRole", "kms:DeleteKey"], "*"),
    ],
)
def test_an_attached_deny_that_can_match_nothing_is_refused(action, resource):
    with pytest.raises(ServiceError, match="has no effect"):
        validate_new_policy(format_deny(action, resource))


@pytest.mark.parametrize(
    ("action", "resource"),
    [
        ("kms:*", "arn:aws:kms:*:*:alias/ledger"),
        (["kms:Decrypt", "kms:UpdateAlias"], "arn:aws:kms:*:*:alias/ledger"),
        ("kms:Decrypt", "arn:aws:kms:*:${aws:PrincipalAccount}:key/${aws:PrincipalTag/key}"),
        ("kms:Decrypt", "arn:*:kms:*:*:*"),
        ("kms:Decrypt", world.KEY),
        ("iam:CreateGroup", "*"),
        ("IAM:*mfa*", "*"),
        ("s3:PutAccessPointPolicy", "*"),
        (["sts:AsumeRole", "sts:AssumeRoleWithSAML"], "*"),
        ("ec2:RunInstances", "arn:aws:ec2:*:*:instance/*"),
    ],
)
def test_an_attached_deny_that_may_match_is_accepted(action, resource):
    validate_new_policy(format_deny(action, resource))


def test_a_stored_deny_stays_valid_until_it_changes():
    stored = format_deny(["kms:DeleteKey", "kms:DestroyKey"], "*")
    other = make_statement("Allow", Principal=None)
    validate_new_policy(format_deny(["kms:DestroyKey", "kms:DeleteKey"], "*", other, Sid="Renamed"), replaced=[stored])
    with pytest.raises(ServiceError, match="no request needs"):
        validate_new_policy(format_deny("kms:DeleteKey", "*"), replaced=[stored])


def test_the_action_of_every_operation_is_known():
    actions = {f"kms:{name}" for name in OPERATIONS if "." not in name} | {"kms:ReEncryptFrom", "kms:ReEncryptTo"}
    assert {action for action in TARGETS_BY_ACTION if action.startswith("kms:")} == actions - {"kms:ReEncrypt"}


@pytest.mark.parametrize(
    ("kind", "elements"),
    [
        (PolicyKind.TRUST, {"Action": "sts:AsumeRole", "Resource": None}),
        (PolicyKind.KEY, {"Action": "s3:GetObjects", "Resource": "arn:aws:s3:::bucket/*"}),
    ],
)
def test_a_misspelt_action_is_refused_in_trust_and_bucket_policies(kind, elements):
    with pytest.raises(ServiceError, match="no request needs the action"):
        require_enforceable_policy(parse_policy(format_policy(make_statement("Deny", **elements)), kind))


def test_every_served_action_of_s3_iam_and_sts_can_be_denied():
    on_objects = {name for one in S3_OPERATIONS.values() for name in (one.permission, one.version_permission) if name}
    assert KNOWN_ACTIONS | on_objects <= {*AWS_ACTIONS, *TARGETS_BY_ACTION}
