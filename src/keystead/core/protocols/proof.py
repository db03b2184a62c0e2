"""Proofs, by which a security module knows that a request is authentic (``spec/proof.md``).

The authentication service creates a proof for each request that it has verified. With the proof and the request body, a
module can verify that the customer requested exactly this operation. The front end in between cannot create a proof,
use it for another body or use it after its expiry, and no other front end can use it.

A proof consists of a fixed-size header about the individual request, the *shared claims* as a MessagePack array, and an
HMAC-SHA-256 over both under the voucher's proof key. Repeated requests have the same shared claims, so both sides cache
their encoding.

If the client signed with a private key, the proof also contains that signature, which the module verifies too
(``spec/signed-requests.md``).
"""

from functools import lru_cache
from hmac import compare_digest
from struct import Struct
from typing import Annotated, Any, Final, TypeAlias

import msgspec

from keystead import errors
from keystead.core.encoding import Bytes32, OperatorIdField, StrictCodec
from keystead.core.ports import Buffer
from keystead.core.protocols.sigv4.client_signature import CODEC, VerifiedSignature, verified
from keystead.identifiers import OperatorId, Region
from keystead.primitives.digest import Mac, sha256
from keystead.primitives.labels import Label
from keystead.primitives.sealing import derive

VERSION: Final = 1
WITH_SIGNATURE: Final = 2
"""The format version of a proof that contains the client's own signature."""
LIFETIME: Final = 30_000
"""Time from issue to expiry. Proofs with a longer lifetime are rejected."""
SKEW: Final = 5_000
"""How far the authentication service's clock may be ahead of the module's."""
_HEAD: Final = Struct(">B16s32sQQ")
"""Version, proof id, digest of the body, time of issue, time of expiry."""
_HEAD_SIZE: Final = _HEAD.size
_ID: Final = slice(1, 17)
_LENGTH: Final = 2
"""Size of the length prefix of the client's signature."""
_TAG_SIZE: Final = 32
_CACHED: Final = 1024
_MAX_CACHED_SIZE: Final = 2048
"""Shared claims of this size or more are not cached, which bounds the memory use."""


VIA_SERVICE: Final = "kms:viaservice"
"""The condition key in ``SharedClaims.context`` that names the service acting on the customer's behalf."""
SESSION_ORIGIN: Final = "session-origin"
"""The entry of ``SharedClaims.context`` that identifies who started the role chain.

It is ``issuer|subject`` of a verified token, or the unique id of a user or role. Modules record it in the audit trail.
It is not a condition key.
"""
FROM_CREDENTIALS: Final = frozenset(
    (
        "aws:multifactorauthage",
        "aws:multifactorauthpresent",
        "aws:principaltag/",
        "aws:sourceidentity",
        "aws:tokenissuetime",
        "aws:userid",
        VIA_SERVICE,
    )
)
"""Condition keys that only the authentication service knows. ``aws:principaltag/`` stands for all tag keys."""
FROM_CONNECTION: Final = frozenset(("aws:securetransport", "aws:sourceip", "aws:useragent"))
"""Condition keys for which the authentication service trusts the service that has the client's connection."""
_STATED: Final = FROM_CREDENTIALS | FROM_CONNECTION
MOST_NAMED: Final = 2_184
"""The number of account ids that fit into a policy of 32,768 bytes."""
LONGEST_NAME: Final = 640
"""The length of the longest principal ARN, rounded up."""
Name: TypeAlias = Annotated[str, msgspec.Meta(max_length=LONGEST_NAME)]


class AttachedClaims(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The unique id, role and JSON policies of a user or session. Root users have no such claims."""

    unique_id: str
    """The unique id of the user, or of the session's role."""
    role: str
    """The full ARN of the session's role; empty for a user."""
    policies: tuple[str, ...]
    boundary: str
    """The permissions boundary; empty if there is none."""
    session_policies: tuple[str, ...]


class StandingClaims(msgspec.Struct, frozen=True, array_like=True, gc=False):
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
    attached: AttachedClaims | None = None
    """None for a root user."""
    chain: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=1)] = ()
    """If a service acts for the customer, the digest of the customer's signed request to that service."""
    elsewhere: str = ""
    """The other region of a multi-Region request, if the proof is for that region's modules; otherwise empty."""
    existing: Annotated[dict[Name, Name], msgspec.Meta(max_length=MOST_NAMED)] = {}
    """Unique ids by ARN, for those principals named by the front end that exist."""
    account_policies: tuple[str, ...] = ()
    """The service control policies of the caller's account, as JSON. They also limit the root user."""
    default_key: str = ""
    """The caller's default key, only for operations that use one. It is omitted from the encoding if empty."""

    @property
    def is_forwarded(self) -> bool:
        """Whether a service acts for the customer."""
        return bool(self.chain)

    @property
    def stated_conditions(self) -> dict[str, str]:
        """The condition keys in ``context`` that a module accepts from a proof. It computes all others itself."""
        return {key: value for key, value in self.context.items() if _name(key) in _STATED}

    @property
    def proven_to(self) -> Region:
        """The region whose modules can verify the proof."""
        return Region(self.elsewhere or self.region)


def _name(condition_key: str) -> str:
    """Return the condition key without the part after its slash, as ``CREDENTIAL_CONDITION_KEYS`` lists it."""
    prefix, slash, _ = condition_key.partition("/")
    return prefix + slash


