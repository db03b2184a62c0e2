"""Caches sealed key records for one second, so that requests for busy keys do not each read the repository.

No decision depends on a cached record alone: modules reject stale records, and a rejected request is retried with the
stored record. A write by any front end on this host invalidates the cached record in all of them. Missing keys are not
cached, because another front end may create them.

Any request that may be served from the cache may also be served from a database standby while there is no primary.
"""

import asyncio
from collections import OrderedDict
from functools import partial
from typing import Final, Generic, TypeVar

from keystead.core.keys.record import KeyOwner, KeyRecord, KeyTransaction
from keystead.core.keys.repository import KeyReader
from keystead.core.operations.references import AliasReference
from keystead.core.ports import Clock
from keystead.errors import RepositoryUnavailable
from keystead.identifiers import KeyId
from keystead.key_requests.ports import StandbyDatabases
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable

K = TypeVar("K")
V = TypeVar("V")

CACHE_TTL_SECONDS: Final = 1.0
"""A change made by a front end on another host may go unnoticed for this long."""
MAX_CACHE_ENTRIES: Final = 8192
"""Applies separately to key records and to aliases."""
DATABASE_REPLICATION_TIMEOUT_SECONDS: Final = 5.0
"""How long to wait for a record to become durable. Commits block while the database has no synchronous standby."""


class RecordsCache:
    """Cache in front of the repository. Owned by one event loop."""

    def __init__(
        self, reader: KeyReader, clock: Clock, stamps: CacheVersionTable, standbys: StandbyDatabases | None = None
    ) -> None:
        """``reader`` serves cache misses. ``stamps`` has the version counters that invalidate cached entries.

        All processes on this host that cache or write records share ``stamps``.
        """
        self._reader = reader
        self.standbys = standbys
        """None if the database has no standby that may be read."""
        self._clock = clock
        self._stamps = stamps
        self._records: _TtlCache[KeyId, tuple[KeyOwner | None, KeyRecord]] = _TtlCache()
        self._aliases: _TtlCache[AliasReference, KeyId] = _TtlCache()
        self._durable_reads: dict[tuple[KeyId, KeyOwner | None], asyncio.Task[KeyRecord | None]] = {}
        """The durable reads in progress."""

    def get_cached_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return the cached record, or None if there is none or it was read for a different owner."""
        cached = self._records.get(key_id, self._clock.monotonic(), self._stamps.get_cache_version(key_id))
        return cached[1] if cached is not None and (owner is None or owner == cached[0]) else None

    def get_cached_alias(self, alias: AliasReference) -> KeyId | None:
        """Return the cached target key of an alias, or None."""
        return self._aliases.get(alias, self._clock.monotonic(), self._stamps.get_cache_version(alias))

    async def read_record(
        self, key_id: KeyId, owner: KeyOwner | None = None, *, may_lag: bool = False
    ) -> KeyRecord | None:
        """Read a record from the repository, and cache it. With ``may_lag`` it may come from a standby."""
        now, stamp = self._clock.monotonic(), self._stamps.get_cache_version(key_id)
        record = await self._choose_reader(may_lag=may_lag).get_record(key_id, owner)
        if record is not None:
            self._records.put(key_id, (owner, record), now, stamp)
        elif may_lag:
            self._raise_if_reading_from_standby()
        return record

    async def read_record_once_durable(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Read a record once a failover can no longer discard it, and cache it; raises RepositoryUnavailable.

        Concurrent requests for one key share a read, so that they do not take all database connections while commits
        are blocked.
        """
        if self.standbys is not None and self.standbys.are_in_use():
            raise RepositoryUnavailable(
                "cannot check that new key material is stored durably, because the database has no primary"
            )
        reading = self._durable_reads.get((key_id, owner))
        if reading is None or reading.done():
            reading = self._durable_reads[key_id, owner] = asyncio.create_task(
                self._read_and_cache_once_durable(key_id, owner)
            )
            reading.add_done_callback(partial(self._forget_finished_read_task, key_id, owner))
        if not (await asyncio.wait((reading,), timeout=DATABASE_REPLICATION_TIMEOUT_SECONDS))[0]:
            raise RepositoryUnavailable("timed out waiting for the database to replicate a key")
        return reading.result()

    def _forget_finished_read_task(
        self, key_id: KeyId, owner: KeyOwner | None, read: asyncio.Task[KeyRecord | None]
    ) -> None:
        if self._durable_reads.get((key_id, owner)) is read:
            del self._durable_reads[key_id, owner]
        if not read.cancelled():
            read.exception()  # if all requests have timed out, asyncio would log that nobody retrieved it

    async def _read_and_cache_once_durable(self, key_id: KeyId, owner: KeyOwner | None) -> KeyRecord | None:
        now, stamp = self._clock.monotonic(), self._stamps.get_cache_version(key_id)
        record = await self._reader.get_durable_record(key_id, owner)
        if record is not None:
            self._records.put(key_id, (owner, record), now, stamp)
        return record

    async def read_alias(self, alias: AliasReference, *, may_lag: bool = False) -> KeyId | None:
        """Read an alias's target key from the repository, and cache it. With ``may_lag`` a standby may respond."""
        now, stamp = self._clock.monotonic(), self._stamps.get_cache_version(alias)
        key_id = await self._choose_reader(may_lag=may_lag).resolve_alias(alias.account, alias.region, alias.alias)
        if key_id is not None:
            self._aliases.put(alias, key_id, now, stamp)
        elif may_lag:
            self._raise_if_reading_from_standby()
        return key_id

    def invalidate(self, change: KeyTransaction) -> None:
        """Invalidate the keys and aliases in a change, including the results of reads still in progress."""
        for key in change.keys:
            self._stamps.invalidate(key.key_id)
        for alias in change.aliases:
            self._stamps.invalidate(AliasReference(alias.account, alias.region, alias.name))

    def _choose_reader(self, *, may_lag: bool) -> KeyReader:
        return self.standbys.reader if may_lag and self.standbys is not None else self._reader

    def _raise_if_reading_from_standby(self) -> None:
        """Raise RepositoryUnavailable if a read that found nothing went to a standby.

        The standby may only be lagging, and clients treat "not found" as final.
        """
        if self.standbys is not None and self.standbys.are_in_use():
            raise RepositoryUnavailable("the database has no primary, and its standby does not have the key")


class _TtlCache(Generic[K, V]):
    """Values in insertion order, so that the oldest are evicted first."""

    __slots__ = ("_values",)

    def __init__(self) -> None:
        self._values: OrderedDict[K, tuple[float, V, int]] = OrderedDict()

    def get(self, key: K, now: float, stamp: int) -> V | None:
        found = self._values.get(key)
        if found is None or now - found[0] > CACHE_TTL_SECONDS or found[2] != stamp:
            return None
        return found[1]

    def put(self, key: K, value: V, now: float, stamp: int) -> None:
        self._values.pop(key, None)
        self._values[key] = (now, value, stamp)
        while self._should_evict(oldest := next(iter(self._values)), now):
            del self._values[oldest]

    def _should_evict(self, oldest: K, now: float) -> bool:
        return len(self._values) > MAX_CACHE_ENTRIES or now - self._values[oldest][0] > CACHE_TTL_SECONDS
