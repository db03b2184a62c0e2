"""Sums up a verification of audit trails: its verdict, and the period for which that holds."""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

import msgspec

from keystead.admin.audit.lost_periods import LostPeriod
from keystead.admin.audit.stored_trail import StoredTrail
from keystead.output.coverage import Unread
from keystead.output.formatting import format_time

_MAX_SIGNING_DELAY_MS: Final = 60_000
"""Running writers sign every ten seconds. Records that stay unsigned for longer leave a hole in the period."""


class Conclusion(msgspec.Struct, frozen=True):
    """The member ``conclusion`` of ``keystead audit verify --json``."""

    verdict: Literal["intact", "partial", "failed"]
    since: str = ""
    """The period that the signed records of all trails cover. Empty if there is none, or if the verification failed."""
    until: str = ""
    exceptions: Sequence[str] = ()
    """What makes the verdict ``partial``."""

    def format_lines(self) -> list[str]:
        """Return the first lines of the report for people."""
        if self.verdict == "failed":
            return ["verdict: failed; records are missing, changed or not from this domain"]
        period = f"{self.since} to {self.until}" if self.since else "none"
        claim = f"verdict: {self.verdict}; the trails below are unchanged in this period"
        exceptions = [f"  except that {exception}" for exception in self.exceptions]
        return [claim, *exceptions, f"period: {period}"]


def conclude(trails: Sequence[StoredTrail], unread_writers: Sequence[str], lost: Sequence[LostPeriod]) -> Conclusion:
    """Return the conclusion about trails that have passed all checks."""
    periods = [trail.signed_period for trail in trails if trail.signed_period]
    oldest = min((start for start, _ in periods), default=0)
    newest = max((end for _, end in periods), default=0)
    # The period holds for every trail, so one that was pruned or is still being signed shortens it.
    since = max([oldest, *(trail.first_time for trail in trails if trail.lacks_start)])
    unsigned_times = [trail.first_unsigned_time for trail in trails if trail.reader.signed < trail.reader.uses]
    until = min([newest, *(time for time in unsigned_times if time >= newest - _MAX_SIGNING_DELAY_MS)])
    exceptions = [f"no trail of {writer} was read" for writer in unread_writers]
    exceptions += [exception for trail in trails for exception in _list_exceptions(trail, newest)]
    exceptions += [period.describe() for period in lost]
    if not all(trail.checked_domain for trail in trails):
        exceptions.append("the signers were not checked against a domain")
    if not 0 < since <= until:
        return Conclusion("partial", exceptions=[*exceptions, "no period is covered by signed records of all trails"])
    return Conclusion("partial" if exceptions else "intact", format_time(since), format_time(until), exceptions)


def _list_exceptions(trail: StoredTrail, newest: int) -> Iterator[str]:
    if trail.gaps or trail.broken_files or trail.lost_digests:
        yield f"{trail.name} has an acknowledged break"
    if trail.lacks_start and not trail.first_time:
        yield f"the older files of {trail.name} were not found"
    yield from (unverified.what for unverified in _list_unverified_records(trail, newest))


def list_unverified(trails: Sequence[StoredTrail]) -> list[Unread]:
    """Return the exceptions of the verdict that nobody has accepted, and that another run can remove."""
    newest = max((trail.signed_period[1] for trail in trails if trail.signed_period), default=0)
    return [unverified for trail in trails for unverified in _list_unverified_records(trail, newest)]


def _list_unverified_records(trail: StoredTrail, newest: int) -> Iterator[Unread]:
    if trail.lacks_newest_records:
        advice = "try again in a minute; if this stays, run this command on each host"
        yield Unread(f"the newest records of {trail.name} are not archived yet", advice)
    if trail.reader.signed < trail.reader.uses and 0 < trail.first_unsigned_time < newest - _MAX_SIGNING_DELAY_MS:
        problem = f"the records of {trail.name} since {format_time(trail.first_unsigned_time)} are not signed"
        yield Unread(problem, "their writer signs them at its next start")
