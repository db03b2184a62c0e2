"""AssumeRoleWithWebIdentity, with botocore's client and an issuer in memory."""

import json
from typing import Any

import pytest
from botocore.exceptions import ClientError
from msgspec.structs import replace

from keystead.core.identities.issuers import Issuer, parse_key_set, put_issuer, remove_issuer
from keystead.errors import PeerUnavailable
from keystead.host.system import HostClock
from tests.simulators.identity_clients import ACCOUNT, IdentityClients
from tests.simulators.web_tokens import key_set, signed_token

GITHUB = "token.actions.githubusercontent.com"
ARN = f"arn:aws:iam::{ACCOUNT}:role/deploy"
SUBJECT = "repo:acme/app:ref:refs/heads/main"


def trust(subject: str = "repo:acme/*", provider: str = GITHUB, **statement: Any) -> str:
    """Return a trust policy for tokens with this subject."""
    conditions = {"StringEquals": {f"{provider}:aud": "keystead"}, "StringLike": {f"{provider}:sub": subject}}
    written = {
        "Effect": "Allow",
        "Principal": {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/{provider}"},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": conditions,
    }
    return json.dumps({"Version": "2012-10-17", "Statement": written | statement})


def token(**claims: Any) -> str:
    """Return a token of GitHub Actions for a job that runs now."""
    now = HostClock().now() // 1000
    standard = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    return signed_token({**standard, **claims})


class World(IdentityClients):
    """A service that knows GitHub Actions, with a role for a repository."""

    def __init__(self) -> None:
        """Register both."""
        super().__init__()
        keys = parse_key_set(json.dumps(key_set()).encode())
        self.issuer = Issuer(name=GITHUB, url=f"https://{GITHUB}", audiences=("keystead",), keys=keys)
        self.use(put_issuer((), self.issuer))
        self.iam = self.client("iam")
        self.iam.create_role(RoleName="deploy", AssumeRolePolicyDocument=trust())

    def use(self, issuers: tuple[Issuer, ...]) -> None:
        """Store other issuers."""
        self.credentials.store(replace(self.credentials.current, issuers=issuers))

    def take(self, shown: str | None = None, role: str = ARN, **parameters: Any) -> dict[str, Any]:
        """Take the role with a token."""
        answer: dict[str, Any] = self.client("sts").assume_role_with_web_identity(
            RoleArn=role, RoleSessionName="ci", WebIdentityToken=shown or token(), **parameters
        )
        return answer

    def refused(self, shown: str | None = None, role: str = ARN, **parameters: Any) -> tuple[str, str]:
        """Return the error that the request fails with."""
        with pytest.raises(ClientError) as error:
            self.take(shown, role, **parameters)
        found = error.value.response["Error"]
        return found["Code"], found["Message"]


@pytest.fixture
def world() -> World:
    return World()


def test_a_program_takes_a_role_with_its_token(world: World) -> None:
    """The session says where it comes from, and works like any other."""
    taken = world.take(DurationSeconds=900)
    assert (taken["SubjectFromWebIdentityToken"], taken["Audience"]) == (SUBJECT, "keystead")
    assert taken["Provider"] == f"https://{GITHUB}"
    assert taken["AssumedRoleUser"]["Arn"] == f"arn:aws:sts::{ACCOUNT}:assumed-role/deploy/ci"
    got = taken["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    assert world.client("sts", key).get_caller_identity()["Arn"] == taken["AssumedRoleUser"]["Arn"]
    found = world.credentials.find(key[0], key[2].encode())
    assert found is not None
    assert found.session is not None
    assert found.session.origin == f"{GITHUB}|{SUBJECT}"
    assert found.session.expires - found.session.issued == 900_000


def test_a_token_may_be_used_until_it_expires(world: World) -> None:
    """Pods of one service account share one."""
    shown = token()
    assert world.take(shown)["Credentials"] != world.take(shown)["Credentials"]
    now = HostClock().now() // 1000
    assert world.refused(token(exp=now - 1, iat=now - 300))[0] == "ExpiredTokenException"


@pytest.mark.parametrize(
    "claims", [{"sub": "repo:acme-evil/app:ref:refs/heads/main"}, {"sub": "repo:evil/acme:ref:refs/heads/main"}]
)
def test_only_whom_the_role_trusts_may_take_it(world: World, claims: dict[str, str]) -> None:
    """The answer is that for a role which does not exist."""
    refusal = world.refused(token(**claims))
    assert refusal == ("AccessDenied", "Not authorized to perform sts:AssumeRoleWithWebIdentity")
    assert world.refused(role=f"{ARN}-2") == refusal


@pytest.mark.parametrize("character", ["\uffff", "\0"])
def test_a_token_with_characters_that_xml_has_not_is_answered(world: World, character: str) -> None:
    """Else a stranger could hold up the identity service, which waits for each answer."""
    code, message = world.refused(token(iss=character))
    assert (code, message[-1]) == ("InvalidIdentityToken", "\ufffd")


def test_a_token_with_a_lone_surrogate_is_refused(world: World) -> None:
    assert world.refused(token(name="\ud800"))[0] == "InvalidIdentityToken"


def test_a_role_that_trusts_everybody_with_credentials_trusts_no_token(world: World) -> None:
    """Everybody has a token of a public provider."""
    everybody = trust(Principal={"AWS": "*"}, Action="sts:*", Condition={})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=everybody)
    assert world.refused()[0] == "AccessDenied"


def test_a_trust_policy_may_deny_what_another_statement_allows(world: World) -> None:
    """And may ask for any claim, and for what the request says."""
    allow = json.loads(trust())["Statement"]
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringNotEquals": {"sts:RoleSessionName": "ci"}},
    }
    written = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=written)
    world.take()
    allow["Condition"]["StringEquals"][f"{GITHUB}:environment"] = "production"
    written = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=written)
    assert world.refused()[0] == "AccessDenied"
    world.take(token(environment="production"))


