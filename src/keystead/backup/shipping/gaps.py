"""Reads the target back, a little at a time, to find segments that a restore would miss."""

from typing import Final

from keystead.backup.target.targets import SegmentStore
from keystead.core.backup.segments import NULL_SEGMENT_REFERENCE, SegmentReference
from keystead.core.ports import Clock

PASS_INTERVAL_SECONDS: Final = 3600.0
MAX_SEGMENTS_PER_STEP: Final = 20
"""Limits the load on the target, and the delay of the next upload."""


class GapFinder:
    """Follows one chain from its newest segment backward, again and again. The first pass is due at once."""

    def __init__(self, store: SegmentStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._next_segment = NULL_SEGMENT_REFERENCE
        self._next_pass = clock.monotonic()

    def find_gap(self, newest: SegmentReference, after: int) -> int | None:
        """Check a few more segments with numbers above ``after``, and return the number of a missing or changed one.

        Blocks, and raises OSError or PeerUnavailable.
        """
        if self._next_segment.number <= after and self._clock.monotonic() >= self._next_pass:
            self._next_segment = newest
            self._next_pass = self._clock.monotonic() + PASS_INTERVAL_SECONDS
        for _ in range(MAX_SEGMENTS_PER_STEP):
            if self._next_segment.number <= after:
                break
            stored = self._store.read_or_give_up(self._next_segment.number)
            if stored is None or stored.link != self._next_segment:
                return self._next_segment.number
            self._next_segment = stored.segment.previous
        return None
