"""Proofs that an authentic request was received (``spec/proof.md``).

The authentication service creates one for each request that it verified. From the proof and the body, a module verifies
by itself that the customer requested exactly this. The front end in between can neither create a proof, nor use one for
another body or after its expiry, nor can another front end use it.

A proof has a fixed-size head about this one request, then the *standing* claims, a MessagePack array, and an
HMAC-SHA-256 over both under the voucher's proof key. Repeated requests have the same standing claims, so both sides
cache their encoding.

If the client signed with a private key, the proof has its signature, and a module verifies that too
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
"""Version of a proof with the client's own signature."""
LIFETIME: Final = 30_000
"""Milliseconds from issue to expiry. Proofs with a longer life are refused."""
SKEW: Final = 5_000
"""Milliseconds by which the authentication service's clock may be ahead of the module's."""
_HEAD: Final = Struct(">B16s32sQQ")
"""Version, id, digest of the body, issue, expiry."""
_HEAD_SIZE: Final = _HEAD.size
_ID: Final = slice(1, 17)
_LENGTH: Final = 2
"""Bytes of the length of the client's signature."""
_TAG_SIZE: Final = 32
_CACHED: Final = 1024
"""Limit for decoded standing claims in the cache."""
_MAX_CACHED_SIZE: Final = 2048
"""Size in bytes from which standing claims are not cached, to bound the memory."""


VIA_SERVICE: Final = "kms:viaservice"
"""The condition key, and entry of ``StandingClaims.context``, that names the service which acts for the customer."""
SESSION_ORIGIN: Final = "session-origin"
"""The entry of ``StandingClaims.context`` that says who logged in first: ``issuer|subject`` of a verified token, or
the unique id of a user or role. Modules record it in the audit trail. It is not a condition key."""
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
"""Condition keys that only the authentication service knows. ``aws:principaltag/`` stands for one for each tag."""
FROM_CONNECTION: Final = frozenset(("aws:securetransport", "aws:sourceip", "aws:useragent"))
"""Condition keys that the authentication service takes on trust from whoever has the connection to the client."""
_STATED: Final = FROM_CREDENTIALS | FROM_CONNECTION
MOST_NAMED: Final = 2_184
"""Limit for the principals in a request: so many account ids fit into a policy of 32,768 bytes."""
LONGEST_NAME: Final = 640
"""Characters of the longest ARN of a principal, rounded up."""
Name: TypeAlias = Annotated[str, msgspec.Meta(max_length=LONGEST_NAME)]


class AttachedClaims(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What users and sessions have, unlike root users: unique ids, roles, and policies as JSON."""

    unique_id: str
    """Of the user, or of the role behind the session."""
    role: str
    """ARN, with its path, of the role behind the session; empty for a user."""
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
    """The other region that the request concerns, if the proof is for its modules; empty for those of ``region``."""
    existing: Annotated[dict[Name, Name], msgspec.Meta(max_length=MOST_NAMED)] = {}
    """Existing principals among those that the front end named: unique ids by ARN."""
    account_policies: tuple[str, ...] = ()
    """Policies of the caller's account, as JSON. They limit all its principals, the root user too."""
    default_key: str = ""
    """The caller's default key. Only proofs for operations that use it have it, and leave it out if it is empty."""

    @property
    def is_forwarded(self) -> bool:
        """Whether a service acts for the customer."""
        return bool(self.chain)

    @property
    def stated_conditions(self) -> dict[str, str]:
        """The condition keys in ``context`` that a module takes from a proof. It knows all others itself."""
        return {key: value for key, value in self.context.items() if _name(key) in _STATED}

    @property
    def proven_to(self) -> Region:
        """The region for whose modules the proof is."""
        return Region(self.elsewhere or self.region)


def _name(condition_key: str) -> str:
    """Return the condition key as ``FROM_CREDENTIALS`` lists it."""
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
    """What the client's own signature says, if the proof has one and ``verify`` has verified it."""


_encoder: Final = msgspec.msgpack.Encoder()


def _write(standing: StandingClaims) -> bytes:
    """Encode as an array. Version 0.1 knows no default key, so an empty one is left out."""
    written = _encoder.encode(standing)
    return written if standing.default_key else bytes((written[0] - 1,)) + written[1:-1]


_standing: Final[StrictCodec[StandingClaims]] = StrictCodec(StandingClaims, "standing claims of a proof", _write)


def proof_key(session_key: Buffer, out: bytearray | memoryview) -> None:
    """Derive a voucher's 32-byte proof key from its session key, into ``out``."""
    derive(session_key, Label.PROOF, b"", out)


def encoded(standing: StandingClaims) -> bytes:
    """Encode standing claims."""
    return _standing.encode(standing)


def id_of(proof: bytes) -> bytes:
    """Return the id of a proof."""
    return proof[_ID]


def standing_part(proof: bytes) -> bytes:
    """Return the encoded standing claims of a proof."""
    start = _HEAD_SIZE if proof[0] == VERSION else _end_of_signature(proof)
    return proof[start:-_TAG_SIZE]


def _end_of_signature(proof: bytes) -> int:
    """Return where the client's signature ends in a proof that has one."""
    start = _HEAD_SIZE + _LENGTH
    return start + int.from_bytes(proof[_HEAD_SIZE:start], "big")


def standing_of(encoded: Buffer) -> StandingClaims:
    """Decode standing claims; raises FormatError."""
    return _standing.decode(encoded)


class Prover:
    """Creates proofs under one proof key."""

    def __init__(self, key: Buffer) -> None:
        """Copy the proof key; the caller may wipe it."""
        self._mac = Mac(key)

    def prove(
        self, standing: bytes, proof_id: bytes, body: bytes, issued: int, expires: int, signature: bytes = b""
    ) -> bytes:
        """Return the proof for a request with these encoded standing claims and this body digest.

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
        mac.verify(proof[-_TAG_SIZE:], memoryview(proof)[:-_TAG_SIZE])
    except errors.SignatureError:
        raise errors.ProofForged("the proof was not made with this voucher's key") from None
    claims = read_claims(proof)
    if not (claims.issued - SKEW <= now < claims.expires) or claims.expires - claims.issued > LIFETIME:
        raise errors.ProofExpired("the proof is past its expiry, from the future, or meant to live too long")
    if claims.audience != audience:
        raise errors.WrongAudience("the proof was given to another operator")
    if not compare_digest(claims.body, sha256(body)):
        raise errors.WrongBody("the proof is about another body")
    return claims if proof[0] == VERSION else _with_signature(proof, claims, now)


def _with_signature(proof: bytes, claims: Claims, now: int) -> Claims:
    """Return the claims with what the client signed, which must be this very request.

    The service that made the proof may lie: the body of DescribeKey would do for ShredKey, too.
    """
    written = proof[_HEAD_SIZE + _LENGTH : _end_of_signature(proof)]
    signed = verified(CODEC.decode(written), claims.body, now)
    if (signed.action, signed.region, claims.chain) != (claims.action, claims.region, ()):
        raise errors.WrongSignature("the client signed another request than the proof is about")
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
    """Return the fields of standing claims."""
    return msgspec.structs.astuple(_standing.decode(standing))


_decoded_once: Final = lru_cache(_CACHED)(_decoded)
