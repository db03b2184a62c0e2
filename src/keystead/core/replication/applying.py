"""Applies replication messages to related keys, and completes steps that waited for them.

The primary key lists the replicas and decides the shared properties, whose version number is called the edition. A
replica accepts these only from its primary, and only in a newer edition. So delayed, replayed and lost messages do no
harm. ``spec/multi-region.md`` has the protocol.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from keystead.core.keys.metadata import (
    DAY_MS,
    EXTERNAL_ORIGIN,
    PENDING_KEY_VERSION_NUMBER,
    KeyMetadata,
    KeyVersion,
    MultiRegionState,
    adjust_shredding_rule,
)
from keystead.core.keys.next_state import build_next_state
from keystead.core.keys.record import KeyTokenChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.vault import PlaintextMaterial, Vault
from keystead.core.keys.versions import build_key_version, promote_pending_version
from keystead.core.replication import shared
from keystead.core.replication.message import MessageContents
from keystead.errors import RecordError
from keystead.identifiers import DomainKeyId, Region

MAX_ROTATION_DELAY_MS: Final = 60_000
"""Regions that work confirm new material within seconds."""


class KeyVersionChanges(NamedTuple):
    """The changes that give a key the versions of its primary."""

    tokens: tuple[KeyTokenChange, ...]
    removed: tuple[int, ...]
    fields: dict[str, Any]
    """The metadata changes for ``versions`` and ``pending``."""


def synchronize_versions(
    vault: Vault,
    key: VerifiedKeyRecord,
    remote: shared.MultiRegionSharedProperties,
    material: Mapping[int, PlaintextMaterial],
) -> KeyVersionChanges:
    """Return the changes that bring a replica's key versions up to date with those of its primary key.

    The material for a new version comes from the replication message, unless the replica has already stored it in
    preparation for the rotation. Raises RecordError if existing versions differ from the primary's, or if material does
    not match its ID.
    """
    metadata, pending = key.metadata, key.metadata.pending
    count = len(metadata.versions)
    # Stops another region from replacing material that this key has already encrypted with.
    if [_get_material_id(version) for version in metadata.versions] != [
        _get_material_id(version) for version in remote.versions[:count]
    ]:
        raise RecordError("the replication message has other versions than the key")
    added: list[tuple[KeyVersion, KeyTokenChange | None]] = []
    for version in remote.versions[count:]:
        if (
            pending
            and pending.has_material
            and (version.number, version.material_id) == (count + 1, pending.material_id)
        ):
            token, fields = promote_pending_version(vault, key, version.created)
            added.append((fields["versions"][-1], token))
        else:
            added.append(build_replicated_version(vault, metadata, version, material))
    versions = (*metadata.versions, *[version for version, _ in added])
    if remote.pending is None:
        pending = None
    elif pending is None or pending.material_id != remote.pending.material_id:
        pending, pending_token = build_replicated_version(vault, metadata, remote.pending, material)
        added.append((pending, pending_token))
    tokens = tuple([token for _, token in added if token])
    changes: dict[str, Any] = {"versions": versions, "pending": pending}
    before = metadata.pending
    if before is None or pending is before:
        return KeyVersionChanges(tokens, (), changes)
    remaining = {(version.material_id, version.domain_key) for version in (*versions, pending) if version}
    if (before.material_id, before.domain_key) not in remaining:
        changes["left_under"] = vault.newest_domain_key
    is_replaced = any(token.version == PENDING_KEY_VERSION_NUMBER for token in tokens)
    return KeyVersionChanges(tokens, () if is_replaced else (PENDING_KEY_VERSION_NUMBER,), changes)


def _get_material_id(version: KeyVersion | shared.ReplicatedKeyVersion) -> bytes:
    return version.material_id


def build_replicated_version(
    vault: Vault, metadata: KeyMetadata, version: shared.ReplicatedKeyVersion, material: Mapping[int, PlaintextMaterial]
) -> tuple[KeyVersion, KeyTokenChange | None]:
    """Build a key version from a replication message, and return it with its material encrypted for storage.

    If the message has no material for the version, the second result is None, and the customer must import the material
    in this region. Raises RecordError if the material does not match its ID.
    """
    found = material.get(version.number)
    if found is None:
        return _build_key_version_without_material(version, vault.newest_domain_key), None
    if found.id != version.material_id:
        raise RecordError("the material of the replication message does not match its id")
    new = vault.seal_material(metadata, version.number, found)
    return build_key_version(new, version.created, version.kind), new.change


def _build_key_version_without_material(version: shared.ReplicatedKeyVersion, newest: DomainKeyId) -> KeyVersion:
    return KeyVersion(
        number=version.number,
        material_id=version.material_id,
        token=bytes(32),
        created=version.created,
        kind=version.kind,
        domain_key=newest,
        removed_from=newest,
    )


def has_pending_replication(metadata: KeyMetadata) -> bool:
    """Whether the key is waiting for another region's acknowledgement, or can now finish a postponed change.

    Postponed changes include a rotation or a deletion that had to wait for the replicas.
    """
    return metadata.multi_region is not None and (
        bool(metadata.multi_region.unacknowledged) or _has_postponed_change(metadata)
    )


def is_rotation_overdue(metadata: KeyMetadata, now: int) -> bool:
    """Whether an enabled primary key still encrypts with its old material, long after it was rotated.

    A key with imported material is never overdue: it refuses a rotation until every region has the material.
    """
    if metadata.pending is None or metadata.origin == EXTERNAL_ORIGIN or metadata.is_replica:
        return False
    return metadata.state == "Enabled" and now - metadata.pending.created > MAX_ROTATION_DELAY_MS


def build_postponed_change_to_primary_key(vault: Vault, key: VerifiedKeyRecord, now: int) -> KeyTransaction | None:
    """Return the change that a primary key had postponed until other regions responded, or None.

    There are three cases:

    - The key is in the state PendingReplicaDeletion, and its last replica has been deleted. The key gets a deletion
      date.
    - Every region has received the material for a rotation. That material becomes the newest key version.
    - A new replica was reported after the primary key had been deleted. That replica becomes the primary.
    """
    metadata = key.metadata
    if not _has_postponed_change(metadata):
        return None
    if metadata.shredded and metadata.multi_region is not None:
        return KeyTransaction(
            (
                build_next_state(
                    vault, key, multi_region=_promote_replica_to_primary(metadata.region, metadata.multi_region)
                ),
            )
        )
    if _is_ready_for_deletion(metadata):
        due = now + metadata.deletion_window * DAY_MS
        return KeyTransaction((build_next_state(vault, key, state="PendingDeletion", deletion=due),))
    token, fields = promote_pending_version(vault, key, now)
    return KeyTransaction(
        (build_next_state(vault, key, tokens=(token,), removed=(PENDING_KEY_VERSION_NUMBER,), **fields),)
    )


def give_up_notifying_primary_of_deletion(
    vault: Vault, key: VerifiedKeyRecord, is_excluded: Callable[[Region], bool]
) -> KeyTransaction | None:
    """Return a change that stops a deleted replica from waiting for its primary to acknowledge the deletion.

    This is needed if the module's configuration no longer lists a trusted domain for the primary's region, because no
    acknowledgement can then arrive. In any other case, the result is None.
    """
    related, primary_region = key.metadata.multi_region, shared.get_region_to_notify_of_deleted_replica(key.metadata)
    if related is None or related.sent_until or primary_region is None or not is_excluded(primary_region):
        return None
    return KeyTransaction(
        (build_next_state(vault, key, multi_region=replace(related, sent_until=vault.newest_domain_key)),)
    )


def apply_replication_message(
    vault: Vault, key: VerifiedKeyRecord, message: MessageContents, material: Mapping[int, PlaintextMaterial], now: int
) -> KeyTransaction | None:
    """Return the change that a verified replication message makes to this key, or None.

    ``material`` maps version numbers to the key material from the message. Raises RecordError if the message is for a
    different key, or if it contradicts this key's signers or existing key versions.
    """
    related = key.metadata.multi_region
    # Stops a front end from applying a genuine message to a different key, or to one with different signers.
    if related is None or (message.account, message.key_id, message.signers) != (
        key.metadata.account,
        key.metadata.key_id,
        key.metadata.signers,
    ):
        raise RecordError("the replication message is about another key")
    # Only the primary can change a replica, and only to a newer edition, so a replayed message rolls nothing back.
    if message.shared.edition > related.edition and message.sender.region == related.primary != key.metadata.region:
        return _update_replica_from_primary(vault, key, related, message, material)
    updated = _apply_status_from_other_region(key.metadata, related, message)
    if material and key.metadata.shredded and key.metadata.is_replica:
        # The primary was rolled back: it sends material although it had acknowledged the deletion of this replica.
        updated = shared.forget_deleted_replica(
            key.metadata.region, replace(updated, unacknowledged=_add_regions(updated.unacknowledged, updated.primary))
        )
    if updated == related:
        return None
    fields: dict[str, Any] = {"rule": adjust_shredding_rule(key.metadata, updated, now)}
    fields |= _defer_deletion(key.metadata, updated)
    return KeyTransaction((build_next_state(vault, key, multi_region=updated, **fields),))


def do_both_keys_claim_to_be_primary(metadata: KeyMetadata, message: MessageContents) -> bool:
    """Whether this key and the sender's key both claim to be the primary, as after a restore from an old backup.

    The customer has to resolve this with UpdatePrimaryRegion, because either region could be lying.
    """
    is_primary_there = message.shared.primary == message.sender.region and not message.ended
    return is_primary_there and not metadata.is_replica and not metadata.shredded


def can_acknowledge_update(metadata: KeyMetadata) -> bool:
    """Whether a replica may acknowledge its primary's update; false while it waits for imported material."""
    return not (metadata.is_replica and shared.must_import_material_for_rotation(metadata))


