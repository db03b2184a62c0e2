"""Decrypts keys and customers' data into buffers that can be wiped.

Only the security module may import this file (M18).
"""

from cryptography.exceptions import InvalidTag

from keystead.errors import SealError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import OVERHEAD_BYTES, TAG_BYTES, Key, MessageKey, derive_message_key, encode_gcm_nonce
from keystead.primitives.secret import Buffer, Secret, wipe


def decrypt_secret(key: Key, label: DomainSeparationLabel, nonce: bytes, sealed: Buffer, aad: bytes) -> Secret:
    """Decrypt ``sealed``, and return the plaintext as a ``Secret`` that can be wiped; raises SealError."""
    secret = Secret.zeros(max(0, len(sealed) - OVERHEAD_BYTES))
    try:
        decrypt_into_buffer(derive_message_key(key, label, nonce), sealed, aad, secret.view)
    except SealError:
        secret.wipe()
        raise
    return secret


def decrypt_into_buffer(key: MessageKey, sealed: Buffer, aad: bytes, out: memoryview, number: int = 0) -> int:
    """Decrypt to the start of ``out``, and return the size of the plaintext.

    ``out`` needs at least the size of ``sealed`` minus OVERHEAD_BYTES. Raises SealError; no plaintext is left in
    ``out`` then.
    """
    ciphertext = key.verify_commitment(sealed)
    size = len(ciphertext) - TAG_BYTES
    target = out if len(out) == size else out[:size]
    try:
        return key.cipher.decrypt_into(encode_gcm_nonce(number), ciphertext, aad, target)
    except InvalidTag:
        # The cipher may have written unauthenticated plaintext before it checked the tag.
        wipe(target)
        raise SealError("the sealed data failed authentication") from None
