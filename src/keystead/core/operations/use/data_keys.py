"""GenerateDataKey, GenerateDataKeyPair, their variants without plaintext, and GenerateRandom."""

from keystead.core.keys.record import VerifiedKeyRecord
from keystead.core.keys.specs import UNSUPPORTED_KEY_SPECS
from keystead.core.keys.vault import DataKeyPair
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.preconditions import (
    check_key_usage_and_algorithm,
    reject_key_in_custom_key_store,
    validate_encryption_context,
)
from keystead.core.operations.use import double_encryption
from keystead.core.operations.use.secret_delivery import deliver_secret
from keystead.core.protocols.aws_json import shapes
from keystead.errors import KeysteadError, ServiceError
from keystead.primitives.secret import wipe


def generate_data_key(
    context: OperationContext, request: shapes.GenerateDataKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Generate a data key; return it in plaintext and encrypted."""
    (key,) = keys
    plaintext, blob = _generate_and_encrypt_data_key(context, request, key, "GenerateDataKey")
    delivered = deliver_secret(context, plaintext)
    response = shapes.GenerateDataKeyResponse(
        ciphertext_blob=blob,
        plaintext=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        key_id=key.metadata.arn,
        key_material_id=delivered.omit_field_if_sent_to_enclave(key.metadata.newest_version.material_id.hex()),
    )
    return OperationResult(response, secrets=delivered.secrets)


def generate_data_key_without_plaintext(
    context: OperationContext,
    request: shapes.GenerateDataKeyWithoutPlaintextRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Generate a data key, and return only its encrypted copy."""
    (key,) = keys
    plaintext, blob = _generate_and_encrypt_data_key(context, request, key, "GenerateDataKeyWithoutPlaintext")
    wipe(plaintext)
    return OperationResult(
        shapes.GenerateDataKeyWithoutPlaintextResponse(
            ciphertext_blob=blob, key_id=key.metadata.arn, key_material_id=key.metadata.newest_version.material_id.hex()
        )
    )


def generate_data_key_pair(
    context: OperationContext, request: shapes.GenerateDataKeyPairRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Generate a data key pair; return its private key in plaintext and encrypted."""
    (key,) = keys
    pair, blob = _generate_and_encrypt_key_pair(context, request, key, "GenerateDataKeyPair")
    delivered = deliver_secret(context, pair.private_key)
    response = shapes.GenerateDataKeyPairResponse(
        private_key_ciphertext_blob=blob,
        private_key_plaintext=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        public_key=pair.public_key,
        key_id=key.metadata.arn,
        key_pair_spec=request.key_pair_spec,
        key_material_id=key.metadata.newest_version.material_id.hex(),
    )
    return OperationResult(response, secrets=delivered.secrets)


def generate_data_key_pair_without_plaintext(
    context: OperationContext,
    request: shapes.GenerateDataKeyPairWithoutPlaintextRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Generate a data key pair, and return the public key and only an encrypted copy of the private key."""
    (key,) = keys
    pair, blob = _generate_and_encrypt_key_pair(context, request, key, "GenerateDataKeyPairWithoutPlaintext")
    wipe(pair.private_key)
    return OperationResult(
        shapes.GenerateDataKeyPairWithoutPlaintextResponse(
            private_key_ciphertext_blob=blob,
            public_key=pair.public_key,
            key_id=key.metadata.arn,
            key_pair_spec=request.key_pair_spec,
            key_material_id=key.metadata.newest_version.material_id.hex(),
        )
    )


def generate_random(
    context: OperationContext, request: shapes.GenerateRandomRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return random bytes."""
    if request.number_of_bytes is None:
        raise ServiceError("ValidationException", "NumberOfBytes is required.")
    if request.custom_key_store_id is None:
        random = context.vault.generate_random(request.number_of_bytes)
    else:
        random = double_encryption.generate_random_bytes_with_key_store(
            context, request.custom_key_store_id, request.number_of_bytes
        )
    delivered = deliver_secret(context, random)
    response = shapes.GenerateRandomResponse(
        plaintext=delivered.plaintext, ciphertext_for_recipient=delivered.enveloped
    )
    return OperationResult(response, secrets=delivered.secrets)


def _generate_and_encrypt_data_key(
    context: OperationContext,
    request: shapes.GenerateDataKeyRequest | shapes.GenerateDataKeyWithoutPlaintextRequest,
    key: VerifiedKeyRecord,
    operation: str,
) -> tuple[bytearray, bytes]:
    check_key_usage_and_algorithm(key.metadata, operation)
    size = _get_data_key_size(request.key_spec, request.number_of_bytes)
    bound_context = validate_encryption_context(request.encryption_context)
    return double_encryption.generate_encrypted_secret(context, key, size, bound_context)


def _generate_and_encrypt_key_pair(
    context: OperationContext,
    request: shapes.GenerateDataKeyPairRequest | shapes.GenerateDataKeyPairWithoutPlaintextRequest,
    key: VerifiedKeyRecord,
    operation: str,
) -> tuple[DataKeyPair, bytes]:
    check_key_usage_and_algorithm(key.metadata, operation)
    reject_key_in_custom_key_store(key.metadata)
    if request.key_pair_spec in UNSUPPORTED_KEY_SPECS:
        raise ServiceError("UnsupportedOperationException", f"KeyPairSpec {request.key_pair_spec} is not supported.")
    bound_context = validate_encryption_context(request.encryption_context)
    pair = context.vault.generate_key_pair(request.key_pair_spec)
    try:
        return pair, context.vault.make_encryptor(key, bound_context)(pair.private_key)
    except KeysteadError:
        wipe(pair.private_key)
        raise


def _get_data_key_size(spec: shapes.DataKeySpec | None, number_of_bytes: int | None) -> int:
    match spec, number_of_bytes:
        case "AES_128", None:
            return 16
        case "AES_256", None:
            return 32
        case None, int(size):
            return size
        case _:
            raise ServiceError("ValidationException", "Please specify either number of bytes or key spec.")
