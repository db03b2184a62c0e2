"""Formats times, tables and command lines for display, and parses durations.

The rich library is imported lazily, because importing it would take a sixth of the run time of a ``--json`` command.
"""

import csv
import io
import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from keystead.core.printable import TYPOGRAPHIC_CHARACTERS, escape_formulas, escape_unprintable
from keystead.errors import UsageError
from keystead.host.advice import format_command as format_command  # noqa: PLC0414 - commands import it from here
from keystead.host.arguments import parse_time

if TYPE_CHECKING:
    from rich.table import Table
    from rich.text import Text

_MS_PER_UNIT: Final = {"ms": 1, "s": 1_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
_DURATION_PATTERN: Final = re.compile(r"([0-9]{1,9})\s*(ms|s|min|h|d)")
_SECONDS_PER_WORD: Final = {"second": 1, "minute": 60, "hour": 3_600, "day": 86_400, "week": 604_800}
_AGE_IN_WORDS_PATTERN: Final = re.compile(rf"([0-9]{{1,9}}) ?({'|'.join(_SECONDS_PER_WORD)})s?")


def format_time(milliseconds: int) -> str:
    """Format a Unix time in ISO 8601. Never fails, because the number may come from an untrusted file."""
    try:
        return datetime.fromtimestamp(milliseconds / 1000, UTC).isoformat(timespec="seconds")
    except ValueError, OverflowError, OSError:
        return "an invalid time"


def format_elapsed(since: int, now: int) -> str:
    """Format the time from ``since`` to ``now``, for example as ``2 h 5 min``. Both arguments are in milliseconds."""
    seconds = max(0, now - since) // 1000
    minutes, hours, days = seconds // 60, seconds // 3600, seconds // 86_400
    if days:
        return f"{days} d {hours % 24} h"
    if hours:
        return f"{hours} h {minutes % 60} min"
    return f"{minutes} min {seconds % 60} s" if minutes else f"{seconds} s"


def parse_duration(text: str) -> int:
    """Parse a duration such as ``90s``, ``12h`` or ``7d`` into milliseconds; raises UsageError."""
    match = _DURATION_PATTERN.fullmatch(text.strip())
    if match is None:
        raise UsageError(f"{text!r} is not a duration", "use a number followed by ms, s, min, h or d, such as 12h")
    return int(match[1]) * _MS_PER_UNIT[match[2]]


def parse_time_or_age(text: str, now: int) -> int:
    """Parse a time (UTC by default) or a duration before ``now``; return milliseconds since the Unix epoch.

    Like a date, ``today`` and ``yesterday`` mean the beginning of that day in UTC.
    """
    words = text.strip().lower().removesuffix(" ago")
    midnight = now - now % _MS_PER_UNIT["d"]
    named_times = {"now": now, "today": midnight, "yesterday": midnight - _MS_PER_UNIT["d"]}
    if words in named_times:
        return named_times[words]
    if match := _AGE_IN_WORDS_PATTERN.fullmatch(words):
        return now - int(match[1]) * _SECONDS_PER_WORD[match[2]] * _MS_PER_UNIT["s"]
    with suppress(UsageError):
        return parse_time(text, UTC)
    with suppress(UsageError):
        return now - parse_duration(words)
    raise UsageError(
        f"{text!r} is not a time",
        "use a time like 2026-01-31T12:00, today, yesterday, or how long ago in s, min, h or d, such as 10min",
    )


def create_table(*headings: str) -> Table:
    """Return an empty table that truncates nothing on a narrow terminal."""
    from keystead.output.rich_console import PlainTable  # noqa: PLC0415 - see above

    return PlainTable(*headings)


def style_text(text: str, style: str) -> Text:
    """Return escaped text in a rich style such as ``bold`` or ``red``."""
    from rich.text import Text  # noqa: PLC0415 - see above

    return Text(escape_unprintable(text), style)


def format_multiline_cell(lines: Iterable[str]) -> Text:
    """Join escaped lines into one table cell."""
    from rich.text import Text  # noqa: PLC0415 - see above

    return Text("\n".join(map(escape_unprintable, lines)))


def format_csv_line(values: Iterable[str | int]) -> str:
    """Return one CSV line. Strings are escaped against spreadsheet formula injection; numbers stay numbers."""
    line = io.StringIO()
    cells = [
        escape_formulas(escape_unprintable(value, TYPOGRAPHIC_CHARACTERS)) if isinstance(value, str) else value
        for value in values
    ]
    csv.writer(line, lineterminator="").writerow(cells)
    return line.getvalue()
