"""Tells the two formats of values apart: KMS ciphertexts (``spec/ciphertext-blob.md``) and Encryption SDK messages."""

import re
from typing import Final
from uuid import UUID

MAX_KMS_PLAINTEXT_BYTES: Final = 4096
MAX_KMS_CIPHERTEXT_BYTES: Final = 6144
_MESSAGE_PREFIX: Final = b"\x02\x05\x78"
"""Format 2 with the SDK's default algorithm suite. The second byte of a KMS ciphertext is 0 or 1.

This suite adds a public key to the context of the data key. With an unsigned one, a small value whose 32 bytes an
attacker knows would pass for the data key of a forged message.
"""
_BLOB_HEADER: Final = re.compile(rb"[\x01-\x03]([\x00\x01])(.{16})", re.DOTALL)


def fits_kms(plaintext: bytes) -> bool:
    """Return whether KMS encrypts this value directly. It takes no empty one."""
    return 0 < len(plaintext) <= MAX_KMS_PLAINTEXT_BYTES


def is_message(ciphertext: bytes) -> bool:
    """Return whether this is a signed message of the Encryption SDK."""
    return ciphertext.startswith(_MESSAGE_PREFIX)


def fits_kms_decrypt(ciphertext: bytes) -> bool:
    """Return whether this may be a KMS ciphertext."""
    return 0 < len(ciphertext) <= MAX_KMS_CIPHERTEXT_BYTES and not is_message(ciphertext)


def read_key_id(blob: bytes) -> str | None:
    """Return the unverified ID of the key that a KMS ciphertext names; None if it is malformed."""
    header = _BLOB_HEADER.match(blob)
    if header is None:
        return None
    return f"mrk-{header[2].hex()}" if header[1] == b"\x01" else str(UUID(bytes=header[2]))
