"""Signatures of security modules: Ed25519 (RFC 8032) and ML-DSA-65 (FIPS 204) together.

Documents carry both signatures and both must verify, so they stay authentic if one algorithm is broken later.
Handshakes use only Ed25519, because a later break cannot change a finished handshake. The signed bytes are ``label ||
0x00 || message``; the label stops a signature from being reused for another purpose.
"""

from typing import Final

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA65PrivateKey, MLDSA65PublicKey

from keystead.errors import FormatError, SignatureError
from keystead.primitives.digest import Mac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import derive_key_material
from keystead.primitives.secret import RandomSource, Secret

PRIVATE_KEY_BYTES: Final = 64
"""Size of a private key: the Ed25519 seed, then the ML-DSA-65 seed."""
ED25519_SIGNATURE_BYTES: Final = 64
_ED25519_SEED_BYTES: Final = 32
_MAC_KEY_BYTES: Final = 32


class IdentityPublicKey(msgspec.Struct, frozen=True):
    """A module's public signing keys."""

    ed25519: bytes
    """32 bytes."""
    mldsa65: bytes
    """1,952 bytes."""


class IdentityKey:
    """A module's private signing keys. Holds their secret until it is wiped."""

    __slots__ = ("_ed25519", "_mldsa65", "_secret", "public_key")

    public_key: IdentityPublicKey

    def __init__(self, secret: Secret) -> None:
        """Use ``generate`` or ``from_secret``."""
        self._ed25519 = Ed25519PrivateKey.from_private_bytes(secret.view[:_ED25519_SEED_BYTES])
        self._mldsa65 = MLDSA65PrivateKey.from_seed_bytes(secret.view[_ED25519_SEED_BYTES:])
        self._secret = secret
        self.public_key = IdentityPublicKey(
            self._ed25519.public_key().public_bytes_raw(), self._mldsa65.public_key().public_bytes_raw()
        )

    def __repr__(self) -> str:
        return "<IdentityKey>"

    @classmethod
    def generate(cls, randomness: RandomSource) -> IdentityKey:
        """Generate a key and run a pairwise consistency test; raises SignatureError if the test fails."""
        key = cls(Secret.random(PRIVATE_KEY_BYTES, randomness))
        verify(key.public_key, DomainSeparationLabel.SELF_TEST, b"", key.sign(DomainSeparationLabel.SELF_TEST, b""))
        return key

    @classmethod
    def from_secret(cls, secret: Secret) -> IdentityKey:
        """Build a key from its private bytes, taking ownership of them; raises FormatError for a wrong size."""
        if len(secret) != PRIVATE_KEY_BYTES:
            raise FormatError("the module's private signing key has the wrong size")
        return cls(secret)

    def get_secret(self) -> Secret:
        """Return the secret itself, not a copy. Wiping it destroys the key."""
        return self._secret

    def sign(self, label: DomainSeparationLabel, message: bytes) -> bytes:
        """Return the Ed25519 signature (64 bytes), then the ML-DSA-65 signature (3,309 bytes)."""
        signed = _prepend_label_to_message(label, message)
        return self._ed25519.sign(signed) + self._mldsa65.sign(signed)

    def sign_ed25519(self, label: DomainSeparationLabel, message: bytes) -> bytes:
        """Return the Ed25519 signature alone (64 bytes)."""
        return self._ed25519.sign(_prepend_label_to_message(label, message))

    def derive_mac(self, label: DomainSeparationLabel) -> Mac:
        """Derive a MAC that only this key's holder can verify. It is about 100 times faster than a signature."""
        with Secret.zeros(_MAC_KEY_BYTES) as key:
            derive_key_material(self._secret.view, label, b"", key.view)
            return Mac(key.view)


def verify(public: IdentityPublicKey, label: DomainSeparationLabel, message: bytes, signature: bytes) -> None:
    """Verify a hybrid signature of ``message`` for the purpose ``label``.

    Raises SignatureError unless both its Ed25519 part and its ML-DSA-65 part are valid.
    """
    verify_ed25519(public.ed25519, label, message, signature[:ED25519_SIGNATURE_BYTES])
    try:
        key = MLDSA65PublicKey.from_public_bytes(public.mldsa65)
        key.verify(signature[ED25519_SIGNATURE_BYTES:], _prepend_label_to_message(label, message))
    except InvalidSignature, ValueError:
        raise SignatureError("the ML-DSA-65 signature does not verify") from None


def verify_ed25519(ed25519_public: bytes, label: DomainSeparationLabel, message: bytes, signature: bytes) -> None:
    """Raise SignatureError unless the Ed25519 signature over this label and message verifies."""
    try:
        Ed25519PublicKey.from_public_bytes(ed25519_public).verify(signature, _prepend_label_to_message(label, message))
    except InvalidSignature, ValueError:
        raise SignatureError("the Ed25519 signature does not verify") from None


def _prepend_label_to_message(label: DomainSeparationLabel, message: bytes) -> bytes:
    return label.value + b"\x00" + message
