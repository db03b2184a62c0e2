"""Access keys whose secret only their owner has, used by AWS's own implementation of Signature Version 4A."""

import botocore.auth
import pytest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.identities.principals import AccessKey, add_access_key
from keystead.core.protocols.authentication import AuthenticationRequest, AuthenticationSuccess, RequestFailure
from keystead.core.protocols.aws_json.model import GET_RESOURCES_TARGET
from keystead.core.protocols.proof import AuthenticationProofIssuer, verify_proof
from keystead.errors import ServiceError, WrongBody, WrongSignature
from keystead.identifiers import AccountId, OperatorId, root_arn
from keystead.primitives.client_key_derivation import derive_public_key
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.authenticator import Authenticator, SignatureVerifier, Voucher
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness
from tests.unit.services.authentication.asymmetric_requests import BODY, REGION, make_signed_request

ACCOUNT = AccountId("123456789012")
FRONT_END = OperatorId(b"front end number")
PROOF_KEY = bytes(range(32))
ASYMMETRIC_CREDENTIALS = Credentials("AKIAOWNOWNOWNOWNOWNO", "known-to-its-owner-alone")
PUBLIC_KEY = derive_public_key(ASYMMETRIC_CREDENTIALS.access_key, ASYMMETRIC_CREDENTIALS.secret_key.encode())


@pytest.fixture(scope="module")
def credentials() -> CredentialStore:
    """A register with a root user, who has an ordinary and an asymmetric access key."""
    found = CredentialStore(MemoryDisk(SeededRandomness(7, "authentication")), SystemRandomness())
    found.create_root_user(ACCOUNT)
    key = AccessKey(ASYMMETRIC_CREDENTIALS.access_key, b"")
    found.replace_identities(add_access_key(found.identities, root_arn(ACCOUNT), key, public=PUBLIC_KEY))
    return found


def authenticate_request(
    credentials: CredentialStore, request: AuthenticationRequest, now: int
) -> AuthenticationSuccess | RequestFailure:
    """Return the verdict on a request."""
    voucher = Voucher(AuthenticationProofIssuer(PROOF_KEY), b"the operator key token", 0)
    verdict = Authenticator(credentials, frozenset({REGION}), SystemRandomness()).authenticate(
        request, FRONT_END, {REGION: voucher}, now
    )
    assert isinstance(verdict, AuthenticationSuccess | RequestFailure)
    return verdict


def test_a_module_verifies_what_the_client_signed(credentials: CredentialStore) -> None:
    """By the public key, over the body that it executes. Another body needs another signature, whatever is proven."""
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS)
    verdict = authenticate_request(credentials, request, now)
    assert isinstance(verdict, AuthenticationSuccess)
    claims = verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY, now)
    assert claims.signed is not None
    assert (claims.signed.signer, claims.signed.action, claims.signed.region) == (
        sha256(PUBLIC_KEY),
        "DescribeKey",
        REGION,
    )
    with pytest.raises(WrongBody):
        verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY + b" ", now)
    other = sha256(BODY + b" ")
    stated = verdict.proof[:-32].replace(sha256(BODY), other)
    with pytest.raises(WrongSignature):
        verify_proof(Mac(PROOF_KEY), stated + Mac(PROOF_KEY).compute_tag(stated), FRONT_END, BODY + b" ", now)


def test_requests_to_aws_sts_need_no_module(credentials: CredentialStore) -> None:
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS, target="")
    verdict = authenticate_request(credentials, request, now)
    assert isinstance(verdict, AuthenticationSuccess)
    assert verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY, now).signed is None


@pytest.mark.parametrize("region", ["*", f"{REGION},us-east-1", "us-east-1", "eu-*"])
def test_a_signature_is_for_one_region(credentials: CredentialStore, region: str) -> None:
    """Whoever receives it could use it in others."""
    verdict = authenticate_request(credentials, *make_signed_request(ASYMMETRIC_CREDENTIALS, region=region))
    assert isinstance(verdict, RequestFailure)
    assert "AWS_SIGV4A_SIGNING_REGION_SET" in str(verdict.message)


def test_an_altered_request_is_not_authentic(credentials: CredentialStore) -> None:
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS)
    values = tuple([value.replace(b"DescribeKey", b"DisableKey") for value in request.values])
    for altered in (replace(request, values=values), replace(request, body_digest=bytes(32))):
        verdict = authenticate_request(credentials, altered, now)
        assert isinstance(verdict, RequestFailure)
        assert verdict.code == "InvalidSignatureException"


def test_an_asymmetric_key_has_no_shared_secret(credentials: CredentialStore) -> None:
    """Everybody could sign with the empty one that the register has, for AWS KMS and for objects."""
    for secret in ("", ASYMMETRIC_CREDENTIALS.secret_key):
        verdict = authenticate_request(
            credentials,
            *make_signed_request(Credentials(ASYMMETRIC_CREDENTIALS.access_key, secret), botocore.auth.SigV4Auth),
        )
        assert verdict == RequestFailure(
            "InvalidSignatureException", "This access key signs with AWS Signature Version 4A, not 4."
        )
    found = credentials.find(ASYMMETRIC_CREDENTIALS.access_key, None)
    assert found is not None
    with pytest.raises(ServiceError, match="4A, not 4"):
        SignatureVerifier(credentials).derive_signing_key(found, None, b"")  # type: ignore[arg-type]  # refused before


def test_an_ordinary_key_has_no_public_key(credentials: CredentialStore) -> None:
    """The service could derive one, but modules would learn nothing from a signature that the service can make."""
    ordinary = credentials.identities[0].keys[0]
    verdict = authenticate_request(
        credentials, *make_signed_request(Credentials(ordinary.id, ordinary.secret.decode()))
    )
    assert verdict == RequestFailure(
        "InvalidSignatureException", "This access key signs with AWS Signature Version 4, not 4A."
    )


def test_a_query_string_is_refused(credentials: CredentialStore) -> None:
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS)
    verdict = authenticate_request(credentials, replace(request, query=b"a=b"), now)
    assert "must not have a query string" in verdict.message


def test_a_request_without_a_region_set_is_refused(credentials: CredentialStore) -> None:
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS)
    names = request.names.replace(b"x-amz-region-set", b"other")
    verdict = authenticate_request(credentials, replace(request, names=names), now)
    assert verdict.code == "InvalidSignatureException"


def test_a_module_verifies_a_signature_for_the_tagging_api(credentials: CredentialStore) -> None:
    request, now = make_signed_request(ASYMMETRIC_CREDENTIALS, target=GET_RESOURCES_TARGET)
    verdict = authenticate_request(credentials, request, now)
    assert isinstance(verdict, AuthenticationSuccess)
    signed = verify_proof(Mac(PROOF_KEY), verdict.proof, FRONT_END, BODY, now).signed
    assert signed is not None
    assert signed.action == "Tagging.GetResources"
