"""Audit trails say who was behind a session, whatever name the caller gave it."""

import json

import pytest

from keystead.core.audit.blocks import AuditRecord, RecordBlock, encode_audited_claims
from keystead.core.identities.differences import describe_differences
from keystead.core.identities.principals import find_identity
from keystead.core.identities.session import format_iso_time
from keystead.core.protocols.proof import CallerClaims
from keystead.identifiers import OperatorId
from tests.cache_memory import expect_full_charge
from tests.simulators.identity_clients import ACCOUNT
from tests.simulators.identity_trail import read_audit_trail
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.core.audit.rendered_events import render_audit_event
from tests.unit.services.authentication.web_identities import ARN, GITHUB, SUBJECT, World

NEXT_ROLE = f"arn:aws:iam::{ACCOUNT}:role/next"


def create_next_role(world, trusted):
    statement = {"Effect": "Allow", "Principal": {"AWS": trusted}, "Action": "sts:*"}
    world.iam.create_role(RoleName="next", AssumeRolePolicyDocument=json.dumps({"Statement": statement}))


def read_key(response):
    return tuple(response["Credentials"][name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))


def record_key_use(world, key):
    """Return the event that a module's trail has when these credentials use a key."""
    holder = world.credentials.find(key[0], key[2].encode()).holder
    claims = CallerClaims(
        holder.principal, ACCOUNT, "eu-central-1", "Decrypt", OperatorId(bytes(16)), {**holder.context}, holder.attached
    )
    return render_audit_event(
        RecordBlock(DEFAULT_TIME_MS, (encode_audited_claims(claims),), (), (AuditRecord(bytes(16), 0, (), (), ""),))
    )


def test_key_events_show_the_verified_subject_through_a_chain():
    world = World()
    create_next_role(world, ARN)
    first = read_key(world.assume_role())
    sts = world.make_client("sts", first)
    second = read_key(sts.assume_role(RoleArn=NEXT_ROLE, RoleSessionName="colleague", SourceIdentity="ada"))
    for key in (first, second):
        context = record_key_use(world, key)["userIdentity"]["sessionContext"]
        assert context["webIdFederationData"] == {"federatedProvider": GITHUB, "attributes": {f"{GITHUB}:sub": SUBJECT}}
    assert context["sourceIdentity"] == "ada"


def test_both_trails_describe_a_session_of_a_user():
    world = World()
    user = world.iam.create_user(UserName="ada")["User"]
    create_next_role(world, user["Arn"])
    key = world.iam.create_access_key(UserName="ada")["AccessKey"]
    response = world.make_client("sts", (key["AccessKeyId"], key["SecretAccessKey"])).assume_role(
        RoleArn=NEXT_ROLE, RoleSessionName="bob", Tags=[{"Key": "team", "Value": "pay"}], TransitiveTagKeys=["team"]
    )
    assert record_key_use(world, read_key(response))["additionalEventData"]["sessionOrigin"] == user["UserId"]
    assert read_audit_trail(world.log)[1][-1].use.contexts[0] == {
        "accessKeyId": response["Credentials"]["AccessKeyId"],
        "sessionName": "bob",
        "origin": key["AccessKeyId"],
        "expires": response["Credentials"]["Expiration"].strftime("%Y-%m-%dT%H:%M:%SZ"),
        "mfaAuthenticated": "false",
        "transitiveTagKeys": "team",
        "tag:team": "pay",
    }


def test_the_identity_trail_records_whose_sessions_were_revoked():
    store = World().credentials
    for name, shown in ((find_identity(store.identities, ARN).unique_id, ARN), (f"{GITHUB}|ada", f"{GITHUB}|ada")):
        before = store.current
        store.revoke_sessions(name, DEFAULT_TIME_MS, DEFAULT_TIME_MS)
        assert describe_differences(before, store.current) == {
            "register": {"change": "ended sessions", f"endedSessions:{shown}": format_iso_time(DEFAULT_TIME_MS)}
        }


@pytest.mark.parametrize("tag_count", [0, 30])
def test_everything_that_is_cached_for_a_session_is_charged(tag_count):
    world = World()
    create_next_role(world, ARN)
    sts = world.make_client("sts", read_key(world.assume_role()))
    tags = [{"Key": f"k{number}", "Value": "vv"} for number in range(tag_count)]
    keys = [read_key(sts.assume_role(RoleArn=NEXT_ROLE, RoleSessionName=f"s{n}", Tags=tags)) for n in range(5)]
    with expect_full_charge():
        for key in keys:
            record_key_use(world, key)


def test_a_trust_policy_that_denies_a_provider_stops_its_role_chains():
    world = World()
    allow = {"Effect": "Allow", "Principal": {"AWS": ARN}, "Action": "sts:*"}
    deny = {"Effect": "Deny", "Principal": {"Federated": GITHUB}, "Action": "sts:*"}
    world.iam.create_role(RoleName="next", AssumeRolePolicyDocument=json.dumps({"Statement": [allow, deny]}))
    sts = world.make_client("sts", read_key(world.assume_role()))
    with pytest.raises(sts.exceptions.ClientError, match="AccessDenied"):
        sts.assume_role(RoleArn=NEXT_ROLE, RoleSessionName="ci")


def test_a_trust_policy_whose_deny_would_be_ignored_is_refused():
    iam = World().iam
    condition = {"StringEquals": {"sts:RoleSessionName": "${aws:username}"}}
    deny = {"Effect": "Deny", "Principal": {"AWS": ARN}, "Action": "sts:*", "Condition": condition}
    with pytest.raises(iam.exceptions.ClientError, match="has no effect"):
        iam.create_role(RoleName="next", AssumeRolePolicyDocument=json.dumps({"Statement": deny}))
