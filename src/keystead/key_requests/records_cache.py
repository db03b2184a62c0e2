"""Caches sealed key records for one second, so that requests for busy keys do not each read the repository.

No decision depends on a cached record alone: modules reject stale records, and a rejected request is retried with the
stored record. A write by any front end on this host invalidates the cached record in all of them. Missing keys are not
cached, because another front end may create them.

The records that concurrent requests lack are read with one statement.

Any request that may be served from the cache may also be served from a database standby while there is no primary.
"""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Final, TypeAlias

from keystead.core.keys.record import KeyOwner, KeyRecord, KeyTransaction
from keystead.core.keys.repository import AliasQuery, FoundRecord, KeyIdQuery, KeyReader, QueryResult, RecordQuery
from keystead.core.ports import Clock
from keystead.errors import RepositoryUnavailable
from keystead.identifiers import KeyId
from keystead.key_requests.batching import Batcher
from keystead.key_requests.ports import StandbyDatabases
from keystead.primitives.cache import Cache
from keystead.transport.replies import PendingReply
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable

_RecordBatcher: TypeAlias = Batcher[RecordQuery, FoundRecord | None]

CACHE_TTL_SECONDS: Final = 1.0
"""A change made by a front end on another host may go unnoticed for this long."""
_LOOKUP_BYTES: Final = 1_000
"""The memory of an entry without the record: the key ID or alias, its owner and its age."""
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
        self._records: _TtlCache[KeyId, tuple[KeyOwner | None, KeyRecord]] = _TtlCache("records")
        self._aliases: _TtlCache[AliasQuery, KeyId] = _TtlCache("aliases")
        self._reads: _RecordBatcher = Batcher(partial(self._read_batch, reader))
        self._lagging_reads: _RecordBatcher = Batcher(self._read_lagging_batch)
        # One at a time, so that they do not take all database connections while commits are blocked.
        self._durable_reads: _RecordBatcher = Batcher(
            partial(self._read_batch, reader, durable=True), max_running_batches=1
        )

    def get_cached_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Return the cached record, or None if there is none or it was read for a different owner."""
        cached = self._records.get(key_id, self._clock.monotonic(), self._stamps.get_cache_version(key_id))
        return cached[1] if cached is not None and (owner is None or owner == cached[0]) else None

    def get_cached_alias(self, alias: AliasQuery) -> KeyId | None:
        """Return the cached target key of an alias, or None."""
        return self._aliases.get(alias, self._clock.monotonic(), self._stamps.get_cache_version(alias))

    def read_record(self, query: RecordQuery, *, may_lag: bool = False) -> PendingReply[FoundRecord | None]:
        """Read a record from the repository, and cache it. With ``may_lag`` it may come from a standby."""
        return (self._lagging_reads if may_lag else self._reads).submit(query)

    def read_record_once_durable(self, query: RecordQuery) -> PendingReply[FoundRecord | None]:
        """Read a record once a failover can no longer discard it, and cache it; raises RepositoryUnavailable."""
        if self.standbys is not None and self.standbys.are_in_use():
            raise RepositoryUnavailable(
                "cannot check that new key material is stored durably, because the database has no primary"
            )
        return self._durable_reads.submit(query, DATABASE_REPLICATION_TIMEOUT_SECONDS, self._abandon_durable_read)

    def invalidate(self, change: KeyTransaction) -> None:
        """Invalidate the keys and aliases in a change, including the results of reads still in progress."""
        for key in change.keys:
            self._stamps.invalidate(key.key_id)
        for alias in change.aliases:
            self._stamps.invalidate(AliasQuery(alias.account, alias.region, alias.name))

    def _abandon_durable_read(self, reply: PendingReply[FoundRecord | None]) -> None:
        self._durable_reads.withdraw(reply)
        reply.resolve(RepositoryUnavailable("timed out waiting for the database to replicate a key"))

    async def _read_lagging_batch(self, queries: list[RecordQuery]) -> Sequence[QueryResult | Exception]:
        if self.standbys is None:
            return await self._read_batch(self._reader, queries)
        results = await self._read_batch(self.standbys.reader, queries)
        if not self.standbys.are_in_use():
            return results
        # The standby may only be lagging, and clients treat "not found" as final.
        missing = RepositoryUnavailable("the database has no primary, and its standby does not have the key")
        return [missing if result is None else result for result in results]

    async def _read_batch(
        self, reader: KeyReader, queries: list[RecordQuery], *, durable: bool = False
    ) -> list[QueryResult]:
        # Take the stamps before the read, so that a write during the read invalidates its result.
        now = self._clock.monotonic()
        get_stamp = self._freeze_stamps(queries)
        results = await reader.find_records(queries, durable=durable)
        for query, found in zip(queries, results, strict=True):
            if isinstance(found, FoundRecord):
                owner = query.owner if isinstance(query, KeyIdQuery) else None
                self._records.put(
                    found.key_id, (owner, found.record), now, get_stamp(found.key_id), found.record.memory_bytes
                )
                if isinstance(query, AliasQuery):
                    self._aliases.put(query, found.key_id, now, get_stamp(query))
        return results

    def _freeze_stamps(self, queries: list[RecordQuery]) -> Callable[[Hashable], int]:
        key_ids: list[Hashable] = [query.key_id for query in queries if isinstance(query, KeyIdQuery)]
        if len(key_ids) < len(queries):
            # An alias may point to any key.
            return self._stamps.freeze_versions()
        return {key_id: self._stamps.get_cache_version(key_id) for key_id in key_ids}.__getitem__


class _TtlCache[K, V]:
    """Values that are valid for CACHE_TTL_SECONDS, and only while their stamp is unchanged."""

    __slots__ = ("_last_sweep", "_values")

    def __init__(self, name: str) -> None:
        self._values: Cache[K, tuple[float, V, int]] = Cache(name)
        self._last_sweep = 0.0

    def get(self, key: K, now: float, stamp: int) -> V | None:
        found = self._values.peek(key)
        if found is not None and (now - found[0] > CACHE_TTL_SECONDS or found[2] != stamp):
            self._values.discard(key)  # so that the lookup counts as a miss
        found = self._values.get(key)
        return None if found is None else found[1]

    def put(self, key: K, value: V, now: float, stamp: int, size_bytes: int = 0) -> None:
        if now - self._last_sweep > CACHE_TTL_SECONDS:
            self._last_sweep = now
            self._values.discard_if(lambda found: now - found[0] > CACHE_TTL_SECONDS)
        self._values.put(key, (now, value, stamp), _LOOKUP_BYTES + size_bytes)
