"""AssumeRoleWithWebIdentity, with botocore's client and an issuer in memory."""

import json
from typing import Any

import msgspec
import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.client.login.names import expand_role_name
from keystead.core.identities.issuers import parse_key_set, put_issuer, remove_issuer
from keystead.errors import NotWrittenDown, PeerUnavailable
from keystead.host.system import HostClock
from keystead.services.authentication.audit_trail import IdentityAuditTrail
from keystead.services.authentication.store_codec import StoreCodec, encode_store
from tests.simulators.identity_clients import ACCOUNT
from tests.simulators.web_tokens import HEADER, make_key_set, make_signed_token, make_unsigned_token
from tests.unit.services.authentication.web_identities import (
    ARN,
    GITHUB,
    SUBJECT,
    World,
    make_github_token,
    make_trust_policy,
)


@pytest.fixture
def world() -> World:
    return World()


def test_a_program_assumes_a_role_with_its_token(world: World) -> None:
    """The session says where it comes from, and works like any other."""
    taken = world.assume_role(DurationSeconds=900)
    assert (taken["SubjectFromWebIdentityToken"], taken["Audience"]) == (SUBJECT, "keystead")
    assert taken["Provider"] == f"https://{GITHUB}"
    assert taken["AssumedRoleUser"]["Arn"] == f"arn:aws:sts::{ACCOUNT}:assumed-role/deploy/ci"
    got = taken["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    assert world.make_client("sts", key).get_caller_identity()["Arn"] == taken["AssumedRoleUser"]["Arn"]
    found = world.credentials.find(key[0], key[2].encode())
    assert found is not None
    assert found.session is not None
    assert found.session.origin == f"{GITHUB}|{SUBJECT}"
    assert found.session.expires - found.session.issued == 900_000


@pytest.mark.parametrize("name", ["build", "ci/build"])
def test_a_role_is_found_by_its_name_without_revealing_that_it_exists(world: World, name: str) -> None:
    world.iam.create_role(RoleName="build", Path="/ci/", AssumeRolePolicyDocument=make_trust_policy())
    role, missing = expand_role_name(f"role/{name}"), expand_role_name("missing")
    assert world.assume_role(role=role)["AssumedRoleUser"]["Arn"] == f"arn:aws:sts::{ACCOUNT}:assumed-role/build/ci"
    for token in (make_github_token(sub="repo:evil/app"), "not a token"):
        refusal = world.expect_error(token, role)
        assert refusal == world.expect_error(token, missing)
        assert ACCOUNT not in str(refusal)


def test_a_token_may_be_used_until_it_expires(world: World) -> None:
    """Pods of one service account share one."""
    shown = make_github_token()
    assert world.assume_role(shown)["Credentials"] != world.assume_role(shown)["Credentials"]
    now = HostClock().now() // 1000
    assert world.expect_error(make_github_token(exp=now - 1, iat=now - 300))[0] == "ExpiredTokenException"


@pytest.mark.parametrize(
    "claims", [{"sub": "repo:acme-evil/app:ref:refs/heads/main"}, {"sub": "repo:evil/acme:ref:refs/heads/main"}]
)
def test_only_trusted_subjects_may_assume_the_role(world: World, claims: dict[str, str]) -> None:
    """The answer is that for a role which does not exist."""
    refusal = world.expect_error(make_github_token(**claims))
    assert refusal == ("AccessDenied", "Not authorized to perform sts:AssumeRoleWithWebIdentity")
    assert world.expect_error(role=f"{ARN}-2") == refusal


@pytest.mark.parametrize("character", ["\uffff", "\0"])
def test_a_token_with_characters_invalid_in_xml_gets_a_response(world: World, character: str) -> None:
    """Else a stranger could hold up the identity service, which waits for each answer."""
    code, message = world.expect_error(make_github_token(iss=character))
    assert (code, message[-1]) == ("InvalidIdentityToken", "\ufffd")


def test_a_token_with_a_lone_surrogate_is_refused(world: World) -> None:
    assert world.expect_error(make_github_token(name="\ud800"))[0] == "InvalidIdentityToken"


def test_a_role_that_trusts_every_aws_principal_trusts_no_token(world: World) -> None:
    """Everybody has a token of a public provider."""
    everybody = make_trust_policy(Principal={"AWS": "*"}, Action="sts:*", Condition={})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=everybody)
    assert world.expect_error()[0] == "AccessDenied"