def _has_postponed_change(metadata: KeyMetadata) -> bool:
    if metadata.is_replica or metadata.multi_region is None:
        return False
    if metadata.shredded:
        return bool(metadata.replicas)
    can_promote = (
        metadata.pending is not None and metadata.origin != EXTERNAL_ORIGIN and not metadata.multi_region.unacknowledged
    )
    return can_promote or _is_ready_for_deletion(metadata)


def _is_ready_for_deletion(metadata: KeyMetadata) -> bool:
    return metadata.state == "PendingReplicaDeletion" and not metadata.replicas


def _promote_replica_to_primary(here: Region, related: MultiRegionState) -> MultiRegionState:
    """Return the multi-Region state in which the first replica is the primary, and this region's key is deleted."""
    first, *others = related.replicas
    return replace(related, primary=first, replicas=tuple(others), former=_add_regions(related.former, here))


def _apply_status_from_other_region(
    metadata: KeyMetadata, related: MultiRegionState, message: MessageContents
) -> MultiRegionState:
    """Update a key's multi-Region state from a replication message, and return the new state.

    This handles messages that acknowledge an update, announce a new replica, or report a deleted key or missing key
    material. It does not copy newer properties from the primary.
    """
    sender, edition = message.sender.region, message.shared.edition
    updated = related
    # Only the primary increments the revision number (edition). If it receives a higher one, it was rolled back, and
    # must not treat the message as an acknowledgement.
    if edition == related.edition or (edition > related.edition and metadata.is_replica):
        # A message from the primary counts only if the sender knows that it is the primary, and, if this replica was
        # deleted, lists its region as a former one.
        if sender != related.primary or (
            message.shared.primary == sender and not shared.get_region_to_notify_of_deleted_replica(metadata)
        ):
            unacknowledged = (
                _add_regions(related.unacknowledged, sender)
                if _is_replica_missing_new_material(metadata, message)
                else _remove_regions(related.unacknowledged, sender)
            )
            updated = replace(related, unacknowledged=unacknowledged)
        if message.ended:
            updated = _remove_region_of_deleted_key(metadata, updated, message)
    if message.ended and not metadata.is_replica and _is_replica_ahead(related, message):
        # The deleted replica accepts an acknowledgement only in a revision (edition) that is newer than its own.
        listed = _remove_region_of_deleted_key(metadata, replace(related, edition=edition + 1), message)
        updated = replace(
            listed,
            former=_add_regions(listed.former, sender),
            unacknowledged=_add_regions(listed.unacknowledged, sender),
        )
    if sender in related.offered and not message.ended and not metadata.is_replica:
        replicas = tuple(sorted((*related.replicas, sender)))
        return replace(updated, replicas=replicas, offered=_remove_regions(related.offered, sender))
    # Another region lists this replica's primary as deleted. Only the primary itself can confirm that, so ask it.
    if metadata.is_replica and updated.primary in message.shared.former:
        return replace(updated, unacknowledged=_add_regions(updated.unacknowledged, updated.primary))
    return updated


