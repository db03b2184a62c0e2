"""The identity store, and the life cycle of the encryption keys that it contains (``spec/identity-store.md``).

Session tokens, bucket records and the list of custom key stores are each encrypted (sealed) with their own *sealing
key*. Each of these keys has numbered generations. The newest generation encrypts, and older ones only decrypt existing
data.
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
from keystead.core.identities.principals import Identities
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS, Revocations
from keystead.identifiers import OperatorId

_SESSION_KEY_ROTATION_MS: Final = 30 * 86_400_000
_MIN_OLD_KEY_RETENTION_MS: Final = 600_000
"""Minimum time for which a replaced bucket record key is kept. After it, all hosts are assumed to use the new key."""


class SealingKeyPurpose(StrEnum):
    """The encryption keys that an operator can replace. ``REGISTER`` is the key of the identity store itself."""

    REGISTER = "register"
    SESSIONS = "sessions"
    BUCKETS = "buckets"
    KEY_STORES = "key-stores"


class SealingKey(msgspec.Struct, frozen=True, array_like=True):
    """One generation of a key. ``repr`` omits the secret."""

    generation: Annotated[int, msgspec.Meta(ge=1, lt=2**32)]
    secret: Bytes32
    retired_at: Milliseconds = 0
    """When an operator or the removal of a host forced the key's replacement; 0 if neither has happened."""
    created_at: Milliseconds = 0
    """When the key became the newest generation; 0 if that has not been recorded yet."""

    def __repr__(self) -> str:
        return f"SealingKey({self.generation})"


SealingKeys: TypeAlias = tuple[SealingKey, ...]
"""All generations of a key that are still needed, newest first."""
SEALING_KEYS_CODEC: Final[StrictCodec[SealingKeys]] = StrictCodec(SealingKeys, "sealing keys")


class TrustedAuthenticationServices(msgspec.Struct, frozen=True, array_like=True):
    """The authentication services that are allowed to have the identity store's encryption keys."""

    version: int = 0
    """The version of the domain that lists these services."""
    operators: tuple[OperatorIdField, ...] = ()
    """Their operator ids, sorted."""


class BucketRecordReencryptionProgress(msgspec.Struct, frozen=True, array_like=True):
    """How far a storage service has got in re-encrypting its bucket records under the newest key."""

    operator: OperatorIdField
    generation: int
    """All of the service's bucket records are sealed under this key generation or a later one."""


class AuditTrailPosition(msgspec.Struct, frozen=True, array_like=True):
    """The position of an authentication service's audit trail when that service last changed the identity store."""

    operator: OperatorIdField
    events: Annotated[int, msgspec.Meta(ge=1)]
    digest: Bytes32
    """The digest of the block that contains the last event."""


class IdentityStore(msgspec.Struct, frozen=True, array_like=True):
    """One version of the identity store: identities, managed policies, issuers, revocations and sealing keys."""

    identities: Identities = ()
    session_keys: SealingKeys = ()
    bucket_keys: SealingKeys = ()
    holders: TrustedAuthenticationServices = TrustedAuthenticationServices()
    storage: tuple[BucketRecordReencryptionProgress, ...] = ()
    """Sorted by operator."""
    key_store_keys: SealingKeys = ()
    """Every generation is kept, because a key store service that was offline for a long time still needs the generation
    that it last used.
    """
    policies: tuple[ManagedPolicy, ...] = ()
    """The managed policies of all accounts."""
    trail: tuple[AuditTrailPosition, ...] = ()
    """Sorted by operator."""
    ended: Revocations = ()
    """Revocations of sessions."""
    issuers: Issuers = ()
    """The OpenID Connect issuers whose tokens can be used to assume roles."""
    history: History | None = None
    """This version and its predecessors; None in a store that was last changed below format level 4."""


def set_audit_trail_position(
    stored: IdentityStore, service_id: OperatorId, end: AuditTrailPosition | None
) -> IdentityStore:
    """Return a copy of the identity store that records where an authentication service's audit trail ends.

    ``end`` identifies the last event in that trail, and is None if there are no events.
    """
    ends = {known.operator: known for known in stored.trail if known.operator != service_id}
    if end is not None:
        ends[service_id] = end
    return replace(stored, trail=tuple([ends[operator_id] for operator_id in sorted(ends)]))


