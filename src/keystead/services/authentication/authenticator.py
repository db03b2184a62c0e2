"""Verifies each KMS request's signature, and returns a denial or a proof of the caller's identity for the modules."""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.last_used import LastUseTracker
from keystead.core.keys.kmip import VIA_SERVICE_VALUE_FOR_KMIP
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import (
    AuthenticationRequest,
    AuthenticationSuccess,
    KmipRequest,
    RequestFailure,
)
from keystead.core.protocols.aws_json.kmip import KMIP_OPERATIONS
from keystead.core.protocols.aws_json.model import OPERATIONS_WITH_DEFAULT_KEY, get_operation_name
from keystead.core.protocols.proof import (
    PROOF_LIFETIME_MS,
    VIA_SERVICE_CONDITION_KEY,
    AuthenticationProofIssuer,
    CallerClaims,
    decode_caller_claims,
    encode_caller_claims,
)
from keystead.core.protocols.sigv4.authorization import ALGORITHM, Authorization, build_unrecognized_client_error
from keystead.core.protocols.sigv4.canonical import derive_signing_key
from keystead.core.protocols.sigv4.client_signature import CLIENT_SIGNATURE_CODEC, extract_client_signature
from keystead.core.protocols.sigv4.verification import (
    STS_SIGNING_NAME,
    RequestTemplateCache,
    UnverifiedRequest,
    parse_signed_request,
    verify,
    verify_asymmetric,
)
from keystead.core.request_ids import RequestIdGenerator
from keystead.errors import ServiceError
from keystead.identifiers import OperatorId, Region
from keystead.primitives.cache import cache_results
from keystead.primitives.digest import Mac
from keystead.services.authentication.credentials import CredentialReader
from keystead.services.authentication.snapshot import AccessKeyHolder, Credential

_SIGNING_KEY_BYTES: Final = 1_400
"""Mostly the state of the HMAC in OpenSSL."""
_MAX_USER_AGENT_BYTES: Final = 512
_MAX_CLOCK_SKEW_MS: Final = 300_000
"""How far the clock of the host that created a session may be ahead; the same as for request signatures."""
MODULES_UNREACHABLE_ERROR: Final = RequestFailure(
    "DependencyTimeoutException", "The system timed out while trying to fulfill the request."
)
"""The response to every request while no security module of the request's region can be reached."""


class Voucher(msgspec.Struct, frozen=True):
    """The means to prove authenticated requests to one region's modules: a MAC key and this service's session token."""

    prover: AuthenticationProofIssuer
    token: bytes
    """This service's encrypted session token, from which the region's modules derive the MAC key of the proofs."""
    index: int
    """The position of the token among those of all regions."""


class CacheableRequestContext(msgspec.Struct, frozen=True, gc=False):
    """The properties of a request that its proof states, and that typically repeat across a client's requests.

    Part of the key under which the encoded claims are cached.
    """

    region: str
    """The region in the signature's credential scope."""
    target: bytes | None
    audience: OperatorId
    secure: bool
    source: str
    agent: bytes | None
    mfa_age_seconds: int | None
    """None without multi-factor authentication."""
    other_region: str
    via_service: str = ""


class RejectedAttempt(msgspec.Struct, frozen=True):
    """A request whose credentials were not accepted."""

    authorization: Authorization
    token: bytes | None
    operation: str
    connection: Mapping[str, str]


UNKNOWN_OPERATION: Final = "Unknown"
AUTHENTIC_VERDICT: Final = "authentic"