class Claims(StandingClaims, frozen=True, kw_only=True, gc=False):
    """All claims of a proof."""

    id: bytes
    """16 random bytes. The id of a new key is derived from them, so that a replayed CreateKey collides."""
    body: bytes
    """SHA-256 of the signed body."""
    issued: int
    """Milliseconds since the Unix epoch, like ``expires``."""
    expires: int
    signed: VerifiedSignature | None = None
    """The content of the client's own signature, if the proof has one and ``verify_proof`` has verified it."""


_encoder: Final = msgspec.msgpack.Encoder()


def _write(standing: StandingClaims) -> bytes:
    """Encode shared claims as an array. An empty default key is omitted, because version 0.1 lacks that field."""
    written = _encoder.encode(standing)
    return written if standing.default_key else bytes((written[0] - 1,)) + written[1:-1]


_standing: Final[StrictCodec[StandingClaims]] = StrictCodec(StandingClaims, "the shared claims of a proof", _write)


def proof_key(session_key: Buffer, out: bytearray | memoryview) -> None:
    """Derive a voucher's 32-byte proof key from its session key, into ``out``."""
    derive(session_key, Label.PROOF, b"", out)


def encoded(standing: StandingClaims) -> bytes:
    """Return the canonical encoding of shared claims."""
    return _standing.encode(standing)


def id_of(proof: bytes) -> bytes:
    """Return the id of a proof."""
    return proof[_ID]


def standing_part(proof: bytes) -> bytes:
    """Return the part of a proof that contains the shared claims."""
    start = _HEAD_SIZE if proof[0] == VERSION else _end_of_signature(proof)
    return proof[start:-_TAG_SIZE]


def _end_of_signature(proof: bytes) -> int:
    """Return the offset at which the client's signature ends, in a proof that has one."""
    start = _HEAD_SIZE + _LENGTH
    return start + int.from_bytes(proof[_HEAD_SIZE:start], "big")


def standing_of(encoded: Buffer) -> StandingClaims:
    """Decode shared claims; raises FormatError."""
    return _standing.decode(encoded)


class Prover:
    """Creates proofs under one proof key."""

    def __init__(self, key: Buffer) -> None:
        """Copy the proof key; the caller may wipe it."""
        self._mac = Mac(key)

    def prove(
        self, standing: bytes, proof_id: bytes, body: bytes, issued: int, expires: int, signature: bytes = b""
    ) -> bytes:
        """Return the proof for a request with these encoded shared claims and this body digest.

        ``signature`` is the encoded ``ClientSignature``, if the client made one that modules can verify.
        """
        if signature:
            standing = len(signature).to_bytes(_LENGTH, "big") + signature + standing
        version = WITH_SIGNATURE if signature else VERSION
        signed_content = _HEAD.pack(version, proof_id, body, issued, expires) + standing
        return signed_content + self._mac.tag(signed_content)


def verify(mac: Mac, proof: bytes, audience: OperatorId, body: Buffer, now: int) -> Claims:
    """Verify a proof under the voucher's key, and return its claims.

    ``audience`` is the operator in whose session the proof arrived. Raises ProofForged, ProofExpired, WrongAudience,
    WrongBody, WrongSignature, or FormatError if an authentic proof has another format.
    """
    try:
        # Stops a front end from forging or altering a proof. Nothing is parsed before this check.
        mac.verify(proof[-_TAG_SIZE:], memoryview(proof)[:-_TAG_SIZE])
    except errors.SignatureError:
        raise errors.ProofForged("the proof was not made with this voucher's key") from None
    claims = read_claims(proof)
    # Limits how long a captured proof can be replayed.
    if not (claims.issued - SKEW <= now < claims.expires) or claims.expires - claims.issued > LIFETIME:
        raise errors.ProofExpired("the proof has expired, is not valid yet, or has too long a lifetime")
    # Stops one front end from using a proof that was issued to another.
    if claims.audience != audience:
        raise errors.WrongAudience("the proof was issued to another operator")
    # Stops a front end from attaching the proof to another request body.
    if not compare_digest(claims.body, sha256(body)):
        raise errors.WrongBody("the proof is for a different request body")
    return claims if proof[0] == VERSION else _with_signature(proof, claims, now)


def _with_signature(proof: bytes, claims: Claims, now: int) -> Claims:
    """Verify that the client signed exactly this request, and return the claims with the signature's content.

    A compromised authentication service could lie about the action: a DescribeKey body is also valid for ShredKey.
    """
    written = proof[_HEAD_SIZE + _LENGTH : _end_of_signature(proof)]
    signed = verified(CODEC.decode(written), claims.body, now)
    if (signed.action, signed.region, claims.chain) != (claims.action, claims.region, ()):
        raise errors.WrongSignature("the client's signature is for a different request than the proof")
    return msgspec.structs.replace(claims, signed=signed)


def read_claims(proof: bytes) -> Claims:
    """Return the claims of a proof without verifying it, for processes that relay it; raises FormatError."""
    if len(proof) < _HEAD_SIZE + _TAG_SIZE or proof[0] not in (VERSION, WITH_SIGNATURE):
        raise errors.FormatError("not a proof of this version")
    _, proof_id, body, issued, expires = _HEAD.unpack_from(proof)
    standing = standing_part(proof)
    fields = _decoded_once(standing) if len(standing) < _MAX_CACHED_SIZE else _decoded(standing)
    return Claims(*fields, id=proof_id, body=body, issued=issued, expires=expires)


def _decoded(standing: bytes) -> tuple[Any, ...]:
    return msgspec.structs.astuple(_standing.decode(standing))


_decoded_once: Final = lru_cache(_CACHED)(_decoded)
