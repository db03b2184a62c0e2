"""DeriveSharedSecret, Encapsulate and Decapsulate."""

from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.specs import ENCAPSULATE_DECAPSULATE, KEY_AGREEMENT
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.preconditions import check_key_usage_and_algorithm
from keystead.core.operations.use.secret_delivery import deliver_secret
from keystead.core.protocols.aws_json import shapes
from keystead.errors import FormatError, SealError, ServiceError


def derive_shared_secret(
    context: OperationContext, request: shapes.DeriveSharedSecretRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Derive a shared secret from the KMS key and a peer's public key.

    Raises ValidationException, with no message, if the peer's public key is invalid.
    """
    (key,) = keys
    metadata = key.metadata
    check_key_usage_and_algorithm(metadata, "DeriveSharedSecret", request.key_agreement_algorithm, KEY_AGREEMENT)
    try:
        shared_secret = context.vault.derive_shared_secret(key, request.public_key)
    except FormatError as error:
        raise ServiceError("ValidationException") from error
    delivered = deliver_secret(context, shared_secret)
    response = shapes.DeriveSharedSecretResponse(
        key_id=metadata.arn,
        shared_secret=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        key_agreement_algorithm=request.key_agreement_algorithm,
        key_origin=metadata.origin,
    )
    return OperationResult(response, secrets=delivered.secrets)


def encapsulate(
    context: OperationContext, request: shapes.EncapsulateRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Generate a secret and its encapsulation. Needs only the public key."""
    (key,) = keys
    check_key_usage_and_algorithm(key.metadata, "Encapsulate", request.encapsulation_algorithm, ENCAPSULATE_DECAPSULATE)
    shared_secret, encapsulated = context.vault.encapsulate(key.get_attachment(PUBLIC_KEY_ATTACHMENT))
    response = shapes.EncapsulateResponse(
        key_id=key.metadata.arn,
        shared_secret=shared_secret,
        shared_secret_ciphertext_blob=encapsulated,
        encapsulation_algorithm=request.encapsulation_algorithm,
    )
    return OperationResult(response, secrets=(shared_secret,))


def decapsulate(
    context: OperationContext, request: shapes.DecapsulateRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Recover the shared secret; raises InvalidCiphertextException only for an encapsulation of the wrong length."""
    (key,) = keys
    check_key_usage_and_algorithm(key.metadata, "Decapsulate", request.encapsulation_algorithm, ENCAPSULATE_DECAPSULATE)
    try:
        shared_secret = context.vault.decapsulate(key, request.shared_secret_ciphertext_blob)
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error
    response = shapes.DecapsulateResponse(
        key_id=key.metadata.arn, shared_secret=shared_secret, encapsulation_algorithm=request.encapsulation_algorithm
    )
    return OperationResult(response, secrets=(shared_secret,))
