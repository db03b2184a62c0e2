"""The identity store, and the life cycle of the sealing keys that it contains (``spec/register.md``).

Session tokens, bucket records and the key store registry each have a sealing key with generations. The newest
generation seals. Older generations only open data that was sealed earlier.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import StrEnum
from itertools import pairwise
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Bytes32, Milliseconds, OperatorIdField, StrictCodec
from keystead.core.identities.history import History
from keystead.core.identities.issuers import Issuers
from keystead.core.identities.managed_policies import ManagedPolicy
from keystead.core.identities.register import Register
from keystead.core.identities.session_ends import LASTING, Ended
from keystead.identifiers import OperatorId

LEVEL: Final = 3
"""The format level from which the identity store can contain its own sealing keys."""
_MONTH: Final = 30 * 86_400_000
_SETTLED: Final = 600_000
"""Time after which all hosts are assumed to use a new key."""


class Purpose(StrEnum):
    """The kinds of sealing key that an operator can replace."""

    REGISTER = "register"
    SESSIONS = "sessions"
    BUCKETS = "buckets"
    KEY_STORES = "key-stores"


class SealingKey(msgspec.Struct, frozen=True, array_like=True):
    """One generation of a key. ``repr`` omits the secret."""

    generation: Annotated[int, msgspec.Meta(ge=1, lt=2**32)]
    secret: Bytes32
    closed: Milliseconds = 0
    """When an operator or the removal of a host forced the key's replacement; 0 if neither has happened."""
    made: Milliseconds = 0
    """When the key became the newest generation; 0 if that has not been recorded yet."""

    def __repr__(self) -> str:
        return f"SealingKey({self.generation})"


SealingKeys: TypeAlias = tuple[SealingKey, ...]
"""All generations of a key that are still needed, newest first."""
SEALING_KEYS: Final[StrictCodec[SealingKeys]] = StrictCodec(SealingKeys, "sealing keys")


class Holders(msgspec.Struct, frozen=True, array_like=True):
    """The authentication services that are allowed to have the sealing keys."""

    version: int = 0
    """The version of the domain that lists these services."""
    operators: tuple[OperatorIdField, ...] = ()
    """Their operator ids, sorted."""


class StorageService(msgspec.Struct, frozen=True, array_like=True):
    """The progress of a storage service in resealing its bucket records."""

    operator: OperatorIdField
    generation: int
    """All of the service's bucket records are sealed under this key generation or a later one."""


class TrailEnd(msgspec.Struct, frozen=True, array_like=True):
    """The position of an authentication service's audit trail when that service last changed the identity store."""

    operator: OperatorIdField
    events: Annotated[int, msgspec.Meta(ge=1)]
    digest: Bytes32
    """The digest of the block that contains the last event."""


class StoredRegister(msgspec.Struct, frozen=True, array_like=True):
    """One version of the identity store: identities, managed policies, issuers, revocations and sealing keys."""

    identities: Register = ()
    session_keys: SealingKeys = ()
    bucket_keys: SealingKeys = ()
    holders: Holders = Holders()
    storage: tuple[StorageService, ...] = ()
    """Sorted by operator."""
    key_store_keys: SealingKeys = ()
    """Every generation is kept, because a key store service that was offline for long needs the last one it knew."""
    policies: tuple[ManagedPolicy, ...] = ()
    """The managed policies of all accounts."""
    trail: tuple[TrailEnd, ...] = ()
    """Sorted by operator."""
    ended: Ended = ()
    """Revocations of sessions."""
    issuers: Issuers = ()
    """The OpenID Connect issuers whose tokens can be used to assume roles."""
    history: History | None = None
    """This version and its predecessors; None before format level 4."""


def with_trail_end(stored: StoredRegister, operator: OperatorId, end: TrailEnd | None) -> StoredRegister:
    """Return the store with the end of an operator's audit trail updated. ``end`` is None for an empty trail."""
    ends = {known.operator: known for known in stored.trail if known.operator != operator}
    if end is not None:
        ends[operator] = end
    return replace(stored, trail=tuple([ends[operator_id] for operator_id in sorted(ends)]))


