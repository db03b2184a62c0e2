"""Keystead.ListKeyMaterials and EndKeyMaterial, which destroys one key version (``spec/ending-material.md``)."""

from keystead.core.domain.state import DomainState
from keystead.core.keys.description import to_api_timestamp
from keystead.core.keys.imported import remove_material
from keystead.core.keys.metadata import KeyMetadata, KeyVersion, LastUseOfKeyVersion
from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.shredding import (
    AWS_KMS_ORIGIN,
    are_domain_keys_destroyed,
    find_domain_keys_protecting_material,
    find_recipients_of_domain_keys,
)
from keystead.core.operations.context import ActionOnResource, OperationContext, OperationResult, build_key_change
from keystead.core.operations.lifecycle.named_material import get_name_and_id_of_material
from keystead.core.operations.paging import paginate
from keystead.core.policy.decision import AccessDenied
from keystead.core.protocols.aws_json import extension
from keystead.core.request_ids import format_request_id
from keystead.errors import ServiceError
from keystead.identifiers import DomainKeyId


def list_key_materials(
    context: OperationContext, request: extension.ListKeyMaterialsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List the material of every version with its last use, oldest first."""
    (key,) = keys
    metadata = key.metadata
    _refuse_if_last_use_is_denied(context, key)
    uses = {use.version: use for use in metadata.old_uses}
    page_items, marker = paginate(
        extension.LIST_KEY_MATERIALS_OPERATION,
        metadata.key_id,
        metadata.versions,
        lambda version: f"{version.number:010}",
        request.limit,
        request.marker,
    )
    materials = [
        _build_material_entry(context.domain, metadata, version, uses.get(version.number)) for version in page_items
    ]
    return OperationResult(
        extension.ListKeyMaterialsResponse(
            key_id=metadata.arn, materials=materials, next_marker=marker, truncated=marker is not None
        )
    )


def end_key_material(
    context: OperationContext, request: extension.EndKeyMaterialRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Permanently remove the material of an older version of a key (EndKeyMaterial).

    Data that was encrypted under that version can no longer be decrypted. As a safety check, the request must include
    the date on which the version was last used. A repeated request changes nothing.
    """
    (key,) = keys
    metadata = key.metadata
    version = next(
        (
            candidate
            for candidate in metadata.versions
            if request.key_material_id in get_name_and_id_of_material(candidate)
        ),
        None,
    )
    if version is None:
        raise ServiceError("NotFoundException", f"{metadata.arn} has no key material {request.key_material_id}.")
    if metadata.origin != AWS_KMS_ORIGIN or metadata.multi_region is not None:
        raise ServiceError(
            "UnsupportedOperationException",
            "EndKeyMaterial is supported only for single-Region keys with Origin AWS_KMS.",
        )
    change = None
    if version.has_material:
        _check_material_safe_to_destroy(metadata, version, request)
        fields = remove_material(metadata, (version.number,), context.vault.newest_domain_key)
        change = KeyTransaction((build_key_change(context, key, removed=(version.number,), **fields),))
    response = extension.EndKeyMaterialResponse(
        key_id=metadata.arn, key_material_id=version.material_id.hex(), material_status="END_PENDING"
    )
    return OperationResult(response, change)


def _check_material_safe_to_destroy(
    metadata: KeyMetadata, version: KeyVersion, request: extension.EndKeyMaterialRequest
) -> None:
    """Raise KMSInvalidStateException unless this key version's material may be destroyed.

    The version must not be the key's current one, and the request's LastUsedDate must match the version's last use. The
    date check keeps a caller from destroying material that has been used since the caller last checked.
    """
    if version is metadata.newest_version:
        raise ServiceError(
            "KMSInvalidStateException", f"This is the current key material of {metadata.arn}. Rotate the key first."
        )
    used = next((use.used for use in metadata.old_uses if use.version == version.number), 0)
    if int(request.last_used_date or 0) != used // 1000:  # clients leave out the fraction of a second
        raise ServiceError(
            "KMSInvalidStateException",
            "LastUsedDate does not match the last use of the key material. "
            "Call ListKeyMaterials for the date, and check whether the material is still in use.",
        )


def _refuse_if_last_use_is_denied(context: OperationContext, key: VerifiedKeyRecord) -> None:
    """Raise AccessDeniedException for a Deny of GetKeyLastUsage. A list without the dates would mean "never used"."""
    try:
        context.authorizer.authorize(context, ActionOnResource("kms:GetKeyLastUsage", key.metadata.arn, key))
    except AccessDenied as denial:
        if denial.is_explicit:
            raise


def _build_material_entry(
    domain: DomainState, metadata: KeyMetadata, version: KeyVersion, use: LastUseOfKeyVersion | None
) -> extension.KeyMaterialEntry:
    return extension.KeyMaterialEntry(
        key_material_id=version.material_id.hex(),
        key_material_name=version.description or None,
        material_status=_get_material_status(domain, metadata, version),
        created_date=to_api_timestamp(version.created),
        last_used_date=None if use is None else to_api_timestamp(use.used),
        last_operation=None if use is None else use.used_for,
        last_request_id=None if use is None else format_request_id(use.used_by).decode(),
    )


def _get_material_status(domain: DomainState, metadata: KeyMetadata, version: KeyVersion) -> extension.MaterialStatus:
    if version.removed_from is None:
        return "CURRENT" if version is metadata.newest_version else "DECRYPT_ONLY"
    domain_keys = find_domain_keys_protecting_material(metadata, version, domain, DomainKeyId(version.removed_from))
    return (
        "END_COMPLETE"
        if are_domain_keys_destroyed(domain_keys, find_recipients_of_domain_keys(domain, domain_keys))
        else "END_PENDING"
    )
