"""The authentication service's judgement: whose the request is, and the proof that says so."""

from base64 import b64decode, b64encode
from datetime import UTC, datetime
from typing import Any

import pytest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.identities.principals import Identity, add_access_key, find_identity, put_identity, remove_identity
from keystead.core.identities.session import StsSession
from keystead.core.protocols.authentication import AuthenticationRequest, AuthenticationSuccess, RequestFailure
from keystead.core.protocols.proof import (
    CONNECTION_CONDITION_KEYS,
    AuthenticationProofIssuer,
    Claims,
    IdentityPolicyClaims,
    read_unverified_claims,
    verify_proof,
)
from keystead.errors import ProofForged, WrongAudience, WrongBody
from keystead.host.system import HostClock
from keystead.identifiers import OperatorId, Region
from keystead.primitives.digest import Mac
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.authenticator import (
    MODULES_UNREACHABLE_ERROR,
    Authenticator,
    Voucher,
)
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.simulated_host import MemoryDisk
from tests.unit.services.authentication.authenticators import (
    ACCOUNT,
    BODY,
    FRONT_END,
    PROOF_KEY,
    REGION,
    make_authenticator,
    make_disk,
    make_proof_keys,
    make_signed_request,
)


def test_the_front_end_controls_only_some_condition_keys() -> None:
    """Those for which nothing but the word of a front end stands, as the list says that the threat model shows."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    values = tuple(b"another/1" if value == b"newcomer/1" else value for value in request.values)
    lies = replace(request, source="203.0.113.9", secure=False, values=values)
    told, lied = (
        read_unverified_claims(verdict.proof).context
        for verdict in (authenticator.authenticate(one, FRONT_END, make_proof_keys(), now) for one in (request, lies))
        if isinstance(verdict, AuthenticationSuccess)
    )
    assert {key for key in told | lied if told.get(key) != lied.get(key)} == CONNECTION_CONDITION_KEYS


def test_an_authentic_request_gets_a_proof_that_a_module_can_check() -> None:
    """The proof says who asked for what, for which body and front end, and verifies under the proof key alone."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    verdict = authenticator.authenticate(request, FRONT_END, make_proof_keys(), now)
    assert isinstance(verdict, AuthenticationSuccess)
    assert (verdict.account, verdict.region) == (ACCOUNT, REGION)

    claims = verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY, now)
    assert claims.principal == f"arn:aws:iam::{ACCOUNT}:root"
    assert claims.attached is None
    assert claims.action == "DescribeKey"
    assert claims.region == REGION
    assert claims.context == {
        "access-key": credentials.access_key,
        "aws:securetransport": "true",
        "aws:sourceip": "192.0.2.7",
        "aws:useragent": "newcomer/1",
    }
    with pytest.raises(ProofForged):
        verify_proof(Mac(bytes(32)), verdict.proof, FRONT_END, BODY, now)
    with pytest.raises(WrongAudience):
        verify_proof(Mac(PROOF_KEY), verdict.proof, OperatorId(bytes(16)), BODY, now)
    with pytest.raises(WrongBody):
        verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY + b" ", now)


