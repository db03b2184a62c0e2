"""AssumeRole at the authentication service: who may take which role, and what the session can do."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import (
    find_identity,
    remove_access_key,
)
from keystead.core.identities.session import MAX_POLICIES_AND_TAGS_BYTES
from keystead.errors import ServiceError
from keystead.identifiers import root_arn
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.simulated_host import DEFAULT_TIME_MS, SeededRandomness
from tests.unit.services.authentication.assumed_roles import (
    ACCOUNT,
    APP,
    ASSUME_ROLE_POLICY,
    DEPLOY,
    FOREIGN,
    OTHER,
    Service,
    make_trust_statement,
    make_user_arn,
)

ONE_HOUR_MS = 3_600_000
READ_POLICY_ARN = f"arn:aws:iam::{ACCOUNT}:policy/read"


@pytest.fixture
def service():
    return Service()


def expect_error_code(code, match=""):
    """Expect an error with this code."""
    return pytest.raises(ServiceError, match=f"^{code}: .*{match}")


def test_trust_policy_and_identity_policy_decide_who_may_assume_a_role(service):
    """Within the account it is enough that the role names the user. Else a policy of the user must allow it too."""
    alice, eve, stranger = (
        service.keys[one] for one in (make_user_arn("alice"), make_user_arn("eve"), make_user_arn("bob", OTHER))
    )
    service.put_role(APP, make_trust_statement([make_user_arn("eve"), make_user_arn("bob", OTHER)]))
    service.put_role(DEPLOY, make_trust_statement([ACCOUNT]))
    for key, arn in ((eve, APP), (stranger, APP), (alice, DEPLOY)):
        assert service.identify_caller(service.assume_role(key, arn)).holder.attached.role == arn
    service.put_role(FOREIGN, make_trust_statement([make_user_arn("eve"), make_user_arn("alice")]))
    service.assume_role(alice, FOREIGN)
    for key, arn in ((alice, APP), (eve, DEPLOY), (stranger, DEPLOY), (eve, FOREIGN)):
        with expect_error_code("AccessDenied", f"not authorized to perform: sts:AssumeRole on resource: {arn}"):
            service.assume_role(key, arn)


def test_a_role_without_a_trust_policy_admits_nobody(service):
    """The answer is that for a role which does not exist."""
    service.put_role(APP)
    messages = []
    for arn in (APP, DEPLOY):
        with expect_error_code("AccessDenied") as error:
            service.assume_role(service.keys[make_user_arn("alice")], arn)
        messages.append(error.value.message.replace(arn, "ROLE"))
    assert len(set(messages)) == 1
    service.put_role(APP, make_trust_statement("*"))
    with expect_error_code("AccessDenied", "root accounts"):
        service.assume_role(service.keys[root_arn(ACCOUNT)], APP)


def test_a_role_that_a_command_has_just_created_can_be_assumed(service):
    """Also by whom it has begun to trust just now."""
    serving = service.credentials
    service.credentials = CredentialStore(service.disk, SeededRandomness(6, "command"))
    for trusted in (make_user_arn("eve"), make_user_arn("alice")):
        service.put_role(APP, make_trust_statement(trusted))
        service.assume_role(service.keys[trusted], APP)
    assert serving.contents_without_secrets.identities[-1].arn == APP


def test_conditions_of_a_trust_policy_are_enforced(service):
    """About the caller, and about what the request says of the session."""
    alice = service.keys[make_user_arn("alice")]
    wanted = {"sts:ExternalId": "id-7", "sts:RoleSessionName": "${aws:username}"}
    service.put_role(APP, make_trust_statement(make_user_arn("alice"), StringEquals=wanted))
    service.assume_role(alice, APP, ExternalId="id-7", RoleSessionName="alice")
    for parameters in (
        {"ExternalId": "id-8", "RoleSessionName": "alice"},
        {"ExternalId": "id-7"},
        {"RoleSessionName": "alice"},
    ):
        with expect_error_code("AccessDenied"):
            service.assume_role(alice, APP, **parameters)
    service.put_role(APP, make_trust_statement(make_user_arn("alice"), Bool={"aws:MultiFactorAuthPresent": "true"}))
    for parameters in ({}, {"SerialNumber": "GAHT12345678", "TokenCode": "123456"}):
        with expect_error_code("AccessDenied"):
            service.assume_role(alice, APP, **parameters)


def test_a_session_has_tags_only_if_the_trust_policy_allows_them(service):
    """Otherwise whoever may take a role could have what belongs to another team."""
    alice = service.keys[make_user_arn("alice")]
    tag = {"Tags.member.1.Key": "team", "Tags.member.1.Value": "red"}
    service.put_role(APP, make_trust_statement(make_user_arn("alice")), tags={"team": "blue"})
    with expect_error_code("AccessDenied", "sts:TagSession"):
        service.assume_role(alice, APP, **tag)
    allowed = {"aws:RequestTag/team": ["red", "green"]}
    service.put_role(
        APP,
        make_trust_statement(make_user_arn("alice")),
        make_trust_statement(make_user_arn("alice"), "sts:TagSession", StringEquals=allowed),
    )
    assert (
        service.identify_caller(service.assume_role(alice, APP, **tag)).holder.context["aws:principaltag/team"] == "red"
    )
    with expect_error_code("AccessDenied", "sts:TagSession"):
        service.assume_role(alice, APP, **tag | {"Tags.member.1.Value": "black"})
    more = tag | {"Tags.member.2.Key": "Team", "Tags.member.2.Value": "green"}
    for parameters in (
        more,
        tag | {"TransitiveTagKeys.member.1": "team", "TransitiveTagKeys.member.2": "TEAM"},
        tag | {"TransitiveTagKeys.member.1": "cost"},
        {"Tags.member.1.Key": "aws:a", "Tags.member.1.Value": ""},
    ):
        with expect_error_code("InvalidParameterValue"):
            service.assume_role(alice, APP, **parameters)


def test_the_name_of_a_role_is_not_accepted_as_its_arn(service):
    with expect_error_code("ValidationError", "not an ARN"):
        service.assume_role(service.keys[make_user_arn("alice")], "the-name-of-a-deployment-role")


@pytest.mark.parametrize("spelling", ["team", "TEAM"])
def test_transitive_tags_and_the_source_identity_pass_along_a_role_chain(service, spelling):
    """No later session of the chain can change them, and each role must admit them."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(APP, make_trust_statement(make_user_arn("alice")))
    with expect_error_code("AccessDenied", "sts:SetSourceIdentity"):
        service.assume_role(alice, APP, SourceIdentity="alice")
    all_of_it = ("sts:AssumeRole", "sts:TagSession", "sts:SetSourceIdentity")
    service.put_role(APP, make_trust_statement(make_user_arn("alice"), *all_of_it))
    tags = {"Tags.member.1.Key": "team", "Tags.member.1.Value": "red", "TransitiveTagKeys.member.1": spelling}
    tags |= {"Tags.member.2.Key": "cost", "Tags.member.2.Value": "7"}
    first = service.assume_role(alice, APP, SourceIdentity="alice", **tags)
    service.put_role(DEPLOY, make_trust_statement(APP))
    with expect_error_code("AccessDenied", "sts:TagSession"):
        service.assume_role(first, DEPLOY)
    service.put_role(DEPLOY, make_trust_statement(APP, *all_of_it))
    context = service.identify_caller(service.assume_role(first, DEPLOY)).holder.context
    assert {key: value for key, value in context.items() if "tag" in key} == {"aws:principaltag/team": "red"}
    assert context["aws:sourceidentity"] == "alice"
    with expect_error_code("InvalidParameterValue", "conflicts"):
        service.assume_role(first, DEPLOY, **{"Tags.member.1.Key": "TEAM", "Tags.member.1.Value": "black"})
    with expect_error_code("AccessDenied", "source identity"):
        service.assume_role(first, DEPLOY, SourceIdentity="bob")


