"""Public keys of AWS Signature Version 4A: ECDSA on P-256 with SHA-256 (FIPS 186-5).

Only one encoding is accepted, SubjectPublicKeyInfo with an uncompressed point, so that each key has one digest.
"""

from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from keystead.errors import FormatError, SignatureError

PUBLIC_KEY_BYTES: Final = 91
_SPKI_PREFIX: Final = bytes.fromhex("3059301306072a8648ce3d020106082a8648ce3d030107034200")
_UNCOMPRESSED_POINT_TAG: Final = b"\x04"
_MAX_CACHED_KEYS: Final = 256
_ecdsa: Final = ec.ECDSA(SHA256())


def require_public_key(public: bytes) -> None:
    """Raise FormatError unless ``public`` is a canonically encoded P-256 public key."""
    _load_public_key(public)


def verify(public: bytes, message: bytes, signature: bytes) -> None:
    """Verify an ECDSA signature. Raises SignatureError if it is invalid, and FormatError if the key is malformed."""
    try:
        _load_public_key(public).verify(signature, message, _ecdsa)
    except InvalidSignature:
        raise SignatureError("the client's signature does not verify") from None


@lru_cache(_MAX_CACHED_KEYS)
def _load_public_key(public: bytes) -> ec.EllipticCurvePublicKey:
    if len(public) != PUBLIC_KEY_BYTES or not public.startswith(_SPKI_PREFIX + _UNCOMPRESSED_POINT_TAG):
        raise FormatError("not a Signature Version 4A public key")
    try:
        return ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), public[len(_SPKI_PREFIX) :])
    except ValueError:
        raise FormatError("the public key is not a point on the P-256 curve") from None