def test_a_cross_region_request_gets_a_proof_for_the_other_region_too() -> None:
    """By that region's voucher, with both regions in the claims; while it has none nobody is denied for good."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials, "TrentService.ReplicateKey")
    request = replace(request, other_region="us-west-2")
    assert authenticator.authenticate(request, FRONT_END, make_proof_keys(), now) == MODULES_UNREACHABLE_ERROR
    both = make_proof_keys() | {
        "us-west-2": Voucher(AuthenticationProofIssuer(bytes(32)), b"the token of that region", 4)
    }
    verdict = authenticator.authenticate(request, FRONT_END, both, now)
    assert isinstance(verdict, AuthenticationSuccess)
    assert (verdict.voucher, verdict.region) == (4, "us-west-2")
    claims = verify_proof(Mac(bytes(32)), verdict.proof, FRONT_END, BODY, now)
    assert (claims.region, claims.other_region) == (REGION, "us-west-2")


def test_a_proof_lists_which_named_principals_exist() -> None:
    """It lists nobody else, and the next request with the same context, which names nobody, has an empty list."""
    store = make_store()
    key = store.generate_access_key("AKIA")
    store.replace_identities(add_access_key(store.identities, ALICE, key))
    authenticator = Authenticator(store, frozenset({REGION}), SystemRandomness())
    request, now = make_signed_request(Credentials(key.id, key.secret.decode()))
    naming = replace(request, named_principals=(ACCOUNT, APP, f"{APP}le"))
    claims = get_claims(authenticator.authenticate(naming, FRONT_END, make_proof_keys(), now))
    assert claims.existing_principals == {ACCOUNT: ACCOUNT, APP: "AROAAPPAPPAPPAPP"}
    after = get_claims(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now))
    assert after == replace(claims, existing_principals={}, id=after.id)


def test_each_proof_has_the_context_of_its_own_request() -> None:
    """Cached claims are used only for requests with the same context."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    other, _ = make_signed_request(credentials, "TrentService.ListAliases")
    signed_contexts: dict[str, tuple[AuthenticationRequest, OperatorId]] = {
        "the same": (request, FRONT_END),
        "another target": (other, FRONT_END),
        "another front end": (request, OperatorId(bytes(16))),
        "another address": (replace(request, source="192.0.2.8"), FRONT_END),
        "no TLS": (replace(request, secure=False), FRONT_END),
        "no user agent": (replace(request, names=request.names.replace(b"user-agent", b"cookie")), FRONT_END),
    }
    told = {}
    for name, (one, audience) in signed_contexts.items():
        first, again = (get_claims(authenticator.authenticate(one, audience, make_proof_keys(), now)) for _ in range(2))
        assert first.id != again.id
        assert replace(first, id=again.id) == again
        told[name] = first
    assert (told["another target"].action, told["another front end"].audience) == ("ListAliases", bytes(16))
    assert told["another address"].context["aws:sourceip"] == "192.0.2.8"
    assert told["no TLS"].context["aws:securetransport"] == "false"
    assert "aws:useragent" not in told["no user agent"].context
    assert told["the same"].context["aws:useragent"] == "newcomer/1"


def test_no_two_proofs_have_the_same_id() -> None:
    """Keys are named after them."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    ids = {get_claims(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now)).id for _ in range(600)}
    assert len(ids) == 600


def get_error_code(verdict: AuthenticationSuccess | RequestFailure) -> str:
    """Return the error's name of a denial."""
    assert isinstance(verdict, RequestFailure)
    return verdict.code


def test_an_unknown_access_key_or_a_wrong_secret_is_denied() -> None:
    """An unknown access key and a wrong secret have the service's two different errors."""
    authenticator, credentials = make_authenticator()
    stranger, now = make_signed_request(Credentials("AKIASTRANGERSTRANGER", "x" * 40))
    assert (
        get_error_code(authenticator.authenticate(stranger, FRONT_END, make_proof_keys(), now))
        == "UnrecognizedClientException"
    )
    forger, now = make_signed_request(Credentials(credentials.access_key, "x" * 40))
    assert (
        get_error_code(authenticator.authenticate(forger, FRONT_END, make_proof_keys(), now))
        == "InvalidSignatureException"
    )


def test_a_target_of_another_service_is_an_unknown_operation() -> None:
    """A signed target without this service's prefix is an unknown operation."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials, "DynamoDB.ListTables")
    assert (
        get_error_code(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now))
        == "UnknownOperationException"
    )


def test_a_proof_of_a_request_to_sts_names_no_operation() -> None:
    """It identifies the caller. The same credentials work for both services."""
    authenticator, credentials = make_authenticator()
    actions = []
    for target in (None, "TrentService.DescribeKey", None):
        request, now = make_signed_request(credentials, target)
        claims = get_claims(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now))
        assert claims.principal == f"arn:aws:iam::{ACCOUNT}:root"
        actions.append(claims.action)
    assert actions == ["sts", "DescribeKey", "sts"]


def test_a_long_term_credential_with_a_session_token_is_rejected() -> None:
    """A session token beside a long-term access key is refused as the service refuses it."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(Credentials(credentials.access_key, credentials.secret_key, "a token"))
    assert (
        get_error_code(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now))
        == "UnrecognizedClientException"
    )


def test_a_proof_uses_the_proof_key_of_the_signing_region() -> None:
    """A voucher of another region is never used; without one of its own, a region is unavailable."""
    authenticator, credentials = make_authenticator()
    request, now = make_signed_request(credentials)
    other = Voucher(AuthenticationProofIssuer(bytes(32)), b"of another region", 0)
    verdict = authenticator.authenticate(request, FRONT_END, {Region("eu-west-1"): other, **make_proof_keys()}, now)
    assert isinstance(verdict, AuthenticationSuccess)
    assert verdict.voucher == 3
    verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY, now)
    assert (
        authenticator.authenticate(request, FRONT_END, {Region("eu-west-1"): other}, now) is MODULES_UNREACHABLE_ERROR
    )


