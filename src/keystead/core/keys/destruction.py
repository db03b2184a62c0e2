"""Recognizes the changes that destroy key material, at once or later by themselves (``spec/journal.md``, section 5)."""

from enum import IntEnum, unique

from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata, get_destruction_date
from keystead.core.keys.record import KeyChange


@unique
class Destruction(IntEnum):
    """How a change endangers a key. The numbers are sent in messages."""

    NONE = 0
    UNKNOWN = 1
    ENDED = 2
    MATERIAL_REMOVED = 3
    DELETION_SCHEDULED = 4
    SHREDDING_SCHEDULED = 5
    EXPIRY_SCHEDULED = 6
    SUSPENDED = 7


def find_visible_destruction(change: KeyChange) -> Destruction:
    """Return the destruction that a change shows outside its sealed metadata."""
    if change.ends:
        return Destruction.ENDED
    removed = set(change.removed)
    if change.tokens:  # a rotation moves the pending material to its version
        removed.discard(PENDING_KEY_VERSION_NUMBER)
    return Destruction.MATERIAL_REMOVED if removed and not change.revives else Destruction.NONE


def find_destruction(before: KeyMetadata, after: KeyMetadata) -> Destruction:
    """Return the gravest danger to a key that its later metadata has, and its earlier metadata lacks."""
    expiries_before, expiries_after = _list_expiries(before), _list_expiries(after)
    findings = {
        Destruction.UNKNOWN: before.arn != after.arn,
        Destruction.ENDED: after.shredded and (after.shredded, after.tombstone) != (before.shredded, before.tombstone),
        Destruction.MATERIAL_REMOVED: expiries_before.keys() - expiries_after.keys(),
        Destruction.DELETION_SCHEDULED: _schedules_deletion(before, after),
        Destruction.SHREDDING_SCHEDULED: _schedules_shredding(before, after),
        Destruction.EXPIRY_SCHEDULED: any(date for _, date in expiries_after.items() - expiries_before.items()),
        # Only whoever suspended the key can reinstate it, and a test clone's secret is thrown away with the clone.
        Destruction.SUSPENDED: after.suspended not in {None, before.suspended},
    }
    return next((destruction for destruction, is_found in findings.items() if is_found), Destruction.NONE)


def _list_expiries(metadata: KeyMetadata) -> dict[bytes, int]:
    return {version.material_id: version.expires for version in metadata.all_versions if version.has_material}


def _schedules_deletion(before: KeyMetadata, after: KeyMetadata) -> bool:
    if after.state == "PendingReplicaDeletion":  # the waiting period starts when the last replica is gone
        return (after.state, after.replicas) != (before.state, before.replicas)
    return after.deletion not in {0, before.deletion}


def _schedules_shredding(before: KeyMetadata, after: KeyMetadata) -> bool:
    # An unchanged rule is due earlier if the last use is set back.
    is_earlier = 0 < get_destruction_date(after) < get_destruction_date(before)
    return is_earlier or after.rule not in {None, before.rule}
