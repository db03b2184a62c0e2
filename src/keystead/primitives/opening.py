"""Opens sealed keys and customers' plaintext. Only the security module may import this file (M18)."""

from cryptography.exceptions import InvalidTag

from keystead.errors import SealError
from keystead.primitives.labels import Label
from keystead.primitives.sealing import OVERHEAD, TAG, Key, MessageKey, gcm_nonce, message_key
from keystead.primitives.secret import Buffer, Secret, wipe


def open_key(key: Key, label: Label, nonce: bytes, sealed: Buffer, aad: bytes) -> Secret:
    """Return the sealed plaintext as a secret; raises SealError."""
    secret = Secret.blank(max(0, len(sealed) - OVERHEAD))
    try:
        open_into(message_key(key, label, nonce), sealed, aad, secret.view)
    except SealError:
        secret.wipe()
        raise
    return secret


def open_into(key: MessageKey, sealed: Buffer, aad: bytes, out: memoryview, number: int = 0) -> int:
    """Decrypt to the start of ``out``, and return the size of the plaintext.

    ``out`` needs at least the size of ``sealed`` minus OVERHEAD_BYTES. Raises SealError; no plaintext is left in
    ``out`` then.
    """
    ciphertext = key.verified(sealed)
    size = len(ciphertext) - TAG
    room = out if len(out) == size else out[:size]
    try:
        return key.cipher.decrypt_into(gcm_nonce(number), ciphertext, aad, room)
    except InvalidTag:
        # The cipher may have written unauthenticated plaintext before it checked the tag.
        wipe(room)
        raise SealError("the sealed bytes do not open") from None
