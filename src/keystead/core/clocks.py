"""Decides whether a host's clock is so wrong that the host should leave requests to other hosts.

A host whose clock is more than five minutes off rejects every request, because signatures appear expired or not yet
valid. No host can know for certain which clock is right, so a single lying host or wrong clock must never decide:

- The database and more than half of the other hosts, at least two, must agree. An attacker who controls the database,
  one other host, or one machine with both therefore achieves nothing.
- One of those hosts must be ready. That host agrees with the database's clock, so it will keep serving. Two
  hosts therefore never leave their requests to each other.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.protocols.proof import MAX_CLOCK_SKEW_MS
from keystead.core.protocols.sigv4.verification import MAX_REQUEST_TIME_SKEW_MS

MAX_TOLERATED_CLOCK_OFFSET_MS: Final = MAX_REQUEST_TIME_SKEW_MS
"""A host whose clock is off by more than this rejects clients' signatures."""
MAX_HOST_SKEW_MS: Final = MAX_CLOCK_SKEW_MS
"""Allowed difference between the clocks of two hosts. Modules allow the same skew when they check the time at which a
request was authenticated.
"""
MIN_HOSTS_TO_CONFIRM_CLOCK: Final = 2
"""At least two other hosts must confirm that a clock is wrong, because a single one could share a machine, and so a
clock, with the database.
"""


class ClockOffset(msgspec.Struct, frozen=True):
    """Lower and upper bounds on how many milliseconds another clock is ahead of this host's."""

    least: int
    most: int

    @property
    def minimum_offset(self) -> int:
        """The smallest clock offset consistent with the measurement, so that latency is not mistaken for skew."""
        return max(self.least, min(self.most, 0))

    def agrees_with(self, other: ClockOffset) -> bool:
        """Whether the two clocks are certain to differ by no more than request signatures tolerate."""
        return max(self.most - other.least, other.most - self.least) <= MAX_TOLERATED_CLOCK_OFFSET_MS


class HostClockReport(msgspec.Struct, frozen=True):
    """Another host's response to a clock query."""

    offset: ClockOffset
    is_ready: bool
    """Whether the host can serve requests."""
    certificate_expires: float | None = None
    """Seconds since the Unix epoch; None if the host does not use TLS or is not ready."""
    certificate_lifetime: float | None = None


def estimate_offset(sent_at: int, round_trip_ms: int, remote_time: int) -> ClockOffset:
    """Return the offset of a remote clock that was queried at local time ``sent_at``.

    The response contained ``remote_time`` and arrived after ``round_trip_ms``.
    """
    return ClockOffset(remote_time - sent_at - round_trip_ms, remote_time - sent_at)


def should_stop_serving(hosts: Sequence[HostClockReport | None], database: ClockOffset | None) -> bool:
    """Return whether this host should leave requests to other hosts until its clock is corrected.

    ``hosts`` has an item for every other host of the domain, which is None if that host did not respond.
    """
    if database is None or abs(database.minimum_offset) <= MAX_TOLERATED_CLOCK_OFFSET_MS:
        return False
    witnesses = [
        host
        for host in hosts
        if host is not None
        and abs(host.offset.minimum_offset) > MAX_TOLERATED_CLOCK_OFFSET_MS
        and host.offset.agrees_with(database)
    ]
    is_majority = len(witnesses) >= MIN_HOSTS_TO_CONFIRM_CLOCK and 2 * len(witnesses) > len(hosts)
    return is_majority and any(host.is_ready for host in witnesses)


def find_skewed_hosts(hosts: Mapping[str, HostClockReport | None]) -> frozenset[str]:
    """Return the names of the hosts whose clocks differ too much from the local clock.

    Such a host would reject the requests that the local host has authenticated. If all responding hosts differ, the
    local clock may be the wrong one, so the result is empty.
    """
    answered = {name: host for name, host in hosts.items() if host is not None}
    differing = frozenset(name for name, host in answered.items() if abs(host.offset.minimum_offset) > MAX_HOST_SKEW_MS)
    return differing if len(differing) < len(answered) else frozenset()
