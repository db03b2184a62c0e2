"""The properties that related keys share, and which regions must acknowledge a change (``spec/multi-region.md``)."""

from collections.abc import Set as AbstractSet
from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Bytes32
from keystead.core.keys.metadata import Days, KeyMetadata, KeyVersion, MultiRegionState, TimestampMs
from keystead.core.protocols.aws_json.shapes import KeySpec, KeyUsageType, OriginType
from keystead.identifiers import Region


class ReplicatedKeyVersion(msgspec.Struct, frozen=True, array_like=True):
    """The properties of a key version that are the same in every region."""

    number: Annotated[int, msgspec.Meta(ge=0)]
    material_id: Bytes32
    created: TimestampMs
    kind: Literal["CREATED", "AUTOMATIC", "ON_DEMAND"]


Versions: TypeAlias = tuple[KeyVersion, ...] | tuple[ReplicatedKeyVersion, ...]
"""A key's versions, oldest first."""


class MultiRegionSharedProperties(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """Properties that the primary key decides for all related keys."""

    spec: KeySpec
    usage: KeyUsageType
    origin: OriginType
    primary: Region
    replicas: tuple[Region, ...]
    offered: tuple[Region, ...]
    former: tuple[Region, ...]
    edition: Annotated[int, msgspec.Meta(ge=1)]
    rotation_period: Days
    rotation_due: TimestampMs
    versions: tuple[ReplicatedKeyVersion, ...]
    pending: ReplicatedKeyVersion | None

    @property
    def regions(self) -> frozenset[Region]:
        """The regions that have a related key, according to the primary."""
        return frozenset((self.primary, *self.replicas))


def get_shared_properties(metadata: KeyMetadata) -> MultiRegionSharedProperties | None:
    """Return this region's copy of the properties that all replicas of a key share; None for a single-Region key.

    For a replica, the result includes the pending key version only if the replica has that version's material. This
    keeps the primary from encrypting with the new material too early.
    """
    related = metadata.multi_region
    if related is None:
        return None
    return MultiRegionSharedProperties(
        spec=metadata.spec,
        usage=metadata.usage,
        origin=metadata.origin,
        primary=related.primary,
        replicas=related.replicas,
        offered=related.offered,
        former=related.former,
        edition=related.edition,
        rotation_period=metadata.rotation_period,
        rotation_due=metadata.rotation_due,
        versions=tuple([_to_replicated_key_version(version) for version in metadata.versions]),
        pending=None
        if metadata.pending is None or (metadata.is_replica and must_import_material_for_rotation(metadata))
        else _to_replicated_key_version(metadata.pending),
    )


def record_regions_to_notify(before: KeyMetadata, after: KeyMetadata) -> KeyMetadata:
    """Record in a key's new metadata (``after``) which regions must be notified of the change, and return it.

    Every change of a key passes through this function, so operations need not know which properties are replicated.

    - If the primary changes a replicated property, the revision number is incremented and all regions are notified. The
      same holds for a key that was the primary until this change.
    - A replica notifies only its primary, and only if the replica is deleted or loses the key material that was
      pending rotation.
    """
    related = after.multi_region
    if related is None or before.multi_region is None:
        return after
    if before.is_replica and after.is_replica:
        if after.is_newly_shredded(before):
            # If this region is listed as former, that was an earlier replica: the deletion of this one is not
            # acknowledged yet.
            return _await_acknowledgement_from_regions(
                after, forget_deleted_replica(after.region, related), {related.primary}
            )
        return (
            _await_acknowledgement_from_regions(after, related, {related.primary})
            if _is_pending_material_removed(before, after)
            else after
        )
    if get_shared_properties(before) == get_shared_properties(after):
        return after
    departed = set() if before.is_replica else set(related.former) - set(before.multi_region.former)
    all_regions = {related.primary, *related.replicas, *departed}
    return _await_acknowledgement_from_regions(after, replace(related, edition=related.edition + 1), all_regions)


def may_any_region_lack_new_key_material(metadata: KeyMetadata) -> bool:
    """Whether any region, including this one, may still lack the material for a multi-Region key's next rotation."""
    if metadata.pending is None or metadata.multi_region is None:
        return False
    return bool(metadata.multi_region.unacknowledged) or not metadata.pending.has_material


def get_region_to_notify_of_deleted_replica(metadata: KeyMetadata) -> Region | None:
    """Return the primary key's region if the primary has yet to acknowledge this replica's deletion, else None.

    Until the deletion is acknowledged, the primary may still send the key's material to this region.
    """
    related = metadata.multi_region
    if related is None or not metadata.shredded or not metadata.is_replica:
        return None
    return None if metadata.region in related.former else related.primary


def forget_deleted_replica(region: Region, related: MultiRegionState) -> MultiRegionState:
    """Return the multi-Region state without ``region`` in its list of regions whose replica was deleted."""
    return replace(related, former=tuple([former for former in related.former if former != region]))


def lacks_latest_key_versions(versions: Versions, reference: Versions) -> bool:
    """Whether ``versions`` is a strict prefix of ``reference``, as after a key was restored from an older backup."""
    ids, expected = ([version.material_id for version in listed] for listed in (versions, reference))
    return len(ids) < len(expected) and ids == expected[: len(ids)]


def are_key_versions_identical(ours: Versions, theirs: Versions) -> bool:
    """Whether two copies of a multi-Region key have the same key material, version by version."""
    return [version.material_id for version in ours] == [version.material_id for version in theirs]


def must_import_material_for_rotation(metadata: KeyMetadata) -> bool:
    """Whether the material for the key's next rotation has yet to be imported in this region.

    Always False for a deleted or shredded key.
    """
    return metadata.pending is not None and not metadata.pending.has_material and not metadata.shredded


def _is_pending_material_removed(before: KeyMetadata, after: KeyMetadata) -> bool:
    """Whether the change deletes the material of the pending version but keeps the version itself."""
    if before.pending is None or after.pending is None or before.pending.material_id != after.pending.material_id:
        return False
    return before.pending.has_material and not after.pending.has_material


def _to_replicated_key_version(version: KeyVersion) -> ReplicatedKeyVersion:
    return ReplicatedKeyVersion(version.number, version.material_id, version.created, version.kind)


def _await_acknowledgement_from_regions(
    metadata: KeyMetadata, related: MultiRegionState, regions: AbstractSet[Region]
) -> KeyMetadata:
    unacknowledged = {*regions, *related.unacknowledged} - {metadata.region}
    return replace(metadata, multi_region=replace(related, unacknowledged=tuple(sorted(unacknowledged))))