def _is_replica_ahead(related: MultiRegionState, message: MessageContents) -> bool:
    """Whether a deleted replica has a newer revision of the replicated properties than its primary key.

    The result is also True if the revision numbers are equal, but the replica's region is missing from that revision's
    lists of regions. Either can happen if the primary was restored from an older backup, or if the replica lost the
    primary's acknowledgement.
    """
    edition, sender = message.shared.edition, message.sender.region
    is_listed = sender in {*related.replicas, *related.offered, *message.shared.former}
    return edition > related.edition or (edition == related.edition and not is_listed)


def _is_replica_missing_new_material(metadata: KeyMetadata, message: MessageContents) -> bool:
    """Whether the local key is the primary, and the sending replica lacks the material for the next rotation."""
    return not (metadata.is_replica or metadata.pending is None or message.shared.pending or message.ended)


def _remove_region_of_deleted_key(
    metadata: KeyMetadata, related: MultiRegionState, message: MessageContents
) -> MultiRegionState:
    """Return the local key's multi-Region state after another region has reported the deletion of its copy.

    If the primary region was being moved to that region, and the move was not yet acknowledged, the local key stays the
    primary.
    """
    ended = message.sender.region
    stays_primary = ended == related.primary and message.shared.primary == metadata.region
    if metadata.is_replica and not stays_primary:
        return related
    if ended not in {related.primary, *related.replicas, *related.offered}:
        return related
    return replace(
        related,
        primary=metadata.region,
        replicas=_remove_regions(related.replicas, ended, metadata.region),
        offered=_remove_regions(related.offered, ended),
        former=_add_regions(related.former, ended),
        unacknowledged=_remove_regions(related.unacknowledged, ended),
    )


