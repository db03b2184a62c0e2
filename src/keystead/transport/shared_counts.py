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

from keystead.core.operations.quotas import spend

_GROUPS: Final = 4096
_PER_GROUP: Final = 4
_SIZE: Final = 8


class SharedCounts:
    """A fixed-size hash table of request counts. Create it before the processes are forked.

    Each account and quota hashes to a bucket of a few slots. If the bucket is full, the entry that has used the least
    of its quota is evicted, and its account may then slightly exceed its rate.
    """

    def __init__(self) -> None:
        """Start with no requests counted."""
        self._file = os.memfd_create("requests")
        size = _GROUPS * _PER_GROUP * _SIZE
        os.ftruncate(self._file, 2 * size)
        shared = memoryview(mmap(self._file, 2 * size))
        self._marks: memoryview[int] = shared[:size].cast("q")
        """The hash of each slot's quota key. It is the same in all forked processes, and clients cannot choose it."""
        self._due: memoryview[float] = shared[size:].cast("d")
        """Each slot's quota state, as computed by ``core.operations.quotas``."""

    def spend(self, counted: Hashable, now: float, rate: float) -> bool:
        """Count a request, or return False without counting it if that would exceed ``rate``."""
        if rate == inf:
            return True
        mark = hash(counted)
        group = mark % _GROUPS
        fcntl.lockf(self._file, fcntl.LOCK_EX, 1, group)
        try:
            place = self._place(mark, group * _PER_GROUP)
            due = spend(self._due[place] if self._marks[place] == mark else 0.0, now, rate)
            if due is None:
                return False
            self._due[place] = due
            self._marks[place] = mark
            return True
        finally:
            fcntl.lockf(self._file, fcntl.LOCK_UN, 1, group)

    def _place(self, mark: int, start: int) -> int:
        """Return the slot with this hash, or else the best slot to evict."""
        places = range(start, start + _PER_GROUP)
        for place in places:
            if self._marks[place] == mark:
                return place
        return min(places, key=self._due.__getitem__)
