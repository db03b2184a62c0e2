"""GetParametersForImport, ImportKeyMaterial and DeleteImportedKeyMaterial (``spec/imported-material.md``)."""

from typing import Final, TypeAlias

from msgspec.structs import replace

from keystead.core.keys.description import seconds, shown_material_id
from keystead.core.keys.imported import as_of, insert_version, remove_material
from keystead.core.keys.metadata import PENDING, KeyMetadata, KeyVersion
from keystead.core.keys.record import PUBLIC_KEY, Change, KeyChange, OpenedKey
from keystead.core.keys.specs import SYMMETRIC, kind
from keystead.core.keys.states import effective_state
from keystead.core.keys.vault import ImportToken, Material, NewToken
from keystead.core.keys.versions import new_version
from keystead.core.operations.context import OperationContext, OperationResult, key_change
from keystead.core.operations.preconditions import require_imported_origin
from keystead.core.protocols.aws_json import shapes
from keystead.core.tokens.import_token import LIFETIME, ImportClaims
from keystead.errors import FormatError, RetiredKey, SealError, ServiceError

LONGEST: Final = 365 * 86_400_000
EXPIRES: Final = "KEY_MATERIAL_EXPIRES"
_RSA_OAEP: Final = "RSAES_OAEP"
_TOO_LARGE: Final = frozenset((("ECC_NIST_P521", "RSA_2048"),))
"""Pairs of key spec and wrapping key spec for which the material does not fit in one RSA-OAEP block."""
_FIRST: Final = 1

NumberAndFormer: TypeAlias = tuple[int, KeyVersion | None]
"""The version number for the material, and the existing version if the material was imported before."""


