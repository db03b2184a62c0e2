"""Decrypts the key records of a frame, caches them, and rejects outdated ones.

The module has no database: the front end reads the records and sends them with each frame. Sealing stops forged
records, but not a *rollback*, in which the repository (T6) replays a record that was once valid, such as one from
before the key was disabled. Each change of a key therefore increments its generation, and ``RollbackGuard`` tracks the
newest generation that the module has seen. It does so in memory only, so it detects a rollback only if the module has
seen a newer record since it started (L3).
"""

from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from keystead.core.keys.metadata import DAY_MS, METADATA_FORMAT_V1, KeyMetadata
from keystead.core.keys.record import KeyRecord, VerifiedKeyRecord
from keystead.core.policy.budget import EvaluationThrottle
from keystead.core.protocols.module_session.work import OUTDATED_RECORDS_ERROR_CODE
from keystead.errors import OutdatedRecord, RecordError, ServiceError
from keystead.identifiers import KeyId
from keystead.primitives.cache import Cache
from keystead.primitives.digest import sha256
from keystead.services.security_module.requests.new_material import (
    UNCOMMITTED_CHANGE_WINDOW_MS,
    KeyMaterialCommitTracker,
)
from keystead.services.security_module.vault.vault import DomainVault

MAX_KEYS_IN_ROLLBACK_GUARD: Final = 16_384
"""Number of keys whose generation is tracked. Beyond this, the least recently seen key is evicted."""
OUTDATED_RECORD_GRACE_PERIOD_MS: Final = 10_000
"""How long an honest front end may still send an outdated record that it read from the primary database.

A front end caches records for one second, retries for two, and may have to wait for a custom key store.
"""
ROLLBACK_ALARM_DELAY_MS: Final = OUTDATED_RECORD_GRACE_PERIOD_MS + 60_000
"""The same for a record from a standby, which may lag by the largest ``standby_seconds``."""
MAX_KEYS_PER_REQUEST: Final = 2
"""Number of keys that a request can name. A request with more records is a page of a listing."""
THROTTLE_COST_PER_DECRYPTED_RECORD: Final = 32
"""Cost of decrypting one key record for a listing, in the units of the throttling budget (``core.policy.budget``)."""


class _SeenRecord(NamedTuple):
    generation: int
    first_seen: int
    state_digest: bytes


class RollbackGuard:
    """Detects outdated key records by the newest generation (change counter) that the module has seen of each key.

    Covers the time since the module started. Owned by the event loop.
    """

    def __init__(self, is_in_emergency_mode: Callable[[], bool] = lambda: False) -> None:
        """Start with no keys tracked."""
        self._is_in_emergency_mode = is_in_emergency_mode
        self._lag_expected_until = 0
        self._generations: OrderedDict[KeyId, _SeenRecord] = OrderedDict()
        self.rollback_count = 0
        """Number of records that were too old to come from a front end's cache or from a standby."""

    def check(self, metadata: KeyMetadata, now: int, *, is_committed: bool = False) -> None:
        """Reject a key record if the module has seen a newer one of that key; otherwise remember its generation.

        The generation (change counter) of a recently changed record is remembered only if ``is_committed`` is true,
        meaning that a front end has reported the database commit. Remembering a change that is never committed would
        make the module reject the stored record until it restarts.

        If the newer record appeared recently, this raises ServiceError with OUTDATED_RECORDS_ERROR_CODE, so that the
        front end reads the record again. After that, it raises OutdatedRecord while a lagging standby can be the cause.
        Any later, the repository was rolled back, and this raises a plain RecordError, which sets off the tamper alarm.
        """
        newest_seen = self._generations.get(metadata.key_id)
        if newest_seen is None or metadata.generation > newest_seen.generation:
            if not is_committed and now - _estimate_change_time(metadata, now) < UNCOMMITTED_CHANGE_WINDOW_MS:
                return
            newest_seen = _SeenRecord(metadata.generation, now, _compute_state_digest(metadata))
            self._generations[metadata.key_id] = newest_seen
        self._generations.move_to_end(metadata.key_id)
        if len(self._generations) > MAX_KEYS_IN_ROLLBACK_GUARD:
            self._generations.popitem(last=False)
        # Stops the replay of a record from before a key was disabled or its policy was tightened.
        if metadata.generation < newest_seen.generation:
            if now - newest_seen.first_seen > ROLLBACK_ALARM_DELAY_MS and not self._is_any_lag_expected(now):
                self.rollback_count += 1
                raise RecordError(
                    f"the record is older than another one of this key that the module has seen: {metadata.arn}"
                )
            if now - newest_seen.first_seen > OUTDATED_RECORD_GRACE_PERIOD_MS:
                raise OutdatedRecord(f"the record lacks a recent change, perhaps on a lagging standby: {metadata.arn}")
            raise ServiceError(OUTDATED_RECORDS_ERROR_CODE)

    def _is_any_lag_expected(self, now: int) -> bool:
        """Whether emergency mode lets a standby lag without limit, or front ends may still have its records."""
        if self._is_in_emergency_mode():
            self._lag_expected_until = now + OUTDATED_RECORD_GRACE_PERIOD_MS
        return now < self._lag_expected_until

    def require_current_state(self, metadata: KeyMetadata) -> None:
        """Raise OutdatedRecord if a record lacks a change that the module has seen, other than a last use.

        The record is not remembered, because a pass over all keys would evict those in use.
        """
        newest_seen = self._generations.get(metadata.key_id)
        if newest_seen is None or metadata.generation > newest_seen.generation:
            return
        # An equal generation is not enough: a use that lost the race against a shredding has the same one.
        if _compute_state_digest(metadata) != newest_seen.state_digest:
            raise OutdatedRecord(f"the module has seen a later state of {metadata.arn}")


