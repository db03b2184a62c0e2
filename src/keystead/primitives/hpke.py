"""Encrypts to the holder of a private key: HPKE (RFC 9180, base mode, one message per encapsulation).

KEM MLKEM768-X25519 (a hybrid of FIPS 203 and RFC 7748, as in draft-ietf-hpke-pq), KDF HKDF-SHA256, AEAD AES-256-GCM.
Recorded messages stay confidential as long as either half of the hybrid is unbroken.
"""

from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PrivateKey, MLKEM768PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, MLKEM768X25519PrivateKey, MLKEM768X25519PublicKey, Suite

from keystead.errors import FormatError, SealError
from keystead.primitives.secret import Buffer, RandomSource, Secret

PUBLIC_KEY_BYTES: Final = 1216
"""Size of a public key: the ML-KEM-768 encapsulation key, then the X25519 public key."""
PRIVATE_KEY_BYTES: Final = 96
"""Size of a private key: the ML-KEM-768 seed (d, then z), then the X25519 private key."""
OVERHEAD_BYTES: Final = 1088 + 32 + 16
"""Size of the encapsulation and the tag."""
_MLKEM_SEED_BYTES: Final = 64
_MLKEM_PUBLIC_KEY_BYTES: Final = 1184
_suite: Final = Suite(KEM.MLKEM768_X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)


class RecipientKey:
    """A private key that messages are sealed to. Holds its secret until it is wiped."""

    __slots__ = ("_private", "_secret", "public_key")

    public_key: bytes
    """The public key, for ``encrypt_to_public_key``."""

    def __init__(self, secret: Secret) -> None:
        """Use ``generate`` or ``from_secret``."""
        mlkem = MLKEM768PrivateKey.from_seed_bytes(secret.view[:_MLKEM_SEED_BYTES])
        x25519 = X25519PrivateKey.from_private_bytes(secret.view[_MLKEM_SEED_BYTES:])
        self._private = MLKEM768X25519PrivateKey(mlkem, x25519)
        self._secret = secret
        self.public_key = mlkem.public_key().public_bytes_raw() + x25519.public_key().public_bytes_raw()

    def __repr__(self) -> str:
        return "<RecipientKey>"

    @classmethod
    def generate(cls, randomness: RandomSource) -> RecipientKey:
        """Generate a key and run a pairwise consistency test; raises SealError if the test fails."""
        key = cls(Secret.random(PRIVATE_KEY_BYTES, randomness))
        with key.open(b"", encrypt_to_public_key(key.public_key, b"", bytes(2))):
            return key

    @classmethod
    def from_secret(cls, secret: Secret) -> RecipientKey:
        """Build a key from its private bytes, taking ownership of them; raises FormatError for a wrong size."""
        if len(secret) != PRIVATE_KEY_BYTES:
            raise FormatError("the HPKE private key has the wrong size")
        return cls(secret)

    def get_secret(self) -> Secret:
        """Return the secret itself, not a copy. Wiping it destroys the key."""
        return self._secret

    def open(self, info: bytes, sealed: bytes) -> Secret:
        """Decrypt a message that was encrypted to this key with the same ``info``; raises SealError.

        The plaintext must be at least two bytes long. CPython uses one global object for each shorter ``bytes`` value,
        so such a plaintext could not be erased from memory.
        """
        try:
            return Secret.from_bytes_erasing_original(_suite.decrypt(sealed, self._private, info))
        except InvalidTag, ValueError:
            raise SealError("not sealed to this key for this purpose") from None


def encrypt_to_public_key(public: bytes, info: bytes, plaintext: Buffer) -> bytes:
    """Encrypt ``plaintext`` to an HPKE public key; raises FormatError if the key is invalid.

    The result consists of the encapsulated key, the ciphertext and the tag. ``info`` binds the message to its purpose.
    """
    try:
        mlkem = MLKEM768PublicKey.from_public_bytes(public[:_MLKEM_PUBLIC_KEY_BYTES])
        x25519 = X25519PublicKey.from_public_bytes(public[_MLKEM_PUBLIC_KEY_BYTES:])
        return _suite.encrypt(plaintext, MLKEM768X25519PublicKey(mlkem, x25519), info)
    except ValueError:  # wrong size, ML-KEM coefficient out of range, or X25519 point of low order
        raise FormatError("not a recipient's public key") from None
