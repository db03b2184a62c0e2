"""What the sealed register has besides identities: its own keys, and who may know them (``spec/register.md``).

The keys of sessions, buckets and key stores have generations. The newest one seals. Former ones open what was sealed
before.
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
"""Format level from which on a register may have keys of its own."""
_MONTH: Final = 30 * 86_400_000
"""Milliseconds after which the key of sessions is replaced."""
_SETTLED: Final = 600_000
"""Milliseconds after which all hosts use a new key."""


class Purpose(StrEnum):
    """What a key seals that operators can replace."""

    REGISTER = "register"
    SESSIONS = "sessions"
    BUCKETS = "buckets"
    KEY_STORES = "key-stores"


class SealingKey(msgspec.Struct, frozen=True, array_like=True):
    """One generation of a key. ``repr`` omits the secret."""

    generation: Annotated[int, msgspec.Meta(ge=1, lt=2**32)]
    secret: Bytes32
    closed: Milliseconds = 0
    """When an operator replaced it, or the domain lost a host; 0 if neither has happened."""
    made: Milliseconds = 0
    """When it became the newest one; 0 if nobody has noted it yet."""

    def __repr__(self) -> str:
        return f"SealingKey({self.generation})"


SealingKeys: TypeAlias = tuple[SealingKey, ...]
"""All generations of a key that open something, newest first."""
SEALING_KEYS: Final[StrictCodec[SealingKeys]] = StrictCodec(SealingKeys, "sealing keys")


class Holders(msgspec.Struct, frozen=True, array_like=True):
    """The authentication services that may have the keys."""

    version: int = 0
    """The version of the domain that lists them."""
    operators: tuple[OperatorIdField, ...] = ()
    """Sorted."""


class StorageService(msgspec.Struct, frozen=True, array_like=True):
    """A storage service, which keeps sealed records of buckets."""

    operator: OperatorIdField
    generation: int
    """All of its records rest under a key of this generation, or a later one."""


class TrailEnd(msgspec.Struct, frozen=True, array_like=True):
    """How far the trail of an authentication service went when it last changed the register."""

    operator: OperatorIdField
    events: Annotated[int, msgspec.Meta(ge=1)]
    digest: Bytes32
    """Of the block with the last event."""


class StoredRegister(msgspec.Struct, frozen=True, array_like=True):
    """All that the sealed register contains."""

    identities: Register = ()
    session_keys: SealingKeys = ()
    bucket_keys: SealingKeys = ()
    holders: Holders = Holders()
    storage: tuple[StorageService, ...] = ()
    """Sorted by operator."""
    key_store_keys: SealingKeys = ()
    """All that there ever were: a key store service that was away for long needs the one that it knew last."""
    policies: tuple[ManagedPolicy, ...] = ()
    """Those of all accounts."""
    trail: tuple[TrailEnd, ...] = ()
    """Sorted by operator."""
    ended: Ended = ()
    """Sessions that operators ended."""
    issuers: Issuers = ()
    """OpenID Connect issuers whose tokens lead to roles."""
    history: History | None = None
    """This version and its predecessors; None before format level 4."""


def with_trail_end(stored: StoredRegister, operator: OperatorId, end: TrailEnd | None) -> StoredRegister:
    """Return the register with the end of an operator's trail in place of the former one; None if it is empty."""
    ends = {one.operator: one for one in stored.trail if one.operator != operator}
    if end is not None:
        ends[operator] = end
    return replace(stored, trail=tuple([ends[one] for one in sorted(ends)]))


def with_new_keys(
    stored: StoredRegister,
    purposes: Iterable[Purpose],
    new_secret: Callable[[], bytes],
    now: int,
    *,
    end_sessions: bool,
) -> StoredRegister:
    """Return the register with the keys for these purposes replaced.

    Sessions under former keys stay valid until they end, unless ``end_sessions``.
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
    """Whether the key of sessions is a month old."""
    newest = stored.session_keys[0]
    return bool(newest.made) and now >= newest.made + _MONTH


def with_new_session_key(stored: StoredRegister, secret: bytes, now: int) -> StoredRegister:
    """Return the register with another key of sessions, because time has passed.

    Nobody is suspected to have the former one. So all sessions under it go on until they end, those of root users too.
    """
    newest = SealingKey(stored.session_keys[0].generation + 1, secret, made=now)
    return replace(stored, session_keys=(newest, *stored.session_keys))


def with_dated_session_keys(stored: StoredRegister, now: int) -> StoredRegister:
    """Return the register with the time of the newest key of sessions, and without keys that open none any more."""
    newest, *former = stored.session_keys
    keys = (newest if newest.made else replace(newest, made=now), *former)
    return replace(stored, session_keys=_without_spent(keys, now))


def _without_spent(keys: SealingKeys, now: int) -> SealingKeys:
    """Return the keys without those whose last session has expired."""
    replaced = [one.closed or successor.made for successor, one in pairwise(keys)]
    return (keys[0], *[one for one, since in zip(keys[1:], replaced, strict=True) if now < since + LASTING])


def holders_at(version: int, vouching: Iterable[OperatorId], before: Holders) -> Holders:
    """Return who may have the keys, given the operators that may vouch at a version of the domain.

    An older version than the one before changes nothing, nor does one with the same operators.
    """
    operators = tuple(sorted(vouching))
    return before if version < before.version or operators == before.operators else Holders(version, operators)


def has_left(before: Holders, now: Holders) -> bool:
    """Whether somebody who may have the keys is no longer among the holders."""
    return not set(before.operators) <= set(now.operators)


def with_storage(
    stored: StoredRegister, told: Mapping[OperatorId, int], gone: Collection[bytes], now: int
) -> StoredRegister:
    """Return the register after storage services ``told`` under which generation their records rest.

    A former key of buckets ends ten minutes after its replacement, once no storage service needs it but those that are
    ``gone``. Until then, another host may use it. Without any storage service there is nobody to ask, so it stays.
    """
    known = {one.operator: one.generation for one in stored.storage} | dict(told)
    storage = tuple([StorageService(one, known[one]) for one in sorted(known) if one not in gone])
    needed = min((one.generation for one in storage), default=0)
    keys = [
        one for one in stored.bucket_keys if not one.closed or one.generation >= needed or now < one.closed + _SETTLED
    ]
    return replace(stored, storage=storage, bucket_keys=tuple(keys))
