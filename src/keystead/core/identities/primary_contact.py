"""Decides when a host is *cut off*, and must refuse AWS STS and IAM (``spec/identity-store.md``, section 6).

Such a host learns of no revocation, but the other hosts would accept its sessions for hours.
"""

from typing import Final

MAX_SECONDS_WITHOUT_PRIMARY: Final = 60.0
"""Longer than a failover, and as long as a front end reads keys from a standby."""
MAX_POLLS_TO_CATCH_UP: Final = 20
"""After this many, the reports of other hosts decide. A forged generation in the database must not stop all hosts."""


class PrimaryContact:
    """When one process last reached the database's primary. Times are monotonic, in seconds."""

    def __init__(self) -> None:
        self._reached_at = float("-inf")  # a restart must not buy another minute
        self._polls_behind = 0

    def observe(self, polled_at: float, *, is_behind: bool) -> None:
        """Note that the primary has answered a poll, and whether it has a newer identity store than this process."""
        # Stops a caller who keeps trying from getting a session just before the missed revocations arrive.
        if is_behind and self.is_lost(polled_at) and self._polls_behind < MAX_POLLS_TO_CATCH_UP:
            self._polls_behind += 1
        else:
            self._reached_at, self._polls_behind = polled_at, 0

    def is_lost(self, now: float) -> bool:
        """Return whether the last contact is too old to rely on this host's identity store."""
        return now - self._reached_at >= MAX_SECONDS_WITHOUT_PRIMARY
