"""The database rows in which hosts report on their backups (``spec/encrypted-backups.md``, section 9)."""

from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.backup.stream_reports import MIN_FORMAT_LEVEL_FOR_STREAM_REPORTS, StreamReport
from keystead.persistence.database import Database
from keystead.persistence.schema import SqlDataFormatLevelRepository

_SELECT_REPORTS: Final = "SELECT CAST(content AS BLOB) FROM registers WHERE name LIKE 'backup/%'"
_REPLACE_REPORT: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, 0, ?)
ON CONFLICT (name) DO UPDATE SET content = excluded.content
"""


async def read_stream_reports(database: Database) -> list[StreamReport] | None:
    """Return the intact reports; None until the upgrade is finished. Raises RepositoryError."""
    if not await _has_reports(database):
        return None
    reports = []
    for (content,) in await database.fetch(_SELECT_REPORTS):
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            reports.append(msgspec.json.decode(content, type=StreamReport))
    return reports


async def write_stream_report(database: Database, report: StreamReport) -> bool:
    """Replace a stream's report; return False until the upgrade is finished. Raises RepositoryError."""
    if not await _has_reports(database):
        return False
    values = (f"backup/{report.stream_id}", msgspec.json.encode(report))
    # No failpoint: the next round repeats this write.
    await database.write(lambda transaction: transaction.execute(_REPLACE_REPORT, values))
    return True


async def _has_reports(database: Database) -> bool:
    return await SqlDataFormatLevelRepository(database).read_data_format_level() >= MIN_FORMAT_LEVEL_FOR_STREAM_REPORTS
