"""Authenticated encryption with a key per message and key commitment (``spec/sealing.md``).

::

    message key || commitment = KDF(key, label, nonce)      SP 800-108r1 with HMAC-SHA-512, 32 + 32 bytes
    sealed = AES-256-GCM(message key, plaintext, aad) || commitment

The nonce has 128 random bits, so each message, or series of messages, has its own AES key. The GCM nonce is the
message's number in its series, or zero for a single message. It never repeats under a key, so the limit of 2^32 random
nonces (SP 800-38D, section 8.3) does not apply.

AES-GCM alone allows a crafted ciphertext to decrypt under two different keys. The commitment prevents this, and is
verified before decryption.
"""

import hmac
from typing import Final, Protocol, TypeAlias

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA512
from cryptography.hazmat.primitives.hmac import HMAC
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from keystead.errors import SealError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Buffer, Secret, erase

SALT_BYTES: Final = 16
"""Each passphrase has a random salt of this size."""
_KEY_BYTES: Final = 32
_ARGON2_ITERATIONS: Final = 3
_ARGON2_LANES: Final = 4
_ARGON2_MEMORY_KIB: Final = 64 * 1024
MAX_DERIVED_BYTES: Final = 64
"""The most that ``derive_key_material`` can write: one output block of HMAC-SHA-512."""
PreparedKey: TypeAlias = HMAC
"""An HMAC state that is initialized with a key, for many derivations.

It is as secret as the key itself. The library clears it when the last reference is gone, so do not store it.
"""


class HsmBackedKey(Protocol):
    """A key that is not in this process, such as one in a hardware security module."""

    def compute_hmac(self, message: bytes) -> bytes:
        """Return the HMAC-SHA-512 of the message. The caller gets the only reference, and may erase the result."""

    def wipe(self) -> None:
        """Release this process's handle to the key."""


Key: TypeAlias = Buffer | PreparedKey | HsmBackedKey
LongTermKey: TypeAlias = Secret | HsmBackedKey
"""A long-lived key, in this process's secret memory or in a device."""
_hash: Final = SHA512()
NONCE_BYTES: Final = 16
"""Each message has a random nonce of this size."""
TAG_BYTES: Final = 16
COMMITMENT_BYTES: Final = 32
OVERHEAD_BYTES: Final = TAG_BYTES + COMMITMENT_BYTES
_KDF_OUTPUT_LENGTH_FIELDS: Final = tuple((8 * size).to_bytes(2, "big") for size in range(MAX_DERIVED_BYTES + 1))


def stretch_passphrase(passphrase: Buffer, salt: bytes) -> Secret:
    """Return a 32-byte key derived from a passphrase (Argon2id). Takes 64 MiB and a fraction of a second."""
    key = Secret.zeros(_KEY_BYTES)
    function = Argon2id(
        salt=salt, length=_KEY_BYTES, iterations=_ARGON2_ITERATIONS, lanes=_ARGON2_LANES, memory_cost=_ARGON2_MEMORY_KIB
    )
    function.derive_into(passphrase, key.view)  # type: ignore[arg-type]  # it accepts any buffer
    return key


def as_derivation_key(key: LongTermKey) -> Buffer | HsmBackedKey:
    """Return a long-term key in the type that ``derive_key_material`` and ``seal`` accept."""
    return key.view if isinstance(key, Secret) else key


def derive_key_material(
    key: Buffer | HsmBackedKey, label: DomainSeparationLabel, context: bytes, out: bytearray | memoryview
) -> None:
    """Fill ``out`` (1 to 64 bytes) with key material for the label and context.

    Different sizes give unrelated output.
    """
    size = len(out)
    info = b"".join((label, b"\x00", context, _KDF_OUTPUT_LENGTH_FIELDS[size]))
    if isinstance(key, bytes | bytearray | memoryview):
        HKDFExpand(_hash, size, info).derive_into(key, out)
        return
    derived = key.compute_hmac(info + b"\x01")
    out[:] = derived[:size]
    erase(derived)


def prepare_key_for_derivation(key: Buffer) -> PreparedKey:
    """Return the key in a precomputed form that makes repeated derivations faster."""
    return HMAC(key, _hash)


