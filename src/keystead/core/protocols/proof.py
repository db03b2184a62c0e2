"""Proofs, by which a security module knows that a request is authentic (``spec/proof.md``).

The authentication service creates a proof for each request that it has verified. With the proof and the request body, a
module can verify that the customer requested exactly this operation. The front end in between cannot create a proof,
use it for another body or use it after its expiry, and no other front end can use it.

A proof consists of a fixed-size header about the individual request, the *caller claims* as a MessagePack array, and an
HMAC-SHA-256 over both under the *proof key*. That key is derived from the authentication service's session key, which
modules get in encrypted form as the *voucher*. Repeated requests have the same caller claims, so both sides cache their
encoding, and the specification calls them *shared claims*.

If the client signed with a private key, the proof also contains that signature, which the module verifies too
(``spec/signed-requests.md``).
"""

from hmac import compare_digest
from struct import Struct
from typing import Annotated, Any, Final, TypeAlias

import msgspec

from keystead import errors
from keystead.core.encoding import Bytes32, OperatorIdField, StrictCodec
from keystead.core.ports import Buffer
from keystead.core.protocols.sigv4.client_signature import (
    CLIENT_SIGNATURE_CODEC,
    VerifiedSignature,
    verify_client_signature,
)
from keystead.identifiers import OperatorId, Region
from keystead.primitives.cache import cache_results, estimate_strings_bytes
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material

AUTHENTICATION_PROOF_VERSION: Final = 1
CLIENT_SIGNED_PROOF_VERSION: Final = 2
"""The format version of a proof that contains the client's own signature."""
PROOF_LIFETIME_MS: Final = 30_000
"""Time from issue to expiry. Proofs with a longer lifetime are rejected."""
MAX_CLOCK_SKEW_MS: Final = 5_000
"""How far the authentication service's clock may be ahead of the module's."""
_PROOF_HEADER_STRUCT: Final = Struct(">B16s32sQQ")
"""Version, proof id, digest of the body, time of issue, time of expiry."""
_HEADER_BYTES: Final = _PROOF_HEADER_STRUCT.size
_REQUEST_ID_SLICE: Final = slice(1, 17)
_SIGNATURE_LENGTH_BYTES: Final = 2
"""Size of the length prefix of the client's signature."""
_TAG_BYTES: Final = 32


VIA_SERVICE_CONDITION_KEY: Final = "kms:viaservice"
"""The condition key in ``CallerClaims.context`` that names the service acting on the customer's behalf."""
ORIGINAL_CALLER_CONTEXT_KEY: Final = "session-origin"
"""The entry of ``CallerClaims.context`` that identifies who started the role chain.

It is ``issuer|subject`` of a verified token, or the unique id of a user or role. Modules record it in the audit trail.
It is not a condition key.
"""
ACCESS_KEY_CONTEXT_KEY: Final = "access-key"
"""The entry of ``CallerClaims.context`` with the ID of the access key that signed. It is not a condition key."""
ORIGIN_ACCESS_KEY_CONTEXT_KEY: Final = "origin-access-key"
"""The same for the access key that started the role chain. No event shows it, as it may be another account's."""
ACCESS_KEY_CONTEXT_KEYS: Final = (ACCESS_KEY_CONTEXT_KEY, ORIGIN_ACCESS_KEY_CONTEXT_KEY)
CREDENTIAL_CONDITION_KEYS: Final = frozenset(
    (
        "aws:multifactorauthage",
        "aws:multifactorauthpresent",
        "aws:principaltag/",
        "aws:sourceidentity",
        "aws:tokenissuetime",
        "aws:userid",
        VIA_SERVICE_CONDITION_KEY,
    )
)
"""Condition keys that only the authentication service knows. ``aws:principaltag/`` stands for all tag keys."""
CONNECTION_CONDITION_KEYS: Final = frozenset(("aws:securetransport", "aws:sourceip", "aws:useragent"))
"""Condition keys for which the authentication service trusts the service that has the client's connection."""
_PROOF_CONDITION_KEYS: Final = CREDENTIAL_CONDITION_KEYS | CONNECTION_CONDITION_KEYS
MAX_PRINCIPALS_NAMED_IN_REQUEST: Final = 2_184
"""The number of account ids that fit into a policy of 32,768 bytes."""
MAX_PRINCIPAL_NAME_CHARACTERS: Final = 640
"""The length of the longest principal ARN, rounded up."""
PrincipalName: TypeAlias = Annotated[str, msgspec.Meta(max_length=MAX_PRINCIPAL_NAME_CHARACTERS)]


