"""Double encryption for keys in a custom key store: first by the module, then by the key store.

The key store never sees plaintext. A key that is not in a key store gets only the module's layer. The key store request
carries the inner ciphertext, so the module keeps no state while it waits for the response, and generates random bytes
only once.
"""

from collections.abc import Callable, Mapping

from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.operations.context import OperationContext
from keystead.core.operations.key_store_port import KeyStoreAction, KeyStoreResult
from keystead.core.operations.key_stores import build_request_to_key_store
from keystead.core.ports import Buffer
from keystead.core.tokens.ciphertext_blob import CiphertextBlob, KeyStoreCiphertextBlob
from keystead.errors import FormatError, KeysteadError, ServiceError
from keystead.primitives.secret import wipe


def make_encryptor(
    context: OperationContext, key: VerifiedKeyRecord, encryption_context: Mapping[str, str]
) -> Callable[[Buffer], bytes]:
    """Return a function that encrypts a plaintext under the key, bound to the encryption context."""
    encrypt = context.vault.make_encryptor(key, encryption_context)
    if key.metadata.external_backing_key is None:
        return encrypt
    return lambda plaintext: _encode_outer_blob(
        key, _encrypt_in_custom_key_store(context, key, lambda: encrypt(plaintext))
    )


def generate_encrypted_secret(
    context: OperationContext, key: VerifiedKeyRecord, size: int, encryption_context: Mapping[str, str]
) -> tuple[bytearray, bytes]:
    """Return new random bytes, in a buffer that the caller wipes, and their ciphertext."""
    if key.metadata.external_backing_key is None:
        return _generate_and_encrypt_data_key(context, key, size, encryption_context)
    response = _encrypt_in_custom_key_store(
        context, key, lambda: _wipe_plaintext(*_generate_and_encrypt_data_key(context, key, size, encryption_context))
    )
    return context.vault.decrypt(key, CiphertextBlob.decode(response.sent), encryption_context), _encode_outer_blob(
        key, response
    )


def remove_outer_layer(
    context: OperationContext, key: VerifiedKeyRecord, blob: CiphertextBlob | KeyStoreCiphertextBlob
) -> CiphertextBlob:
    """Have the custom key store decrypt the outer layer of a ciphertext, and return the inner ciphertext.

    If the key is not in a key store, the ciphertext has only one layer and is returned unchanged. Raises
    InvalidCiphertextException if the number of layers does not match the key.
    """
    # Stops anyone who has seen an inner ciphertext from decrypting it without the customer's key store.
    if isinstance(blob, KeyStoreCiphertextBlob) is (key.metadata.external_backing_key is None):
        raise ServiceError("InvalidCiphertextException")
    if isinstance(blob, CiphertextBlob):
        return blob
    response = context.key_stores.get_response(
        context, build_request_to_key_store(key.metadata, "decrypt", lambda: blob.layer)
    )
    try:
        inner = CiphertextBlob.decode(response.content)
    except FormatError as error:
        raise ServiceError("InvalidCiphertextException") from error
    # Stops a front end or key store from substituting the response for a different ciphertext.
    if (response.sent, inner.key_id, inner.version) != (blob.layer, blob.key_id, blob.version):
        raise ServiceError("InvalidCiphertextException")
    return inner


def generate_random_bytes_with_key_store(context: OperationContext, store: str, size: int) -> bytearray:
    """Return the XOR of random bytes from this module and random bytes from the key store's HSMs.

    Neither side can control the result alone, and the key store does not learn it.
    """
    action = KeyStoreAction(task="random", account=context.account, store=store, content=lambda: str(size).encode())
    store_bytes = context.key_stores.get_response(context, action).content
    if len(store_bytes) != size:
        raise FormatError("the key store returned the wrong number of random bytes")
    mixed = context.vault.generate_random(size)
    for index, byte in enumerate(store_bytes):
        mixed[index] ^= byte
    return mixed


def _encrypt_in_custom_key_store(
    context: OperationContext, key: VerifiedKeyRecord, make: Callable[[], bytes]
) -> KeyStoreResult:
    return context.key_stores.get_response(context, build_request_to_key_store(key.metadata, "encrypt", make))


def _encode_outer_blob(key: VerifiedKeyRecord, response: KeyStoreResult) -> bytes:
    inner = CiphertextBlob.decode(response.sent)
    return KeyStoreCiphertextBlob(key.metadata.key_id, inner.version, response.content).encode()


def _generate_and_encrypt_data_key(
    context: OperationContext, key: VerifiedKeyRecord, size: int, encryption_context: Mapping[str, str]
) -> tuple[bytearray, bytes]:
    plaintext = context.vault.generate_random(size)
    try:
        return plaintext, context.vault.make_encryptor(key, encryption_context)(plaintext)
    except KeysteadError:
        wipe(plaintext)
        raise


def _wipe_plaintext(plaintext: bytearray, blob: bytes) -> bytes:
    wipe(plaintext)
    return blob