def _compute_state_digest(metadata: KeyMetadata) -> bytes:
    """Return a digest of all fields except those that a use or a rewrap changes."""
    state = replace(
        metadata,
        format=METADATA_FORMAT_V1,
        generation=1,
        used=0,
        used_for=None,
        used_by=None,
        old_uses=(),
        versions=tuple([replace(version, token=b"") for version in metadata.versions]),
        pending=metadata.pending and replace(metadata.pending, token=b""),
    )
    return sha256(msgpack.encode(state))


def _estimate_change_time(metadata: KeyMetadata, now: int) -> int:
    """Estimate when the key last changed, from the newest timestamp in its metadata.

    The timestamps include the expiry times of the requests that recently changed the key. A request expires within
    minutes, so these are close enough. Times far in the future come from a clock that has been corrected since.
    """
    times = (
        metadata.used,
        metadata.shredded,
        *[version.created for version in metadata.versions[-1:]],
        *[proof.expires for proof in metadata.recent],
        *[use.used for use in metadata.old_uses],
    )
    return max([time for time in times if time < now + DAY_MS], default=0)


class DecryptedKeyRecordCache:
    """Caches decrypted metadata records by their ciphertext. They contain no key material.

    A cached key is returned only if the record's key tokens (encrypted material) and attachments (such as policy and
    grants) are identical too, so every check that it passed still holds.
    """

    def __init__(self, vault: DomainVault) -> None:
        """Start empty."""
        self._vault = vault
        self._opened: Cache[bytes, VerifiedKeyRecord] = Cache("records")

    def __contains__(self, record: KeyRecord) -> bool:
        """Whether the metadata record is cached."""
        return record.head in self._opened

    def open(self, record: KeyRecord) -> VerifiedKeyRecord:
        """Decrypt and verify a key record, or return the cached result; raises RecordError."""
        found = self._opened.get(record.head)
        # Compare all parts: otherwise a substituted policy or key token would be accepted with a cached metadata
        # record.
        if found is not None and found.tokens == record.tokens and found.attachments == record.attachments:
            return found
        opened = self._vault.open_record(record)
        opened = replace(opened, state_digest=_compute_state_digest(opened.metadata))
        return self._opened.put(record.head, opened, opened.memory_bytes)

    def open_without_caching(self, record: KeyRecord) -> VerifiedKeyRecord:
        """Like ``open``, for a record that lacks the parts that requests need, and so would only evict useful ones."""
        return self._vault.open_record(record)

    def clear(self) -> None:
        """Clear the cache, because the domain keys changed."""
        self._opened.clear()


class KeyRecordDecryptor:
    """The key records that came with one frame of requests. Each is decrypted once, when a request first needs it."""

    def __init__(
        self,
        records: tuple[KeyRecord, ...],
        cache: DecryptedKeyRecordCache,
        rollback_guard: RollbackGuard,
        throttle: EvaluationThrottle,
        now: int,
    ) -> None:
        """Wrap the frame's records. ``throttle`` limits each account's share of the module's time."""
        self._records = records
        self._cache = cache
        self._rollback_guard = rollback_guard
        self._throttle = throttle
        self._now = now
        self._opened: dict[int, VerifiedKeyRecord] = {}

    def decrypt_records(self, indexes: tuple[int, ...], account: str) -> tuple[VerifiedKeyRecord, ...]:
        """Decrypt and return the key records at these indexes.

        Raises ServiceError with ThrottlingException if the account has used more than its share of the module's
        processing time. Errors from ``decrypt_record`` propagate.
        """
        # Stops one account from monopolizing the module with long listings (L12).
        if len(indexes) > MAX_KEYS_PER_REQUEST:
            uncached = sum(self._records[index] not in self._cache for index in indexes)
            self._throttle.run(
                account, self._now, lambda budget: budget.spend(THROTTLE_COST_PER_DECRYPTED_RECORD * uncached)
            )
        return tuple([self.decrypt_record(index) for index in indexes])

    def decrypt_records_for_list_operation(self, indexes: tuple[int, ...]) -> tuple[VerifiedKeyRecord, ...]:
        """Decrypt the key records for one page of a List operation, even if some were replaced seconds ago.

        Otherwise a listing could never succeed while keys change constantly. The results are not reused for other
        requests, which need the newest state of each key. Raises RecordError.
        """
        keys = tuple([self._cache.open(self._records[index]) for index in indexes])
        for key in keys:
            with suppress(ServiceError):
                self._rollback_guard.check(key.metadata, self._now)
        return keys

    def mark_records_committed(self, material_guard: KeyMaterialCommitTracker) -> None:
        """Handle a front end's report that the database has committed these key records.

        Afterwards, older records of these keys are rejected, and their newest material may be used.
        """
        for record in self._records:
            with suppress(ServiceError, RecordError):  # outdated, or does not decrypt
                metadata = self._cache.open_without_caching(record).metadata
                self._rollback_guard.check(metadata, self._now, is_committed=True)
                material_guard.mark_material_committed(metadata, self._now)

    def decrypt_record(self, index: int) -> VerifiedKeyRecord:
        """Decrypt the key record at position ``index``, and check that it is not outdated.

        Raises RecordError if it does not decrypt. Errors from ``RollbackGuard.check`` propagate.
        """
        key = self._opened.get(index)
        if key is None:
            key = self._cache.open(self._records[index])
            self._rollback_guard.check(key.metadata, self._now)
            self._opened[index] = key
        return key
