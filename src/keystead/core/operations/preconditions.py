"""Preconditions that several operations share. Each function raises if its condition is not met."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from keystead.core.keys.metadata import EXTERNAL, KeyMetadata, MultiRegion
from keystead.core.keys.specs import ENCRYPT, SYMMETRIC, algorithms
from keystead.core.protocols.aws_json.shapes import KeyUsageType
from keystead.errors import ServiceError

MAX_ENCRYPTION_CONTEXT: Final = 8192
_OAEP_DIGESTS: Final = {"RSAES_OAEP_SHA_1": 20, "RSAES_OAEP_SHA_256": 32}
NO_CONTEXT: Final[Mapping[str, str]] = MappingProxyType({})


def require_usage(
    metadata: KeyMetadata, operation: str, algorithm: str | None = SYMMETRIC, usage: KeyUsageType = ENCRYPT
) -> None:
    """Raise InvalidKeyUsageException unless the key has this usage and algorithm (None: the symmetric one)."""
    if metadata.usage != usage:
        raise ServiceError(
            "InvalidKeyUsageException",
            f"{metadata.arn} key usage is {metadata.usage} which is not valid for {operation}.",
        )
    chosen = algorithm or SYMMETRIC
    if chosen not in algorithms(metadata.spec, metadata.usage):
        raise ServiceError(
            "InvalidKeyUsageException", f"Algorithm {chosen} is incompatible with key spec {metadata.spec}."
        )


def encryption_context(context: Mapping[str, str] | None) -> Mapping[str, str]:
    """Return the encryption context, empty if there is none; ValidationException if it is too long."""
    if not context:
        return NO_CONTEXT
    if is_too_long(context):
        raise ServiceError(
            "ValidationException", f"The encryption context is longer than {MAX_ENCRYPTION_CONTEXT} bytes."
        )
    return context


def is_too_long(context: Mapping[str, str]) -> bool:
    """Whether an encryption context exceeds the limit. Checks the number of pairs first, which is cheap."""
    most = MAX_ENCRYPTION_CONTEXT
    return len(context) > most or len("".join((*context, *context.values())).encode()) > most


def require_no_encryption_context(metadata: KeyMetadata, context: Mapping[str, str] | None) -> None:
    """Raise ValidationException if there is an encryption context, which RSA keys do not support."""
    if context:
        raise ServiceError("ValidationException", f"EncryptionContext is not valid for key spec {metadata.spec}.")


def require_fitting_size(metadata: KeyMetadata, algorithm: str, size: int) -> None:
    """Raise ValidationException for a plaintext too long for an RSA key (RFC 8017, section 7.1.1)."""
    if algorithm == SYMMETRIC:
        return
    most = int(metadata.spec.removeprefix("RSA_")) // 8 - 2 * _OAEP_DIGESTS[algorithm] - 2
    if size > most:
        raise ServiceError(
            "ValidationException",
            f"Algorithm {algorithm} and key spec {metadata.spec} cannot encrypt data larger than {most} bytes.",
        )


def require_rotation(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key is symmetric and not in a custom key store."""
    if metadata.spec != SYMMETRIC:
        raise ServiceError("UnsupportedOperationException")
    require_no_key_store(metadata)


def require_no_key_store(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException if the key is in a custom key store, unless that is the domain's own HSMs."""
    if metadata.outer_store is not None:
        raise _wrong_origin(metadata)


def require_automatic_rotation(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key is symmetric and a module generated its material."""
    require_rotation(metadata)
    if metadata.origin == EXTERNAL:
        raise _wrong_origin(metadata)


def require_not_replica(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException for a replica, whose primary key controls rotation."""
    if metadata.is_replica:
        raise _not_primary(metadata)


def require_primary(metadata: KeyMetadata) -> MultiRegion:
    """Return the multi-Region state of a primary key; UnsupportedOperationException for any other key."""
    if metadata.multi_region is None or metadata.is_replica:
        raise _not_primary(metadata)
    return metadata.multi_region


def _not_primary(metadata: KeyMetadata) -> ServiceError:
    return ServiceError("UnsupportedOperationException", f"{metadata.arn} is not a multi-region primary key.")


def require_imported_origin(metadata: KeyMetadata) -> None:
    """Raise UnsupportedOperationException unless the key has imported material."""
    if metadata.origin != EXTERNAL:
        raise _wrong_origin(metadata)


def _wrong_origin(metadata: KeyMetadata) -> ServiceError:
    return ServiceError(
        "UnsupportedOperationException",
        f"{metadata.arn} origin is {metadata.origin} which is not valid for this operation.",
    )


def dry_run_succeeded() -> ServiceError:
    """Return the error that reports a successful dry run."""
    return ServiceError("DryRunOperationException", "The request would have succeeded, but the DryRun option is set.")


def require_in_range(member: str, value: int, least: int, most: int) -> int:
    """Return the value if it is in range; otherwise raise ValidationException with the wording of AWS KMS."""
    if value > most:
        bound = f"less than or equal to {most}"
    elif value < least:
        bound = f"greater than or equal to {least}"
    else:
        return value
    raise invalid(f"Value '{value}' at '{member}' failed to satisfy constraint: Member must have value {bound}")


def null_at(member: str) -> ServiceError:
    """Return the ValidationException for a missing member, such as ``keyId``."""
    return invalid(f"Value null at '{member}' failed to satisfy constraint: Member must not be null")


def invalid(clause: str) -> ServiceError:
    """Return the ValidationException for one violated constraint."""
    return ServiceError("ValidationException", f"1 validation error detected: {clause}")
