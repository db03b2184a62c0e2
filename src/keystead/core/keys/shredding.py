"""Computes the progress of shredding and of suspension.

Shredding: a marked key is not rewrapped when domain keys rotate, and is destroyed once the old ones are dropped
(``spec/shredding.md``). The mark is permanent.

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

from keystead.core.domain.state import DomainKeyEntry, DomainState, DroppedKey, Fate, Holder
from keystead.core.keys.metadata import EXTERNAL, HANDED_OVER, KeyMetadata, KeyVersion
from keystead.core.protocols.aws_json.extension import ShreddingStatus, SuspensionStatus
from keystead.core.replication.shared import unacknowledged_end
from keystead.errors import RecordError, ServiceError
from keystead.identifiers import DomainKeyId, Region

KnownKey: TypeAlias = DomainKeyEntry | DroppedKey
CREATED_HERE: Final = "AWS_KMS"
"""The origin of keys whose material a security module generated."""


@unique
class ShreddingEvent(Enum):
    """Steps of shredding."""

    MARKED = "marked for shredding"
    COPIES_UNREADABLE = "no related key sends material, all domain keys dropped, no holder outstanding"


TRANSITIONS: Final[Mapping[tuple[ShreddingStatus, ShreddingEvent], ShreddingStatus]] = {
    ("NONE", ShreddingEvent.MARKED): "SHRED_PENDING",
    ("SHRED_PENDING", ShreddingEvent.COPIES_UNREADABLE): "SHRED_COMPLETE",
}
"""Life cycle of shredding."""


class Shredding(msgspec.Struct, frozen=True):
    """Progress of shredding a key."""

    status: ShreddingStatus
    resting: Mapping[int, KnownKey]
    """The domain key that seals each version's token; for removed material, the last that can have."""
    reaches: Mapping[int, tuple[KnownKey, ...]]
    """For each version, every domain key that may have sealed its material, oldest first.

    This includes domain keys added while a related key could still send the material, or pending material was stored.
    """
    holders: tuple[Holder, ...]
    """Every sealing key that ever received one of these domain keys, in the order of the domain."""
    awaited: Region | None
    """The region of a primary key that has not acknowledged this key's end, and may still send material here."""
    given_up: Region | None
    """The region of such a primary key if it is no longer waited for, because its domain was excluded."""


def shredding_progress(metadata: KeyMetadata, resting: Mapping[int, DomainKeyId], state: DomainState) -> Shredding:
    """Return the progress of shredding; ``token_domain_keys`` has the domain key of each version's token.

    Shredding is complete when no related key can send material here, every domain key that may have sealed the material
    is dropped, and every sealing key that received one of them is renewed or destroyed. Former key tokens count too.

    Raises RecordError for a domain key that this domain never had.
    """
    related = None if metadata.origin == EXTERNAL else metadata.multi_region  # each region imports the material itself
    sent_until = related.sent_until if related else None
    silent = unacknowledged_end(metadata) if related else None
    awaited, given_up = (None, silent) if sent_until else (silent, None)
    until = [DomainKeyId(last) for last in (sent_until, metadata.left_under) if last]
    reaches = {
        version.number: domain_keys_of(metadata, version, state, resting[version.number], *until)
        for version in metadata.materials
    }
    holders = holders_of(state, chain.from_iterable(reaches.values()))
    found = {version: _known(state, domain_key) for version, domain_key in resting.items()}
    status = _status(metadata, reaches, holders, awaited)
    return Shredding(status, found, reaches, holders, awaited, given_up)


def domain_keys_of(
    metadata: KeyMetadata, version: KeyVersion, state: DomainState, *last: DomainKeyId
) -> tuple[KnownKey, ...]:
    """Return every domain key that may have protected a copy of this material, up to the newest of ``last``.

    The range normally starts with the domain key that sealed the first key token. Imported or replicated material needs
    an earlier start, because it arrived with an import token or sealed to the modules of that time. An attacker who
    recorded it can open it with the secrets that a module had when it was written, and that module had every domain key
    that still existed when the material arrived.

    Raises RecordError if the domain's history has no such range.
    """
    first = _known(state, DomainKeyId(version.domain_key))
    if metadata.origin == EXTERNAL or metadata.multi_region is not None:
        there: list[KnownKey] = [entry for entry in state.dropped if entry.dropped > first.since]
        first = min([*there, *state.domain_keys], key=_since)
    return domain_keys_between(state, DomainKeyId(first.id), *last)


