"""Compares the memory that caches really keep with what they are charged."""

import gc
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager

from keystead.primitives.cache import ENTRY_OVERHEAD_BYTES, PROCESS_BUDGET, Cache


def evict_everything() -> None:
    """Empty all caches of this process."""
    Cache[int, int]("filler").put(0, 0, PROCESS_BUDGET.limit_bytes - ENTRY_OVERHEAD_BYTES)


@contextmanager
def expect_full_charge() -> Iterator[None]:
    """Fail unless what the block caches is charged at least the memory that evicting it frees."""
    evict_everything()
    gc.freeze()  # so that the collections below are quick
    tracemalloc.start()
    try:
        yield
        gc.collect()
        charged, before = PROCESS_BUDGET.used_bytes, tracemalloc.get_traced_memory()[0]
        evict_everything()
        gc.collect()
        freed = before - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
        gc.unfreeze()
    assert 0 < freed <= charged, f"the caches kept {freed} bytes, and were charged {charged}"
