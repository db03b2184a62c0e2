"""EnableKeyRotation, DisableKeyRotation, RotateKeyOnDemand, GetKeyRotationStatus and ListKeyRotations."""

from typing import Any, Final

from keystead.core.keys.description import describe_material_expiration, to_api_timestamp
from keystead.core.keys.imported import remove_expired_material
from keystead.core.keys.metadata import EXTERNAL_ORIGIN, PENDING_KEY_VERSION_NUMBER, KeyMetadata, KeyVersion
from keystead.core.keys.record import KeyChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.states import get_effective_state
from keystead.core.keys.versions import generate_next_version, promote_pending_version, schedule_rotation
from keystead.core.operations import preconditions
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.paging import paginate
from keystead.core.protocols.aws_json import shapes
from keystead.core.replication.shared import may_any_region_lack_new_key_material
from keystead.errors import ServiceError

MAX_ON_DEMAND_ROTATIONS: Final = 25
DEFAULT_ROTATION_PERIOD_DAYS: Final = 365
ROTATION_CONFLICT_WINDOW_MS: Final = 20 * 60 * 1000
"""Within this time before an automatic rotation, on-demand rotation raises ConflictException."""


def enable_key_rotation(
    context: OperationContext, request: shapes.EnableKeyRotationRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Enable automatic rotation, or restart its period from now."""
    (key,) = keys
    preconditions.require_no_kmip_object(key.metadata)
    preconditions.require_auto_rotation_supported(key.metadata)
    preconditions.require_not_replica(key.metadata)
    return OperationResult(
        None,
        KeyTransaction(
            (build_key_change(context, key, **schedule_rotation(get_rotation_period(request), context.now)),)
        ),
    )


def disable_key_rotation(
    context: OperationContext, _request: shapes.DisableKeyRotationRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Disable automatic rotation.

    The key is rewritten even if rotation was off, to store the request's ID and so prevent a later replay.
    """
    (key,) = keys
    preconditions.require_auto_rotation_supported(key.metadata)
    preconditions.require_not_replica(key.metadata)
    return OperationResult(None, KeyTransaction((build_key_change(context, key, rotation_period=0, rotation_due=0),)))


def get_rotation_period(request: shapes.EnableKeyRotationRequest) -> int:
    """Return the days between automatic rotations."""
    return request.rotation_period_in_days or DEFAULT_ROTATION_PERIOD_DAYS


def rotate_key_on_demand(
    context: OperationContext, _request: shapes.RotateKeyOnDemandRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Add a key version from new or imported material. It encrypts from now on; earlier versions still decrypt.

    A multi-Region key keeps encrypting with its current version until every replica has the new material.
    """
    (key,) = keys
    change = build_rotation_change(context, key)
    return OperationResult(shapes.RotateKeyOnDemandResponse(key_id=key.metadata.arn), KeyTransaction((change,)))


def build_rotation_change(context: OperationContext, key: VerifiedKeyRecord, name: str = "") -> KeyChange:
    """Return the change that rotates a key on demand; raises ServiceError. ``name`` names the new material."""
    metadata = key.metadata
    preconditions.require_rotatable(metadata)
    preconditions.require_no_kmip_object(metadata)
    preconditions.require_not_replica(metadata)
    if sum(version.kind == "ON_DEMAND" for version in metadata.versions) >= MAX_ON_DEMAND_ROTATIONS:
        raise ServiceError(
            "LimitExceededException",
            "The on-demand rotations limit has been reached for the given keyId. "
            f"No more on-demand rotations can be performed for this key: {metadata.arn}",
        )
    if metadata.pending is not None and metadata.origin != EXTERNAL_ORIGIN:
        raise ServiceError(
            "ConflictException",
            f"A rotation of {metadata.arn} is in progress and waits for its replicas. Check that their regions run.",
        )
    if 0 < metadata.rotation_due <= context.now + ROTATION_CONFLICT_WINDOW_MS:
        raise ServiceError(
            "ConflictException",
            f"An automatic rotation of {metadata.arn} is in progress or scheduled to begin within the next 20 minutes.",
        )
    if metadata.origin == EXTERNAL_ORIGIN:
        return _promote_imported_material(context, key)
    token, fields = generate_next_version(context.vault, metadata, "ON_DEMAND", context.now, name)
    return build_key_change(context, key, tokens=(token,), **fields)


def _promote_imported_material(context: OperationContext, key: VerifiedKeyRecord) -> KeyChange:
    """Return the change that rotates a key to the material that was imported for its next rotation.

    Raises KMSInvalidStateException unless that material has been imported in every region of the key.
    """
    metadata = remove_expired_material(key.metadata, context.now, context.vault.newest_domain_key)
    if metadata.pending is None or may_any_region_lack_new_key_material(metadata):
        raise ServiceError(
            "KMSInvalidStateException", f"No available key material pending rotation for the key: {metadata.arn}."
        )
    token, fields = promote_pending_version(context.vault, key, context.now)
    return build_key_change(context, key, tokens=(token,), removed=(PENDING_KEY_VERSION_NUMBER,), **fields)


def list_key_rotations(
    context: OperationContext, request: shapes.ListKeyRotationsRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List a key's rotations, oldest first.

    If IncludeKeyMaterial is ALL_KEY_MATERIAL, the list also has the key's first material and any imported material that
    is pending rotation.
    """
    (key,) = keys
    preconditions.require_rotatable(key.metadata)
    include_all = request.include_key_material == "ALL_KEY_MATERIAL"
    metadata = remove_expired_material(key.metadata, context.now, context.vault.newest_domain_key)
    rotations_only = [version for version in metadata.versions if version.kind != "CREATED"]
    # Pending material is listed only if the key's owner imported it.
    versions = (
        (metadata.all_versions if metadata.origin == EXTERNAL_ORIGIN else metadata.versions)
        if include_all
        else rotations_only
    )
    page_items, marker = paginate(
        "ListKeyRotations",
        metadata.key_id,
        versions,
        lambda version: _format_sort_key(metadata, version),
        request.limit,
        request.marker,
    )
    rotations = [_build_rotation_entry(metadata, version) for version in page_items]
    return OperationResult(
        shapes.ListKeyRotationsResponse(rotations=rotations, next_marker=marker, truncated=marker is not None)
    )


def _format_sort_key(metadata: KeyMetadata, version: KeyVersion) -> str:
    """Return the version number as sortable text; pending material comes last."""
    return f"{version.number or len(metadata.versions) + 1:010}"


def get_key_rotation_status(
    context: OperationContext,
    _request: shapes.GetKeyRotationStatusRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Return the rotation settings. Rotation counts as disabled while deletion is pending.

    An on-demand rotation is reported as in progress only until every replica has received the new material. For a key
    without replicas, it completes within the RotateKeyOnDemand request.
    """
    (key,) = keys
    metadata = key.metadata
    preconditions.reject_key_in_custom_key_store(metadata)
    if get_effective_state(metadata, context.now) == "PendingImport":
        preconditions.require_auto_rotation_supported(metadata)
    enabled = is_rotation_enabled(metadata)
    return OperationResult(
        shapes.GetKeyRotationStatusResponse(
            key_id=metadata.arn,
            key_rotation_enabled=enabled,
            rotation_period_in_days=metadata.rotation_period if enabled else None,
            next_rotation_date=to_api_timestamp(metadata.rotation_due) if enabled else None,
            on_demand_rotation_start_date=_get_start_of_on_demand_rotation(metadata),
        )
    )


def is_rotation_enabled(metadata: KeyMetadata) -> bool:
    """Return whether the API reports that the key rotates automatically."""
    return metadata.rotation_period > 0 and metadata.state not in {"PendingDeletion", "PendingReplicaDeletion"}


def _get_start_of_on_demand_rotation(metadata: KeyMetadata) -> float | None:
    """Return when the pending on-demand rotation started, or None.

    Pending imported material does not count, because its rotation has not been requested yet.
    """
    if metadata.pending is None or metadata.pending.kind != "ON_DEMAND" or metadata.origin == EXTERNAL_ORIGIN:
        return None
    return to_api_timestamp(metadata.pending.created)


def _build_rotation_entry(metadata: KeyMetadata, version: KeyVersion) -> shapes.RotationsListEntry:
    kind = None if version is metadata.pending or version.kind == "CREATED" else version.kind
    return shapes.RotationsListEntry(
        key_id=metadata.key_id,
        key_material_id=version.material_id.hex(),
        key_material_state=_get_material_state(metadata, version),
        rotation_date=None if kind is None else to_api_timestamp(version.created),
        rotation_type=kind,
        **_describe_imported_material(metadata, version),
    )


def _get_material_state(metadata: KeyMetadata, version: KeyVersion) -> shapes.KeyMaterialState:
    if version is metadata.pending:
        return (
            "PENDING_MULTI_REGION_IMPORT_AND_ROTATION"
            if may_any_region_lack_new_key_material(metadata)
            else "PENDING_ROTATION"
        )
    return "CURRENT" if version is metadata.newest_version else "NON_CURRENT"


def _describe_imported_material(metadata: KeyMetadata, version: KeyVersion) -> dict[str, Any]:
    """Return the response members that describe imported material."""
    if metadata.origin != EXTERNAL_ORIGIN:
        return {}
    members = describe_material_expiration(version.expires) if version.has_material else {}
    return members | {
        "import_state": "IMPORTED" if version.has_material else "PENDING_IMPORT",
        "key_material_description": version.description or None,
    }
