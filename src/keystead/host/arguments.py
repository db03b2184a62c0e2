"""Parses the kinds of values that the options of several commands take."""

import re
import shlex
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from keystead.errors import UsageError
from keystead.host.clock import HostClock

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MAX_CLOCK_SKEW_MS: Final = 300_000
_COMMA_BEFORE_PAIR: Final = r",(?=[^,=]+=)"
"""The AWS CLI separates pairs like this. Here a backslash must say that the comma is part of one value."""
_AWS_CLI_TAG_PATTERN: Final = re.compile("(?:Tag)?Key=([^,=]+),(?:Tag)?Value=([^,]*)")


def parse_choice(text: str, choices: Iterable[str], option: str) -> str:
    """Return the choice that a value names in any letter case; raises UsageError."""
    by_lowercase = {choice.lower(): choice for choice in choices}
    if text.lower() not in by_lowercase:
        raise UsageError(
            f"{text!r} is not a valid value for {option}", f"use one of: {', '.join(by_lowercase.values())}"
        )
    return by_lowercase[text.lower()]


def parse_pairs(values: Iterable[str] | None, option: str) -> list[tuple[str, str]]:
    """Parse the ``NAME=VALUE`` arguments of an option whose names may repeat; raises UsageError."""
    pairs = []
    for text in values or ():
        name, sign, value = text.partition("=")
        if not name or not sign:
            raise UsageError(f"{text!r} is not a valid value for {option}", "write NAME=VALUE")
        if len(parts := re.split(rf"(?<!\\){_COMMA_BEFORE_PAIR}", value)) > 1:
            separate = _format_separate_pairs([f"{name}={parts[0]}", *map(str.lstrip, parts[1:])], option)
            raise UsageError(
                f"{text!r} in {option} looks like several pairs",
                f"write {separate}; or for one value, write {format_pair(name, value)}",
            )
        pairs.append((name, re.sub(rf"\\{_COMMA_BEFORE_PAIR}", ",", value)))
    return pairs


def _format_separate_pairs(pairs: Sequence[str], option: str) -> str:
    """Return the arguments that mean what the AWS CLI reads from these pairs, quoted for a shell."""
    if tag := _AWS_CLI_TAG_PATTERN.fullmatch(",".join(pairs)):
        pairs = [f"{tag[1]}={tag[2]}"]
    prefix = [option] if option.startswith("-") else []  # some commands take their pairs without an option
    return shlex.join(word for pair in pairs for word in (*prefix, pair))


def format_pair(name: str, value: str) -> str:
    """Return the argument that ``parse_pairs`` reads as this pair, quoted for a shell."""
    escaped = re.sub(_COMMA_BEFORE_PAIR, r"\\,", value)
    return shlex.quote(f"{name}={escaped}")


def parse_unique_pairs(values: Iterable[str] | None, option: str) -> dict[str, str]:
    """Like ``parse_pairs``, but a name with two different values raises UsageError."""
    pairs: dict[str, str] = {}
    for name, value in parse_pairs(values, option):
        if pairs.setdefault(name, value) != value:
            raise UsageError(f"{name!r} appears twice in {option}", "remove one of the two")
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
