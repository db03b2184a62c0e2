"""DeriveSharedSecret, Encapsulate and Decapsulate."""

from keystead.core.keys.record import PUBLIC_KEY, OpenedKey
from keystead.core.keys.specs import AGREE, ENCAPSULATE
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.preconditions import require_usage
from keystead.core.operations.use.secret_delivery import deliver_secret
from keystead.core.protocols.aws_json import shapes
from keystead.errors import FormatError, SealError, ServiceError


def derive_shared_secret(
    context: OperationContext, request: shapes.DeriveSharedSecretRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Derive a shared secret with a peer's public key; raises ValidationException if that key is invalid.

    The error has no message.
    """
    (key,) = keys
    metadata = key.metadata
    require_usage(metadata, "DeriveSharedSecret", request.key_agreement_algorithm, AGREE)
    try:
        shared = context.vault.agree(key, request.public_key)
    except FormatError as error:
        raise ServiceError("ValidationException") from error
    delivered = deliver_secret(context, shared)
    answer = shapes.DeriveSharedSecretResponse(
        key_id=metadata.arn,
        shared_secret=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        key_agreement_algorithm=request.key_agreement_algorithm,
        key_origin=metadata.origin,
    )
    return OperationResult(answer, secrets=delivered.secrets)


def encapsulate(
    context: OperationContext, request: shapes.EncapsulateRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Generate a secret and its encapsulation. Needs only the public key."""
    (key,) = keys
    require_usage(key.metadata, "Encapsulate", request.encapsulation_algorithm, ENCAPSULATE)
    shared, encapsulated = context.vault.encapsulate(key.attachment(PUBLIC_KEY))
    answer = shapes.EncapsulateResponse(
        key_id=key.metadata.arn,
        shared_secret=shared,
        shared_secret_ciphertext_blob=encapsulated,
        encapsulation_algorithm=request.encapsulation_algorithm,
    )
    return OperationResult(answer, secrets=(shared,))


def decapsulate(
    context: OperationContext, request: shapes.DecapsulateRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Recover the shared secret; raises InvalidCiphertextException only for an encapsulation of the wrong length."""
    (key,) = keys
    require_usage(key.metadata, "Decapsulate", request.encapsulation_algorithm, ENCAPSULATE)
    try:
        shared = context.vault.decapsulate(key, request.shared_secret_ciphertext_blob)
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error
    answer = shapes.DecapsulateResponse(
        key_id=key.metadata.arn, shared_secret=shared, encapsulation_algorithm=request.encapsulation_algorithm
    )
    return OperationResult(answer, secrets=(shared,))