class SignatureVerifier:
    """Looks up credentials, derives their signing keys and verifies request signatures. Owned by one thread."""

    def __init__(self, credentials: CredentialReader) -> None:
        self._credentials = credentials
        self.on_deactivated_key: Callable[[Credential, RejectedAttempt], None] = lambda _credential, _attempt: None
        """Called for each correctly signed attempt with a deactivated access key."""

    def find_credential(self, access_key_id: str, token: bytes | None, now: int) -> Credential:
        """Look up the credential for an access key id and an optional session token.

        Raises ServiceError with the code UnrecognizedClientException or ExpiredTokenException.
        """
        credential = self._credentials.find(access_key_id, token)
        if credential is None or credential.valid_from > now + _MAX_CLOCK_SKEW_MS:
            raise build_unrecognized_client_error()
        if credential.expires is not None and credential.expires <= now:
            raise ServiceError("ExpiredTokenException", "The security token included in the request is expired")
        return credential

    def verify_request(self, claim: UnverifiedRequest, now: int) -> Credential:
        """Verify the request's signature, and return the credential that signed it.

        Raises ServiceError with the code InvalidSignatureException, UnrecognizedClientException or
        ExpiredTokenException.
        """
        credential = self.find_credential(claim.template.authorization.access_key_id, claim.token, now)
        self._verify_signature(claim, credential)
        return credential

    def _verify_signature(self, claim: UnverifiedRequest, credential: Credential) -> None:
        template = claim.template
        authorization = template.authorization
        if authorization.algorithm == ALGORITHM:
            verify(claim, self.derive_signing_key(credential, authorization, template.scope))
        elif credential.public:
            verify_asymmetric(claim, credential.public)
        else:
            raise _build_signature_version_error("4", "4A")

    def audit_rejected_request(self, claim: UnverifiedRequest, request: AuthenticationRequest, operation: str) -> None:
        """Report a rejected KMS, STS or IAM request if a deactivated access key has signed it."""
        connection = build_connection_conditions(request.source, claim.agent, secure=request.secure)
        attempt = RejectedAttempt(claim.template.authorization, claim.token, operation, connection)
        self.audit_attempt(attempt, partial(self._verify_signature, claim))

    def audit_attempt(self, attempt: RejectedAttempt, verify_signature: Callable[[Credential], object]) -> None:
        """Report an attempt if its access key is deactivated, and ``verify_signature`` raises no ServiceError."""
        credential = self._credentials.find_deactivated(attempt.authorization.access_key_id, attempt.token)
        if credential is None:
            return
        try:
            # The ID of an access key is not secret. Anyone could otherwise fake attempts, or use up their rate limit.
            verify_signature(credential)
        except ServiceError:
            return
        self.on_deactivated_key(credential, attempt)

    def derive_signing_key(self, credential: Credential, authorization: Authorization, scope: bytes) -> Mac:
        """Return the SigV4 signing key for ``scope``, which must be the authorization's credential scope.

        Raises ServiceError InvalidSignatureException for an asymmetric access key, which has no such key.
        """
        if credential.public:  # an asymmetric access key has an empty secret, whose signing key anyone can derive
            raise _build_signature_version_error("4A", "4")
        # Cached in the credential, not by access key id: a forged session token could claim any id with a secret of its
        # own, and so poison the cache.
        cache = credential.signing_keys
        key = cache.get(scope)
        if key is None:
            secret = bytes(credential.secret.view)
            key = derive_signing_key(secret, authorization.date, authorization.region, authorization.service)
            cache.put(scope, key, _SIGNING_KEY_BYTES + len(scope))
        return key


def _build_signature_version_error(version: str, other: str) -> ServiceError:
    message = f"This access key signs with AWS Signature Version {version}, not {other}."
    return ServiceError("InvalidSignatureException", message)


class Authenticator:
    """Authenticates requests. The caches are owned by the thread that calls ``authenticate``."""

    def __init__(self, credentials: CredentialReader, regions: frozenset[Region], randomness: Randomness) -> None:
        """Accept signatures for these regions."""
        self.credentials: Final = credentials
        self._templates = RequestTemplateCache(frozenset(regions))
        self.signature_verifier = SignatureVerifier(credentials)
        self.last_uses: Final = LastUseTracker()
        self._request_ids = RequestIdGenerator(randomness)
        self.verdict_counts: Counter[str] = Counter()
        """Number of requests since startup, by result: ``AUTHENTIC_VERDICT`` or the error code."""

    def authenticate(
        self,
        request: AuthenticationRequest,
        audience: OperatorId,
        mac_keys: Mapping[str, Voucher],
        now: int,
    ) -> AuthenticationSuccess | RequestFailure:
        """Verify a request's signature; return a denial, or a MAC that proves the caller's identity.

        ``audience`` is the id of the front end that sent the request. Security modules accept the MAC only from that
        front end. ``mac_keys`` has the MAC key for each region. ``now`` is in milliseconds.
        """
        claim = None
        try:
            claim = parse_signed_request(request, self._templates, now)
            credential = self.signature_verifier.verify_request(claim, now)
            shared_claims = _build_encoded_caller_claims(
                credential.holder, _collect_request_properties(claim, credential, request, audience, now)
            )
            if request.named_principals:
                existing = self.credentials.find_existing_principals(request.named_principals)
                shared_claims = encode_caller_claims(
                    replace(decode_caller_claims(shared_claims), existing_principals=existing)
                )
        except ServiceError as error:
            if claim is not None:
                self.signature_verifier.audit_rejected_request(claim, request, _get_attempted_operation(claim))
            return RequestFailure(error.code, error.message)
        authorization = claim.template.authorization
        self.last_uses.record(
            credential.access_key_id, credential.session, authorization.service, authorization.region, now
        )
        region = request.other_region or authorization.region
        mac_key = mac_keys.get(region)
        if mac_key is None:
            return MODULES_UNREACHABLE_ERROR
        signature = b""
        # Only KMS requests, which modules verify, need the signature.
        if credential.public and claim.target is not None:
            signature = CLIENT_SIGNATURE_CODEC.encode(extract_client_signature(claim, credential.public))
        request_id = self._request_ids.generate()
        proof = mac_key.prover.issue_proof(
            shared_claims, request_id, claim.body_digest, now, now + PROOF_LIFETIME_MS, signature
        )
        return AuthenticationSuccess(proof, mac_key.index, credential.holder.account, Region(region))

    def authenticate_kmip_client(
        self, request: KmipRequest, audience: OperatorId, mac_keys: Mapping[str, Voucher], now: int
    ) -> AuthenticationSuccess | RequestFailure:
        """Authenticate a KMIP request by its client certificate; return a denial, or a proof of the user's identity.

        The proof is for the security modules. ``audience`` is the id of the KMIP service that sent the request. Only
        that service can verify that the client has the certificate's private key, so the authentication service has to
        trust it. The proof therefore states that the request came through KMIP, and modules accept it only for that
        user's KMIP objects.
        """
        if request.action not in KMIP_OPERATIONS:
            return RequestFailure("UnknownOperationException", None)
        holder = self.credentials.find_certificate_holder(request.fingerprint, now)
        if holder is None:
            return RequestFailure("UnrecognizedClientException", "The certificate is not registered, or has expired.")
        mac_key = mac_keys.get(request.region)
        if mac_key is None:
            return MODULES_UNREACHABLE_ERROR
        context = CacheableRequestContext(
            region=request.region,
            target=request.action.encode(),
            audience=audience,
            secure=True,
            source=request.source,
            agent=None,
            mfa_age_seconds=None,
            other_region="",
            via_service=VIA_SERVICE_VALUE_FOR_KMIP,
        )
        claims, request_id = _build_encoded_caller_claims(holder, context), self._request_ids.generate()
        proof = mac_key.prover.issue_proof(claims, request_id, request.body_digest, now, now + PROOF_LIFETIME_MS)
        return AuthenticationSuccess(proof, mac_key.index, holder.account, Region(request.region))


