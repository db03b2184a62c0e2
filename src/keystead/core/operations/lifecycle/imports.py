"""GetParametersForImport, ImportKeyMaterial and DeleteImportedKeyMaterial (``spec/imported-material.md``)."""

from typing import Final, TypeAlias

from msgspec.structs import replace

from keystead.core.keys.description import get_material_id_for_response, to_api_timestamp
from keystead.core.keys.imported import insert_version, remove_expired_material, remove_material
from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata, KeyVersion
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, KeyChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.specs import SYMMETRIC_DEFAULT, get_material_kind
from keystead.core.keys.states import get_effective_state
from keystead.core.keys.vault import EncryptedKeyMaterialToStore, ImportToken, PlaintextMaterial
from keystead.core.keys.versions import build_key_version
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.preconditions import require_imported_origin
from keystead.core.protocols.aws_json import shapes
from keystead.core.tokens.import_token import IMPORT_TOKEN_LIFETIME_MS, KeyImportParameters
from keystead.errors import FormatError, RetiredKey, SealError, ServiceError

MAX_MATERIAL_VALIDITY_MS: Final = 365 * 86_400_000
KEY_MATERIAL_EXPIRES: Final = "KEY_MATERIAL_EXPIRES"
_RSA_OAEP_PREFIX: Final = "RSAES_OAEP"
_SPEC_COMBINATIONS_UNSUPPORTED_BY_OAEP: Final = frozenset((("ECC_NIST_P521", "RSA_2048"),))
"""Pairs of key spec and wrapping key spec for which the material does not fit in one RSA-OAEP block."""
_FIRST_KEY_VERSION: Final = 1

ImportTarget: TypeAlias = tuple[int, KeyVersion | None]
"""The version number for the material, and the existing version if the material was imported before."""