def _defer_deletion(metadata: KeyMetadata, related: MultiRegionState) -> dict[str, Any]:
    """Return the metadata changes that make a scheduled deletion wait for newly discovered replicas."""
    waits = metadata.state == "PendingDeletion" and related.primary == metadata.region and related.replicas
    return {"state": "PendingReplicaDeletion", "deletion": 0} if waits else {}


def _remove_regions(regions: tuple[Region, ...], *without: Region) -> tuple[Region, ...]:
    return tuple([region for region in regions if region not in without])


def _add_regions(regions: tuple[Region, ...], *more: Region) -> tuple[Region, ...]:
    return tuple(sorted({*regions, *more}))


def _update_replica_from_primary(
    vault: Vault,
    key: VerifiedKeyRecord,
    related: MultiRegionState,
    message: MessageContents,
    material: Mapping[int, PlaintextMaterial],
) -> KeyTransaction | None:
    """Return the change that copies the primary key's properties to a replica, or None if nothing changes.

    The message may come from a key that was deleted or is no longer the primary. In that case, the replica learns only
    which region is the new primary. The replica's revision number is kept below the message's, so that the new primary
    sees the replica as outdated, and sends the other properties together with the key material.
    """
    metadata, remote, sender = key.metadata, message.shared, message.sender.region
    is_known = metadata.region in (remote.former if metadata.shredded else remote.regions)
    primary = sender if metadata.shredded and remote.primary == metadata.region else remote.primary
    takes_over = primary == metadata.region
    adopts_everything = takes_over or (
        primary == sender and (metadata.shredded > 0 or (is_known and not message.ended))
    )
    unacknowledged = _remove_regions(related.unacknowledged, sender)
    updated = MultiRegionState(
        primary=primary,
        replicas=remote.replicas,
        offered=remote.offered,
        former=remote.former,
        edition=remote.edition if adopts_everything else remote.edition - 1,
        unacknowledged=unacknowledged if is_known else _add_regions(unacknowledged, primary),
        sent_until=vault.newest_domain_key
        if is_known and shared.get_region_to_notify_of_deleted_replica(metadata)
        else related.sent_until,
    )
    if metadata.shredded or not adopts_everything:
        return None if updated == related else KeyTransaction((build_next_state(vault, key, multi_region=updated),))
    fields: dict[str, Any] = {"multi_region": updated, **_defer_deletion(metadata, updated)}
    if metadata.state == "Creating":
        fields["state"] = "Enabled"
    fields |= {"rotation_period": remote.rotation_period, "rotation_due": remote.rotation_due}
    if takes_over:  # a replica is chosen only if it has all versions
        return KeyTransaction((build_next_state(vault, key, **fields),))
    # The primary was rolled back, and has to be replaced.
    if shared.lacks_latest_key_versions(remote.versions, metadata.versions):
        return None
    tokens, removed, versions = synchronize_versions(vault, key, remote, material)
    return KeyTransaction((build_next_state(vault, key, tokens=tokens, removed=removed, **fields, **versions),))
