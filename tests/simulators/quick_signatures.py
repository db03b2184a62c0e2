"""A cache of valid signatures for all tests, and fast signatures for simulations that make thousands of them.

Modules sign with Ed25519 and ML-DSA-65, and both signatures must verify. In a fast signature Ed25519 is real, so nobody
can forge anything; a digest of public key and message replaces ML-DSA-65, and still shows who signed what.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache, partial
from hashlib import sha256, shake_256
from types import SimpleNamespace
from typing import Any, Self

import pytest

from keystead.primitives import openssh, signatures

_PUBLIC_KEY_BYTES = 1952
MLDSA65_SIGNATURE_BYTES = 3309
_VERIFICATION_CACHE_SIZE = 10_000


@contextmanager
def use_quick_signatures() -> Iterator[None]:
    """Replace ML-DSA-65 for the duration of the block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(signatures, "MLDSA65PrivateKey", DigestKey)
        patch.setattr(signatures, "MLDSA65PublicKey", DigestKey)
        yield


@contextmanager
def verify_signatures_once() -> Iterator[None]:
    """Remember the signatures that the real algorithms accept, because every simulated module verifies the same."""
    with pytest.MonkeyPatch.context() as patch:
        for module in (signatures, openssh):
            patch.setattr(module, "Ed25519PublicKey", _cache_verifications(module.Ed25519PublicKey))
        patch.setattr(signatures, "MLDSA65PublicKey", _cache_verifications(signatures.MLDSA65PublicKey))
        yield


@pytest.fixture(autouse=True, scope="module")
def with_quick_signatures() -> Iterator[None]:
    """Use fast signatures in all tests at or below a ``conftest.py`` that imports this."""
    with use_quick_signatures():
        yield


@dataclass(frozen=True, slots=True)
class DigestKey:
    """Replaces both the private and the public key of ML-DSA-65."""

    public: bytes

    @classmethod
    def from_seed_bytes(cls, seed: bytes) -> Self:
        """Return the key for this seed."""
        return cls(shake_256(seed).digest(_PUBLIC_KEY_BYTES))

    @classmethod
    def from_public_bytes(cls, public: bytes) -> Self:
        """Return the key with this public value."""
        return cls(public)

    def public_key(self) -> Self:
        """Return the key itself."""
        return self

    def public_bytes_raw(self) -> bytes:
        """Return the public value."""
        return self.public

    def sign(self, message: bytes) -> bytes:
        """Return a digest of key and message."""
        return sha256(self.public + message).digest().ljust(MLDSA65_SIGNATURE_BYTES, b"\xa5")

    def verify(self, signature: bytes, message: bytes) -> None:
        """Raise ValueError unless the signature is the digest of this key and message."""
        if signature != self.sign(message):
            raise ValueError("the signature does not match the key and message")


def _cache_verifications(kind: Any) -> Any:
    @lru_cache(_VERIFICATION_CACHE_SIZE)
    def verify(public: bytes, signature: bytes, message: bytes) -> None:
        kind.from_public_bytes(public).verify(signature, message)

    return SimpleNamespace(from_public_bytes=lambda public: SimpleNamespace(verify=partial(verify, public)))
