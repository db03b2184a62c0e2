"""AssumeRole at the authentication service: who may take which role, and what the session can do."""

import asyncio
import json
from datetime import UTC, datetime
from urllib.parse import urlencode

import pytest
from msgspec.structs import replace

from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import (
    Identity,
    PrincipalNameIndex,
    add_access_key,
    find_identity,
    remove_access_key,
)
from keystead.core.identities.session import MAX_POLICIES_AND_TAGS_BYTES
from keystead.core.identities.trust import prepare_trust_policy
from keystead.core.protocols import authentication
from keystead.core.protocols.sigv4.canonical import sign_post_request
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region, root_arn
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import SignatureVerifier
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from tests.simulators.identity_trail import make_memory_trail
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness

ACCOUNT, OTHER = AccountId("111122223333"), AccountId("444455556666")
APP, DEPLOY, FOREIGN = (
    f"arn:aws:iam::{ACCOUNT}:role/team/app",
    f"arn:aws:iam::{ACCOUNT}:role/deploy",
    f"arn:aws:iam::{OTHER}:role/deploy",
)
HOUR = 3_600_000
READ = f"arn:aws:iam::{ACCOUNT}:policy/read"
TAKE = json.dumps({"Statement": {"Effect": "Allow", "Action": "sts:*", "Resource": "*"}})


def user(name, account=ACCOUNT):
    """Return the ARN of a user."""
    return f"arn:aws:iam::{account}:user/{name}"


def statement(principal, *actions, effect="Allow", **conditions):
    """Return a statement of a trust policy, by default for AssumeRole."""
    one = {"Effect": effect, "Principal": {"AWS": principal}, "Action": list(actions) or "sts:AssumeRole"}
    return one | ({"Condition": conditions} if conditions else {})