ALICE = f"arn:aws:iam::{ACCOUNT}:user/staff/alice"
APP = f"arn:aws:iam::{ACCOUNT}:role/app"
POLICY = '{"Statement":{"Effect":"Allow","Action":"kms:*","Resource":"*"}}'
HOUR_MS = 3_600_000


def make_store(disk: MemoryDisk | None = None) -> CredentialStore:
    """Return a store that knows the root user, a user and a role."""
    store = CredentialStore(disk or make_disk(), SystemRandomness())
    store.create_root_user(ACCOUNT)
    for identity in (
        Identity(ALICE, "AIDAALICEALICEALICE", (POLICY,), POLICY, {"Team": "red"}),
        Identity(APP, "AROAAPPAPPAPPAPP", (POLICY,), "", {"team": "blue", "cost": "7"}),
    ):
        store.replace_identities(put_identity(store.identities, identity))
    return store


def get_signing_time_ms() -> int:
    """Return the second that requests are signed in from now on, in milliseconds."""
    return HostClock().now() // 1000 * 1000


def make_session_credentials(store: CredentialStore, arn: str, issued: int, **members: Any) -> Credentials:
    """Return the credentials of an hour's session."""
    unique_id = find_identity(store.identities, arn).unique_id
    fields = {"key": store.generate_access_key("ASIA"), "issued": issued, "expires": issued + HOUR_MS, **members}
    session = StsSession(arn=arn, unique_id=unique_id, **fields)
    return Credentials(session.key.id, session.key.secret.decode(), store.create_session_token(session))


def authenticate_with(
    store: CredentialStore, credentials: Credentials, late: int = 0
) -> AuthenticationSuccess | RequestFailure:
    """Return what becomes of a request that is signed with them, and judged so many milliseconds later."""
    request, now = make_signed_request(credentials)
    authenticator = Authenticator(store, frozenset({REGION}), SystemRandomness())
    return authenticator.authenticate(request, FRONT_END, make_proof_keys(), now + late)


def get_claims(verdict: AuthenticationSuccess | RequestFailure) -> Claims:
    """Return what an authentic request's proof says."""
    assert isinstance(verdict, AuthenticationSuccess), verdict
    return read_unverified_claims(verdict.proof)


def test_a_proof_contains_the_users_names_policies_and_tags() -> None:
    """Names, policies and tags, for the module to judge by; a long-term key says nothing of a second factor."""
    store = make_store()
    key = store.generate_access_key("AKIA")
    store.replace_identities(add_access_key(store.identities, ALICE, key))
    claims = get_claims(authenticate_with(store, Credentials(key.id, key.secret.decode())))
    assert (claims.principal, claims.account) == (ALICE, ACCOUNT)
    assert claims.attached == IdentityPolicyClaims("AIDAALICEALICEALICE", "", (POLICY,), POLICY, ())
    assert {name: value for name, value in claims.context.items() if "principal" in name or "user" in name} == {
        "aws:principaltag/team": "red",
        "aws:userid": "AIDAALICEALICEALICE",
        "aws:useragent": "newcomer/1",
    }
    assert not any("multifactor" in name for name in claims.context)


def test_a_proof_reflects_changes_to_the_user() -> None:
    """Also if earlier claims are cached."""
    store = make_store()
    key = store.generate_access_key("AKIA")
    store.replace_identities(add_access_key(store.identities, ALICE, key))
    credentials = Credentials(key.id, key.secret.decode())
    authenticator = Authenticator(store, frozenset({REGION}), SystemRandomness())
    request, now = make_signed_request(credentials)
    for policies in ((POLICY,), (), (POLICY, POLICY)):
        store.replace_identities(
            put_identity(store.identities, replace(find_identity(store.identities, ALICE), policies=policies))
        )
        attached = get_claims(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now)).attached
        assert attached is not None
        assert attached.policies == policies


