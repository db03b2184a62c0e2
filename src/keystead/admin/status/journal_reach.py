"""How far back the change journal reaches, which limits what ``keystead repository recover`` can put back."""

from typing import Final

import msgspec

from keystead.core.journal import MAX_RETAINED_BYTES, RETENTION_MS
from keystead.output.formatting import format_elapsed, format_time
from keystead.persistence.database import Database
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_pending import has_journal

_BYTES_PER_MIB: Final = 1024 * 1024
_FULL_BYTES: Final = MAX_RETAINED_BYTES * 9 // 10
"""Pruning deletes whole entries, so a full journal is a little smaller than its limit."""


class JournalReport(msgspec.Struct, frozen=True):
    """The journal in the JSON output."""

    since: str
    """The time of the oldest change that it still holds."""
    age_seconds: int
    bytes: int


async def read_journal_reach(database: Database, now: int) -> JournalReport | None:
    """Return None if no change has been recorded. Raises RepositoryError."""
    extent = await SqlJournal(database).read_extent() if await has_journal(database) else None
    if extent is None:
        return None
    oldest_time, size = extent
    return JournalReport(format_time(oldest_time), max(0, now - oldest_time) // 1000, size)


def describe_journal_reach(report: JournalReport) -> str:
    """Return the line for ``keystead status``."""
    age_ms = report.age_seconds * 1000
    reach = f"holds the key changes of the last {format_elapsed(0, age_ms)}"
    size = f"{report.bytes // _BYTES_PER_MIB or 'under 1'} of {MAX_RETAINED_BYTES // _BYTES_PER_MIB} MiB"
    if report.bytes >= _FULL_BYTES and age_ms < RETENTION_MS:
        return f"{reach} only, because it is full ({size}); it cannot recover older changes"
    return f"{reach}, in case the database loses them ({size})"
