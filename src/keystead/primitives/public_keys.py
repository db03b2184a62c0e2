"""Operations with customers' public keys (SubjectPublicKeyInfo, RFC 5280): verify, encrypt, encapsulate.

The algorithm of an untrusted key is checked before the library parses the key. This stops a denial of service: the
library takes minutes to load some types, such as X9.42 Diffie-Hellman keys, in which it searches for primes.
"""

import re
from typing import Any, Final

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_der_public_key

from keystead.errors import FormatError, SealError, SignatureError
from keystead.primitives.customer_algorithms import oaep, signing
from keystead.primitives.secret import Buffer, move_to_buffer, wipe

_LENGTH: Final = rb"(?:[\x00-\x7f]|\x81.|\x82..)"
PUBLIC: Final = re.compile(rb"\x30%b\x30%b" % (_LENGTH, _LENGTH), re.DOTALL)
"""Matches the DER that precedes the algorithm in SubjectPublicKeyInfo (RFC 5280, section 4.1.2.7)."""
PRIVATE: Final = re.compile(rb"\x30%b\x02\x01.\x30%b" % (_LENGTH, _LENGTH), re.DOTALL)
"""Matches the DER that precedes the algorithm in PKCS #8 PrivateKeyInfo (RFC 5958, section 2)."""

EC_PUBLIC_KEY: Final = bytes.fromhex("06072a8648ce3d0201")
"""Like the other object identifiers here, this one is DER-encoded."""
PKCS1: Final = bytes.fromhex("06092a864886f70d0101")
"""Common prefix of the identifiers of RSA algorithms (RFC 8017, appendix C)."""
ED25519: Final = bytes.fromhex("06032b6570")


def has_algorithm(encoded: Buffer, form: re.Pattern[bytes], algorithm: bytes) -> bool:
    """Whether untrusted DER starts with this prefix, followed by this algorithm identifier."""
    begun = form.match(encoded)
    return begun is not None and bytes(encoded[begun.end() : begun.end() + len(algorithm)]) == algorithm


def verify(public: bytes, algorithm: str, message_type: str, message: Buffer, signature: bytes) -> None:
    """Raise SignatureError unless the signature over this message verifies.

    ``message_type`` is RAW, DIGEST or EXTERNAL_MU, and must suit the algorithm.
    """
    key = _loaded(public)
    check = key.verify_mu if message_type == "EXTERNAL_MU" else key.verify
    try:
        check(signature, message, *signing(algorithm, digested=message_type == "DIGEST"))
    except (InvalidSignature, ValueError):
        raise SignatureError("the signature does not verify") from None


def encrypt(public: bytes, algorithm: str, plaintext: Buffer) -> bytes:
    """Return the plaintext encrypted to an RSA key; raises SealError if it is too long."""
    held = bytes(memoryview(plaintext))  # the library accepts only bytes; erased below
    try:
        sealed: bytes = _loaded(public).encrypt(held, oaep(algorithm))
    except ValueError:
        raise SealError("too long for this key and algorithm") from None
    finally:
        wipe(move_to_buffer(held))
    return sealed


def encapsulate(public: bytes) -> tuple[bytearray, bytes]:
    """Return a new shared secret, in a buffer that the caller wipes, and its encapsulation to an ML-KEM key."""
    shared, encapsulated = _loaded(public).encapsulate()
    return move_to_buffer(shared), encapsulated


def load_untrusted(public: bytes, algorithm: bytes) -> object:
    """Return an untrusted public key as the library's object; raises FormatError if it is not of this algorithm."""
    if not has_algorithm(public, PUBLIC, algorithm):
        raise FormatError("not SubjectPublicKeyInfo of the right algorithm")
    try:
        return _loaded(public)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise FormatError("not a public key") from None


def _loaded(public: bytes) -> Any:  # noqa: ANN401, the library's class depends on the algorithm
    return load_der_public_key(public)