class IdentityPolicyClaims(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The unique id, role and JSON policies of a user or session. Root users have no such claims."""

    unique_id: str
    """The unique id of the user, or of the session's role."""
    role: str
    """The full ARN of the session's role; empty for a user."""
    policies: tuple[str, ...]
    boundary: str
    """The permissions boundary; empty if there is none."""
    session_policies: tuple[str, ...]


class CallerClaims(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Claims that many requests share: the caller, the operation, the front end, and the request context."""

    principal: str
    """The caller's ARN."""
    account: str
    """The caller's account."""
    region: str
    """The region that the request was signed for."""
    action: str
    """Name of the operation, as in the signed X-Amz-Target, without the service's prefix."""
    audience: OperatorIdField
    """The front end that may use the proof."""
    context: dict[str, str]
    """Values of policy condition keys by lower-case key, such as ``aws:sourceip``."""
    attached: IdentityPolicyClaims | None = None
    """None for a root user."""
    chain: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=1)] = ()
    """If a service acts for the customer, the digest of the customer's signed request to that service."""
    other_region: str = ""
    """In a multi-Region operation, set to the other region if this proof is meant for that region's modules; otherwise
    empty.
    """
    existing_principals: Annotated[
        dict[PrincipalName, PrincipalName], msgspec.Meta(max_length=MAX_PRINCIPALS_NAMED_IN_REQUEST)
    ] = {}
    """The principals in the request's policy or grant that the authentication service found to exist: their unique ids,
    by ARN.
    """
    account_policies: tuple[str, ...] = ()
    """The service control policies of the caller's account, as JSON. They also limit the root user."""
    default_key: str = ""
    """The caller's default key, only for operations that use one. It is omitted from the encoding if empty."""

    @property
    def is_request_on_callers_behalf(self) -> bool:
        """Whether a service, such as the storage service, makes the request on the caller's behalf."""
        return bool(self.chain)

    @property
    def authenticated_condition_values(self) -> dict[str, str]:
        """The values of the policy condition keys that come from the authentication service.

        A security module computes all other condition keys itself, and ignores their values in ``context``.
        """
        return {
            key: value for key, value in self.context.items() if _strip_principal_tag_name(key) in _PROOF_CONDITION_KEYS
        }

    @property
    def access_keys(self) -> list[str]:
        """The IDs of the access keys that signed the request and that started its role chain, as far as known."""
        return [self.context[name] for name in ACCESS_KEY_CONTEXT_KEYS if name in self.context]

    @property
    def target_region(self) -> Region:
        """The region whose security modules are meant to execute the request."""
        return Region(self.other_region or self.region)


def _strip_principal_tag_name(condition_key: str) -> str:
    """Remove the tag key from a condition key: ``aws:principaltag/team`` becomes ``aws:principaltag/``."""
    prefix, slash, _ = condition_key.partition("/")
    return prefix + slash


class Claims(CallerClaims, frozen=True, kw_only=True, gc=False):
    """All claims of a proof."""

    id: bytes
    """16 random bytes. The id of a new key is derived from them, so a replayed CreateKey cannot create a second key."""
    body: bytes
    """SHA-256 of the signed body."""
    issued: int
    """Milliseconds since the Unix epoch, like ``expires``."""
    expires: int
    signed: VerifiedSignature | None = None
    """The content of the client's own signature, if the proof has one and ``verify_proof`` has verified it."""


