"""Encrypts long streams in segments, each of which can be verified on its own.

This is the streaming encryption of Google's Tink: AES-GCM-HKDF with SHA-256 and 256-bit keys. Each stream has its own
key, derived from a random salt in its header. A segment's nonce contains its number and a flag for the last segment, so
segments cannot be reordered, repeated or omitted, and a stream cannot be truncated.
"""

from struct import Struct
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from keystead.errors import FormatError, SealError
from keystead.primitives.secret import Buffer, RandomSource, Secret

_KEY_BYTES: Final = 32
_NONCE_PREFIX_BYTES: Final = 7
HEADER_BYTES: Final = 1 + _KEY_BYTES + _NONCE_PREFIX_BYTES
"""Size of a stream's header: a length byte, the salt, and the prefix of all nonces."""
_NONCE_LAYOUT: Final = Struct(f">{_NONCE_PREFIX_BYTES}sI?")


def generate_stream_header(source: RandomSource) -> bytes:
    """Return the header of a new stream."""
    header = bytearray(HEADER_BYTES)
    source.fill(memoryview(header)[1:])
    header[0] = HEADER_BYTES
    return bytes(header)


class SegmentCipher:
    """Encrypts and decrypts the segments of one stream."""

    __slots__ = ("_cipher", "_prefix")

    def __init__(self, key: Buffer, header: bytes, purpose: bytes) -> None:
        """Derive the stream's key from a data key of 32 bytes; raises FormatError for a malformed header."""
        if len(header) != HEADER_BYTES or header[0] != HEADER_BYTES:
            raise FormatError("not the header of an encrypted stream")
        self._prefix = header[1 + _KEY_BYTES :]
        with Secret.zeros(_KEY_BYTES) as derived:
            HKDF(SHA256(), _KEY_BYTES, header[1 : 1 + _KEY_BYTES], purpose).derive_into(key, derived.view)
            self._cipher = AESGCM(derived.view)

    def encrypt(self, number: int, plaintext: Buffer, *, last: bool) -> bytes:
        """Encrypt the segment with the index ``number``. An index must never be used twice in one stream."""
        return self._cipher.encrypt(_NONCE_LAYOUT.pack(self._prefix, number, last), plaintext, None)

    def decrypt(self, number: int, ciphertext: Buffer, *, last: bool) -> bytes:
        """Decrypt the segment with the index ``number``.

        Raises SealError if the segment was altered, or comes from another position or another stream.
        """
        try:
            return self._cipher.decrypt(_NONCE_LAYOUT.pack(self._prefix, number, last), ciphertext, None)
        except InvalidTag:
            raise SealError("a segment of the encrypted stream failed authentication") from None