def get_parameters_for_import(
    context: OperationContext, request: shapes.GetParametersForImportRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Create a wrapping key, and an import token that any module of the domain can open for a day."""
    (key,) = keys
    require_imported_origin(key.metadata)
    claims = _build_import_token_fields(key.metadata, request, context.now + IMPORT_TOKEN_LIFETIME_MS)
    wrapping = context.vault.generate_wrapping_key(key.metadata, claims)
    return OperationResult(
        shapes.GetParametersForImportResponse(
            key_id=key.metadata.arn,
            import_token=wrapping.token,
            public_key=wrapping.public_key,
            parameters_valid_to=to_api_timestamp(claims.expires),
        )
    )


def import_key_material(
    context: OperationContext, request: shapes.ImportKeyMaterialRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Import key material into a key.

    The material can be for the key's first version, for an existing version (a reimport), or for the next rotation of a
    symmetric key. In the last case, it becomes current only when the key is rotated. The key is enabled once every
    version has its material.
    """
    (key,) = keys
    require_imported_origin(key.metadata)
    expires = _validate_expiry(request, context.now)
    if key.metadata.spec != SYMMETRIC_DEFAULT and (
        request.import_type or request.key_material_id or _has_key_material_description(request)
    ):
        raise _build_unsupported_error(
            f"ImportType, KeyMaterialId and KeyMaterialDescription are not valid for {key.metadata.spec}."
        )
    token = _open_import_token(context, key.metadata, request)
    with token.private_key:
        material = _unwrap_material(context, key.metadata, token, request)
    with material.secret:
        number, before = _choose_import_target(
            remove_expired_material(key.metadata, context.now, context.vault.newest_domain_key), request, material.id
        )
        new = context.vault.seal_material(key.metadata, number, material)
    version = _build_imported_version(before, new, number, request, expires, context.now)
    response = shapes.ImportKeyMaterialResponse(
        key_id=key.metadata.arn, key_material_id=get_material_id_for_response(key.metadata, version)
    )
    return OperationResult(response, KeyTransaction((_build_import_change(context, key, version, new),)))


def delete_imported_key_material(
    context: OperationContext, request: shapes.DeleteImportedKeyMaterialRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete imported key material, by default that of the current version.

    The key cannot be used until the material is imported again.
    """
    (key,) = keys
    require_imported_origin(key.metadata)
    version = _find_material_to_delete(key.metadata, request)
    removed = (version.number,) if version is not None and version.has_material else ()
    fields = remove_material(key.metadata, removed, context.vault.newest_domain_key)
    material_id = None if version is None else get_material_id_for_response(key.metadata, version)
    response = shapes.DeleteImportedKeyMaterialResponse(key_id=key.metadata.arn, key_material_id=material_id)
    return OperationResult(response, KeyTransaction((build_key_change(context, key, removed=removed, **fields),)))


def get_expiration_model(request: shapes.ImportKeyMaterialRequest) -> shapes.ExpirationModelType:
    """Return the expiration model of a request."""
    return request.expiration_model or KEY_MATERIAL_EXPIRES


def _build_import_token_fields(
    metadata: KeyMetadata, request: shapes.GetParametersForImportRequest, expires: int
) -> KeyImportParameters:
    """Return the wrapping key spec, algorithm and expiry to store in the import token.

    Raises UnsupportedOperationException if the algorithm and key specs cannot be combined.
    """
    match request.wrapping_algorithm, request.wrapping_key_spec:
        case ("RSAES_PKCS1_V1_5" | "SM2PKE") as algorithm, _:
            raise _build_unsupported_error(f"WrappingAlgorithm {algorithm} is not supported.")
        case _, "SM2":
            raise _build_unsupported_error("WrappingKeySpec SM2 is not supported.")
        case algorithm, spec:
            large = metadata.spec.startswith("RSA") or (metadata.spec, spec) in _SPEC_COMBINATIONS_UNSUPPORTED_BY_OAEP
            if large and algorithm.startswith(_RSA_OAEP_PREFIX):
                raise _build_unsupported_error(
                    f"WrappingAlgorithm {algorithm} with {spec} is not valid for key spec {metadata.spec}."
                )
            return KeyImportParameters(spec, algorithm, expires)


def _validate_expiry(request: shapes.ImportKeyMaterialRequest, now: int) -> int:
    """Return when the material expires, 0 for never; ValidationException for an invalid date."""
    if get_expiration_model(request) != KEY_MATERIAL_EXPIRES:
        if request.valid_to is not None:
            raise _build_validation_error(
                f"A validTo date must not be set if the ExpirationModel is {request.expiration_model}"
            )
        return 0
    if request.valid_to is None:
        raise _build_validation_error(f"A validTo date must be set if the ExpirationModel is {KEY_MATERIAL_EXPIRES}")
    expires = int(request.valid_to * 1000)
    if not now < expires <= now + MAX_MATERIAL_VALIDITY_MS:
        raise _build_validation_error("The validTo date must be in the future, and no more than 365 days ahead")
    return expires


def _open_import_token(
    context: OperationContext, metadata: KeyMetadata, request: shapes.ImportKeyMaterialRequest
) -> ImportToken:
    """Return the decrypted import token of this key.

    A token that was encrypted under a domain key which is now retired is reported as expired, so that the caller knows
    to call GetParametersForImport again.
    """
    try:
        token = context.vault.open_import_token(metadata, request.import_token)
    except RetiredKey as error:
        raise ServiceError("ExpiredImportTokenException") from error
    except (FormatError, SealError) as error:
        raise ServiceError("InvalidImportTokenException") from error
    # Limits the time for which a captured import token and its wrapped material can be replayed.
    if token.claims.expires <= context.now:
        token.private_key.wipe()
        raise ServiceError("ExpiredImportTokenException")
    return token


def _unwrap_material(
    context: OperationContext, metadata: KeyMetadata, token: ImportToken, request: shapes.ImportKeyMaterialRequest
) -> PlaintextMaterial:
    try:
        return context.vault.unwrap(metadata, token, request.encrypted_key_material)
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error
    except FormatError as error:
        raise _build_incorrect_material_error(f"The key material is not valid for key spec {metadata.spec}.") from error


def _choose_import_target(
    metadata: KeyMetadata, request: shapes.ImportKeyMaterialRequest, material: bytes
) -> ImportTarget:
    """Return the key version that receives the material; raises IncorrectKeyMaterialException on a mismatch."""
    before = next((version for version in metadata.all_versions if version.material_id == material), None)
    if request.import_type == "NEW_KEY_MATERIAL" and request.key_material_id:
        raise _build_validation_error("A key material id must not be set if the ImportType is NEW_KEY_MATERIAL")
    if request.key_material_id not in (None, material.hex()):
        raise _build_incorrect_material_error(
            f"The key material does not match KeyMaterialId {request.key_material_id}."
        )
    if request.import_type == "NEW_KEY_MATERIAL" or not (request.import_type or metadata.versions):
        if metadata.is_replica:
            raise _build_incorrect_material_error(
                f"{metadata.arn} is a replica. Import new key material into its multi-Region primary key first."
            )
        return _choose_new_version_number(metadata, before, material), None
    if before is None:
        raise _build_incorrect_material_error(
            f"The key material does not match any that was previously imported into {metadata.arn}."
        )
    return before.number, before


def _choose_new_version_number(metadata: KeyMetadata, before: KeyVersion | None, material: bytes) -> int:
    """Return the version number for newly imported key material.

    A key's first material becomes version 1. Later material gets the number 0, which marks it as pending until the key
    is rotated.
    """
    if before is not None:
        raise _build_incorrect_material_error(f"The key material was already imported into {metadata.arn}.")
    if metadata.pending is not None:
        raise ServiceError(
            "KMSInvalidStateException",
            f"New key material (id: {material.hex()}) cannot be imported into KMS key {metadata.arn}, "
            f"because another key material (id: {metadata.pending.material_id.hex()}) is pending rotation.",
        )
    return PENDING_KEY_VERSION_NUMBER if metadata.versions else _FIRST_KEY_VERSION


def _build_imported_version(
    before: KeyVersion | None,
    new: EncryptedKeyMaterialToStore,
    number: int,
    request: shapes.ImportKeyMaterialRequest,
    expires: int,
    now: int,
) -> KeyVersion:
    """Return the key version that holds the imported material.

    If the material is being reimported, ``before`` is its existing key version. Otherwise ``before`` is None.
    """
    created = build_key_version(new, now, "CREATED" if number == _FIRST_KEY_VERSION else "ON_DEMAND")
    version = created if before is None else replace(before, token=created.token, removed_from=None)
    description = version.description if request.key_material_description is None else request.key_material_description
    return replace(version, expires=expires, description=description)


def _build_import_change(
    context: OperationContext, key: VerifiedKeyRecord, version: KeyVersion, new: EncryptedKeyMaterialToStore
) -> KeyChange:
    fields = insert_version(key.metadata, version)
    if get_effective_state(key.metadata, context.now) == "PendingImport":
        fields["state"] = "Enabled"  # takes effect once no material is missing
    attachments = {PUBLIC_KEY_ATTACHMENT: new.public_key} if get_material_kind(key.metadata.spec) == "pair" else {}
    return build_key_change(context, key, tokens=(new.change,), attachments=attachments, **fields)


def _find_material_to_delete(
    metadata: KeyMetadata, request: shapes.DeleteImportedKeyMaterialRequest
) -> KeyVersion | None:
    """Return the material to delete, None if none was ever imported; NotFoundException for an unknown id."""
    if request.key_material_id is None:
        return metadata.versions[-1] if metadata.versions else None
    for version in metadata.all_versions:
        if version.material_id.hex() == request.key_material_id:
            return version
    raise ServiceError("NotFoundException", f"Key material {request.key_material_id} does not exist in {metadata.arn}.")


def _has_key_material_description(request: shapes.ImportKeyMaterialRequest) -> bool:
    return request.key_material_description is not None


def _build_validation_error(message: str) -> ServiceError:
    return ServiceError("ValidationException", message)


def _build_unsupported_error(message: str) -> ServiceError:
    return ServiceError("UnsupportedOperationException", message)


def _build_incorrect_material_error(message: str) -> ServiceError:
    return ServiceError("IncorrectKeyMaterialException", message)
