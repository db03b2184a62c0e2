"""Computes the progress of shredding (permanently destroying) a key, and of suspending one.

Shredding: once a key is marked for shredding, its material is no longer re-encrypted when the domain keys rotate. It
stays under the old domain keys, and becomes unreadable when they are dropped (``spec/shredding.md``). Only the marking
of a scheduled deletion can be undone (``core.keys.undeletion``).

Suspension: only the owner's private key can reinstate a suspended key (``spec/suspension.md``). Its material is
encrypted with a fresh key, which is stored encrypted to the owner's public key. Older copies of the key tokens stay
readable until the domain keys of that time are dropped.

Progress is not stored: it is computed from the domain keys that ever sealed the key's tokens and from the state of the
domain.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, unique
from itertools import chain
from typing import Final, TypeAlias

import msgspec

from keystead.core.domain.state import DomainKeyEntry, DomainState, DroppedDomainKey, Holder
from keystead.core.keys.metadata import EXTERNAL_ORIGIN, MARKER_MATERIAL_SENT_TO_OWNER, KeyMetadata, KeyVersion
from keystead.core.protocols.aws_json.extension import ShreddingStatus, SuspensionStatus
from keystead.core.replication.shared import get_region_to_notify_of_deleted_replica
from keystead.errors import RecordError, ServiceError
from keystead.identifiers import DomainKeyId, Region

KnownDomainKey: TypeAlias = DomainKeyEntry | DroppedDomainKey
AWS_KMS_ORIGIN: Final = "AWS_KMS"
"""The origin of keys whose material a security module generated."""


@unique
class ShreddingEvent(Enum):
    """Steps of shredding."""

    MARKED = "marked for shredding"
    COPIES_UNREADABLE = "no related key sends material, all domain keys dropped, no module may still have them"


TRANSITIONS: Final[Mapping[tuple[ShreddingStatus, ShreddingEvent], ShreddingStatus]] = {
    ("NONE", ShreddingEvent.MARKED): "SHRED_PENDING",
    ("SHRED_PENDING", ShreddingEvent.COPIES_UNREADABLE): "SHRED_COMPLETE",
}
"""Life cycle of shredding."""


class ShreddingProgress(msgspec.Struct, frozen=True):
    """Progress of shredding a key."""

    status: ShreddingStatus
    token_domain_keys: Mapping[int, KnownDomainKey]
    """The domain key that encrypts each version's material; for removed material, the last one that may have done so.
    """
    domain_keys_to_drop: Mapping[int, tuple[KnownDomainKey, ...]]
    """For each version, every domain key that may have sealed its material, oldest first.

    This includes domain keys that were added while a multi-Region primary key could still send the material here, or
    while it was stored as a pending version.
    """
    holders: tuple[Holder, ...]
    """Every module public key to which one of these domain keys was ever encrypted, in the order of the domain state.
    """
    awaited_region: Region | None
    """The region of a primary key that has not acknowledged this replica's deletion, and may still send material here.
    """
    given_up_region: Region | None
    """The region of such a primary key if it is no longer waited for, because that region's domain is no longer a
    replication partner.
    """


def compute_shredding_progress(
    metadata: KeyMetadata, token_domain_keys: Mapping[int, DomainKeyId], state: DomainState
) -> ShreddingProgress:
    """Return how far the permanent destruction (shredding) of a key has progressed.

    ``token_domain_keys`` maps each key version to the domain key that encrypts its material. Shredding is complete when
    all of these hold:

    - No other region can still replicate the material to this one.
    - Every domain key that may ever have encrypted a copy of the material has been dropped from the domain.
    - Every security module has replaced or destroyed the private keys with which it could decrypt those domain keys.

    Raises RecordError if the key's record refers to a domain key that this domain never had.
    """
    # Imported material is never sent to other regions: each imports it itself.
    related = None if metadata.origin == EXTERNAL_ORIGIN else metadata.multi_region
    sent_until = related.sent_until if related else None
    unacknowledged_region = get_region_to_notify_of_deleted_replica(metadata) if related else None
    awaited, given_up = (None, unacknowledged_region) if sent_until else (unacknowledged_region, None)
    until = [DomainKeyId(last) for last in (sent_until, metadata.left_under) if last]
    domain_keys_to_drop = {
        version.number: find_domain_keys_protecting_material(
            metadata, version, state, token_domain_keys[version.number], *until
        )
        for version in metadata.all_versions
    }
    holders = find_recipients_of_domain_keys(state, chain.from_iterable(domain_keys_to_drop.values()))
    found = {
        version: _get_existing_or_dropped_domain_key(state, domain_key)
        for version, domain_key in token_domain_keys.items()
    }
    status = _get_shredding_status(metadata, domain_keys_to_drop, holders, awaited)
    return ShreddingProgress(status, found, domain_keys_to_drop, holders, awaited, given_up)


def find_domain_keys_protecting_material(
    metadata: KeyMetadata, version: KeyVersion, state: DomainState, *last: DomainKeyId
) -> tuple[KnownDomainKey, ...]:
    """Return every domain key that could be used to recover a copy of this key version's material, oldest first.

    The first is normally the domain key under which the material was first stored. The last is the newest key in
    ``last``.

    For imported or replicated material, the first is the oldest domain key that existed when the material arrived. An
    attacker may have recorded the encrypted message that carried the material. The module's private keys that decrypt
    this message also give access to all domain keys of that time.

    Raises RecordError if the domain's history has no such range of keys.
    """
    first = _get_existing_or_dropped_domain_key(state, DomainKeyId(version.domain_key))
    if metadata.origin == EXTERNAL_ORIGIN or metadata.multi_region is not None:
        dropped_later: list[KnownDomainKey] = [
            entry for entry in state.dropped if entry.dropped_version > first.added_version
        ]
        first = min([*dropped_later, *state.domain_keys], key=_get_domain_version_that_added_key)
    return list_domain_keys_in_range(state, DomainKeyId(first.id), *last)


def list_domain_keys_in_range(state: DomainState, first: DomainKeyId, *last: DomainKeyId) -> tuple[KnownDomainKey, ...]:
    """Return the domain keys from ``first`` through the newest key in ``last``, in order of creation.

    Each of them was the newest domain key for a while, and key material is always re-encrypted under the newest one. So
    a copy may exist under any key in this range. Raises RecordError if the domain's history has no such range of keys.
    """
    begun, ended = (
        _get_existing_or_dropped_domain_key(state, first).added_version,
        max(_get_existing_or_dropped_domain_key(state, domain_key).added_version for domain_key in last),
    )
    found = sorted(
        (domain_key for domain_key in state.all_domain_keys if begun <= domain_key.added_version <= ended),
        key=lambda known: known.added_version,
    )
    if not found:
        raise RecordError("a key token is sealed under an older domain key than its material was created under")
    return tuple(found)


def find_recipients_of_domain_keys(state: DomainState, domain_keys: Iterable[KnownDomainKey]) -> tuple[Holder, ...]:
    """Return the security modules' public keys that any of these domain keys was ever encrypted to, oldest first."""
    return state.list_recipients_of_domain_key(*{DomainKeyId(domain_key.id) for domain_key in domain_keys})


