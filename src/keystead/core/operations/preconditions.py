"""Preconditions that several operations share. Each function raises if its condition is not met."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from keystead.core.keys.metadata import EXTERNAL_ORIGIN, KeyMetadata, MultiRegionState
from keystead.core.keys.specs import ENCRYPT_DECRYPT, SYMMETRIC_DEFAULT, get_algorithms
from keystead.core.protocols.aws_json.shapes import KeyUsageType
from keystead.errors import ServiceError

MAX_ENCRYPTION_CONTEXT_BYTES: Final = 8192
_OAEP_DIGEST_BYTES: Final = {"RSAES_OAEP_SHA_1": 20, "RSAES_OAEP_SHA_256": 32}
NO_ENCRYPTION_CONTEXT: Final[Mapping[str, str]] = MappingProxyType({})


def check_key_usage_and_algorithm(
    metadata: KeyMetadata,
    operation: str,
    algorithm: str | None = SYMMETRIC_DEFAULT,
    usage: KeyUsageType = ENCRYPT_DECRYPT,
) -> None:
    """Raise InvalidKeyUsageException unless the key has this key usage and supports this algorithm.

    An ``algorithm`` of None stands for SYMMETRIC_DEFAULT.
    """
    # A KMIP client can destroy this key along with its object, so the key must not encrypt any other data.
    if metadata.kmip is not None:
        raise ServiceError(
            "InvalidKeyUsageException", f"{metadata.arn} protects a KMIP object, and is not valid for {operation}."
        )
    if metadata.usage != usage:
        raise ServiceError(
            "InvalidKeyUsageException",
            f"{metadata.arn} key usage is {metadata.usage} which is not valid for {operation}.",
        )
    chosen = algorithm or SYMMETRIC_DEFAULT
    if chosen not in get_algorithms(metadata.spec, metadata.usage):
        raise ServiceError(
            "InvalidKeyUsageException", f"Algorithm {chosen} is incompatible with key spec {metadata.spec}."
        )


def validate_encryption_context(context: Mapping[str, str] | None) -> Mapping[str, str]:
    """Return the encryption context, empty if there is none; ValidationException if it is too long."""
    if not context:
        return NO_ENCRYPTION_CONTEXT
    if is_encryption_context_too_long(context):
        raise ServiceError(
            "ValidationException", f"The encryption context is longer than {MAX_ENCRYPTION_CONTEXT_BYTES} bytes."
        )
    return context


def is_encryption_context_too_long(context: Mapping[str, str]) -> bool:
    """Whether an encryption context exceeds the limit. Checks the number of pairs first, which is cheap."""
    maximum = MAX_ENCRYPTION_CONTEXT_BYTES
    return len(context) > maximum or len("".join((*context, *context.values())).encode()) > maximum


def require_no_encryption_context(metadata: KeyMetadata, context: Mapping[str, str] | None) -> None:
    """Raise ValidationException if there is an encryption context, which RSA keys do not support."""
    if context:
        raise ServiceError("ValidationException", f"EncryptionContext is not valid for key spec {metadata.spec}.")


def check_plaintext_size(metadata: KeyMetadata, algorithm: str, size: int) -> None:
    """Raise ValidationException for a plaintext too long for an RSA key (RFC 8017, section 7.1.1)."""
    if algorithm == SYMMETRIC_DEFAULT:
        return
    maximum = int(metadata.spec.removeprefix("RSA_")) // 8 - 2 * _OAEP_DIGEST_BYTES[algorithm] - 2
    if size > maximum:
        raise ServiceError(
            "ValidationException",
            f"Algorithm {algorithm} and key spec {metadata.spec} cannot encrypt data larger than {maximum} bytes.",
        )


def require_rotatable(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key is symmetric and not in a custom key store."""
    if metadata.spec != SYMMETRIC_DEFAULT:
        raise ServiceError("UnsupportedOperationException")
    reject_key_in_custom_key_store(metadata)


def require_no_kmip_object(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException if the key protects a KMIP object. Such keys cannot be rotated."""
    # The object's value stays encrypted under the first key version. After a rotation, EndKeyMaterial could destroy
    # that version, and the object with it.
    if metadata.kmip is not None:
        raise ServiceError("UnsupportedOperationException", f"{metadata.arn} protects a KMIP object and cannot rotate.")


def reject_key_in_custom_key_store(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException if the key is backed by an HSM cluster or an external key store.

    A key in the built-in key store, which consists of the security modules' own HSMs, is accepted.
    """
    if metadata.external_backing_key is not None:
        raise _build_wrong_origin_error(metadata)


def require_auto_rotation_supported(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key is symmetric and a module generated its material."""
    require_rotatable(metadata)
    if metadata.origin == EXTERNAL_ORIGIN:
        raise _build_wrong_origin_error(metadata)


def require_not_replica(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException if the key is a replica. Only the multi-Region primary controls rotation."""
    if metadata.is_replica:
        raise _build_not_primary_error(metadata)


def require_primary(metadata: KeyMetadata) -> MultiRegionState:
    """Return the multi-Region state of a primary key; UnsupportedOperationException for any other key."""
    if metadata.multi_region is None or metadata.is_replica:
        raise _build_not_primary_error(metadata)
    return metadata.multi_region


def _build_not_primary_error(metadata: KeyMetadata) -> ServiceError:
    return ServiceError("UnsupportedOperationException", f"{metadata.arn} is not a multi-region primary key.")


def require_imported_origin(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key's origin is EXTERNAL (imported key material)."""
    if metadata.origin != EXTERNAL_ORIGIN:
        raise _build_wrong_origin_error(metadata)


def _build_wrong_origin_error(metadata: KeyMetadata) -> ServiceError:
    return ServiceError(
        "UnsupportedOperationException",
        f"{metadata.arn} origin is {metadata.origin} which is not valid for this operation.",
    )


def build_dry_run_error() -> ServiceError:
    """Return the error that reports a successful dry run."""
    return ServiceError("DryRunOperationException", "The request would have succeeded, but the DryRun option is set.")


def build_missing_member_error(member: str) -> ServiceError:
    """Return the ValidationException for a missing member, such as ``keyId``."""
    return build_validation_error(f"Value null at '{member}' failed to satisfy constraint: Member must not be null")


def build_validation_error(clause: str) -> ServiceError:
    """Return the ValidationException for one violated constraint."""
    return ServiceError("ValidationException", f"1 validation error detected: {clause}")