def test_another_issuer_with_the_same_claims_is_not_the_one_that_is_trusted(world: World) -> None:
    """Trust policies name an issuer, not what it says of itself."""
    keys = parse_key_set(json.dumps(key_set(2)).encode())
    other = replace(world.issuer, name="github.internal.example", keys=keys)
    world.use(put_issuer((world.issuer,), other))
    now = HostClock().now() // 1000
    claims = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    assert world.refused(signed_token(claims, number=2))[0] == "AccessDenied"
    world.take()


def test_a_token_with_a_new_key_waits_for_it(world: World) -> None:
    """Clients need not try again. Those of some SDKs would not."""
    now = HostClock().now() // 1000
    claims = {"iss": f"https://{GITHUB}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 300}
    shown = signed_token(claims, {"alg": "RS256", "kid": "new"}, 2)
    sought: list[str] = []

    async def fetched(url: str) -> bool:
        sought.append(url)
        new = parse_key_set(json.dumps(key_set(2, kid="new")).encode())
        world.use((replace(world.issuer, keys=new),))
        return True

    async def away(_: str) -> bool:
        raise PeerUnavailable("the provider is away")

    assert world.refused(shown)[0] == "InvalidIdentityToken"
    world.requests.refresh_issuer_keys = away
    assert world.refused(shown)[0] == "IDPCommunicationError"
    world.requests.refresh_issuer_keys = fetched
    world.take(shown)
    assert world.refused()[0] == "InvalidIdentityToken"  # its key is not the issuer's any more
    assert sought == [f"https://{GITHUB}"] * 2


def test_sessions_end_with_their_issuer(world: World) -> None:
    """An operator who does not trust it any more need not look for them."""
    got = world.take()["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    world.use(remove_issuer((world.issuer,), GITHUB))
    assert world.refused()[0] == "InvalidIdentityToken"
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        world.client("sts", key).get_caller_identity()


@pytest.mark.parametrize("name", [f"{GITHUB}|{SUBJECT}", f"{GITHUB}|"])
def test_an_operator_ends_what_the_tokens_of_an_issuer_led_to(world: World, name: str) -> None:
    """For one subject, or for all of them if somebody else had the issuer's keys."""
    got = world.take()["Credentials"]
    key = got["AccessKeyId"], got["SecretAccessKey"], got["SessionToken"]
    now = HostClock().now() + 1
    world.credentials.revoke_sessions("other.example|", now, now)
    assert world.client("sts", key).get_caller_identity()
    world.credentials.revoke_sessions(name, now, now)
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        world.client("sts", key).get_caller_identity()


@pytest.mark.parametrize(
    "parameters", [{"ProviderId": "www.amazon.com"}, {"DurationSeconds": 7200}, {"MinimumSessionTokenSize": 4096}]
)
def test_what_the_service_cannot_do_is_refused(world: World, parameters: dict[str, Any]) -> None:
    """And so is a session that lasts longer than the role allows."""
    assert world.refused(**parameters)[0] == "ValidationError"


def test_a_longer_session_takes_a_role_that_allows_it(world: World) -> None:
    """Up to twelve hours."""
    world.iam.update_role(RoleName="deploy", MaxSessionDuration=43_200)
    world.take(DurationSeconds=43_200)


def test_the_session_may_have_less_than_the_role(world: World) -> None:
    """The policy in the request limits it."""
    limit = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}}
    got = world.take(Policy=json.dumps(limit))["Credentials"]
    found = world.credentials.find(got["AccessKeyId"], got["SessionToken"].encode())
    assert found is not None
    assert found.holder.attached is not None
    assert [json.loads(one) for one in found.holder.attached.session_policies] == [limit]
