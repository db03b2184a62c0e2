"""Decides when an audit file is finished, so that it can be archived (``spec/audit-archive.md``, section 1).

Each file costs an inode, an object, and about 6 KB. Steady use of keys therefore gets one file per minute, while
changes and occasional uses leave the host within seconds. A trail without new records gets no file.
"""

from collections.abc import Callable
from typing import Final

from keystead.core.protocols.proof import CallerClaims

MIN_OPEN_FILE_AGE_MS: Final = 3_000
"""The records of this time share a file. The archiver asks every five seconds, as often as changes are backed up."""
MAX_OPEN_FILE_AGE_MS: Final = 60_000
MAX_BURST_FILES: Final = 60
"""How many files without a change may be finished early in a row. Each minute adds one to this allowance."""


def is_identity_change(claims: CallerClaims, code: str) -> bool:
    """Return whether an identity event is neither a refusal nor a new session, both of which can be routine."""
    return not code and not claims.action.startswith("sts:")


class FileSchedule:
    """A token bucket for the files of one audit trail."""

    def __init__(self) -> None:
        """Begin with a full allowance."""
        self._allowance = float(MAX_BURST_FILES)
        self._last_time = 0

    def admit(self, first_record_time: int, now: int, has_change: Callable[[], bool]) -> bool:
        """Return whether to finish the open file now, and if so, count it."""
        earned = max(now - self._last_time, 0) / MAX_OPEN_FILE_AGE_MS
        self._allowance, self._last_time = min(self._allowance + earned, MAX_BURST_FILES), now
        # The record lies in the future if a clock that was ahead has been corrected.
        age = abs(now - first_record_time)
        if age <= MIN_OPEN_FILE_AGE_MS:
            return False
        is_due = self._allowance >= 1 or age > MAX_OPEN_FILE_AGE_MS or has_change()
        if is_due:
            self._allowance = max(self._allowance - 1, 0)
        return is_due
