"""Public keys of AWS Signature Version 4A: ECDSA on P-256 with SHA-256 (FIPS 186-5).

Only one encoding is accepted, SubjectPublicKeyInfo with an uncompressed point, so that each key has one digest.
"""

from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from keystead.errors import FormatError, SignatureError

SIZE: Final = 91
_BEFORE_POINT: Final = bytes.fromhex("3059301306072a8648ce3d020106082a8648ce3d030107034200")
_UNCOMPRESSED: Final = b"\x04"
_CACHED: Final = 256
_ecdsa: Final = ec.ECDSA(SHA256())


def require_public_key(public: bytes) -> None:
    """Raise FormatError unless this is a canonically encoded public key on the curve."""
    _loaded(public)


def verify(public: bytes, message: bytes, signature: bytes) -> None:
    """Raise SignatureError unless the signature over the message verifies, FormatError for a malformed key."""
    try:
        _loaded(public).verify(signature, message, _ecdsa)
    except InvalidSignature:
        raise SignatureError("the client's signature does not verify") from None


@lru_cache(_CACHED)
def _loaded(public: bytes) -> ec.EllipticCurvePublicKey:
    if len(public) != SIZE or not public.startswith(_BEFORE_POINT + _UNCOMPRESSED):
        raise FormatError("not a public key of Signature Version 4A")
    try:
        return ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), public[len(_BEFORE_POINT) :])
    except ValueError:
        raise FormatError("not a point on the curve") from None
