"""What the job create may do with Keystead.CreateKey, and what that right does not cover."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities import access_jobs
from keystead.core.identities.principals import Identity, find_identity
from keystead.core.policy.decision import NAMED_KEY_ADVICE
from tests.simulators.modules import ACCOUNT
from tests.unit.access.effects import create_caller, format_policy
from tests.unit.access.installation import NEAR, Installation

PREFIX = f"arn:aws:kms:{NEAR}:{ACCOUNT}:alias/tenant/*"
STORED_JOB = (
    {"Sid": "Create", "Effect": "Allow", "Action": ["kms:CreateAlias"], "Resource": PREFIX},
    {
        "Effect": "Allow",
        "Action": "kms:CreateKey",
        "Resource": "*",
        "Condition": {"StringEquals": {"aws:RequestedRegion": NEAR}},
    },
)
"""The job as release 0.12 stored it."""
EVERYTHING = {"Effect": "Allow", "Action": "*", "Resource": "*"}
TAGS = [{"TagKey": "plan", "TagValue": "free"}]
NEW = {"NewKeyName": "tenant/acme", "Tags": TAGS}
DENIED = "AccessDeniedException"


@pytest.fixture
def installation():
    return Installation()


def connect(installation, *statements, kind="identity"):
    """Return a function that sends requests as a holder of the job, with further statements in a kind of policy."""
    credentials, policy = installation.credentials, format_policy(*statements)
    own = format_policy(*STORED_JOB, *(statements if kind == "identity" else ()))
    caller = create_caller(credentials, ACCOUNT, installation.clock.now(), own, policy if kind == "session" else None)
    if kind in {"boundary", "account"}:
        root = find_identity(credentials.identities, f"arn:aws:iam::{ACCOUNT}:root")
        (user,) = (identity for identity in credentials.identities if identity.policies == (own,))
        old, new = (
            (user, replace(user, boundary=policy)) if kind == "boundary" else (root, replace(root, policies=(policy,)))
        )
        credentials.replace_identities(tuple(new if other is old else other for other in credentials.identities))
    return lambda operation="Keystead.CreateKey", **members: installation.send_with_access_key(
        operation, members, caller
    )


def expect_refusal(installation, code, send, *operation, **members):
    """Return the message of a refusal that has changed nothing."""
    before = installation.read_state()
    response = send(*operation, **members)
    assert response.get("__type") == code, response
    assert installation.read_state() == before
    return response.get("Message") or response["message"]


def test_the_stored_job_is_still_recognized():
    holder = Identity("", "", (format_policy(*STORED_JOB),), policy_names=("keystead-access-names-tenant.",))
    assert access_jobs.read_access(holder) == {access_jobs.Scope(PREFIX): ["create"]}


@pytest.mark.parametrize("members", [NEW, NEW | {"KeySpec": "HMAC_256", "KeyUsage": "GENERATE_VERIFY_MAC"}])
def test_the_job_creates_a_named_key_with_tags_and_the_default_policy(installation, members):
    created = connect(installation)(**members)
    key = created["KeyId"]
    assert created["KeyMetadata"] == installation.run("DescribeKey", KeyId="alias/tenant/acme")["KeyMetadata"]
    assert created["KeyMetadata"]["KeySpec"] == members.get("KeySpec", "SYMMETRIC_DEFAULT")
    assert installation.run("ListResourceTags", KeyId=key)["Tags"] == TAGS
    assert json.loads(installation.run("GetKeyPolicy", KeyId=key)["Policy"])["Id"] == "key-default-1"


def test_the_right_ends_with_the_request(installation):
    send = connect(installation)
    for key in (send(KeyId="tenant/acme")["KeyId"], installation.run("CreateKey")["KeyMetadata"]["Arn"]):
        expect_refusal(installation, DENIED, send, "TagResource", KeyId=key, Tags=TAGS)
        said = expect_refusal(installation, DENIED, send, "CreateAlias", AliasName="alias/tenant/b", TargetKeyId=key)
        assert said.endswith(NAMED_KEY_ADVICE)
        assert "identity-based" not in said
    expect_refusal(installation, DENIED, send, KeyId="tenant/acme")  # which would rotate the key
    assert expect_refusal(installation, DENIED, send, "CreateKey", Tags=TAGS).endswith(NAMED_KEY_ADVICE)


def test_the_right_covers_no_other_name_and_no_other_policy(installation):
    send = connect(installation, {"Effect": "Allow", "Action": "kms:PutKeyPolicy", "Resource": "*"})
    installation.run("Keystead.CreateKey", KeyId="payroll", KeyMaterialId="first")
    for name in ("other", "payroll"):
        assert NAMED_KEY_ADVICE not in expect_refusal(
            installation, DENIED, send, NewKeyName=name, KeyMaterialId="first"
        )
    policy = format_policy(EVERYTHING | {"Principal": {"AWS": ACCOUNT}})
    assert "kms:CreateAlias" in expect_refusal(installation, DENIED, send, NewKeyName="tenant/acme", Policy=policy)
    assert "kms:TagResource" in expect_refusal(installation, DENIED, send, **NEW, Policy=policy)


@pytest.mark.parametrize("kind", ["identity", "session", "boundary", "account"])
@pytest.mark.parametrize(
    ("action", "condition"),
    [
        ("kms:TagResource", "aws:RequestTag/plan"),
        ("kms:CreateKey", "aws:RequestTag/plan"),
        ("kms:CreateAlias", "aws:ResourceTag/plan"),
    ],
)
def test_a_deny_holds(installation, kind, action, condition):
    resource = "*" if action == "kms:CreateKey" else "arn:aws:kms:*:*:key/*"
    deny = {
        "Effect": "Deny",
        "Action": action,
        "Resource": resource,
        "Condition": {"StringEquals": {condition: "free"}},
    }
    send = connect(installation, deny, *([] if kind == "identity" else [EVERYTHING]), kind=kind)
    assert "explicit deny" in expect_refusal(installation, DENIED, send, **NEW)
    assert "KeyId" in send(NewKeyName="tenant/acme", Tags=[{"TagKey": "plan", "TagValue": "paid"}])


@pytest.mark.parametrize("kind", ["session", "boundary", "account"])
def test_limits_must_allow_the_tags_and_the_accounts_limit_also_the_naming(installation, kind):
    send = connect(installation, *STORED_JOB, kind=kind)
    assert "kms:TagResource" in expect_refusal(installation, DENIED, send, **NEW)
    assert send(NewKeyName="tenant/acme").get("__type") == (DENIED if kind == "account" else None)


@pytest.mark.parametrize("kind", ["session", "boundary", "account"])
def test_limits_must_allow_the_name(installation, kind):
    send = connect(installation, STORED_JOB[1], kind=kind)
    assert "alias/tenant/acme" in expect_refusal(installation, DENIED, send, NewKeyName="tenant/acme")


def test_a_taken_name_is_accepted_only_from_a_repeated_request(installation):
    send, first = connect(installation, EVERYTHING), NEW | {"KeyMaterialId": "random"}
    created = send(**first)
    before = installation.read_state()
    assert send(**first) == created
    assert installation.read_state() == before
    send(NewKeyName="tenant/unnamed-material")
    importing = installation.run("CreateKey", Origin="EXTERNAL")["KeyMetadata"]["Arn"]
    installation.run("CreateAlias", AliasName="alias/tenant/importing", TargetKeyId=importing)
    for other in (
        NEW,
        first | {"KeyMaterialId": "another"},
        first | {"Tags": []},
        first | {"Policy": format_policy(EVERYTHING | {"Principal": "*"})},
        first | {"KeySpec": "HMAC_256", "KeyUsage": "GENERATE_VERIFY_MAC"},
        first | {"NewKeyName": "tenant/importing"},
        {"NewKeyName": "tenant/unnamed-material"},
    ):
        expect_refusal(installation, "AlreadyExistsException", send, **other)


@pytest.mark.parametrize(
    "members",
    [{}, *({"KeyId": "tenant/a", name: value} for name, value in (NEW | {"KeySpec": "HMAC_256"}).items())],
)
def test_members_that_an_older_module_would_ignore_are_refused(installation, members):
    expect_refusal(installation, "ValidationException", connect(installation), **members)
