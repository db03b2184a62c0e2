"""Invalidates cached keys and aliases in all front ends on a host, through version stamps in shared memory."""

from collections.abc import Callable, Hashable
from mmap import mmap
from typing import Final

from keystead.core.ports import Randomness

_INVALIDATION_TABLE_SLOTS: Final = 16_384
_VERSION_STAMP_BYTES: Final = 8


class CacheVersionTable:
    """A version stamp in shared memory for every key and alias. Create the table before the processes are forked.

    Every change to a key or alias replaces its stamp. Several keys can share a slot. A change to one then causes a
    harmless extra read of the others. Stamps are random, so an old value never returns, even with concurrent writers.
    The CPU writes each stamp atomically, so no lock is needed.
    """

    def __init__(self, randomness: Randomness) -> None:
        """Start with all stamps at zero."""
        self._randomness = randomness
        self._stamps: memoryview[int] = memoryview(mmap(-1, _INVALIDATION_TABLE_SLOTS * _VERSION_STAMP_BYTES)).cast("Q")

    def get_cache_version(self, key_or_alias: Hashable) -> int:
        """Return the version stamp of a key or alias. A cached copy is valid only while the stamp is unchanged."""
        return self._stamps[hash(key_or_alias) % _INVALIDATION_TABLE_SLOTS]

    def freeze_versions(self) -> Callable[[Hashable], int]:
        """Return a function like ``get_cache_version`` that keeps returning the current stamps."""
        stamps = memoryview(self._stamps.tobytes()).cast("Q")
        return lambda key_or_alias: stamps[hash(key_or_alias) % _INVALIDATION_TABLE_SLOTS]

    def invalidate(self, key_or_alias: Hashable) -> None:
        """Give a key or alias a new version, which invalidates the copies that this host's front ends have cached."""
        self._stamps[hash(key_or_alias) % _INVALIDATION_TABLE_SLOTS] = int.from_bytes(
            self._randomness.generate_bytes(_VERSION_STAMP_BYTES), "big"
        )