class Service:
    """An authentication service with two accounts; alice and bob, who may take roles; and eve, who has no policy."""

    def __init__(self):
        dice = SeededRandomness(5, "roles")
        self.disk = MemoryDisk(dice)
        self.credentials = CredentialStore(self.disk, dice)
        self.keys = {}
        users = [Identity(user(name), f"AIDA{name.upper():A>16}", (TAKE,)) for name in ("alice", "bob")]
        users += [
            Identity(user("eve"), f"AIDA{'EVE':A>16}"),
            Identity(user("bob", OTHER), f"AIDA{'OTHER':A>16}", (TAKE,)),
        ]
        register = (Identity(root_arn(ACCOUNT), ACCOUNT), Identity(root_arn(OTHER), OTHER), *users)
        for one in (register[0], *users):
            key = self.credentials.generate_access_key("AKIA")
            register = add_access_key(register, one.arn, key)
            self.keys[one.arn] = key.id, key.secret.decode(), None
        self.credentials.replace_identities(register)

        def change(witness):
            return lock_for_change(self.disk, dice, "", witness)

        nobody = lambda *_: None  # noqa: E731
        regions = frozenset({Region("eu-central-1")})
        self.requests = IdentityRequestHandler(
            self.credentials, SignatureVerifier(self.credentials), regions, change, make_memory_trail(), dice, nobody
        )

    def role(self, arn, *statements, **members):
        """Register a role with this trust policy."""
        register = tuple(one for one in self.credentials.identities if one.arn != arn)
        written = json.dumps({"Version": "2012-10-17", "Statement": statements}) if statements else ""
        trust = prepare_trust_policy(written, PrincipalNameIndex(register))
        unique_id = f"AROA{arn[-6:].upper().replace('/', 'A'):A>16}"
        self.credentials.replace_identities((*register, Identity(arn, unique_id, trust=trust, **members)))

    def take(self, key, arn, now=DEFAULT_TIME_MS, **parameters):
        """Take a role with an access key or with credentials of a session; return these of the new one.

        Raises ServiceError with the code in the answer.
        """
        form = {"Action": "AssumeRole", "Version": "2011-06-15", "RoleArn": arn, "RoleSessionName": "web"} | parameters
        body = urlencode(form).encode()
        date = datetime.fromtimestamp(now / 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
        headers = {"host": "localhost", "x-amz-date": date}
        if key[2] is not None:
            headers["x-amz-security-token"] = key[2]
        made = {"access_key_id": key[0], "secret_access_key": key[1], "region": "eu-central-1", "service": "sts"}
        headers = sign_post_request("/", headers, body, **made)
        values = tuple([value.encode() for value in headers.values()])
        received = authentication.AuthenticationRequest(
            b"", ";".join(headers).encode(), values, sha256(body), "192.0.2.7", secure=True
        )
        answer = asyncio.run(self.requests.handle(authentication.IdentityRequest(1, received, body), now))
        text = answer.body.decode()
        if answer.status != 200:
            raise ServiceError(part(text, "Code"), part(text, "Message"))
        return part(text, "AccessKeyId"), part(text, "SecretAccessKey"), part(text, "SessionToken")

    def holder(self, key):
        """Return whom these credentials stand for."""
        found = self.credentials.find(key[0], key[2].encode())
        assert found is not None
        return found


def part(text, name):
    """Return the text of an element."""
    return text.partition(f"<{name}>")[2].partition(f"</{name}>")[0]


@pytest.fixture
def service():
    return Service()


def refused(code, match=""):
    """Expect an error with this code."""
    return pytest.raises(ServiceError, match=f"^{code}: .*{match}")


def test_who_may_take_a_role_is_said_on_both_sides(service):
    """Within the account it is enough that the role names the user. Else a policy of the user must allow it too."""
    alice, eve, stranger = (service.keys[one] for one in (user("alice"), user("eve"), user("bob", OTHER)))
    service.role(APP, statement([user("eve"), user("bob", OTHER)]))
    service.role(DEPLOY, statement([ACCOUNT]))
    for key, arn in ((eve, APP), (stranger, APP), (alice, DEPLOY)):
        assert service.holder(service.take(key, arn)).holder.attached.role == arn
    service.role(FOREIGN, statement([user("eve"), user("alice")]))
    service.take(alice, FOREIGN)
    for key, arn in ((alice, APP), (eve, DEPLOY), (stranger, DEPLOY), (eve, FOREIGN)):
        with refused("AccessDenied", f"not authorized to perform: sts:AssumeRole on resource: {arn}"):
            service.take(key, arn)


def test_a_role_without_a_trust_policy_admits_nobody(service):
    """The answer is that for a role which does not exist."""
    service.role(APP)
    messages = []
    for arn in (APP, DEPLOY):
        with refused("AccessDenied") as error:
            service.take(service.keys[user("alice")], arn)
        messages.append(error.value.message.replace(arn, "ROLE"))
    assert len(set(messages)) == 1
    service.role(APP, statement("*"))
    with refused("AccessDenied", "root accounts"):
        service.take(service.keys[root_arn(ACCOUNT)], APP)


def test_a_role_that_a_command_has_just_registered_can_be_taken(service):
    """Also by whom it has begun to trust just now."""
    serving = service.credentials
    service.credentials = CredentialStore(service.disk, SeededRandomness(6, "command"))
    for trusted in (user("eve"), user("alice")):
        service.role(APP, statement(trusted))
        service.take(service.keys[trusted], APP)
    assert serving.contents_without_secrets.identities[-1].arn == APP


def test_conditions_of_a_trust_policy_hold(service):
    """About the caller, and about what the request says of the session."""
    alice = service.keys[user("alice")]
    wanted = {"sts:ExternalId": "id-7", "sts:RoleSessionName": "${aws:username}"}
    service.role(APP, statement(user("alice"), StringEquals=wanted))
    service.take(alice, APP, ExternalId="id-7", RoleSessionName="alice")
    for parameters in (
        {"ExternalId": "id-8", "RoleSessionName": "alice"},
        {"ExternalId": "id-7"},
        {"RoleSessionName": "alice"},
    ):
        with refused("AccessDenied"):
            service.take(alice, APP, **parameters)
    service.role(APP, statement(user("alice"), Bool={"aws:MultiFactorAuthPresent": "true"}))
    for parameters in ({}, {"SerialNumber": "GAHT12345678", "TokenCode": "123456"}):
        with refused("AccessDenied"):
            service.take(alice, APP, **parameters)


def test_a_session_has_tags_only_if_the_trust_policy_lets_it(service):
    """Otherwise whoever may take a role could have what belongs to another team."""
    alice = service.keys[user("alice")]
    tag = {"Tags.member.1.Key": "team", "Tags.member.1.Value": "red"}
    service.role(APP, statement(user("alice")), tags={"team": "blue"})
    with refused("AccessDenied", "sts:TagSession"):
        service.take(alice, APP, **tag)
    allowed = {"aws:RequestTag/team": ["red", "green"]}
    service.role(APP, statement(user("alice")), statement(user("alice"), "sts:TagSession", StringEquals=allowed))
    assert service.holder(service.take(alice, APP, **tag)).holder.context["aws:principaltag/team"] == "red"
    with refused("AccessDenied", "sts:TagSession"):
        service.take(alice, APP, **tag | {"Tags.member.1.Value": "black"})
    more = tag | {"Tags.member.2.Key": "Team", "Tags.member.2.Value": "green"}
    for parameters in (
        more,
        tag | {"TransitiveTagKeys.member.1": "cost"},
        {"Tags.member.1.Key": "aws:a", "Tags.member.1.Value": ""},
    ):
        with refused("InvalidParameterValue"):
            service.take(alice, APP, **parameters)


def test_transitive_tags_and_the_source_identity_go_on(service):
    """No later session of the chain can change them, and each role must admit them."""
    alice = service.keys[user("alice")]
    service.role(APP, statement(user("alice")))
    with refused("AccessDenied", "sts:SetSourceIdentity"):
        service.take(alice, APP, SourceIdentity="alice")
    all_of_it = ("sts:AssumeRole", "sts:TagSession", "sts:SetSourceIdentity")
    service.role(APP, statement(user("alice"), *all_of_it))
    tags = {"Tags.member.1.Key": "team", "Tags.member.1.Value": "red", "TransitiveTagKeys.member.1": "team"}
    tags |= {"Tags.member.2.Key": "cost", "Tags.member.2.Value": "7"}
    first = service.take(alice, APP, SourceIdentity="alice", **tags)
    service.role(DEPLOY, statement(APP))
    with refused("AccessDenied", "sts:TagSession"):
        service.take(first, DEPLOY)
    service.role(DEPLOY, statement(APP, *all_of_it))
    context = service.holder(service.take(first, DEPLOY)).holder.context
    assert {key: value for key, value in context.items() if "tag" in key} == {"aws:principaltag/team": "red"}
    assert context["aws:sourceidentity"] == "alice"
    with refused("InvalidParameterValue", "conflicts"):
        service.take(first, DEPLOY, **{"Tags.member.1.Key": "TEAM", "Tags.member.1.Value": "black"})
    with refused("AccessDenied", "source identity"):
        service.take(first, DEPLOY, SourceIdentity="bob")


def test_session_policies_limit_what_a_session_can_do(service):
    """Inline ones and managed ones of the role's account, as they are now."""
    alice = service.keys[user("alice")]
    service.role(APP, statement(user("alice")), policies=(TAKE,))
    versions = tuple(PolicyVersion(number, TAKE.replace("sts:*", f"kms:{number}"), 0) for number in (1, 2))
    managed = ManagedPolicy(READ, "ANPAREAD", versions, 2, 2)
    service.credentials.store(replace(service.credentials.current, policies=(managed,)))
    inline = json.dumps(json.loads(TAKE), indent=1)
    attached = service.holder(
        service.take(alice, APP, Policy=inline, **{"PolicyArns.member.1.arn": READ})
    ).holder.attached
    assert [json.loads(one)["Statement"]["Action"] for one in attached.session_policies] == ["sts:*", "kms:2"]
    assert attached.policies == (TAKE,)
    with refused("MalformedPolicyDocument"):
        service.take(alice, APP, Policy='{"Statement": {"Effect": "Allow"}}')
    with refused("MalformedPolicyDocument", "does not exist in the role"):
        service.take(alice, APP, **{"PolicyArns.member.1.arn": f"{READ}er"})
    long = json.dumps({"Id": "x" * MAX_POLICIES_AND_TAGS_BYTES, "Statement": json.loads(TAKE)["Statement"]})
    with refused("PackedPolicyTooLarge", r"consumes 10\d%"):
        service.take(alice, APP, Policy=long)


def test_sessions_last_as_long_as_role_and_chain_allow(service):
    """A chain goes on for 12 hours, in links of an hour."""
    alice = service.keys[user("alice")]
    service.role(APP, statement([user("alice"), f"{ACCOUNT}"]), longest=7_200, policies=(TAKE,))
    assert service.holder(service.take(alice, APP)).expires == DEFAULT_TIME_MS + HOUR
    assert service.holder(service.take(alice, APP, DurationSeconds=7_200)).expires == DEFAULT_TIME_MS + 2 * HOUR
    with refused("ValidationError", "MaxSessionDuration"):
        service.take(alice, APP, DurationSeconds=7_201)
    link = service.take(alice, APP)
    with refused("ValidationError", "role chaining"):
        service.take(link, APP, DurationSeconds=7_200)
    for half_hours in range(1, 24):
        link = service.take(link, APP, DEFAULT_TIME_MS + half_hours * HOUR // 2)
    assert service.holder(link).expires == DEFAULT_TIME_MS + 12 * HOUR
    with refused("ExpiredToken", "Log in again"):
        service.take(link, APP, DEFAULT_TIME_MS + 12 * HOUR - 899_000)


def test_ending_the_sessions_of_a_user_ends_the_roles_that_she_took(service):
    """With an access key too: operators know her name, and not always the key."""
    alice = service.keys[user("alice")]
    service.role(APP, statement([user("alice"), user("bob"), ACCOUNT]), policies=(TAKE,))
    taken, others = service.take(alice, APP), service.take(service.keys[user("bob")], APP)
    chained = service.take(taken, APP)
    ended = find_identity(service.credentials.identities, user("alice")).unique_id
    service.credentials.revoke_sessions(ended, DEFAULT_TIME_MS + 1, DEFAULT_TIME_MS)
    left = [key for key in (taken, chained, others) if service.credentials.find(key[0], key[2].encode())]
    assert left == [others]


def test_a_chain_gets_no_credentials_that_have_ended_already(service):
    """It began before the sessions of the role were ended. The error says what helps."""
    alice = service.keys[user("alice")]
    service.role(APP, statement(user("alice")), policies=(TAKE,))
    service.role(DEPLOY, statement(ACCOUNT))
    taken = service.take(alice, APP)
    service.credentials.revoke_sessions(
        find_identity(service.credentials.identities, DEPLOY).unique_id, DEFAULT_TIME_MS + 1, DEFAULT_TIME_MS
    )
    with refused("ExpiredToken", "Log in again"):
        service.take(taken, DEPLOY, DEFAULT_TIME_MS + 1000)
    assert service.holder(
        service.take(service.take(alice, APP, DEFAULT_TIME_MS + 1000), DEPLOY, DEFAULT_TIME_MS + 1000)
    )


def test_whoever_loses_his_access_key_loses_what_he_obtained_by_it(service):
    """Sessions of sessions too."""
    alice = service.keys[user("alice")]
    service.role(APP, statement(user("alice")), policies=(TAKE,))
    service.role(DEPLOY, statement(ACCOUNT))
    chained = service.take(service.take(alice, APP), DEPLOY)
    assert service.holder(chained)
    service.credentials.replace_identities(remove_access_key(service.credentials.identities, alice[0]))
    assert service.credentials.find(chained[0], chained[2].encode()) is None
