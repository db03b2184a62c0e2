"""Finds the periods whose records an archive may lack, because a host was lost or reverted before it had copied them.

A restore records its time, but cannot know what the archive has. So the archive's last records give the beginning of
such a period (``spec/audit-archive.md``, section 2).
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from keystead.admin.audit.stored_trail import StoredTrail
from keystead.core.audit.breaks import Gap
from keystead.core.audit.file_schedule import MAX_OPEN_FILE_AGE_MS
from keystead.output.formatting import format_time

_MAX_ARCHIVING_DELAY_MS: Final = MAX_OPEN_FILE_AGE_MS + 10_000
"""A host has one archiver. When it copies a record, it has copied those of all trails that are this much older."""


class Restore(NamedTuple):
    """The last restore of this host."""

    time: int = 0
    writers: Collection[bytes] = ()
    """The IDs of the host's modules and authentication service. An empty ID stands for those that are unknown."""


class LostPeriod(NamedTuple):
    """A period in which records may be missing from an archive."""

    since: int
    """0 if the archive has no earlier record."""
    until: int
    gap: Gap | None = None
    """The file after the last one of a trail that began anew; None if a restore has recorded the period."""

    def overlaps(self, since: int, until: int | None) -> bool:
        """Return whether a search for this period can lack records."""
        return since < self.until and (until is None or until >= self.since)

    def describe(self) -> str:
        """Return a sentence that names the period and its cause."""
        end = format_time(self.until)
        period = f"from {format_time(self.since)} to {end}" if self.since else f"before {end}"
        if self.gap is None:
            return f"records {period} may be missing: this host was restored at the end of that time"
        return f"records {period} may be missing: the trail {self.gap.place} ends there, and its writer began another"


def find_lost_periods(trails: Sequence[StoredTrail], restore: Restore) -> list[LostPeriod]:
    """Return the periods of the recorded restore, and of each other new beginning; raises OperatorError."""
    trails_by_writer: dict[bytes, list[StoredTrail]] = defaultdict(list)
    for trail in sorted(trails, key=StoredTrail.rank_by_age):
        if trail.writer and trail.list_files():
            trails_by_writer[trail.writer].append(trail)
    periods = list(_find_period_of_restore(trails_by_writer, restore))
    for writer, own in trails_by_writer.items():
        for period in _find_new_beginnings(own):
            is_recorded = writer in restore.writers and period.since < restore.time <= period.until
            if not is_recorded:
                periods.append(period)
    return periods


def _find_period_of_restore(trails_by_writer: dict[bytes, list[StoredTrail]], restore: Restore) -> Iterator[LostPeriod]:
    if not restore.time:
        return
    ends = []
    for writer in restore.writers:
        former = [trail for trail in trails_by_writer.get(writer, ()) if 0 < trail.find_time_after(0) < restore.time]
        end = max((trail.find_last_time() for trail in former), default=0)
        # A trail is complete if its directory has survived, or if the original host was still archiving it.
        if end < restore.time and not any(trail.directory for trail in former):
            ends.append(end)
    if ends:
        yield LostPeriod(max(min(ends), max(ends) - _MAX_ARCHIVING_DELAY_MS), restore.time)


def _find_new_beginnings(trails: Sequence[StoredTrail]) -> Iterator[LostPeriod]:
    """File numbers go on after a break, which has its own report, and go back after a restore or a revert."""
    for earlier, later in pairwise(trails):
        last = max(earlier.list_files())
        if earlier.directory or min(later.list_files()) > last or later.has_same_file(earlier, last):
            continue
        if any(first <= last <= end for first, end in (*later.extent.breaks, *later.tolerated_files)):
            continue
        since = earlier.find_last_time()
        if until := later.find_time_after(since):
            yield LostPeriod(since, until, Gap(earlier.name, last + 1, last + 1))
