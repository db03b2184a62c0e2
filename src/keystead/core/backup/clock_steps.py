"""Finds out what a restore up to a time can claim if a clock was set back (``spec/continuous-backup.md``)."""

from collections.abc import Sequence
from typing import Final, NamedTuple

_MIN_STEP_MS: Final = 60_000
"""Smaller steps also come from a slow upload, or from the clocks of two hosts."""
_MAX_JITTER_MS: Final = 5_000


class ClockStep(NamedTuple):
    """A step back, before which the clock may have shown the requested time too early."""

    before: int
    after: int
    reached: int
    """The time that the restore reaches even then."""


def review_times(times: Sequence[int], until: int) -> tuple[set[int], ClockStep | None]:
    """Return the times that only seem later than ``until``, and any step that puts the restore's end in doubt.

    ``times`` are in the order of writing. Only a clock that jumped over ``until`` and came back counts as wrong. After
    any other step it may be behind instead, and going on could repeat the deletion that the restore is meant to undo.
    """
    wrong: set[int] = set()
    stop = None
    for index, time in enumerate(times):
        if stop is None:
            stop = index if time > until else None
            continue
        step = times[index - 1] - time
        if step <= _MIN_STEP_MS:
            continue
        jumps = (at for at in range(index - 1, 0, -1) if times[at] - times[at - 1] >= step - _MAX_JITTER_MS)
        jump = next(jumps, 0)
        if jump == stop and time <= until:
            wrong.update(times[stop:index])
            stop = None
        elif jump <= stop:
            reached = times[jump - 1] if jump else max(until - step, 0)
            return wrong, ClockStep(times[index - 1], time, reached)
    return wrong, None
