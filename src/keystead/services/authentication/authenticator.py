"""Verifies the signature of each KMS request, and returns a proof for the security modules or a denial."""

from collections import Counter
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.last_used import LastUseTracker
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import Authenticated, AuthenticationRequest, Denied
from keystead.core.protocols.aws_json.model import WITH_DEFAULT_KEY, action_of
from keystead.core.protocols.proof import LIFETIME, Prover, StandingClaims, encoded, standing_of
from keystead.core.protocols.sigv4.authorization import ALGORITHM, Authorization, unrecognized
from keystead.core.protocols.sigv4.canonical import signing_key
from keystead.core.protocols.sigv4.client_signature import CODEC, signature_of
from keystead.core.protocols.sigv4.verification import (
    STS,
    Claimed,
    RequestTemplates,
    claimed,
    verify,
    verify_asymmetric,
)
from keystead.core.request_ids import RequestIds
from keystead.errors import ServiceError
from keystead.identifiers import OperatorId, Region
from keystead.primitives.digest import Mac
from keystead.services.authentication.credentials import CredentialReader
from keystead.services.authentication.snapshot import AccessKeyHolder, Credential

_MAX_CACHED_SCOPES: Final = 16
"""Limit for the signing keys cached per credential. Anyone who knows an access key id can name any scope."""
_SIGNED_CONTEXTS: Final = 1_024
"""Limit for the cache of encoded shared claims, which repeat across a client's requests."""
_USER_AGENT_LIMIT: Final = 512
_AHEAD: Final = 300_000
"""How far the clock of the host that created a session may be ahead; the same as for request signatures."""
UNAVAILABLE: Final = Denied("DependencyTimeoutException", "The system timed out while trying to fulfill the request.")
"""The verdict while no module of the request's region can be reached."""


class Voucher(msgspec.Struct, frozen=True):
    """The current proof key and token for one region."""

    prover: Prover
    token: bytes
    """The operator key token by which the region's modules derive the proof key."""
    index: int
    """The position of the token among those of all regions."""


class SignedContext(msgspec.Struct, frozen=True, gc=False):
    """The properties of a request that go into its shared claims; part of their cache key."""

    region: str
    """The region in the signature's credential scope."""
    target: bytes | None
    audience: OperatorId
    secure: bool
    source: str
    agent: bytes | None
    factor_age: int | None
    """None without multi-factor authentication."""
    elsewhere: str


AUTHENTIC: Final = "authentic"


class SigningKeys:
    """Looks up credentials, derives their signing keys and verifies request signatures. Owned by one thread."""

    def __init__(self, credentials: CredentialReader) -> None:
        self._credentials = credentials

    def credential(self, access_key_id: str, token: bytes | None, now: int) -> Credential:
        """Return the credential; raises ServiceError UnrecognizedClientException or ExpiredTokenException."""
        credential = self._credentials.find(access_key_id, token)
        if credential is None or credential.begins > now + _AHEAD:
            raise unrecognized()
        if credential.expires is not None and credential.expires <= now:
            raise ServiceError("ExpiredTokenException", "The security token included in the request is expired")
        return credential

    def signer(self, claim: Claimed, now: int) -> Credential:
        """Verify the request's signature, and return the credential that signed it.

        Raises ServiceError InvalidSignatureException, or as ``find_credential`` does.
        """
        template = claim.template
        authorization = template.authorization
        credential = self.credential(authorization.access_key_id, claim.token, now)
        if authorization.algorithm == ALGORITHM:
            verify(claim, self.key(credential, authorization, template.scope))
        elif credential.public:
            verify_asymmetric(claim, credential.public)
        else:
            raise _signs_with("4", "4A")
        return credential

    def key(self, credential: Credential, authorization: Authorization, scope: bytes) -> Mac:
        """Return the SigV4 signing key for ``scope``, which must be the authorization's credential scope.

        Raises ServiceError InvalidSignatureException for an asymmetric access key, which has no such key.
        """
        if credential.public:  # anybody can compute the signing key of an empty secret
            raise _signs_with("4A", "4")
        # Cached in the credential, not by access key id: a forged session can claim any id with a secret of its own.
        cache = credential.signing_keys
        key = cache.get(scope)
        if key is None:
            if len(cache) >= _MAX_CACHED_SCOPES:
                cache.clear()
            secret = bytes(credential.secret.view)
            key = signing_key(secret, authorization.date, authorization.region, authorization.service)
            cache[scope] = key
        return key


