"""What somebody with a former key of sessions cannot do, and sessions that must stay ended."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.core.identities.principals import AccessKey, find_identity, remove_access_key
from keystead.core.identities.store import SealingKeyPurpose
from keystead.core.protocols.sigv4.authorization import parse_authorization_header
from keystead.core.protocols.sigv4.canonical import derive_signing_key
from keystead.identifiers import root_arn
from keystead.services.authentication.authenticator import SignatureVerifier
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication import assumed_roles as roles
from tests.unit.services.authentication.identity_service import make_signed_identity_request
from tests.unit.services.authentication.session_forgery import (
    ACCOUNT,
    ALICE,
    APP,
    HOUR,
    YEAR,
    forge_session_token,
    is_session_accepted,
    make_session,
    make_store,
)


def test_a_signing_key_belongs_to_a_secret_and_not_to_an_access_key_id():
    store = make_store(version="now")
    keys = SignatureVerifier(store)
    for secret in (b"chosen by the forger", b"that of the owner"):
        session = replace(make_session(ALICE, DEFAULT_TIME_MS), key=AccessKey("ASIASAMEIDSAMEIDSAME", secret))
        scope = "20270115/eu-central-1/kms/aws4_request"
        authorization, _ = parse_authorization_header(
            f"AWS4-HMAC-SHA256 Credential=ASIASAMEIDSAMEIDSAME/{scope}, SignedHeaders=host, Signature={'0' * 64}"
        )
        credential = keys.find_credential(
            "ASIASAMEIDSAMEIDSAME", store.create_session_token(session).encode(), DEFAULT_TIME_MS
        )
        expected = derive_signing_key(secret, "20270115", "eu-central-1", "kms")
        assert keys.derive_signing_key(credential, authorization, scope.encode()).compute_tag(
            b""
        ) == expected.compute_tag(b"")


def test_a_session_cannot_claim_the_id_of_a_long_term_access_key():
    store = make_store(version="now")
    former = store.keys_and_settings.session_keys
    store.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    root_key, _ = store.create_root_user(ACCOUNT)
    forged = replace(make_session(ALICE, DEFAULT_TIME_MS), key=AccessKey(root_key, b"chosen by the forger"))
    assert not is_session_accepted(store, forged, forge_session_token(former, forged))


@pytest.mark.parametrize(
    "fields",
    [
        {"first": DEFAULT_TIME_MS + 1},
        {"first": DEFAULT_TIME_MS + 10 * YEAR},
        {"transitive": ("absent",)},
        {"issued": -(2**62), "expires": -(2**62) + HOUR},
        {"issued": 2**62, "expires": 2**62 + HOUR},
    ],
)
def test_a_session_that_the_service_could_not_have_made_is_refused(fields):
    store = make_store(version="now")
    forged = replace(make_session(APP, DEFAULT_TIME_MS), **fields)
    assert not is_session_accepted(store, forged, store.create_session_token(forged))


@pytest.fixture
def service():
    made = roles.Service()
    made.put_role(roles.APP, roles.make_trust_statement(roles.ACCOUNT), policies=(roles.ASSUME_ROLE_POLICY,))
    return made


def is_accepted(service, session):
    return service.credentials.find(session[0], session[2].encode()) is not None


def update_access_key(service, status, now):
    key_id, root = service.keys[roles.make_user_arn("alice")][0], service.keys[root_arn(roles.ACCOUNT)]
    body = f"Action=UpdateAccessKey&UserName=alice&AccessKeyId={key_id}&Status={status}"
    assert (
        asyncio.run(service.requests.handle(make_signed_identity_request("iam", body, root, now=now), now)).status
        == 200
    )


def test_a_chain_continues_on_a_host_whose_clock_is_behind(service):
    first = service.assume_role(service.keys[roles.make_user_arn("alice")], roles.APP, now=DEFAULT_TIME_MS + 3_000)
    assert is_accepted(service, service.assume_role(first, roles.APP, now=DEFAULT_TIME_MS))


def test_reactivating_an_access_key_revives_none_of_its_sessions(service):
    alice = service.keys[roles.make_user_arn("alice")]
    session = service.assume_role(alice, roles.APP)
    update_access_key(service, "Active", DEFAULT_TIME_MS + 500)
    assert is_accepted(service, session)
    update_access_key(service, "Inactive", DEFAULT_TIME_MS + 1_000)
    update_access_key(service, "Active", DEFAULT_TIME_MS + 2_000)
    assert not is_accepted(service, session)
    assert is_accepted(service, service.assume_role(alice, roles.APP, now=DEFAULT_TIME_MS + 2_000))


@pytest.mark.parametrize("removed", ["access key", "role"])
def test_reinstating_an_older_store_revives_no_session(service, removed):
    alice, store = service.keys[roles.make_user_arn("alice")], service.credentials
    session, older = service.assume_role(alice, roles.APP), store.current
    role = find_identity(store.identities, roles.APP)
    without_role = tuple(identity for identity in store.identities if identity != role)
    store.replace_identities(without_role if removed == "role" else remove_access_key(store.identities, alice[0]))
    store.restore_old_version(older, 0, DEFAULT_TIME_MS + 1_000)
    assert not is_accepted(service, session)
    if removed == "role":
        assert is_accepted(service, service.assume_role(alice, roles.APP, now=DEFAULT_TIME_MS + 1_000))
    else:
        assert store.find(alice[0], None) is None