@pytest.mark.parametrize("other", [f"{GITHUB}:8443", GITHUB.upper()])
def test_a_statement_for_everybody_and_another_provider_admits_no_token(world: World, other: str) -> None:
    """The token's claims satisfy the conditions that are meant for the other provider."""
    principals = {"AWS": "*", "Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{other}"}
    world.iam.update_assume_role_policy(
        RoleName="deploy", PolicyDocument=make_trust_policy(provider=other, Principal=principals)
    )
    assert world.expect_error(make_github_token(**{"8443:aud": "keystead", "8443:sub": SUBJECT}))[0] == "AccessDenied"


@pytest.mark.parametrize("issuer", [None, {"url": True}, [f"https://{GITHUB}"]])
def test_an_issuer_that_is_not_a_string_is_not_quoted(world: World, issuer: object) -> None:
    assert world.expect_error(make_github_token(iss=issuer)) == (
        "InvalidIdentityToken",
        "The token's iss claim must be a string.",
    )


def test_a_trust_policy_may_deny_what_another_statement_allows(world: World) -> None:
    """And may ask for any claim, and for what the request says."""
    allow = json.loads(make_trust_policy())["Statement"]
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringNotEquals": {"sts:RoleSessionName": "ci"}},
    }
    written = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=written)
    world.assume_role()
    allow["Condition"]["StringEquals"][f"{GITHUB}:environment"] = "production"
    written = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=written)
    assert world.expect_error()[0] == "AccessDenied"
    world.assume_role(make_github_token(environment="production"))


def test_another_issuer_with_the_same_claims_is_not_trusted(world: World) -> None:
    """Trust policies name an issuer, not what it says of itself."""
    keys = parse_key_set(json.dumps(make_key_set(2)).encode())
    other = replace(world.issuer, name="github.internal.example", keys=keys)
    world.set_issuers(put_issuer((world.issuer,), other))
    now = HostClock().now() // 1000
    claims = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    assert world.expect_error(make_signed_token(claims, number=2))[0] == "AccessDenied"
    world.assume_role()


def test_a_token_with_a_new_key_waits_for_it(world: World) -> None:
    """Clients need not try again. Those of some SDKs would not."""
    now = HostClock().now() // 1000
    claims = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    shown = make_signed_token(claims, {"alg": "RS256", "kid": "new"}, 2)
    sought: list[str] = []

    async def fetched(url: str) -> bool:
        sought.append(url)
        new = parse_key_set(json.dumps(make_key_set(2, kid="new")).encode())
        world.set_issuers((replace(world.issuer, keys=new),))
        return True

    async def away(_: str) -> bool:
        raise PeerUnavailable("the provider is away")

    assert world.expect_error(shown)[0] == "InvalidIdentityToken"
    world.requests.refresh_issuer_keys = away
    assert world.expect_error(shown)[0] == "IDPCommunicationError"
    world.requests.refresh_issuer_keys = fetched
    world.assume_role(shown)
    assert world.expect_error()[0] == "InvalidIdentityToken"  # its key is not the issuer's any more
    assert sought == [f"https://{GITHUB}"] * 2


def test_sessions_end_with_their_issuer(world: World) -> None:
    """An operator who does not trust it any more need not look for them."""
    got = world.assume_role()["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    world.set_issuers(remove_issuer((world.issuer,), GITHUB))
    assert world.expect_error()[0] == "InvalidIdentityToken"
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        world.make_client("sts", key).get_caller_identity()


@pytest.mark.parametrize("name", [f"{GITHUB}|{SUBJECT}", f"{GITHUB}|"])
def test_an_operator_revokes_the_sessions_from_an_issuers_tokens(world: World, name: str) -> None:
    """For one subject, or for all of them if somebody else had the issuer's keys."""
    got = world.assume_role()["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    now = HostClock().now() + 1
    world.credentials.revoke_sessions("other.example|", now, now)
    assert world.make_client("sts", key).get_caller_identity()
    world.credentials.revoke_sessions(name, now, now)
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        world.make_client("sts", key).get_caller_identity()


@pytest.mark.parametrize(
    "parameters", [{"ProviderId": "www.amazon.com"}, {"DurationSeconds": 7200}, {"MinimumSessionTokenSize": 4096}]
)
def test_unsupported_parameters_are_rejected(world: World, parameters: dict[str, Any]) -> None:
    """And so is a session that lasts longer than the role allows."""
    assert world.expect_error(**parameters)[0] == "ValidationError"


def test_a_longer_session_needs_a_role_that_allows_it(world: World) -> None:
    """Up to twelve hours."""
    world.iam.update_role(RoleName="deploy", MaxSessionDuration=43_200)
    world.assume_role(DurationSeconds=43_200)


def test_a_session_may_have_fewer_permissions_than_its_role(world: World) -> None:
    """The policy in the request limits it."""
    limit = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}}
    got = world.assume_role(Policy=json.dumps(limit))["Credentials"]
    found = world.credentials.find(got["AccessKeyId"], got["SessionToken"].encode())
    assert found is not None
    assert found.holder.attached is not None
    assert [json.loads(one) for one in found.holder.attached.session_policies] == [limit]


