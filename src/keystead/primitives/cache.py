"""Caches that share one memory budget (``docs/explanation/speed.md``, Caches).

Each entry is charged an upper estimate of all memory that it keeps alive, including its key. When the budget is full,
entries of all caches are visited in random order, and one that was not read since its last visit is evicted. Evicting
the oldest entry instead would make every lookup miss once clients cycle through slightly more keys than fit.

Any thread may use a cache. Reading takes no lock.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable
from functools import wraps
from threading import Lock
from typing import Any, Final, cast

import msgspec

DEFAULT_BUDGET_BYTES: Final = 160 * 2**20
ENTRY_OVERHEAD_BYTES: Final = 256
"""An entry's own object, and its slots in the tables."""
_EVICTION_CANDIDATES: Final = 3
"""The largest is evicted. Compiled policies are large, and no longer needed once their decisions are cached."""
_LEHMER_MULTIPLIER: Final = 48_271
_LEHMER_MODULUS: Final = 2**31 - 1
"""The generator MINSTD. The order of evictions is no secret, and simulations must be repeatable."""


class CacheStatistics(msgspec.Struct, gc=False):
    """The totals of all caches with one name."""

    size_bytes: int = 0
    hits: int = 0
    misses: int = 0
    evictions: int = 0


class _Entry(msgspec.Struct, gc=False):
    key: Hashable
    value: Any
    size_bytes: int
    table: dict[Any, _Entry]
    statistics: CacheStatistics
    position: int = 0
    """The index in the budget's list of entries."""
    was_read: bool = False


class CacheBudget:
    """The memory that a group of caches may use together."""

    def __init__(self, limit_bytes: int = DEFAULT_BUDGET_BYTES) -> None:
        self.limit_bytes = limit_bytes
        """A lower value takes effect when the next entry is added."""
        self.used_bytes = 0
        self.statistics: Final[defaultdict[str, CacheStatistics]] = defaultdict(CacheStatistics)
        self._entries: list[_Entry] = []
        self._abandoned: list[dict[Any, _Entry]] = []
        self._cursor = 1
        self._lock = Lock()

    def add(self, entry: _Entry) -> None:
        """Make room for an entry, and add it to its table. One that exceeds the whole budget is left out."""
        with self._lock:
            self._remove(entry.table, entry.key)
            if entry.size_bytes <= self.limit_bytes:
                while self.used_bytes + entry.size_bytes > self.limit_bytes:
                    self._evict_one()
                entry.position = len(self._entries)
                self._entries.append(entry)
                entry.table[entry.key] = entry
                entry.statistics.size_bytes += entry.size_bytes
                self.used_bytes += entry.size_bytes
            if self._abandoned:
                self._empty_abandoned_tables()

    def discard(self, table: dict[Any, _Entry], key: Hashable) -> None:
        """Remove an entry if it exists."""
        with self._lock:
            self._remove(table, key)

    def abandon(self, table: dict[Any, _Entry]) -> None:
        """Free a table that is no longer read: now if possible, or else when an entry is added."""
        self._abandoned.append(table)
        # A finalizer can call this method while its own thread holds the lock.
        if self._lock.acquire(blocking=False):
            try:
                self._empty_abandoned_tables()
            finally:
                self._lock.release()

    def _empty_abandoned_tables(self) -> None:
        while self._abandoned:
            table = self._abandoned.pop()
            for key in list(table):
                self._remove(table, key)

    def _evict_one(self) -> None:
        victim = self._find_unread_entry()
        for _ in range(_EVICTION_CANDIDATES - 1):
            candidate = self._find_unread_entry()
            if candidate.size_bytes > victim.size_bytes:
                victim = candidate
        victim.statistics.evictions += 1
        self._remove(victim.table, victim.key)

    def _find_unread_entry(self) -> _Entry:
        while True:
            self._cursor = self._cursor * _LEHMER_MULTIPLIER % _LEHMER_MODULUS
            entry = self._entries[self._cursor % len(self._entries)]
            if not entry.was_read:
                return entry
            entry.was_read = False

    def _remove(self, table: dict[Any, _Entry], key: Hashable) -> None:
        entry = table.pop(key, None)
        if entry is None:
            return
        last = self._entries.pop()
        if last is not entry:
            last.position = entry.position
            self._entries[entry.position] = last
        entry.statistics.size_bytes -= entry.size_bytes
        self.used_bytes -= entry.size_bytes