def are_domain_keys_destroyed(domain_keys: Iterable[KnownDomainKey], holders: Iterable[Holder]) -> bool:
    """Whether these domain keys are dropped, and every private key that could decrypt them is replaced or destroyed."""
    dropped = all(isinstance(domain_key, DroppedDomainKey) for domain_key in domain_keys)
    return dropped and not any(holder.may_still_exist for holder in holders)


def _get_existing_or_dropped_domain_key(state: DomainState, domain_key: DomainKeyId) -> KnownDomainKey:
    listed = state.find_domain_key(domain_key)
    if listed is not None:
        return listed
    dropped = next((entry for entry in state.dropped if entry.id == domain_key), None)
    if dropped is None:
        raise RecordError("a record names a domain key that the domain never had")
    return dropped


def _get_shredding_status(
    metadata: KeyMetadata,
    domain_keys_to_drop: Mapping[int, tuple[KnownDomainKey, ...]],
    holders: tuple[Holder, ...],
    awaited: Region | None,
) -> ShreddingStatus:
    if not metadata.shredded:
        return "NONE"
    marked = TRANSITIONS["NONE", ShreddingEvent.MARKED]
    is_complete = awaited is None and are_domain_keys_destroyed(
        chain.from_iterable(domain_keys_to_drop.values()), holders
    )
    return TRANSITIONS[marked, ShreddingEvent.COPIES_UNREADABLE] if is_complete else marked


