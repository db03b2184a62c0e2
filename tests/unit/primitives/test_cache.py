"""Caches share one budget."""

import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from keystead.primitives.cache import ENTRY_OVERHEAD_BYTES, Cache, CacheBudget, CacheStatistics

SIZE = 1_000 - ENTRY_OVERHEAD_BYTES


def use(cache: Cache[int, int], keys: range) -> int:
    """Look up each key, add the missing ones, and return the number of hits."""
    hits = 0
    for key in keys:
        if cache.get(key) is None:
            cache.put(key, key, SIZE)
        else:
            hits += 1
    return hits


def test_a_busy_cache_takes_over_the_memory_of_an_idle_one() -> None:
    budget = CacheBudget(100_000)
    idle, busy = Cache[int, int]("idle", budget), Cache[int, int]("busy", budget)
    use(idle, range(100))
    for _ in range(10):
        use(busy, range(80))
    assert (len(busy), budget.used_bytes) == (80, 100_000)
    assert budget.statistics["idle"] == CacheStatistics(size_bytes=20_000, misses=100, evictions=80)


@pytest.mark.parametrize(("keys", "least_hits"), [(1_000, 1_000), (1_100, 750), (1_500, 400), (2_000, 250)])
def test_hits_decline_gradually_when_clients_cycle_through_too_many_keys(keys: int, least_hits: int) -> None:
    cache = Cache[int, int]("keys", CacheBudget(1_000_000))
    hits = [use(cache, range(keys)) for _ in range(8)]
    assert hits[-1] >= least_hits


def test_a_busy_entry_survives_a_scan() -> None:
    cache = Cache[int, int]("keys", CacheBudget(1_000_000))
    hits = 0
    for key in range(1, 10_001):
        hits += use(cache, range(1))
        cache.put(key, key, SIZE)
    assert hits > 9_990


def test_large_entries_are_evicted_before_small_ones() -> None:
    budget = CacheBudget(2_200_000)
    small, large = Cache[int, int]("small", budget), Cache[int, int]("large", budget)
    use(small, range(200))
    for key in range(300):
        large.put(key, key, SIZE + 9_000)
    assert len(small) > 175


def test_an_oversized_value_removes_only_the_value_that_it_replaces() -> None:
    cache = Cache[int, int]("keys", CacheBudget(5_000))
    use(cache, range(2))
    cache.put(0, 7, 5_000)
    assert (cache.get(0), cache.get(1)) == (None, 1)


def test_a_dropped_cache_returns_its_memory_and_that_of_caches_in_its_values() -> None:
    budget = CacheBudget()
    outer = Cache[int, Cache[int, int]]("outer", budget)
    use(outer.put(0, Cache("inner", budget), SIZE), range(3))
    use(outer.put(0, Cache("inner", budget), SIZE), range(2))
    assert budget.used_bytes == 3_000
    del outer
    assert budget.used_bytes == 0


def test_threads_keep_the_accounts_exact() -> None:
    budget = CacheBudget(50_000)
    cache = Cache[int, int]("keys", budget)
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(use, [cache] * 4, [range(3_000)] * 4))
    finally:
        sys.setswitchinterval(interval)
    assert budget.used_bytes == 1_000 * len(cache) == 50_000
