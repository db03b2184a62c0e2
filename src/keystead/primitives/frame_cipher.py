"""Encrypts one direction of a connection: AES-256-GCM with a counter as nonce (SP 800-38D, section 8.2.1)."""

from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from keystead.errors import ForgedFrame
from keystead.primitives.secret import Buffer

TAG_BYTES: Final = 16
_NONCE_FIXED_FIELD: Final = bytes(4)


class FrameCipher:
    """Seals or opens numbered messages. Use a key for one direction of one connection only."""

    __slots__ = ("_cipher",)

    def __init__(self, key: Buffer) -> None:
        """Use a 32-byte key. The caller may wipe it afterwards."""
        self._cipher = AESGCM(key)

    def __repr__(self) -> str:
        return "<FrameCipher>"

    def seal(self, sequence: int, header: bytes, plaintext: Buffer) -> bytes:
        """Return ciphertext and tag. Never use a sequence number (unsigned, 64 bits) twice."""
        return self._cipher.encrypt(_build_nonce(sequence), plaintext, header)

    def open(self, sequence: int, header: bytes, ciphertext: Buffer) -> bytearray:
        """Return the plaintext in a buffer that the caller wipes; raises ForgedFrame."""
        content = bytearray(max(0, len(ciphertext) - TAG_BYTES))
        try:
            self._cipher.decrypt_into(_build_nonce(sequence), ciphertext, header, content)
        except InvalidTag:
            raise ForgedFrame("the frame does not open under the session's key") from None
        return content


def _build_nonce(sequence: int) -> bytes:
    return _NONCE_FIXED_FIELD + sequence.to_bytes(8, "big")
