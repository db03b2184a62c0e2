"""GetSessionToken: who gets a session, what the session can do, and when it ends."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from keystead.core.identities.principals import find_identity
from keystead.core.identities.request_quotas import DEFAULT_RATES, USER_SESSIONS_QUOTA, RequestLimiter
from tests.simulators.identity_clients import ACCOUNT, IdentityClients

ALICE = f"arn:aws:iam::{ACCOUNT}:user/team/alice"
ROLE = f"arn:aws:iam::{ACCOUNT}:role/app"


class World:
    """A user without policies, and a role that trusts the user."""

    def __init__(self, **options: Any) -> None:
        self.clients = IdentityClients(**options)
        self.iam = self.clients.make_client("iam")
        self.key = self.create_user("alice")
        trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": ALICE}, "Action": "sts:AssumeRole"}}
        self.iam.create_role(RoleName="app", AssumeRolePolicyDocument=json.dumps(trust), MaxSessionDuration=7200)

    def create_user(self, name: str) -> tuple[str, str]:
        self.iam.create_user(UserName=name, Path="/team/")
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        return key["AccessKeyId"], key["SecretAccessKey"]

    def get_session(self, key: tuple[str, ...] = (), **parameters: object) -> tuple[str, str, str]:
        return extract_key(
            self.clients.make_client("sts", key or self.key, check=False).get_session_token(**parameters)
        )

    def find_credential(self, session: tuple[str, str, str]) -> Any:
        return self.clients.credentials.find(session[0], session[2].encode())


def extract_key(response: dict[str, Any]) -> tuple[str, str, str]:
    credentials = response["Credentials"]
    return credentials["AccessKeyId"], credentials["SecretAccessKey"], credentials["SessionToken"]


def get_error_code(call: Callable[..., object], *arguments: object, **parameters: object) -> str:
    with pytest.raises(ClientError) as caught:
        call(*arguments, **parameters)
    return str(caught.value.response["Error"]["Code"])


@pytest.fixture
def world() -> World:
    return World()


@pytest.mark.parametrize(("requested", "seconds"), [({}, 43_200), ({"DurationSeconds": 129_600}, 129_600)])
def test_a_user_without_permissions_gets_a_session(world: World, requested: dict[str, int], seconds: int) -> None:
    session = world.get_session(**requested)
    assert world.clients.make_client("sts", session).get_caller_identity()["Arn"] == ALICE
    credential = world.find_credential(session)
    assert credential.expires - credential.valid_from == seconds * 1000
    assert credential.holder.context["aws:multifactorauthpresent"] == "false"
    assert credential.holder.attached == world.clients.credentials.find(world.key[0], None).holder.attached


@pytest.mark.parametrize(
    ("parameters", "code"),
    [
        ({"DurationSeconds": 899}, "ValidationError"),
        ({"DurationSeconds": 129_601}, "ValidationError"),
        ({"MinimumSessionTokenSize": 1000}, "ValidationError"),
        ({"SerialNumber": f"arn:aws:iam::{ACCOUNT}:mfa/alice"}, "AccessDenied"),
        ({"TokenCode": "123456"}, "AccessDenied"),
    ],
)
def test_mfa_and_invalid_durations_are_rejected(world: World, parameters: dict[str, object], code: str) -> None:
    assert get_error_code(world.get_session, **parameters) == code


def test_root_users_and_sessions_get_no_session(world: World) -> None:
    operator_sessions = (
        world.clients.make_session_credentials(ALICE, second_factor=True),
        world.clients.make_session_credentials(ROLE, name="web"),
    )
    for key in (world.clients.root, world.get_session(), *operator_sessions):
        assert get_error_code(world.get_session, key) == "AccessDenied"


def test_a_session_cannot_call_iam_or_lock_the_identity_store(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    everything = {"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}
    world.iam.put_user_policy(UserName="alice", PolicyName="all", PolicyDocument=json.dumps(everything))
    iam = world.clients.make_client("iam", world.get_session())
    monkeypatch.setattr(world.clients.requests, "_lock_store", None)  # using it would be an InternalFailure
    assert get_error_code(iam.list_users) == "InvalidClientTokenId"
    assert get_error_code(iam.create_access_key, UserName="alice") == "InvalidClientTokenId"


@pytest.mark.parametrize("cause", ["deactivation", "deletion", "revoked user", "revoked key"])
def test_a_session_and_the_roles_that_it_assumed_end_together(world: World, cause: str) -> None:
    session = world.get_session()
    assume_role = world.clients.make_client("sts", session).assume_role
    role_session = extract_key(assume_role(RoleArn=ROLE, RoleSessionName="web", DurationSeconds=7200))
    assert None not in map(world.find_credential, (session, role_session))
    store, key = world.clients.credentials, {"UserName": "alice", "AccessKeyId": world.key[0]}
    if cause == "deactivation":
        world.iam.update_access_key(**key, Status="Inactive")
    elif cause == "deletion":
        world.iam.delete_access_key(**key)
    else:
        name = world.key[0] if cause == "revoked key" else find_identity(store.identities, ALICE).unique_id
        now = world.find_credential(role_session).valid_from
        store.revoke_sessions(name, now + 1, now)
    assert list(map(world.find_credential, (session, role_session))) == [None, None]


@pytest.mark.slow
def test_each_user_has_its_own_quota() -> None:
    world = World(limiter=RequestLimiter({USER_SESSIONS_QUOTA: DEFAULT_RATES[USER_SESSIONS_QUOTA]}, lambda: 0.0))
    sts = world.clients.make_client("sts", world.key)
    for _ in range(60):
        sts.get_session_token()
    assert get_error_code(sts.get_session_token) == "Throttling"
    world.get_session(world.create_user("bob"))