class ProgressOfSuspendingKey(msgspec.Struct, frozen=True):
    """Progress of a suspension: which old copies of the material may still be readable without the owner."""

    status: SuspensionStatus
    domain_keys: tuple[KnownDomainKey, ...]
    """The domain keys that may have sealed those copies; empty if the key is not suspended."""
    holders: tuple[Holder, ...]
    """Every module public key to which one of these domain keys was ever encrypted."""


def compute_progress_of_suspending_key(metadata: KeyMetadata, state: DomainState) -> ProgressOfSuspendingKey:
    """Return whether old copies of a suspended key's material may still be readable, and under which domain keys.

    Raises RecordError if the key's metadata refers to a domain key that this domain never had.
    """
    if metadata.suspended is None:
        return ProgressOfSuspendingKey("NONE", (), ())
    last = DomainKeyId(metadata.suspended.domain_key)
    domain_keys = {
        domain_key
        for version in metadata.versions
        for domain_key in find_domain_keys_protecting_material(metadata, version, state, last)
    }
    all_domain_keys = tuple(sorted(domain_keys, key=_get_domain_version_that_added_key))
    holders = find_recipients_of_domain_keys(state, all_domain_keys)
    is_complete = metadata.suspended.lock != MARKER_MATERIAL_SENT_TO_OWNER and are_domain_keys_destroyed(
        all_domain_keys, holders
    )
    return ProgressOfSuspendingKey("SUSPEND_COMPLETE" if is_complete else "SUSPEND_PENDING", all_domain_keys, holders)


def _get_domain_version_that_added_key(domain_key: KnownDomainKey) -> int:
    return domain_key.added_version


def require_suspendable(metadata: KeyMetadata) -> None:
    """Raise an error if the key cannot be suspended.

    Suspension would be ineffective if the key's material also exists elsewhere. And a suspended key is never used, so a
    rule that shreds unused keys would destroy it.

    Raises:
        ServiceError: KMSInvalidStateException if the key is suspended or has a rule for shredding unused keys;
            UnsupportedOperationException if its material was imported or is shared with a key store or region.
    """
    require_not_suspended(metadata)
    if metadata.rule is not None and metadata.rule.unused:
        raise ServiceError(
            "KMSInvalidStateException",
            f"{metadata.arn} has a rule that shreds it when unused. "
            "Delete the shredding rule before you suspend the key.",
        )
    if metadata.origin != AWS_KMS_ORIGIN:
        raise _build_unsupported_error(
            f"{metadata.arn} cannot be suspended because its key material is imported or in a custom key store. "
            "Delete the imported material, or disable the key in its key store."
        )
    if metadata.multi_region is not None:
        raise _build_unsupported_error(
            f"{metadata.arn} is a multi-Region key and cannot be suspended: its related keys have the same material."
        )


def require_not_suspended(metadata: KeyMetadata) -> None:
    """Raise KMSInvalidStateException if the key is suspended."""
    if metadata.suspended is not None:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is suspended.")


def _build_unsupported_error(message: str) -> ServiceError:
    return ServiceError("UnsupportedOperationException", message)
