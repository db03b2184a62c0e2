"""The database rows in which hosts report on their backups (``spec/encrypted-backups.md``, section 9)."""

from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.backup.stream_reports import StreamReport
from keystead.persistence.database import Database

_SELECT_REPORTS: Final = "SELECT CAST(content AS BLOB) FROM registers WHERE name LIKE 'backup/%'"
_REPLACE_REPORT: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, 0, ?)
ON CONFLICT (name) DO UPDATE SET content = excluded.content
"""


async def read_stream_reports(database: Database) -> list[StreamReport]:
    """Return the intact reports; raises RepositoryError."""
    reports = []
    for (content,) in await database.fetch(_SELECT_REPORTS):
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            reports.append(msgspec.json.decode(content, type=StreamReport))
    return reports


async def write_stream_report(database: Database, report: StreamReport) -> None:
    """Replace a stream's report; raises RepositoryError."""
    values = (f"backup/{report.stream_id}", msgspec.json.encode(report))
    # No failpoint: the next round repeats this write.
    await database.write(lambda transaction: transaction.execute(_REPLACE_REPORT, values))
