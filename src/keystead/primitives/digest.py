"""SHA-256 (FIPS 180-4), HMAC (FIPS 198-1), and constant-time comparison."""

import base64
import hashlib
import hmac

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.hmac import HMAC

from keystead.errors import SignatureError
from keystead.primitives.customer_algorithms import get_hash_algorithm
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Buffer


def sha256(first: Buffer = b"", *others: Buffer) -> bytes:
    """Return the SHA-256 of the concatenated parts."""
    digest = hashlib.sha256(first)
    for part in others:
        digest.update(part)
    return digest.digest()


def hash_with_label(label: DomainSeparationLabel, *parts: Buffer) -> bytes:
    """Return the SHA-256 of a label and a list of parts.

    Each part has a 32-bit length prefix, so lists are unambiguous.
    """
    digest = hashlib.sha256(label.value + b"\x00")
    for part in parts:
        digest.update(len(part).to_bytes(4, "big"))
        digest.update(part)
    return digest.digest()


def format_fingerprint(digest: bytes) -> str:
    """Format a digest for comparison by people, like ``ssh-keygen -l`` does."""
    return f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}"


def require_equal(expected: Buffer, other: Buffer) -> None:
    """Raise SignatureError unless both are equal. Compares in constant time."""
    if not hmac.compare_digest(expected, other):
        raise SignatureError("the digests differ")


class Mac:
    """HMAC-SHA-256 under one key. It stores the initialized HMAC state, not the key."""

    __slots__ = ("_keyed",)

    def __init__(self, key: Buffer) -> None:
        """Initialize the HMAC. The keys that Keystead generates have at least 32 bytes."""
        self._keyed = HMAC(key, SHA256())

    def __repr__(self) -> str:
        return "<Mac>"

    def compute_tag(self, *parts: Buffer) -> bytes:
        """Return the 32-byte tag of the concatenated parts."""
        keyed = self._keyed.copy()
        for part in parts:
            keyed.update(part)
        return keyed.finalize()

    def verify(self, tag: bytes, *parts: Buffer) -> None:
        """Raise SignatureError unless this is the tag of the concatenated parts. Compares in constant time."""
        keyed = self._keyed.copy()
        for part in parts:
            keyed.update(part)
        try:
            keyed.verify(tag)
        except InvalidSignature:
            raise SignatureError("the MAC does not verify") from None


def compute_hmac(key: Buffer, algorithm: str, message: Buffer) -> bytes:
    """Return the MAC of a customer's message with an AWS KMS algorithm, such as HMAC_SHA_384."""
    keyed = HMAC(key, get_hash_algorithm(algorithm))
    keyed.update(message)
    return keyed.finalize()