def build_form(shown: str) -> dict[str, str]:
    action = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15"}
    return {**action, "RoleArn": ARN, "RoleSessionName": "ci", "WebIdentityToken": shown}


def test_a_role_for_a_group_works_while_the_operator_declares_the_claim(world: World) -> None:
    private = replace(world.issuer, url="https://login.example.com")
    world.set_issuers((replace(private, membership_claims=("groups",)),))
    conditions = {
        "StringEquals": {f"{GITHUB}:aud": "keystead"},
        "ForAnyValue:StringEquals": {f"{GITHUB}:groups": "ops"},
    }
    world.iam.delete_role(RoleName="deploy")
    world.iam.create_role(RoleName="deploy", AssumeRolePolicyDocument=make_trust_policy(Condition=conditions))
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=make_trust_policy(Condition=conditions))
    member = make_github_token(iss=private.url, sub="5f0c", groups=["sales", "ops"])
    world.assume_role(member)
    for groups in (["sales"], [], None):
        assert world.expect_error(make_github_token(iss=private.url, groups=groups))[0] == "AccessDenied"
    assert world.list_rejections()[0][2]["claim:groups"] == "sales"
    world.set_issuers((private,))
    assert world.expect_error(member)[0] == "AccessDenied"


@pytest.mark.parametrize(
    ("key", "claims"),
    [
        ("cognito:groups", {"cognito:groups": ["ops"]}),
        ("https://example.com/roles", {"https://example.com/roles": ["ops"]}),
        ("urn:zitadel:iam:org:project:roles.admin.17", {"urn:zitadel:iam:org:project:roles": {"admin": {"17": "ops"}}}),
        ("resource_access.my app.roles", {"resource_access": {"my app": {"roles": ["ops"]}}}),
        ("kubernetes.io/pod/name", {"kubernetes.io": {"pod": {"name": "ops"}}}),
        ("Équipe", {"Équipe": "ops"}),
    ],
)
def test_conditions_apply_to_claims_of_any_name(world: World, key: str, claims: dict[str, Any]) -> None:
    deny = make_trust_policy(Effect="Deny", Condition={"ForAnyValue:StringEquals": {f"{GITHUB}:{key}": "ops"}})
    statements = [json.loads(text)["Statement"] for text in (make_trust_policy(), deny)]
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=json.dumps({"Statement": statements}))
    world.assume_role()
    assert world.expect_error(make_github_token(**claims))[0] == "AccessDenied"


def test_a_key_that_changed_under_the_same_id_is_fetched(world: World) -> None:
    async def fetch(_: str) -> bool:
        world.set_issuers((replace(world.issuer, keys=parse_key_set(json.dumps(make_key_set(2)).encode())),))
        return True

    world.requests.refresh_issuer_keys = fetch
    claims = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "exp": world.start // 1000 + 300}
    world.assume_role(make_signed_token(claims, HEADER, 2))


def test_parameters_may_be_in_the_url_but_never_next_to_a_body(world: World) -> None:
    form = build_form(make_github_token())
    assert world.send(form, {}).status == 200
    for query in ({"DurationSeconds": "900"}, form):
        assert b"not in the query string" in world.send(query, form).body
    other = {"Action": "GetCallerIdentity", "Version": "2011-06-15"}
    assert b"MissingAuthenticationToken" in world.send(other, {}).body