def get_parameters_for_import(
    context: OperationContext, request: shapes.GetParametersForImportRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Create a wrapping key, and an import token that any module of the domain can open for a day."""
    (key,) = keys
    require_imported_origin(key.metadata)
    claims = _wrapping(key.metadata, request, context.now + LIFETIME)
    wrapping = context.vault.new_wrapping_key(key.metadata, claims)
    return OperationResult(
        shapes.GetParametersForImportResponse(
            key_id=key.metadata.arn,
            import_token=wrapping.token,
            public_key=wrapping.public_key,
            parameters_valid_to=seconds(claims.expires),
        )
    )


def import_key_material(
    context: OperationContext, request: shapes.ImportKeyMaterialRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Import a key's first material, reimport earlier material, or import a symmetric key's next material.

    The next material becomes current when the key is rotated. The key is enabled once none of its material is missing.
    """
    (key,) = keys
    require_imported_origin(key.metadata)
    expires = _expiry(request, context.now)
    if key.metadata.spec != SYMMETRIC and (request.import_type or request.key_material_id or _described(request)):
        raise _unsupported(
            f"ImportType, KeyMaterialId and KeyMaterialDescription are not valid for {key.metadata.spec}."
        )
    token = _open_token(context, key.metadata, request)
    with token.private_key:
        material = _unwrap(context, key.metadata, token, request)
    with material.secret:
        number, before = _version_number(as_of(key.metadata, context.now, context.vault.newest), request, material.id)
        new = context.vault.seal_material(key.metadata, number, material)
    version = _version(before, new, number, request, expires, context.now)
    answer = shapes.ImportKeyMaterialResponse(
        key_id=key.metadata.arn, key_material_id=shown_material_id(key.metadata, version)
    )
    return OperationResult(answer, Change((_imported(context, key, version, new),)))


def delete_imported_key_material(
    context: OperationContext, request: shapes.DeleteImportedKeyMaterialRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Delete imported material, by default the current one. The key is unusable until that is imported again."""
    (key,) = keys
    require_imported_origin(key.metadata)
    version = _material_to_delete(key.metadata, request)
    removed = (version.number,) if version is not None and version.is_there else ()
    fields = remove_material(key.metadata, removed, context.vault.newest)
    material_id = None if version is None else shown_material_id(key.metadata, version)
    answer = shapes.DeleteImportedKeyMaterialResponse(key_id=key.metadata.arn, key_material_id=material_id)
    return OperationResult(answer, Change((key_change(context, key, removed=removed, **fields),)))


def expiration_model(request: shapes.ImportKeyMaterialRequest) -> shapes.ExpirationModelType:
    """Return the expiration model of a request."""
    return request.expiration_model or EXPIRES


def _wrapping(metadata: KeyMetadata, request: shapes.GetParametersForImportRequest, expires: int) -> ImportClaims:
    """Return the claims of the import token; UnsupportedOperationException for an unsupported combination."""
    match request.wrapping_algorithm, request.wrapping_key_spec:
        case ("RSAES_PKCS1_V1_5" | "SM2PKE") as algorithm, _:
            raise _unsupported(f"WrappingAlgorithm {algorithm} is not supported.")
        case _, "SM2":
            raise _unsupported("WrappingKeySpec SM2 is not supported.")
        case algorithm, spec:
            large = metadata.spec.startswith("RSA") or (metadata.spec, spec) in _TOO_LARGE
            if large and algorithm.startswith(_RSA_OAEP):
                raise _unsupported(
                    f"WrappingAlgorithm {algorithm} with {spec} is not valid for key spec {metadata.spec}."
                )
            return ImportClaims(spec, algorithm, expires)


def _expiry(request: shapes.ImportKeyMaterialRequest, now: int) -> int:
    """Return when the material expires, 0 for never; ValidationException for an invalid date."""
    if expiration_model(request) != EXPIRES:
        if request.valid_to is not None:
            raise _invalid(f"A validTo date must not be set if the ExpirationModel is {request.expiration_model}")
        return 0
    if request.valid_to is None:
        raise _invalid(f"A validTo date must be set if the ExpirationModel is {EXPIRES}")
    expires = int(request.valid_to * 1000)
    if not now < expires <= now + LONGEST:
        raise _invalid("The validTo date must be in the future, and no more than 365 days ahead")
    return expires


def _open_token(
    context: OperationContext, metadata: KeyMetadata, request: shapes.ImportKeyMaterialRequest
) -> ImportToken:
    """Return the decrypted import token of this key.

    A token encrypted under a retired domain key counts as expired. The caller then requests new parameters.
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


def _unwrap(
    context: OperationContext, metadata: KeyMetadata, token: ImportToken, request: shapes.ImportKeyMaterialRequest
) -> Material:
    try:
        return context.vault.unwrap(metadata, token, request.encrypted_key_material)
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error
    except FormatError as error:
        raise _incorrect(f"The key material is not valid for key spec {metadata.spec}.") from error


def _version_number(
    metadata: KeyMetadata, request: shapes.ImportKeyMaterialRequest, material: bytes
) -> NumberAndFormer:
    """Return the version to import the material as; raises IncorrectKeyMaterialException if it does not fit."""
    before = next((version for version in metadata.materials if version.material_id == material), None)
    if request.import_type == "NEW_KEY_MATERIAL" and request.key_material_id:
        raise _invalid("A key material id must not be set if the ImportType is NEW_KEY_MATERIAL")
    if request.key_material_id not in (None, material.hex()):
        raise _incorrect(f"The key material does not match KeyMaterialId {request.key_material_id}.")
    if request.import_type == "NEW_KEY_MATERIAL" or not (request.import_type or metadata.versions):
        if metadata.is_replica:
            raise _incorrect(f"New key material must first be imported into the primary key of {metadata.arn}.")
        return _new_version_number(metadata, before, material), None
    if before is None:
        raise _incorrect(f"The key material does not match any that was previously imported into {metadata.arn}.")
    return before.number, before


def _new_version_number(metadata: KeyMetadata, before: KeyVersion | None, material: bytes) -> int:
    """Return the version number of new material: the first, or pending until the key is rotated."""
    if before is not None:
        raise _incorrect(f"The key material was already imported into {metadata.arn}.")
    if metadata.pending is not None:
        raise ServiceError(
            "KMSInvalidStateException",
            f"New key material (id: {material.hex()}) cannot be imported into KMS key {metadata.arn}, "
            f"because another key material (id: {metadata.pending.material_id.hex()}) is pending rotation.",
        )
    return PENDING if metadata.versions else _FIRST


def _version(
    before: KeyVersion | None,
    new: NewToken,
    number: int,
    request: shapes.ImportKeyMaterialRequest,
    expires: int,
    now: int,
) -> KeyVersion:
    """Return the key version with the new token."""
    created = new_version(new, now, "CREATED" if number == _FIRST else "ON_DEMAND")
    version = created if before is None else replace(before, token=created.token, removed_from=None)
    description = version.description if request.key_material_description is None else request.key_material_description
    return replace(version, expires=expires, description=description)


def _imported(context: OperationContext, key: OpenedKey, version: KeyVersion, new: NewToken) -> KeyChange:
    fields = insert_version(key.metadata, version)
    if effective_state(key.metadata, context.now) == "PendingImport":
        fields["state"] = "Enabled"  # takes effect once no material is missing
    attachments = {PUBLIC_KEY: new.public_key} if kind(key.metadata.spec) == "pair" else {}
    return key_change(context, key, tokens=(new.change,), attachments=attachments, **fields)


def _material_to_delete(metadata: KeyMetadata, request: shapes.DeleteImportedKeyMaterialRequest) -> KeyVersion | None:
    """Return the material to delete, None if none was ever imported; NotFoundException for an unknown id."""
    if request.key_material_id is None:
        return metadata.versions[-1] if metadata.versions else None
    for version in metadata.materials:
        if version.material_id.hex() == request.key_material_id:
            return version
    raise ServiceError("NotFoundException", f"Key material {request.key_material_id} does not exist in {metadata.arn}.")


def _described(request: shapes.ImportKeyMaterialRequest) -> bool:
    return request.key_material_description is not None


def _invalid(message: str) -> ServiceError:
    return ServiceError("ValidationException", message)


def _unsupported(message: str) -> ServiceError:
    return ServiceError("UnsupportedOperationException", message)


def _incorrect(message: str) -> ServiceError:
    return ServiceError("IncorrectKeyMaterialException", message)
