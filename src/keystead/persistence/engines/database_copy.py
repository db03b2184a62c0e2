"""Copies a repository that is in use, whether SQLite or PostgreSQL, to a SQLite file."""

import asyncio
import errno
import os
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.engine import is_postgresql_url

SQLITE_WRITE_ERRORS: Final = frozenset(
    {"SQLITE_FULL", "SQLITE_IOERR_WRITE", "SQLITE_IOERR_TRUNCATE", "SQLITE_IOERR_FSYNC"}
)


def copy_database(repository: str, target: Path, *, needs_journal: bool = True) -> None:
    """Write a snapshot to a new file; raises RepositoryUnavailable, and OSError if the file cannot be written.

    This blocks, and needs a thread without an event loop. Without ``needs_journal``, the copy may have only the newest
    entry of the journal, which can be far larger than the keys.
    """
    target.touch(0o600, exist_ok=False)  # created first, because SQLite would make it readable for others
    if is_postgresql_url(repository):
        from keystead.persistence.engines.copying import copy_to_sqlite  # noqa: PLC0415 - takes 70 ms to load

        asyncio.run(copy_to_sqlite(repository, target, needs_journal=needs_journal))
        return
    try:
        with closing(sqlite.connect_to_read(Path(repository))) as reading, closing(sqlite3.connect(target)) as writing:
            reading.backup(writing)
            # In this mode the copy is a single file, without a write-ahead log beside it.
            writing.execute("PRAGMA journal_mode = DELETE")
    except sqlite3.Error as error:
        if error.sqlite_errorname in SQLITE_WRITE_ERRORS:  # only the copy is written
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)) from None
        raise RepositoryUnavailable(str(error)) from None