def test_the_audit_trail_says_why_a_signed_token_was_rejected(world: World) -> None:
    world.expect_error(make_github_token(sub="repo:evil/app"))
    world.expect_error(role=f"{ARN}-2")
    world.expect_error(make_github_token(aud=["a", "b" * 300]))
    world.expect_error(make_github_token(exp=1))
    world.expect_error(make_github_token(sub=7))
    world.expect_error(DurationSeconds=7200)
    world.expect_error(make_unsigned_token({"iss": f"https://{GITHUB}", "sub": "invented"}, "RS256"))
    denied, missing, audience, expired, nameless, too_long = world.list_rejections()
    reason = "The role's trust policy does not allow the token."
    details = {"reason": reason, "claim:aud": "keystead", "claim:sub": "repo:evil/app"}
    assert denied == (f"{GITHUB}|repo:evil/app", "AccessDenied", details)
    assert "does not exist" in missing[2]["reason"]
    assert audience[2]["claim:aud"] == "a, " + "b" * 253
    assert expired[:2] == (f"{GITHUB}|{SUBJECT}", "ExpiredTokenException")
    assert nameless[:2] == (f"{GITHUB}|", "IDPRejectedClaim")
    assert "MaxSessionDuration" in too_long[2]["reason"]


def test_records_of_rejected_tokens_are_limited_by_subject_and_by_issuer(world: World) -> None:
    def reject(subjects: list[str], later_seconds: int = 0) -> int:
        assert {world.send({}, build_form(make_github_token(sub=name)), later_seconds).status for name in subjects} == {
            403
        }
        return len(world.list_rejections())

    assert reject(["looping"] * 8) == 5
    assert reject([f"stranger-{number}" for number in range(60)]) == 60
    assert reject(["first", "second"], later_seconds=10) == 61
    world.assume_role()


def test_a_rejection_is_the_same_if_the_audit_trail_is_full(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise NotWrittenDown("the disk is full")

    monkeypatch.setattr(IdentityAuditTrail, "record", fail)
    assert world.expect_error(make_github_token(sub="stranger"))[0] == "AccessDenied"


@pytest.mark.parametrize(
    ("fields", "count"), [({}, 6), ({"membership_claims": ("groups",)}, 7), ({"accepts_access_tokens": True}, 8)]
)
def test_an_issuer_without_newer_fields_is_stored_as_version_0_3_reads_it(
    world: World, fields: dict[str, Any], count: int
) -> None:
    stored = replace(world.credentials.current, issuers=(replace(world.issuer, **fields),))
    assert len(msgspec.msgpack.decode(encode_store(stored))[9][0]) == count
    assert StoreCodec().decode(encode_store(stored)) == stored


def assume_named_role(world, claimed, requested):
    claims = {} if claimed is None else {"https://aws.amazon.com/role_session_name": claimed}
    parameters = {} if requested is None else {"RoleSessionName": requested}
    return world.make_client("sts").assume_role_with_web_identity(
        RoleArn=ARN, WebIdentityToken=make_github_token(**claims), **parameters
    )


@pytest.mark.parametrize("requested", [None, "ada"])
def test_a_claim_names_the_session_for_the_trust_policy_too(world, requested):
    allow = json.loads(make_trust_policy())["Statement"]
    allow["Condition"]["StringEquals"]["sts:RoleSessionName"] = "ada"
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=make_trust_policy(**allow))
    assert assume_named_role(world, "ada", requested)["AssumedRoleUser"]["Arn"].endswith("/deploy/ada")
    with pytest.raises(ClientError, match="AccessDenied"):
        assume_named_role(world, "bob", None)


@pytest.mark.parametrize(
    ("claimed", "requested", "code"),
    [
        (None, None, "ValidationError"),
        ("ada", "Ada", "ValidationError"),
        *((name, None, "InvalidIdentityToken") for name in ("", "a", "a" * 65, "a/b", "ada\n", ["ada"], 77)),
    ],
)
def test_a_session_needs_one_valid_name(world, claimed, requested, code):
    with pytest.raises(ClientError, match=f"{code}.*role_session_name"):
        assume_named_role(world, claimed, requested)
    assert len(world.list_rejections()) == 1
