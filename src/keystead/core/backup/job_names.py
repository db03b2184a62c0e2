"""Writes and parses the names of the backups that ``backup --to`` stores in a directory."""

import re
from contextlib import suppress
from datetime import MAXYEAR, UTC, datetime
from typing import Final, NamedTuple

NAME_GLOB: Final = "keystead-[0-9]*T[0-9]*Z*"
_TIME_FORMAT: Final = "keystead-%Y%m%dT%H%M%SZ"
_NAME_PATTERN: Final = re.compile(
    r"(?P<time>keystead-\w+)\.(?:(?P<domain>[0-9a-f]+)-(?P<epoch>[0-9]+)(?:-[0-9a-f]+)?\.)?.+"
)


class JobFileName(NamedTuple):
    """What the name of a job's file says."""

    time: int
    """In milliseconds since the Unix epoch, rounded down to a second."""
    domain_prefix: str
    """Empty in the unencrypted backups of version 0.8."""
    epoch: int = 0


def format_ending(domain_prefix: str, epoch: int, place: str, suffix: str) -> str:
    """Return the part of a name that says who wrote the file."""
    return f".{domain_prefix}-{epoch}-{place}{suffix}"


def format_name(time: int, ending: str = "") -> str:
    """Return the name of a file. Names sort by their time."""
    return datetime.fromtimestamp(time // 1000, UTC).strftime(_TIME_FORMAT) + ending


def parse_name(name: str) -> JobFileName | None:
    """Return what a name says; None if no job chose it."""
    if match := _NAME_PATTERN.fullmatch(name):
        with suppress(ValueError):
            moment = datetime.strptime(match["time"], _TIME_FORMAT).replace(tzinfo=UTC)
            if moment.year < MAXYEAR:  # otherwise the next file may have no later name
                return JobFileName(int(moment.timestamp()) * 1000, match["domain"] or "", int(match["epoch"] or 0))
    return None


def is_of_other_domain(name: str, domain: str) -> bool:
    """Whether a name shows that the job of another installation or region wrote the file."""
    parsed = parse_name(name)
    return parsed is not None and not domain.startswith(parsed.domain_prefix)
