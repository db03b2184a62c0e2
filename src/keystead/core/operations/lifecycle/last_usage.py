"""GetKeyLastUsage, and the updating of a key's last-used time in its metadata.

A use is recorded at most once per ``LAST_USED_RESOLUTION_MS``, so the reported time may be that much too early, but is
never too late.
"""

from typing import Any, Final, get_args

from msgspec import structs

from keystead.core.keys.description import to_api_timestamp
from keystead.core.keys.metadata import (
    LAST_USED_RESOLUTION_MS,
    KeyMetadata,
    LastUseOfKeyVersion,
    ShreddingRule,
)
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import KeyTransaction, VerifiedKeyRecord
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.protocols.aws_json import shapes
from keystead.core.request_ids import derive_event_id, format_request_id

USAGE_TRACKED_OPERATIONS: Final[frozenset[str]] = frozenset(get_args(shapes.KeyLastUsageTrackingOperation))
"""Operations that count as uses of a key."""


def get_key_last_usage(
    context: OperationContext, _request: shapes.GetKeyLastUsageRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return when the key was last used, and for which operation."""
    (key,) = keys
    metadata = key.metadata
    created = to_api_timestamp(metadata.created)
    return OperationResult(
        shapes.GetKeyLastUsageResponse(
            key_id=metadata.key_id,
            key_last_usage=_build_last_usage(metadata, context.now),
            tracking_start_date=created,
            key_creation_date=created,
        )
    )


def record_last_use(
    operation: str, context: OperationContext, keys: tuple[VerifiedKeyRecord, ...], result: OperationResult
) -> OperationResult:
    """Return a copy of ``result`` that also updates the last-used time of each key in ``keys``.

    A key is updated only in two cases: its stored time is at least ``LAST_USED_RESOLUTION_MS`` old, or the request used
    one of its older key versions whose own last-used time needs updating. ``result`` may create other keys, but must
    not change any of ``keys``.
    """
    if len(keys) == 1 and not result.old_versions and not _is_last_used_time_outdated(context, keys[0].metadata.used):
        return result  # nearly every request
    # By id, because a request may name one key twice.
    changes = [
        build_next_state(context.vault, key, **build_last_use_fields(operation, context, key.metadata), **old_uses)
        for key in {key.metadata.key_id: key for key in keys}.values()
        if (old_uses := _update_last_use_of_key_versions(operation, context, key.metadata, result))
        or _is_last_used_time_outdated(context, key.metadata.used)
    ]
    if not changes:
        return result
    before = result.change or KeyTransaction(())
    return structs.replace(result, change=KeyTransaction((*before.keys, *changes), before.aliases))


def build_last_use_fields(operation: str, context: OperationContext, metadata: KeyMetadata) -> dict[str, Any]:
    """Return the metadata changes that make this request the key's last use."""
    rule = _preserve_shredding_date(metadata, context.now)
    return {"used": context.now, "used_for": operation, "used_by": context.claims.id, "rule": rule}


def _is_last_used_time_outdated(context: OperationContext, used: int) -> bool:
    # The distance counts in both directions, so that a use replaces one from a clock that was ahead.
    return abs(context.now - used) >= LAST_USED_RESOLUTION_MS


def _preserve_shredding_date(metadata: KeyMetadata, now: int) -> ShreddingRule | None:
    """Return the key's rule, so that a use by a clock that is behind does not make the key due earlier."""
    rule = metadata.rule
    if rule is None or not rule.unused or metadata.used - now < LAST_USED_RESOLUTION_MS:
        return rule
    return structs.replace(rule, since=max(rule.since, metadata.used))


def _update_last_use_of_key_versions(
    operation: str, context: OperationContext, metadata: KeyMetadata, result: OperationResult
) -> dict[str, Any]:
    """Return the metadata change that records that this request used key versions other than the newest.

    The result is empty if no such version was used, or if its last-used time is already up to date.
    """
    if not result.old_versions:
        return {}
    known = {use.version: use for use in metadata.old_uses}
    recorded = dict(known)
    for key_id, version in result.old_versions:
        if key_id == metadata.key_id and (
            version not in known or _is_last_used_time_outdated(context, known[version].used)
        ):
            recorded[version] = LastUseOfKeyVersion(version, context.now, operation, context.claims.id)  # type: ignore[arg-type]
    if recorded == known:
        return {}
    return {"old_uses": tuple([use for _, use in sorted(recorded.items())])}


def _build_last_usage(metadata: KeyMetadata, now: int) -> shapes.KeyLastUsageData:
    if metadata.used_by is None:
        return shapes.KeyLastUsageData()
    return shapes.KeyLastUsageData(
        operation=metadata.used_for,
        timestamp=to_api_timestamp(min(metadata.used, now)),
        cloud_trail_event_id=derive_event_id(metadata.used_by),
        kms_request_id=format_request_id(metadata.used_by).decode(),
    )
