"""Parses the kinds of values that the options of several commands take."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from keystead.errors import UsageError
from keystead.host.clock import HostClock
from keystead.host.terminal import print_message

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MAX_CLOCK_SKEW_MS: Final = 300_000


def parse_pairs(values: Iterable[str] | None, option: str) -> list[tuple[str, str]]:
    """Parse the ``NAME=VALUE`` arguments of an option whose names may repeat; raises UsageError."""
    pairs = []
    for text in values or ():
        name, sign, value = text.partition("=")
        if not name or not sign:
            raise UsageError(f"{text!r} is not a valid value for {option}", "write NAME=VALUE")
        pairs.append((name, value))
    return pairs


def parse_unique_pairs(values: Iterable[str] | None, option: str, *, last_wins: bool = False) -> dict[str, str]:
    """Like ``parse_pairs``, but a name with two different values raises UsageError, or warns if the last wins."""
    pairs: dict[str, str] = {}
    for name, value in parse_pairs(values, option):
        if pairs.setdefault(name, value) != value:
            if not last_wins:
                raise UsageError(f"{name!r} appears twice in {option}", "remove one of the two")
            print_message(f"warning: {name!r} appears twice in {option}, so only {value!r} is used")
            pairs[name] = value
    return pairs


def parse_time(text: str, default_zone: tzinfo | None = None) -> int:
    """Parse an ISO 8601 time into milliseconds since the Unix epoch; raises UsageError.

    A command that changes something passes no default zone, because a wrong guess would shift its effect by hours.
    """
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise UsageError(f"{text!r} is not a time", "write it like 2027-01-31T12:00Z") from None
    zone = moment.tzinfo or default_zone
    if zone is None:
        raise UsageError(f"{text} has no time zone", "add Z for UTC, or an offset such as +01:00")
    return (moment.replace(tzinfo=zone) - _EPOCH) // timedelta(milliseconds=1)


def parse_past_time(text: str) -> int:
    """Parse a time with its zone, which may come from another computer's clock; raises UsageError for a future one."""
    time = parse_time(text)
    if time > HostClock().now() + _MAX_CLOCK_SKEW_MS:
        raise UsageError(f"{text} is in the future", "check the date and the time zone")
    return time