def with_new_keys(
    stored: StoredRegister,
    purposes: Iterable[Purpose],
    new_secret: Callable[[], bytes],
    now: int,
    *,
    end_sessions: bool,
) -> StoredRegister:
    """Return the store with new keys for these purposes.

    Sessions sealed under older keys stay valid until they expire, unless ``revoke_sessions`` is set.
    """
    chosen = frozenset(purposes)
    sessions, buckets, key_stores = stored.session_keys, stored.bucket_keys, stored.key_store_keys
    if Purpose.SESSIONS in chosen:
        sessions = _with_new_key(sessions, new_secret(), now)
        sessions = sessions[:1] if end_sessions else _without_spent(sessions, now)
    if Purpose.BUCKETS in chosen:
        buckets = _with_new_key(buckets, new_secret(), now)
    if Purpose.KEY_STORES in chosen:
        key_stores = _with_new_key(key_stores, new_secret(), now)
    return replace(stored, session_keys=sessions, bucket_keys=buckets, key_store_keys=key_stores)


def _with_new_key(keys: SealingKeys, secret: bytes, now: int) -> SealingKeys:
    former = tuple([one if one.closed else replace(one, closed=now) for one in keys])
    return (SealingKey(former[0].generation + 1 if former else 1, secret, made=now), *former)


def needs_new_session_key(stored: StoredRegister, now: int) -> bool:
    """Whether the key that seals session tokens is at least 30 days old."""
    newest = stored.session_keys[0]
    return bool(newest.made) and now >= newest.made + _MONTH


def with_new_session_key(stored: StoredRegister, secret: bytes, now: int) -> StoredRegister:
    """Return the store with a new key for session tokens, as a scheduled rotation.

    The old key is not suspected to be compromised, so all of its sessions stay valid until they expire, even root's.
    """
    newest = SealingKey(stored.session_keys[0].generation + 1, secret, made=now)
    return replace(stored, session_keys=(newest, *stored.session_keys))


def with_dated_session_keys(stored: StoredRegister, now: int) -> StoredRegister:
    """Record the creation time of the newest session key if it is missing, and drop expired session keys."""
    newest, *former = stored.session_keys
    keys = (newest if newest.made else replace(newest, made=now), *former)
    return replace(stored, session_keys=_without_spent(keys, now))


def _without_spent(keys: SealingKeys, now: int) -> SealingKeys:
    """Return the keys without those whose last session has expired."""
    replaced = [one.closed or successor.made for successor, one in pairwise(keys)]
    return (keys[0], *[one for one, since in zip(keys[1:], replaced, strict=True) if now < since + LASTING])


def holders_at(version: int, vouching: Iterable[OperatorId], before: Holders) -> Holders:
    """Return the key holders, given the operators that have the vouch permission at this domain version.

    The holders stay unchanged if the version is older than theirs or has the same operators.
    """
    operators = tuple(sorted(vouching))
    return before if version < before.version or operators == before.operators else Holders(version, operators)


def has_left(before: Holders, now: Holders) -> bool:
    """Whether a service that may know the keys has been removed from the holders."""
    return not set(before.operators) <= set(now.operators)


def with_storage(
    stored: StoredRegister, told: Mapping[OperatorId, int], gone: Collection[bytes], now: int
) -> StoredRegister:
    """Record the key generations that storage services have reported, and drop bucket keys that are not needed.

    An old bucket key is dropped once no storage service needs it, ignoring those in ``removed``. It is kept for at
    least ten minutes after its replacement, because another host may still use it. If no storage service has reported,
    it is kept.
    """
    known = {service.operator: service.generation for service in stored.storage} | dict(told)
    storage = tuple([StorageService(operator, known[operator]) for operator in sorted(known) if operator not in gone])
    needed = min((service.generation for service in storage), default=0)
    keys = [
        one for one in stored.bucket_keys if not one.closed or one.generation >= needed or now < one.closed + _SETTLED
    ]
    return replace(stored, storage=storage, bucket_keys=tuple(keys))