def derive_64_bytes(key: Key, label: DomainSeparationLabel, context: bytes) -> bytes:
    """Derive 64 bytes like ``derive_key_material``, but return them. The caller must ``erase`` them."""
    message = b"%b\x00%b%b\x01" % (label, context, _KDF_OUTPUT_LENGTH_FIELDS[MAX_DERIVED_BYTES])
    if isinstance(key, HMAC):
        keyed = key.copy()
    elif isinstance(key, bytes | bytearray | memoryview):
        keyed = HMAC(key, _hash)
    else:
        return key.compute_hmac(message)
    keyed.update(message)
    return keyed.finalize()


class MessageKey:
    """The key of one message, or of a series of numbered messages."""

    __slots__ = ("_commitment", "cipher")

    def __init__(self, key: Key, label: DomainSeparationLabel, nonce: bytes) -> None:
        """Derive the key. ``nonce`` is 16 random bytes; for sealing, it must be new for this key and label."""
        derived = derive_64_bytes(key, label, nonce)
        try:
            self.cipher = AESGCM(memoryview(derived)[:_KEY_BYTES])
            self._commitment = derived[_KEY_BYTES:]
        finally:
            erase(derived)

    def seal(self, plaintext: Buffer, aad: bytes, number: int = 0) -> bytes:
        """Encrypt a message, and return ciphertext, tag and key commitment. Never reuse a message number."""
        return self.cipher.encrypt(encode_gcm_nonce(number), plaintext, aad) + self._commitment

    def seal_in_parts(self, plaintext: Buffer, aad: bytes) -> tuple[bytes, bytes]:
        """Encrypt like ``seal``, but return two values: ``(ciphertext + tag, key commitment)``.

        This avoids copying a large ciphertext just to append the commitment.
        """
        return self.cipher.encrypt(encode_gcm_nonce(0), plaintext, aad), self._commitment

    def unseal(self, sealed: Buffer, aad: bytes, number: int = 0) -> bytes:
        """Decrypt a message; raises SealError. Do not use this to decrypt keys."""
        try:
            return self.cipher.decrypt(encode_gcm_nonce(number), self.verify_commitment(sealed), aad)
        except InvalidTag:
            raise SealError("the sealed data failed authentication") from None

    def verify_commitment(self, sealed: Buffer) -> memoryview:
        """Check that ``sealed`` ends with this key's commitment, and return the bytes before the commitment.

        Raises SealError if the data was encrypted under a different key.
        """
        # Stops ciphertexts that are crafted to decrypt under several keys, as in partitioning oracle attacks (M10).
        if not hmac.compare_digest(self._commitment, sealed[-COMMITMENT_BYTES:]):
            raise SealError("the data was not sealed with this key for this purpose")
        return memoryview(sealed)[:-COMMITMENT_BYTES]


def seal(key: Key, label: DomainSeparationLabel, nonce: bytes, plaintext: Buffer, aad: bytes) -> bytes:
    """Return ciphertext, tag and commitment.

    ``nonce`` is 16 random bytes that were never used with this key and label.
    """
    return MessageKey(key, label, nonce).seal(plaintext, aad)


def unseal(key: Key, label: DomainSeparationLabel, nonce: bytes, sealed: Buffer, aad: bytes) -> bytes:
    """Decrypt ``sealed``; raises SealError unless ``seal`` produced it with the same key, label, nonce and ``aad``.

    Do not use this function to decrypt keys, because the returned ``bytes`` cannot be wiped.
    """
    return derive_message_key(key, label, nonce).unseal(sealed, aad)


def encode_gcm_nonce(number: int) -> bytes:
    """Encode a message's sequence number as a 12-byte AES-GCM nonce."""
    return number.to_bytes(12, "big")


def derive_message_key(key: Key, label: DomainSeparationLabel, nonce: bytes) -> MessageKey:
    """Derive an encryption key from ``key``, ``label`` and ``nonce``; raises SealError if the nonce size is wrong."""
    if len(nonce) != NONCE_BYTES:
        raise SealError("the nonce has the wrong size")
    return MessageKey(key, label, nonce)