def domain_keys_between(state: DomainState, first: DomainKeyId, *last: DomainKeyId) -> tuple[KnownKey, ...]:
    """Return the domain keys from ``first`` to the newest of ``last``, oldest first.

    Rewrapping always uses the newest domain key, so a copy may exist under each key added in that time. Raises
    RecordError if the domain's history has no such range.
    """
    begun, ended = _known(state, first).since, max(_known(state, domain_key).since for domain_key in last)
    every: list[KnownKey] = [*state.dropped, *state.domain_keys]
    found = sorted(
        (domain_key for domain_key in every if begun <= domain_key.since <= ended), key=lambda known: known.since
    )
    if not found:
        raise RecordError("a key token is sealed under an older domain key than its material was created under")
    return tuple(found)


def holders_of(state: DomainState, domain_keys: Iterable[KnownKey]) -> tuple[Holder, ...]:
    """Return every sealing key that ever received one of these domain keys, in the order of the domain."""
    domain_key_ids = {DomainKeyId(domain_key.id) for domain_key in domain_keys}
    return tuple(holder for holder in state.holders if any(holder in state.holders_of(key) for key in domain_key_ids))


def are_destroyed(domain_keys: Iterable[KnownKey], holders: Iterable[Holder]) -> bool:
    """Whether nobody can decrypt copies sealed under these domain keys any more."""
    dropped = all(isinstance(domain_key, DroppedKey) for domain_key in domain_keys)
    return dropped and all(holder.fate in {Fate.RENEWED, Fate.DESTROYED} for holder in holders)


def _known(state: DomainState, domain_key: DomainKeyId) -> KnownKey:
    listed = state.domain_key(domain_key)
    if listed is not None:
        return listed
    dropped = next((entry for entry in state.dropped if entry.id == domain_key), None)
    if dropped is None:
        raise RecordError("a record names a domain key that the domain never had")
    return dropped


def _status(
    metadata: KeyMetadata,
    reaches: Mapping[int, tuple[KnownKey, ...]],
    holders: tuple[Holder, ...],
    awaited: Region | None,
) -> ShreddingStatus:
    if not metadata.shredded:
        return "NONE"
    marked = TRANSITIONS["NONE", ShreddingEvent.MARKED]
    is_over = awaited is None and are_destroyed(chain.from_iterable(reaches.values()), holders)
    return TRANSITIONS[marked, ShreddingEvent.COPIES_UNREADABLE] if is_over else marked


class Copies(msgspec.Struct, frozen=True):
    """Progress of a suspension: which old copies of the material may still be readable without the owner."""

    status: SuspensionStatus
    domain_keys: tuple[KnownKey, ...]
    """The domain keys that may have sealed those copies; empty if the key is not suspended."""
    holders: tuple[Holder, ...]
    """Every sealing key that ever received one of these domain keys."""


def suspension_progress(metadata: KeyMetadata, state: DomainState) -> Copies:
    """Return the progress of a suspension; raises RecordError for a domain key that this domain never had."""
    if metadata.suspended is None:
        return Copies("NONE", (), ())
    last = DomainKeyId(metadata.suspended.domain_key)
    domain_keys = {
        domain_key for version in metadata.versions for domain_key in domain_keys_of(metadata, version, state, last)
    }
    every = tuple(sorted(domain_keys, key=_since))
    holders = holders_of(state, every)
    is_complete = metadata.suspended.lock != HANDED_OVER and are_destroyed(every, holders)
    return Copies("SUSPEND_COMPLETE" if is_complete else "SUSPEND_PENDING", every, holders)


def _since(domain_key: KnownKey) -> int:
    return domain_key.since


def require_suspendable(metadata: KeyMetadata) -> None:
    """Reject the suspension of a key whose material also exists elsewhere, or that is shredded when unused.

    Raises:
        ServiceError: KMSInvalidStateException if the key is suspended or has a rule for shredding unused keys;
            UnsupportedOperationException if its material was imported or is shared with a key store or region.
    """
    require_not_suspended(metadata)
    if metadata.rule is not None and metadata.rule.unused:
        raise ServiceError(
            "KMSInvalidStateException",
            f"{metadata.arn} has a rule that shreds it when unused. Delete the shredding rule before suspending it.",
        )
    if metadata.origin != CREATED_HERE:
        raise _unsupported(
            f"{metadata.arn} cannot be suspended because its key material is imported or in a custom key store. "
            "Delete the imported material, or disable the key in its key store."
        )
    if metadata.multi_region is not None:
        raise _unsupported(
            f"{metadata.arn} is a multi-Region key and cannot be suspended: its related keys have the same material."
        )


def require_not_suspended(metadata: KeyMetadata) -> None:
    """Raise KMSInvalidStateException if the key is suspended."""
    if metadata.suspended is not None:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is suspended.")


def _unsupported(message: str) -> ServiceError:
    return ServiceError("UnsupportedOperationException", message)