def replace_sealing_keys(
    stored: IdentityStore,
    purposes: Iterable[SealingKeyPurpose],
    generate_secret: Callable[[], bytes],
    now: int,
    *,
    revoke_sessions: bool,
) -> IdentityStore:
    """Return the identity store with new versions of the encryption keys that ``purposes`` selects.

    Replacing the session key invalidates root sessions and MFA sessions. Other STS sessions stay valid until they
    expire, unless ``revoke_sessions`` is set.
    """
    chosen = frozenset(purposes)
    sessions, buckets, key_stores = stored.session_keys, stored.bucket_keys, stored.key_store_keys
    if SealingKeyPurpose.SESSIONS in chosen:
        sessions = _add_key_and_retire_others(sessions, generate_secret(), now)
        sessions = sessions[:1] if revoke_sessions else _drop_expired_keys(sessions, now)
    if SealingKeyPurpose.BUCKETS in chosen:
        buckets = _add_key_and_retire_others(buckets, generate_secret(), now)
    if SealingKeyPurpose.KEY_STORES in chosen:
        key_stores = _add_key_and_retire_others(key_stores, generate_secret(), now)
    return replace(stored, session_keys=sessions, bucket_keys=buckets, key_store_keys=key_stores)


def _add_key_and_retire_others(keys: SealingKeys, secret: bytes, now: int) -> SealingKeys:
    older = tuple([key if key.retired_at else replace(key, retired_at=now) for key in keys])
    return (SealingKey(older[0].generation + 1 if older else 1, secret, created_at=now), *older)


def needs_new_session_key(stored: IdentityStore, now: int) -> bool:
    """Whether the key that seals session tokens is at least 30 days old."""
    newest = stored.session_keys[0]
    return bool(newest.created_at) and abs(now - newest.created_at) >= _SESSION_KEY_ROTATION_MS


def rotate_session_key(stored: IdentityStore, secret: bytes, now: int) -> IdentityStore:
    """Perform a scheduled rotation of the key that encrypts session tokens, and return the updated identity store.

    There is no reason to think that the old key is compromised. All existing sessions, including those of root users,
    therefore stay valid until they expire.
    """
    newest = SealingKey(stored.session_keys[0].generation + 1, secret, created_at=now)
    return replace(stored, session_keys=(newest, *stored.session_keys))


def prune_session_keys(stored: IdentityStore, now: int) -> IdentityStore:
    """Drop the expired encryption keys for session tokens.

    If the newest key has no creation time yet, it is set to ``now``.
    """
    newest, *older = stored.session_keys
    keys = (newest if newest.created_at else replace(newest, created_at=now), *older)
    return replace(stored, session_keys=_drop_expired_keys(keys, now))


def _drop_expired_keys(keys: SealingKeys, now: int) -> SealingKeys:
    """Drop the session keys whose sessions have all expired."""
    replaced = [key.retired_at or successor.created_at for successor, key in pairwise(keys)]
    return (
        keys[0],
        *[key for key, since in zip(keys[1:], replaced, strict=True) if now < since + MAX_SESSION_DURATION_MS],
    )


def update_trusted_services(
    domain_version: int, service_ids: Iterable[OperatorId], previous: TrustedAuthenticationServices
) -> TrustedAuthenticationServices:
    """Return the updated list of the authentication services that may know the identity store's encryption keys.

    ``service_ids`` are the authentication services in ``domain_version``. The previous list is returned unchanged if it
    comes from a newer domain version, or has the same services.
    """
    operators = tuple(sorted(service_ids))
    return (
        previous
        if domain_version < previous.version or operators == previous.operators
        else TrustedAuthenticationServices(domain_version, operators)
    )


def was_trusted_service_removed(before: TrustedAuthenticationServices, after: TrustedAuthenticationServices) -> bool:
    """Whether a service in the old list of trusted authentication services is missing from the new list.

    Such a service may still know the identity store's encryption keys.
    """
    return not set(before.operators) <= set(after.operators)


def prune_bucket_record_keys(
    stored: IdentityStore, reported: Mapping[OperatorId, int], removed: Collection[bytes], now: int
) -> IdentityStore:
    """Drop the old encryption keys for bucket records that no storage service still needs.

    A bucket record holds a bucket's owner, policy and settings. ``reported`` has the oldest key generation that each
    service still uses, and is saved in the returned store. Services in ``removed`` are ignored.

    An old key is kept for at least ten minutes after its replacement, because another host may still use it. No key is
    dropped until a storage service has reported.
    """
    known = {service.operator: service.generation for service in stored.storage} | dict(reported)
    storage = tuple(
        [
            BucketRecordReencryptionProgress(operator, known[operator])
            for operator in sorted(known)
            if operator not in removed
        ]
    )
    needed = min((service.generation for service in storage), default=0)
    keys = [
        key
        for key in stored.bucket_keys
        if not key.retired_at or key.generation >= needed or now < key.retired_at + _MIN_OLD_KEY_RETENTION_MS
    ]
    return replace(stored, storage=storage, bucket_keys=tuple(keys))
