"""Tells the time that a service has seen pass from the time that its clock has skipped (``spec/clock-gaps.md``)."""

from collections.abc import Callable
from typing import Annotated, ClassVar, Final, Self, TypeAlias

import msgspec
from msgspec.structs import replace

MAX_CLOCK_STEP_MS: Final = 86_400_000
"""A longer time between two readings of the clock is a gap."""
OBSERVATION_INTERVAL_SECONDS: Final = 1.0
MAX_GAPS: Final = 32
MAX_UPTIME_GAPS: Final = 512
"""Enough for a host that is off on every weekend of ten years."""
_SAVE_INTERVAL_MS: Final = 600_000

Time: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**47)]
AgeMeter: TypeAlias = Callable[[int, int], int]
"""Takes a stored time and the current time, and returns the age that counts for retention. All are milliseconds."""


def measure_clock_age(since: int, now: int) -> int:
    """Return an age by the clock alone, including any gaps."""
    return now - since


def is_far_ahead(time: int, now: int) -> bool:
    """Return whether a stored time shows that the clock was wrong then, or is wrong now."""
    return time - now > MAX_CLOCK_STEP_MS


class Gap(msgspec.Struct, frozen=True):
    """A period that the clock has skipped."""

    start: Time
    end: Time
    is_restore: bool = False
    """Whether changes before its end may have been lost, by a restore or otherwise."""

    @property
    def is_long(self) -> bool:
        """Whether it would be a gap even without a restore."""
        return self.end - self.start > MAX_CLOCK_STEP_MS


class ClockHistory(msgspec.Struct, frozen=True):
    """The last reading of a clock, and the gaps before it that no operator has confirmed, oldest first."""

    max_gaps: ClassVar[int] = MAX_GAPS
    seen: Time
    gaps: Annotated[tuple[Gap, ...], msgspec.Meta(max_length=MAX_GAPS)] = ()
    set_back: Gap | None = None
    """The last long step backwards, which led from its ``end`` to its ``start``."""

    def observe(self, now: int, *, is_restore: bool = False) -> Self:
        """Return the history after another reading. Setting the clock back takes back the gaps that it crosses."""
        gaps = [*self.gaps, Gap(self.seen, now, is_restore)]
        gaps = [replace(gap, start=min(gap.start, now), end=min(gap.end, now)) for gap in gaps]
        gaps = [gap for gap in gaps if gap.is_long or gap.is_restore]
        if len(gaps) > self.max_gaps:
            first, second = gaps[:2]
            gaps[:2] = [Gap(first.start, second.end, first.is_restore or second.is_restore)]
        set_back = Gap(now, self.seen) if is_far_ahead(self.seen, now) else self.set_back
        return type(self)(now, tuple(gaps), set_back)

    def confirm(self, now: int) -> ClockHistory:
        """Return the history after an operator has confirmed that ``now`` is right."""
        return replace(self.observe(now), gaps=())

    def is_worth_saving(self, saved: ClockHistory) -> bool:
        """Return whether this history differs enough from the stored one to justify a write."""
        return self.gaps != saved.gaps or abs(self.seen - saved.seen) >= _SAVE_INTERVAL_MS

    def has_gap_between(self, start: int, end: int) -> bool:
        """Return whether a period overlaps a gap. A loss of changes may reach back to any time."""
        return any(start < gap.end and (gap.is_restore or gap.start < end) for gap in self.gaps)

    def measure_running_time(self, since: int) -> int:
        """Return the time from ``since`` to the last reading, without the gaps."""
        # A file from a clock that was a year ahead would otherwise block the removal of all later ones for a year.
        if self.set_back and is_far_ahead(since, self.seen) and not is_far_ahead(since, self.set_back.end):
            since = self.set_back.start
        return self.seen - since - self.measure_skipped_time(since)

    def measure_skipped_time(self, since: int) -> int:
        """Return how much of the time after ``since`` lies in gaps."""
        return sum(max(0, gap.end - max(gap.start, since)) for gap in self.gaps)


class Uptime(ClockHistory, frozen=True):
    """A history that is never confirmed, so that no operator can turn a gap into running time."""

    max_gaps: ClassVar[int] = MAX_UPTIME_GAPS
    gaps: Annotated[tuple[Gap, ...], msgspec.Meta(max_length=MAX_UPTIME_GAPS)] = ()
