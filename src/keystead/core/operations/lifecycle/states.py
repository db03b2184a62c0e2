"""DescribeKey, UpdateKeyDescription, EnableKey, DisableKey, ScheduleKeyDeletion and CancelKeyDeletion."""

from typing import Final, Literal

from msgspec.structs import replace

from keystead.core.keys.description import describe_key_metadata, to_api_timestamp
from keystead.core.keys.kmip import build_index_changes, drop_taken_names, is_from_kmip_client
from keystead.core.keys.metadata import DAY_MS, KeyMetadata
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.shredding import require_not_suspended
from keystead.core.keys.states import is_held
from keystead.core.keys.undeletion import build_consent
from keystead.core.operations.context import (
    OperationContext,
    OperationResult,
    add_replay_protection_entry,
    build_key_change,
)
from keystead.core.operations.key_stores import is_key_store_connected
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError

MIN_PENDING_WINDOW_DAYS: Final = 7
MAX_PENDING_WINDOW_DAYS: Final = 30


def describe_key(
    context: OperationContext, _request: shapes.DescribeKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the key's metadata."""
    (key,) = keys
    connected = is_key_store_connected(context, key.metadata)
    return OperationResult(
        shapes.DescribeKeyResponse(key_metadata=describe_key_metadata(key.metadata, context.now, connected=connected))
    )


def update_key_description(
    context: OperationContext, request: shapes.UpdateKeyDescriptionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Replace the description."""
    (key,) = keys
    return OperationResult(None, KeyTransaction((build_key_change(context, key, description=request.description),)))


def enable_key(
    context: OperationContext, _request: shapes.EnableKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Enable the key.

    Its record is rewritten even if it was already enabled, to store the request's ID and so prevent a later replay.
    """
    (key,) = keys
    require_not_suspended(key.metadata)
    return OperationResult(None, KeyTransaction((build_key_change(context, key, state="Enabled"),)))


def disable_key(
    context: OperationContext, _request: shapes.DisableKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Disable the key.

    Its record is rewritten even if it was already disabled, to store the request's ID and so prevent a later replay.
    """
    (key,) = keys
    return OperationResult(None, KeyTransaction((build_key_change(context, key, state="Disabled"),)))


def schedule_key_deletion(
    context: OperationContext, request: shapes.ScheduleKeyDeletionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Disable the key and schedule its deletion.

    For a primary key the waiting period starts when its last replica is gone. A KMIP object keeps its names, unless
    its own client destroys it.
    """
    (key,) = keys
    days = get_pending_window_days(request)
    if key.metadata.replicas:
        state: shapes.KeyState = "PendingReplicaDeletion"
        waiting = shapes.ScheduleKeyDeletionResponse(
            key_id=key.metadata.arn, key_state=state, pending_window_in_days=days
        )
        return OperationResult(
            waiting, KeyTransaction((build_key_change(context, key, state=state, deletion_window=days),))
        )
    due = context.now + days * DAY_MS
    deleted_by = _identify_kmip_deleter(context, key.metadata)
    change = build_key_change(
        context, key, state="PendingDeletion", deletion=due, deletion_window=days, kmip_deleted_by=deleted_by
    )
    response = shapes.ScheduleKeyDeletionResponse(
        key_id=key.metadata.arn,
        deletion_date=to_api_timestamp(due),
        key_state="PendingDeletion",
        pending_window_in_days=days,
    )
    entries = build_index_changes(
        key.metadata, replace(key.metadata, state="PendingDeletion", kmip_deleted_by=deleted_by)
    )
    return OperationResult(response, KeyTransaction((change,), entries))


def _identify_kmip_deleter(
    context: OperationContext, metadata: KeyMetadata
) -> Literal["client", "administrator"] | None:
    """Return the party that deletes a KMIP object; None for other keys."""
    if metadata.kmip is None:
        return None
    return "client" if is_from_kmip_client(context.claims) else "administrator"


def cancel_key_deletion(
    context: OperationContext, _request: shapes.CancelKeyDeletionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Cancel a key's scheduled deletion, and leave the key disabled.

    A destroyed KMIP object gets back its names, except those that the front end has found to be taken. A front end that
    lies about this hides a name, which it could also do by changing the index.
    """
    (key,) = keys
    if is_held(key.metadata, context.now):
        return _consent_to_revival(context, key)
    kmip = key.metadata.kmip and drop_taken_names(key.metadata.kmip, context.names)
    change = build_key_change(
        context, key, state="Disabled", deletion=0, deletion_window=0, kmip=kmip, kmip_deleted_by=None
    )
    entries = build_index_changes(
        key.metadata, replace(key.metadata, state="Disabled", kmip=kmip, kmip_deleted_by=None)
    )
    return OperationResult(
        shapes.CancelKeyDeletionResponse(key_id=key.metadata.arn), KeyTransaction((change,), entries)
    )


def _consent_to_revival(context: OperationContext, key: VerifiedKeyRecord) -> OperationResult:
    """Store a signer's consent. The request fails all the same, because the key is still going to be destroyed."""
    consent = build_consent(key.metadata, context.now)
    recent = add_replay_protection_entry(context, key.metadata.recent)
    others = [entry for entry in recent if entry.proof != consent.proof]
    change = build_next_state(context.vault, key, recent=(*others, consent))
    message = f"{key.metadata.arn} is held. Your consent is recorded, and a quorum of operators must now revive it."
    return OperationResult(None, KeyTransaction((change,)), error=ServiceError("KMSInvalidStateException", message))


def get_pending_window_days(request: shapes.ScheduleKeyDeletionRequest) -> int:
    """Return the waiting period in days; raises ValidationException unless it is between 7 and 30."""
    days = request.pending_window_in_days
    if days is None:
        return MAX_PENDING_WINDOW_DAYS
    if not MIN_PENDING_WINDOW_DAYS <= days <= MAX_PENDING_WINDOW_DAYS:
        raise ServiceError(
            "ValidationException",
            f"PendingWindowInDays must be between {MIN_PENDING_WINDOW_DAYS} and {MAX_PENDING_WINDOW_DAYS}",
        )
    return days
