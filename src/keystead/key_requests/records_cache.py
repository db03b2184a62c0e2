"""Caches sealed key records for one second, so that requests for busy keys do not each read the repository.

No decision depends on a cached record alone: modules reject stale records, and a rejected request is retried with the
stored record. A write by any front end on this host invalidates the cached record in all of them. Missing keys are not
cached, because another front end may create them.

Any request that may be served from the cache may also be served from a database standby while there is no primary.
"""

from collections import OrderedDict
from typing import Final, Generic, TypeVar

from keystead.core.keys.record import Change, KeyRecord, Owner
from keystead.core.keys.repository import KeyReader
from keystead.core.operations.references import AliasNamed
from keystead.core.ports import Clock
from keystead.errors import RepositoryUnavailable
from keystead.identifiers import KeyId
from keystead.key_requests.ports import Standbys
from keystead.transport.shared_stamps import SharedStamps

K = TypeVar("K")
V = TypeVar("V")

MAX_AGE: Final = 1.0
"""A change made by a front end on another host may go unnoticed for this long."""
MAX_ENTRIES: Final = 8192
"""Applies separately to key records and to aliases."""


class RecordsCache:
    """Cache in front of the repository. Owned by one event loop."""

    def __init__(self, reader: KeyReader, clock: Clock, stamps: SharedStamps, standbys: Standbys | None = None) -> None:
        """``reader`` serves cache misses. All processes on this host that cache or write records share ``stamps``."""
        self._reader = reader
        self.standbys = standbys
        """None if the database has no standby that may be read."""
        self._clock = clock
        self._stamps = stamps
        self._records: _Recent[KeyId, tuple[Owner | None, KeyRecord]] = _Recent()
        self._aliases: _Recent[AliasNamed, KeyId] = _Recent()

    def cached_record(self, key_id: KeyId, owner: Owner | None = None) -> KeyRecord | None:
        """Return the cached record, or None if there is none or it was read for a different owner."""
        cached = self._records.get(key_id, self._clock.monotonic(), self._stamps.of(key_id))
        return cached[1] if cached is not None and (owner is None or owner == cached[0]) else None

    def cached_alias(self, alias: AliasNamed) -> KeyId | None:
        """Return the cached target key of an alias, or None."""
        return self._aliases.get(alias, self._clock.monotonic(), self._stamps.of(alias))

    async def record(self, key_id: KeyId, owner: Owner | None = None, *, may_lag: bool = False) -> KeyRecord | None:
        """Read a record from the repository, and cache it. With ``may_lag`` it may come from a standby."""
        now, stamp = self._clock.monotonic(), self._stamps.of(key_id)
        record = await self._source(may_lag=may_lag).record(key_id, owner)
        if record is not None:
            self._records.put(key_id, (owner, record), now, stamp)
        elif may_lag:
            self._require_primary()
        return record

    async def alias(self, alias: AliasNamed, *, may_lag: bool = False) -> KeyId | None:
        """Read an alias's target key from the repository, and cache it. With ``may_lag`` a standby may respond."""
        now, stamp = self._clock.monotonic(), self._stamps.of(alias)
        key_id = await self._source(may_lag=may_lag).alias(alias.account, alias.region, alias.alias)
        if key_id is not None:
            self._aliases.put(alias, key_id, now, stamp)
        elif may_lag:
            self._require_primary()
        return key_id

    def invalidate(self, change: Change) -> None:
        """Invalidate the keys and aliases in a change, including the results of reads still in progress."""
        for key in change.keys:
            self._stamps.renew(key.key_id)
        for alias in change.aliases:
            self._stamps.renew(AliasNamed(alias.account, alias.region, alias.name))

    def _source(self, *, may_lag: bool) -> KeyReader:
        return self.standbys.reader if may_lag and self.standbys is not None else self._reader

    def _require_primary(self) -> None:
        """Raise RepositoryUnavailable if the read went to a standby, because clients treat "not found" as final."""
        if self.standbys is not None and self.standbys.are_read():
            raise RepositoryUnavailable("the database has no primary, and its standby does not have the key")


class _Recent(Generic[K, V]):
    """Values in insertion order, so that the oldest are evicted first."""

    __slots__ = ("_values",)

    def __init__(self) -> None:
        self._values: OrderedDict[K, tuple[float, V, int]] = OrderedDict()

    def get(self, key: K, now: float, stamp: int) -> V | None:
        found = self._values.get(key)
        if found is None or now - found[0] > MAX_AGE or found[2] != stamp:
            return None
        return found[1]

    def put(self, key: K, value: V, now: float, stamp: int) -> None:
        self._values.pop(key, None)
        self._values[key] = (now, value, stamp)
        while self._is_full(oldest := next(iter(self._values)), now):
            del self._values[oldest]

    def _is_full(self, oldest: K, now: float) -> bool:
        return len(self._values) > MAX_ENTRIES or now - self._values[oldest][0] > MAX_AGE