PROCESS_BUDGET: Final = CacheBudget()
"""A service sets the limit when it starts."""


class Cache[K: Hashable, V]:
    """A mapping whose entries can disappear at any time. Its memory returns to the budget when it is dropped."""

    __slots__ = ("_budget", "_statistics", "_table")

    def __init__(self, name: str, budget: CacheBudget = PROCESS_BUDGET) -> None:
        """Create an empty cache. ``name`` is its label in metrics."""
        self._budget = budget
        self._statistics = budget.statistics[name]
        self._table: dict[K, _Entry] = {}

    def __del__(self) -> None:
        self._budget.abandon(self._table)

    def __len__(self) -> int:
        return len(self._table)

    def __contains__(self, key: K) -> bool:
        return key in self._table

    def get(self, key: K) -> V | None:
        """Return the cached value, or None."""
        entry = self._table.get(key)
        if entry is None:
            self._statistics.misses += 1
            return None
        self._statistics.hits += 1
        entry.was_read = True
        return entry.value  # type: ignore[no-any-return]  # a cast would cost a call

    def peek(self, key: K) -> V | None:
        """Like ``get``, but without counting a hit or miss."""
        entry = self._table.get(key)
        return None if entry is None else entry.value

    def put(self, key: K, value: V, size_bytes: int) -> V:
        """Add or replace a value, and return it. ``size_bytes`` must cover both the key and the value."""
        self._budget.add(_Entry(key, value, size_bytes + ENTRY_OVERHEAD_BYTES, self._table, self._statistics))
        return value

    def discard(self, key: K) -> None:
        """Remove a value if it is cached."""
        self._budget.discard(self._table, key)

    def discard_if(self, is_obsolete: Callable[[V], bool]) -> None:
        """Remove the values for which the function returns true."""
        for entry in list(self._table.values()):
            if is_obsolete(entry.value):
                self._budget.discard(self._table, entry.key)

    def clear(self) -> None:
        """Remove all values."""
        table, self._table = self._table, {}
        self._budget.abandon(table)


def estimate_strings_bytes(texts: Collection[str]) -> int:
    """Estimate the memory of strings, including their slots in a tuple or dict."""
    joined = "".join(texts)
    if joined.isascii():
        return 88 * len(texts) + len(joined)
    return 120 * len(texts) + 8 * len(joined)  # four bytes for a character, and a copy in UTF-8


def cache_results[F: Callable[..., object]](name: str, estimate_bytes: Callable[..., int]) -> Callable[[F], F]:
    """Return a decorator that caches a pure function of positional arguments within the budget of the process.

    ``estimate_bytes`` is called with the result followed by the arguments, and returns the memory that all of them use.
    """

    def decorate(function: F) -> F:
        table: dict[Hashable, _Entry] = {}
        statistics = PROCESS_BUDGET.statistics[name]

        @wraps(function)
        def call(*arguments: Hashable) -> object:
            entry = table.get(arguments)
            if entry is not None:
                statistics.hits += 1
                entry.was_read = True
                return entry.value
            statistics.misses += 1
            result = function(*arguments)
            size_bytes = estimate_bytes(result, *arguments) + ENTRY_OVERHEAD_BYTES
            PROCESS_BUDGET.add(_Entry(arguments, result, size_bytes, table, statistics))
            return result

        return cast("F", call)

    return decorate
