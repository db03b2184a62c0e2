"""Counts the requests of all front ends on a host in shared memory, to enforce request quotas.

A byte-range file lock stops two processes from updating a count at the same time. The kernel releases the lock when its
holder exits, so a killed process blocks no other, and the counts survive.
"""

import fcntl
import os
from collections.abc import Hashable
from math import inf
from mmap import mmap
from typing import Final

from keystead.core.operations.quotas import spend_quota
from keystead.primitives.memory_files import create_memory_file

_BUCKET_COUNT: Final = 4096
_SLOTS_PER_BUCKET: Final = 4
_SLOT_BYTES: Final = 8


class SharedRequestCounts:
    """A fixed-size hash table of request counts. Create it before the processes are forked.

    Each account and quota hashes to a bucket of a few slots. If the bucket is full, the entry that has used the least
    of its quota is evicted, and its account may then slightly exceed its rate.
    """

    def __init__(self) -> None:
        """Start with no requests counted."""
        self._file = create_memory_file("requests")
        size = _BUCKET_COUNT * _SLOTS_PER_BUCKET * _SLOT_BYTES
        os.ftruncate(self._file, 2 * size)
        shared = memoryview(mmap(self._file, 2 * size))
        self._hashes: memoryview[int] = shared[:size].cast("q")
        """The hash of each slot's quota key. It is the same in all forked processes, and clients cannot choose it."""
        self._quota_states: memoryview[float] = shared[size:].cast("d")
        """Each slot's quota state, as computed by ``core.operations.quotas``."""

    def try_consume_quota(self, quota_key: Hashable, now: float, rate: float) -> bool:
        """Count a request, or return False without counting it if that would exceed ``rate``."""
        if rate == inf:
            return True
        key_hash = hash(quota_key)
        bucket = key_hash % _BUCKET_COUNT
        fcntl.lockf(self._file, fcntl.LOCK_EX, 1, bucket)
        try:
            slot = self._find_slot(key_hash, bucket * _SLOTS_PER_BUCKET)
            due = spend_quota(self._quota_states[slot] if self._hashes[slot] == key_hash else 0.0, now, rate)
            if due is None:
                return False
            self._quota_states[slot] = due
            self._hashes[slot] = key_hash
            return True
        finally:
            fcntl.lockf(self._file, fcntl.LOCK_UN, 1, bucket)

    def _find_slot(self, key_hash: int, start: int) -> int:
        """Return the slot with this hash, or else the best slot to evict."""
        slots = range(start, start + _SLOTS_PER_BUCKET)
        for slot in slots:
            if self._hashes[slot] == key_hash:
                return slot
        return min(slots, key=self._quota_states.__getitem__)