def _get_attempted_operation(claim: UnverifiedRequest) -> str:
    if claim.target is None:
        return "GetCallerIdentity"  # the only operation of AWS STS that a front end serves
    return get_operation_name(claim.target.decode("latin-1")) or UNKNOWN_OPERATION


def _collect_request_properties(
    claim: UnverifiedRequest, credential: Credential, request: AuthenticationRequest, audience: OperatorId, now: int
) -> CacheableRequestContext:
    mfa_time = credential.mfa_time
    return CacheableRequestContext(
        claim.template.authorization.region,
        claim.target,
        audience,
        request.secure,
        request.source,
        claim.agent,
        None if mfa_time is None else max(0, now - mfa_time) // 1000,
        request.other_region,
    )


def build_connection_conditions(source: str, agent: bytes | None, *, secure: bool) -> dict[str, str]:
    """Return the condition keys that describe the client's connection and user agent."""
    context = {"aws:securetransport": "true" if secure else "false"}
    if source:
        context["aws:sourceip"] = source
    if agent:
        context["aws:useragent"] = agent[:_MAX_USER_AGENT_BYTES].decode("latin-1")
    return context


def _estimate_claims_bytes(encoded: bytes, holder: AccessKeyHolder, proof_context: CacheableRequestContext) -> int:
    return 600 + len(encoded) + holder.memory_bytes + len(proof_context.agent or b"")


@cache_results("claims", _estimate_claims_bytes)
def _build_encoded_caller_claims(holder: AccessKeyHolder, proof_context: CacheableRequestContext) -> bytes:
    """Encode the facts about a caller and its connection that repeat across requests, for the security modules."""
    action = (
        STS_SIGNING_NAME if proof_context.target is None else get_operation_name(proof_context.target.decode("latin-1"))
    )
    if not action:
        raise ServiceError("UnknownOperationException")
    context = {
        **holder.context,
        **holder.access_keys,
        **build_connection_conditions(proof_context.source, proof_context.agent, secure=proof_context.secure),
    }
    if proof_context.mfa_age_seconds is not None:
        context["aws:multifactorauthage"] = str(proof_context.mfa_age_seconds)
    if proof_context.via_service:
        context[VIA_SERVICE_CONDITION_KEY] = proof_context.via_service
    return encode_caller_claims(
        CallerClaims(
            principal=holder.principal,
            account=holder.account,
            region=proof_context.region,
            action=action,
            audience=proof_context.audience,
            context=context,
            attached=holder.attached,
            other_region=proof_context.other_region,
            account_policies=holder.account_policies,
            default_key=holder.default_key if action in OPERATIONS_WITH_DEFAULT_KEY else "",
        )
    )
