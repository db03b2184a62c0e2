"""EnableKeyRotation, DisableKeyRotation, RotateKeyOnDemand, GetKeyRotationStatus and ListKeyRotations."""

from typing import Any, Final

from keystead.core.keys.description import expiration_members, seconds
from keystead.core.keys.imported import as_of
from keystead.core.keys.metadata import EXTERNAL, PENDING, KeyMetadata, KeyVersion
from keystead.core.keys.record import Change, KeyChange, OpenedKey
from keystead.core.keys.states import effective_state
from keystead.core.keys.versions import promote_pending, renew_material, schedule_rotation
from keystead.core.operations import preconditions
from keystead.core.operations.context import OperationContext, OperationResult, key_change
from keystead.core.operations.paging import page
from keystead.core.protocols.aws_json import shapes
from keystead.core.replication.shared import is_awaited
from keystead.errors import ServiceError

MAX_ON_DEMAND: Final = 25
DEFAULT_PERIOD: Final = 365
AHEAD_OF_SCHEDULE: Final = 20 * 60 * 1000
"""Within this time before an automatic rotation, on-demand rotation raises ConflictException."""


def enable_key_rotation(
    context: OperationContext, request: shapes.EnableKeyRotationRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Enable automatic rotation, or restart its period from now."""
    (key,) = keys
    preconditions.require_automatic_rotation(key.metadata)
    preconditions.require_not_replica(key.metadata)
    return OperationResult(
        None, Change((key_change(context, key, **schedule_rotation(rotation_period(request), context.now)),))
    )


def disable_key_rotation(
    context: OperationContext, _request: shapes.DisableKeyRotationRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Disable automatic rotation. The key is written even if rotation was off, to record the proof against replay."""
    (key,) = keys
    preconditions.require_automatic_rotation(key.metadata)
    preconditions.require_not_replica(key.metadata)
    return OperationResult(None, Change((key_change(context, key, rotation_period=0, rotation_due=0),)))


def rotation_period(request: shapes.EnableKeyRotationRequest) -> int:
    """Return the days between automatic rotations."""
    return request.rotation_period_in_days or DEFAULT_PERIOD


def rotate_key_on_demand(
    context: OperationContext, _request: shapes.RotateKeyOnDemandRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Add a key version from new or imported material. It encrypts from now on; earlier versions still decrypt.

    A multi-Region key keeps encrypting with its current version until every replica has the new material.
    """
    (key,) = keys
    change = rotated(context, key)
    return OperationResult(shapes.RotateKeyOnDemandResponse(key_id=key.metadata.arn), Change((change,)))


def rotated(context: OperationContext, key: OpenedKey, name: str = "") -> KeyChange:
    """Return the change that rotates a key on demand; raises ServiceError. ``name`` names the new material."""
    metadata = key.metadata
    preconditions.require_rotation(metadata)
    preconditions.require_not_replica(metadata)
    if sum(version.kind == "ON_DEMAND" for version in metadata.versions) >= MAX_ON_DEMAND:
        raise ServiceError(
            "LimitExceededException",
            "The on-demand rotations limit has been reached for the given keyId. "
            f"No more on-demand rotations can be performed for this key: {metadata.arn}",
        )
    under_way = metadata.pending is not None and metadata.origin != EXTERNAL
    if under_way or 0 < metadata.rotation_due <= context.now + AHEAD_OF_SCHEDULE:
        raise ServiceError(
            "ConflictException",
            f"An automatic rotation of {metadata.arn} is in progress or scheduled to begin within the next 20 minutes.",
        )
    if metadata.origin == EXTERNAL:
        return _promote_imported(context, key)
    token, fields = renew_material(context.vault, metadata, "ON_DEMAND", context.now, name)
    return key_change(context, key, tokens=(token,), **fields)


def _promote_imported(context: OperationContext, key: OpenedKey) -> KeyChange:
    """Return the change that makes pending imported material current, once it was imported in every region."""
    metadata = as_of(key.metadata, context.now, context.vault.newest)
    if metadata.pending is None or is_awaited(metadata):
        raise ServiceError(
            "KMSInvalidStateException", f"No available key material pending rotation for the key: {metadata.arn}."
        )
    token, fields = promote_pending(context.vault, key, context.now)
    return key_change(context, key, tokens=(token,), removed=(PENDING,), **fields)


def list_key_rotations(
    context: OperationContext, request: shapes.ListKeyRotationsRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List the rotations, oldest first, or all key materials."""
    (key,) = keys
    preconditions.require_rotation(key.metadata)
    every = request.include_key_material == "ALL_KEY_MATERIAL"
    metadata = as_of(key.metadata, context.now, context.vault.newest)
    rotations_only = [version for version in metadata.versions if version.kind != "CREATED"]
    # Pending material is listed only if the key's owner imported it.
    versions = (metadata.materials if metadata.origin == EXTERNAL else metadata.versions) if every else rotations_only
    shown, marker = page(
        "ListKeyRotations",
        metadata.key_id,
        versions,
        lambda version: _sort_key(metadata, version),
        request.limit,
        request.marker,
    )
    rotations = [_rotation(metadata, version) for version in shown]
    return OperationResult(
        shapes.ListKeyRotationsResponse(rotations=rotations, next_marker=marker, truncated=marker is not None)
    )


def _sort_key(metadata: KeyMetadata, version: KeyVersion) -> str:
    """Return the version number as sortable text; pending material comes last."""
    return f"{version.number or len(metadata.versions) + 1:010}"


def get_key_rotation_status(
    context: OperationContext,
    _request: shapes.GetKeyRotationStatusRequest,
    keys: tuple[OpenedKey, ...],
) -> OperationResult:
    """Return the rotation settings. Rotation counts as disabled while deletion is pending.

    An on-demand rotation is reported only while it waits for a related key; otherwise it completes within its request.
    """
    (key,) = keys
    metadata = key.metadata
    preconditions.require_no_key_store(metadata)
    if effective_state(metadata, context.now) == "PendingImport":
        preconditions.require_automatic_rotation(metadata)
    enabled = metadata.rotation_period > 0 and metadata.state not in {"PendingDeletion", "PendingReplicaDeletion"}
    return OperationResult(
        shapes.GetKeyRotationStatusResponse(
            key_id=metadata.key_id,
            key_rotation_enabled=enabled,
            rotation_period_in_days=metadata.rotation_period if enabled else None,
            next_rotation_date=seconds(metadata.rotation_due) if enabled else None,
            on_demand_rotation_start_date=_started_on_demand(metadata),
        )
    )


def _started_on_demand(metadata: KeyMetadata) -> float | None:
    """Return when the pending on-demand rotation started, or None.

    Pending imported material does not count, because its rotation has not been requested yet.
    """
    if metadata.pending is None or metadata.pending.kind != "ON_DEMAND" or metadata.origin == EXTERNAL:
        return None
    return seconds(metadata.pending.created)


def _rotation(metadata: KeyMetadata, version: KeyVersion) -> shapes.RotationsListEntry:
    kind = None if version is metadata.pending or version.kind == "CREATED" else version.kind
    return shapes.RotationsListEntry(
        key_id=metadata.key_id,
        key_material_id=version.material_id.hex(),
        key_material_state=_material_state(metadata, version),
        rotation_date=None if kind is None else seconds(version.created),
        rotation_type=kind,
        **_imported(metadata, version),
    )


def _material_state(metadata: KeyMetadata, version: KeyVersion) -> shapes.KeyMaterialState:
    if version is metadata.pending:
        return "PENDING_MULTI_REGION_IMPORT_AND_ROTATION" if is_awaited(metadata) else "PENDING_ROTATION"
    return "CURRENT" if version is metadata.newest else "NON_CURRENT"


def _imported(metadata: KeyMetadata, version: KeyVersion) -> dict[str, Any]:
    """Return the response members that describe imported material."""
    if metadata.origin != EXTERNAL:
        return {}
    members = expiration_members(version.expires) if version.is_there else {}
    return members | {
        "import_state": "IMPORTED" if version.is_there else "PENDING_IMPORT",
        "key_material_description": version.description or None,
    }