_encoder: Final = msgspec.msgpack.Encoder()


def _encode_claims_array(shared_claims: CallerClaims) -> bytes:
    """Encode the claims about a caller as a MessagePack array.

    The last field, the caller's default KMS key, is omitted if it is empty, because version 0.1 lacks that field.
    """
    array = _encoder.encode(shared_claims)
    return array if shared_claims.default_key else bytes((array[0] - 1,)) + array[1:-1]


_caller_claims_codec: Final[StrictCodec[CallerClaims]] = StrictCodec(
    CallerClaims, "standing claims of a proof", _encode_claims_array
)


def derive_authentication_mac_key(session_key: Buffer, out: bytearray | memoryview) -> None:
    """Derive the 32-byte MAC key for proofs from the authentication service's session key, into ``out``."""
    derive_key_material(session_key, DomainSeparationLabel.PROOF, b"", out)


def encode_caller_claims(shared_claims: CallerClaims) -> bytes:
    """Return the canonical encoding of the claims that many requests share, such as the caller and the operation."""
    return _caller_claims_codec.encode(shared_claims)


def get_proof_id(proof: bytes) -> bytes:
    """Return the random id in a request's proof of authentication."""
    return proof[_REQUEST_ID_SLICE]


def get_encoded_caller_claims(proof: bytes) -> bytes:
    """Return the raw bytes of the caller claims in an authentication proof, without decoding them.

    These claims identify the caller, the operation and the request context.
    """
    start = _HEADER_BYTES if proof[0] == AUTHENTICATION_PROOF_VERSION else _get_offset_after_client_signature(proof)
    return proof[start:-_TAG_BYTES]


def _get_offset_after_client_signature(proof: bytes) -> int:
    """Return the offset just past the client's signature in an authentication proof, which must contain a signature."""
    start = _HEADER_BYTES + _SIGNATURE_LENGTH_BYTES
    return start + int.from_bytes(proof[_HEADER_BYTES:start], "big")


def decode_caller_claims(encoded: Buffer) -> CallerClaims:
    """Decode the claims that many requests share, such as the caller and the operation; raises FormatError."""
    return _caller_claims_codec.decode(encoded)


class AuthenticationProofIssuer:
    """Creates proofs under one proof key."""

    def __init__(self, key: Buffer) -> None:
        """Copy the proof key; the caller may wipe it."""
        self._mac = Mac(key)

    def issue_proof(
        self, shared_claims: bytes, proof_id: bytes, body: bytes, issued: int, expires: int, signature: bytes = b""
    ) -> bytes:
        """Return a MAC-protected proof that the request with these encoded claims and this body digest is authentic.

        ``signature`` is the encoded ``ClientSignature``, if the client made one that modules can verify.
        """
        if signature:
            shared_claims = len(signature).to_bytes(_SIGNATURE_LENGTH_BYTES, "big") + signature + shared_claims
        version = CLIENT_SIGNED_PROOF_VERSION if signature else AUTHENTICATION_PROOF_VERSION
        signed_content = _PROOF_HEADER_STRUCT.pack(version, proof_id, body, issued, expires) + shared_claims
        return signed_content + self._mac.compute_tag(signed_content)