def test_session_policies_limit_what_a_session_can_do(service):
    """Inline ones and managed ones of the role's account, as they are now."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(APP, make_trust_statement(make_user_arn("alice")), policies=(ASSUME_ROLE_POLICY,))
    versions = tuple(
        PolicyVersion(number, ASSUME_ROLE_POLICY.replace("sts:*", f"kms:{number}"), 0) for number in (1, 2)
    )
    managed = ManagedPolicy(READ_POLICY_ARN, "ANPAREAD", versions, 2, 2)
    service.credentials.save_new_version(replace(service.credentials.current, policies=(managed,)))
    inline = json.dumps(json.loads(ASSUME_ROLE_POLICY), indent=1)
    attached = service.identify_caller(
        service.assume_role(alice, APP, Policy=inline, **{"PolicyArns.member.1.arn": READ_POLICY_ARN})
    ).holder.attached
    assert [json.loads(one)["Statement"]["Action"] for one in attached.session_policies] == ["sts:*", "kms:2"]
    assert attached.policies == (ASSUME_ROLE_POLICY,)
    with expect_error_code("MalformedPolicyDocument"):
        service.assume_role(alice, APP, Policy='{"Statement": {"Effect": "Allow"}}')
    with expect_error_code("MalformedPolicyDocument", "does not exist in the role"):
        service.assume_role(alice, APP, **{"PolicyArns.member.1.arn": f"{READ_POLICY_ARN}er"})
    long = json.dumps(
        {"Id": "x" * MAX_POLICIES_AND_TAGS_BYTES, "Statement": json.loads(ASSUME_ROLE_POLICY)["Statement"]}
    )
    with expect_error_code("PackedPolicyTooLarge", r"consumes 10\d%"):
        service.assume_role(alice, APP, Policy=long)


def test_sessions_last_as_long_as_role_and_chain_allow(service):
    """A chain goes on for 12 hours, in links of an hour."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(
        APP, make_trust_statement([make_user_arn("alice"), f"{ACCOUNT}"]), longest=7_200, policies=(ASSUME_ROLE_POLICY,)
    )
    assert service.identify_caller(service.assume_role(alice, APP)).expires == DEFAULT_TIME_MS + ONE_HOUR_MS
    assert (
        service.identify_caller(service.assume_role(alice, APP, DurationSeconds=7_200)).expires
        == DEFAULT_TIME_MS + 2 * ONE_HOUR_MS
    )
    with expect_error_code("ValidationError", "MaxSessionDuration"):
        service.assume_role(alice, APP, DurationSeconds=7_201)
    link = service.assume_role(alice, APP)
    with expect_error_code("ValidationError", "role chaining"):
        service.assume_role(link, APP, DurationSeconds=7_200)
    for half_hours in range(1, 24):
        link = service.assume_role(link, APP, DEFAULT_TIME_MS + half_hours * ONE_HOUR_MS // 2)
    assert service.identify_caller(link).expires == DEFAULT_TIME_MS + 12 * ONE_HOUR_MS
    with expect_error_code("ExpiredToken", "Log in again"):
        service.assume_role(link, APP, DEFAULT_TIME_MS + 12 * ONE_HOUR_MS - 899_000)


def test_revoking_a_users_sessions_revokes_the_sessions_of_assumed_roles(service):
    """With an access key too: operators know her name, and not always the key."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(
        APP,
        make_trust_statement([make_user_arn("alice"), make_user_arn("bob"), ACCOUNT]),
        policies=(ASSUME_ROLE_POLICY,),
    )
    taken, others = service.assume_role(alice, APP), service.assume_role(service.keys[make_user_arn("bob")], APP)
    chained = service.assume_role(taken, APP)
    ended = find_identity(service.credentials.identities, make_user_arn("alice")).unique_id
    service.credentials.revoke_sessions(ended, DEFAULT_TIME_MS + 1, DEFAULT_TIME_MS)
    left = [key for key in (taken, chained, others) if service.credentials.find(key[0], key[2].encode())]
    assert left == [others]


def test_a_role_chain_gets_no_credentials_that_are_already_invalid(service):
    """It began before the sessions of the role were ended. The error says what helps."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(APP, make_trust_statement(make_user_arn("alice")), policies=(ASSUME_ROLE_POLICY,))
    service.put_role(DEPLOY, make_trust_statement(ACCOUNT))
    taken = service.assume_role(alice, APP)
    service.credentials.revoke_sessions(
        find_identity(service.credentials.identities, DEPLOY).unique_id, DEFAULT_TIME_MS + 1, DEFAULT_TIME_MS
    )
    with expect_error_code("ExpiredToken", "Log in again"):
        service.assume_role(taken, DEPLOY, DEFAULT_TIME_MS + 1000)
    assert service.identify_caller(
        service.assume_role(service.assume_role(alice, APP, DEFAULT_TIME_MS + 1000), DEPLOY, DEFAULT_TIME_MS + 1000)
    )


def test_removing_an_access_key_revokes_the_sessions_obtained_with_it(service):
    """Sessions of sessions too."""
    alice = service.keys[make_user_arn("alice")]
    service.put_role(APP, make_trust_statement(make_user_arn("alice")), policies=(ASSUME_ROLE_POLICY,))
    service.put_role(DEPLOY, make_trust_statement(ACCOUNT))
    chained = service.assume_role(service.assume_role(alice, APP), DEPLOY)
    assert service.identify_caller(chained)
    service.credentials.replace_identities(remove_access_key(service.credentials.identities, alice[0]))
    assert service.credentials.find(chained[0], chained[2].encode()) is None


@pytest.mark.parametrize("parameter", [{"SerialNumber": "GAHT12345678"}, {"TokenCode": "123456"}])
def test_a_second_factor_is_refused_instead_of_ignored(service, parameter):
    service.put_role(APP, make_trust_statement(make_user_arn("alice")))
    with expect_error_code("AccessDenied", "MultiFactorAuthentication"):
        service.assume_role(service.keys[make_user_arn("alice")], APP, **parameter)