def _signs_with(version: str, other: str) -> ServiceError:
    message = f"This access key signs with AWS Signature Version {version}, not {other}."
    return ServiceError("InvalidSignatureException", message)


class Authenticator:
    """Authenticates requests. The caches are owned by the thread that calls ``authenticate``."""

    def __init__(self, credentials: CredentialReader, regions: frozenset[Region], randomness: Randomness) -> None:
        """Accept signatures for these regions."""
        self.credentials: Final = credentials
        self._templates = RequestTemplates(frozenset(regions))
        self.signing_keys = SigningKeys(credentials)
        self.last_uses: Final = LastUseTracker()
        self._request_ids = RequestIds(randomness)
        self.verdicts: Counter[str] = Counter()
        """Number of verdicts since startup, by ``AUTHENTIC`` or error code."""

    def authenticate(
        self, request: AuthenticationRequest, audience: OperatorId, vouchers: Mapping[str, Voucher], now: int
    ) -> Authenticated | Denied:
        """Return a proof for the front end ``audience``, or a denial; ``now`` is in milliseconds.

        ``vouchers`` has the current voucher of each region.
        """
        try:
            claim = claimed(request, self._templates, now)
            credential = self.signing_keys.signer(claim, now)
            standing = _standing(credential.holder, _signed_context(claim, credential, request, audience, now))
            if request.named:
                existing = self.credentials.existing(request.named)
                standing = encoded(replace(standing_of(standing), existing=existing))
        except ServiceError as error:
            return Denied(error.code, error.message)
        signed_for = claim.template.authorization
        self.last_uses.record(credential.access_key_id, credential.session, signed_for.service, signed_for.region, now)
        region = request.elsewhere or signed_for.region
        voucher = vouchers.get(region)
        if voucher is None:
            return UNAVAILABLE
        signature = b""
        if (
            credential.public and claim.target is not None
        ):  # only KMS requests, which modules verify, need the signature
            signature = CODEC.encode(signature_of(claim, credential.public))
        request_id = self._request_ids.make()
        proof = voucher.prover.prove(standing, request_id, claim.body_digest, now, now + LIFETIME, signature)
        return Authenticated(proof, voucher.index, credential.holder.account, Region(region))


def _signed_context(
    claim: Claimed, credential: Credential, request: AuthenticationRequest, audience: OperatorId, now: int
) -> SignedContext:
    shown = credential.second_factor
    return SignedContext(
        claim.template.authorization.region,
        claim.target,
        audience,
        request.secure,
        request.source,
        claim.agent,
        None if shown is None else max(0, now - shown) // 1000,
        request.elsewhere,
    )


def of_connection(source: str, agent: bytes | None, *, secure: bool) -> dict[str, str]:
    """Return the condition keys that describe the client's connection and user agent."""
    context = {"aws:securetransport": "true" if secure else "false"}
    if source:
        context["aws:sourceip"] = source
    if agent:
        context["aws:useragent"] = agent[:_USER_AGENT_LIMIT].decode("latin-1")
    return context


@lru_cache(_SIGNED_CONTEXTS)
def _standing(holder: AccessKeyHolder, signed_context: SignedContext) -> bytes:
    """Return the encoded claims that all requests of the holder with this context share."""
    action = STS if signed_context.target is None else action_of(signed_context.target.decode("latin-1"))
    if not action:
        raise ServiceError("UnknownOperationException")
    context = {
        **holder.context,
        **of_connection(signed_context.source, signed_context.agent, secure=signed_context.secure),
    }
    if signed_context.factor_age is not None:
        context["aws:multifactorauthage"] = str(signed_context.factor_age)
    return encoded(
        StandingClaims(
            principal=holder.principal,
            account=holder.account,
            region=signed_context.region,
            action=action,
            audience=signed_context.audience,
            context=context,
            attached=holder.attached,
            elsewhere=signed_context.elsewhere,
            account_policies=holder.account_policies,
            default_key=holder.default_key if action in WITH_DEFAULT_KEY else "",
        )
    )