def verify_proof(mac: Mac, proof: bytes, audience: OperatorId, body: Buffer, now: int) -> Claims:
    """Verify the authentication service's proof that a client signed this request, and return the claims in it.

    ``mac`` holds the key that the proof must be authenticated with. ``audience`` is the id of the service that
    presented the proof, which must be the service that it was issued to. Raises ProofForged, ProofExpired,
    WrongAudience, WrongBody or WrongSignature. Raises FormatError if the proof is authentic but has an unsupported
    format.
    """
    try:
        # Stops a front end from forging or altering a proof. Nothing is parsed before this check.
        mac.verify(proof[-_TAG_BYTES:], memoryview(proof)[:-_TAG_BYTES])
    except errors.SignatureError:
        raise errors.ProofForged(
            "the proof of authentication was not made with the key of the accompanying session token"
        ) from None
    claims = read_unverified_claims(proof)
    # Limits how long a captured proof can be replayed.
    if (
        not (claims.issued - MAX_CLOCK_SKEW_MS <= now < claims.expires)
        or claims.expires - claims.issued > PROOF_LIFETIME_MS
    ):
        raise errors.ProofExpired(
            "the proof of authentication has expired, is not valid yet, or has too long a lifetime"
        )
    # Stops one front end from using a proof that was issued to another.
    if claims.audience != audience:
        raise errors.WrongAudience("the proof of authentication was issued to a different service")
    # Stops a front end from attaching the proof to another request body.
    if not compare_digest(claims.body, sha256(body)):
        raise errors.WrongBody("the proof of authentication is for a different request body")
    return claims if proof[0] == AUTHENTICATION_PROOF_VERSION else _verify_client_signature(proof, claims, now)


def _verify_client_signature(proof: bytes, claims: Claims, now: int) -> Claims:
    """Verify that the client signed exactly this request; return a copy of ``claims`` that includes the signature.

    Checking the body is not enough. A DescribeKey body is also valid for ShredKey, so a compromised authentication
    service could claim a different action than the client signed.
    """
    encoded_signature = proof[_HEADER_BYTES + _SIGNATURE_LENGTH_BYTES : _get_offset_after_client_signature(proof)]
    signed = verify_client_signature(CLIENT_SIGNATURE_CODEC.decode(encoded_signature), claims.body, now)
    if (signed.action, signed.region, claims.chain) != (claims.action, claims.region, ()):
        raise errors.WrongSignature("the client's signature and the proof of authentication are for different requests")
    return msgspec.structs.replace(claims, signed=signed)


def read_unverified_claims(proof: bytes) -> Claims:
    """Return the claims in a proof of authentication without verifying it; raises FormatError.

    This is for services that only relay the proof.
    """
    if len(proof) < _HEADER_BYTES + _TAG_BYTES or proof[0] not in (
        AUTHENTICATION_PROOF_VERSION,
        CLIENT_SIGNED_PROOF_VERSION,
    ):
        raise errors.FormatError("the proof of authentication is malformed or has an unsupported version")
    _, proof_id, body, issued, expires = _PROOF_HEADER_STRUCT.unpack_from(proof)
    fields = _decode_claim_fields(get_encoded_caller_claims(proof))
    return Claims(*fields, id=proof_id, body=body, issued=issued, expires=expires)


def estimate_policy_texts_bytes(attached: IdentityPolicyClaims | None, account_policies: tuple[str, ...]) -> int:
    """Estimate the memory of these two claims, for a cache entry that keeps them alive."""
    texts = account_policies
    if attached is not None:
        texts += (attached.unique_id, attached.role, attached.boundary, *attached.policies, *attached.session_policies)
    return estimate_strings_bytes(texts)


def _estimate_claims_bytes(fields: tuple[Any, ...], encoded: bytes) -> int:
    claims = CallerClaims(*fields)
    texts = [claims.principal, claims.default_key]
    for mapping in (claims.context, claims.existing_principals):
        texts += (*mapping, *mapping.values())
    policy_bytes = estimate_policy_texts_bytes(claims.attached, claims.account_policies)
    return 600 + len(encoded) + estimate_strings_bytes(texts) + policy_bytes


@cache_results("claims", _estimate_claims_bytes)
def _decode_claim_fields(shared_claims: bytes) -> tuple[Any, ...]:
    return msgspec.structs.astuple(_caller_claims_codec.decode(shared_claims))