def test_a_proof_contains_the_current_account_policies() -> None:
    """Of its root user, of a user and of a session, whose credentials are the same before and after."""
    store, now = make_store(), get_signing_time_ms()
    root, user = store.generate_access_key("AKIA"), store.generate_access_key("AKIA")
    store.replace_identities(
        add_access_key(add_access_key(store.identities, ALICE, user), f"arn:aws:iam::{ACCOUNT}:root", root)
    )
    long_term = [Credentials(key.id, key.secret.decode()) for key in (root, user)]
    everybody = [*long_term, make_session_credentials(store, APP, now, name="web")]
    for policies in ((), (POLICY,), ()):
        store.replace_identities(
            put_identity(store.identities, Identity(f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT, policies))
        )
        for credentials in everybody:
            assert get_claims(authenticate_with(store, credentials)).account_policies == policies


def test_a_proof_names_the_default_key_if_the_operation_uses_it() -> None:
    """The user's own, or else the account's. Modules of version 0.1 refuse proofs with either."""
    store = make_store()
    key = store.generate_access_key("AKIA")
    store.replace_identities(add_access_key(store.identities, ALICE, key))
    credentials = Credentials(key.id, key.secret.decode())

    def stated(target: str) -> str:
        request, now = make_signed_request(credentials, target)
        authenticator = Authenticator(store, frozenset({REGION}), SystemRandomness())
        return get_claims(authenticator.authenticate(request, FRONT_END, make_proof_keys(), now)).default_key

    assert stated("Keystead.Encrypt") == ""
    store.replace_identities(put_identity(store.identities, replace(store.identities[0], default_key="alias/all")))
    assert stated("Keystead.Encrypt") == "alias/all"
    store.replace_identities(put_identity(store.identities, Identity(ALICE, "", default_key="alias/own")))
    assert stated("Keystead.Encrypt") == "alias/own"
    assert (stated("TrentService.Encrypt"), stated("Keystead.ShredKey")) == ("", "")


def test_a_proof_names_the_role_of_a_session() -> None:
    """Session tags override those of the role; session policies are listed separately."""
    store, now = make_store(), get_signing_time_ms()
    session = make_session_credentials(store, APP, now, name="web", policies=(POLICY,), tags={"Team": "green"})
    claims = get_claims(authenticate_with(store, session))
    assert claims.principal == f"arn:aws:sts::{ACCOUNT}:assumed-role/app/web"
    assert claims.attached == IdentityPolicyClaims("AROAAPPAPPAPPAPP", APP, (POLICY,), "", (POLICY,))
    assert claims.context["aws:userid"] == "AROAAPPAPPAPPAPP:web"
    assert (claims.context["aws:principaltag/team"], claims.context["aws:principaltag/cost"]) == ("green", "7")
    assert claims.context["aws:tokenissuetime"] == f"{datetime.fromtimestamp(now // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
    assert claims.context["aws:multifactorauthpresent"] == "false"
    assert "aws:multifactorauthage" not in claims.context


def test_the_mfa_age_counts_from_the_start_of_the_session() -> None:
    """By the clock of the service, from the moment on in which the session was opened."""
    store, now = make_store(), get_signing_time_ms()
    claims = get_claims(
        authenticate_with(store, make_session_credentials(store, ALICE, now - 100_000, second_factor=True))
    )
    assert claims.context["aws:multifactorauthpresent"] == "true"
    assert 100 <= int(claims.context["aws:multifactorauthage"]) < 200


def test_a_temporary_credential_needs_its_token_and_expires() -> None:
    """A temporary access key works with its own session token until its expiry, as long as there is whose it is."""
    store, now = make_store(), get_signing_time_ms()
    session, other = (make_session_credentials(store, ALICE, now) for _ in range(2))
    get_claims(authenticate_with(store, session))
    of_another_version = b64encode(b"\x02" + b64decode(str(session.token))[1:]).decode()
    for token in (None, "a token", other.token, f"{session.token}=", of_another_version):
        wrong = Credentials(session.access_key, session.secret_key, token)
        assert get_error_code(authenticate_with(store, wrong)) == "UnrecognizedClientException"
    ended = make_session_credentials(store, ALICE, now - HOUR_MS)
    assert get_error_code(authenticate_with(store, ended)) == "ExpiredTokenException"
    store.replace_identities(remove_identity(store.identities, ALICE))
    assert get_error_code(authenticate_with(store, session)) == "UnrecognizedClientException"
    store.replace_identities(put_identity(store.identities, Identity(ALICE, "AIDAANOTHERALICE")))
    assert get_error_code(authenticate_with(store, session)) == "UnrecognizedClientException"
