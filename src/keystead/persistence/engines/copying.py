"""Copies a whole repository between a SQLite file and a PostgreSQL database. Both have the newest schema."""

import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any, Final

from keystead.errors import ForbiddenError
from keystead.persistence.domain.domain_tokens import DATABASE_HAS_DOMAIN_SQL
from keystead.persistence.engines import postgresql, preflight, sqlite

TABLES_IN_COPY_ORDER: Final = (
    "domain_keys",
    "keys",
    "living_keys",
    "key_tokens",
    "key_attachments",
    "aliases",
    "grant_retirers",
    "domain_tokens",
    "domain_promises",
    "domain_installations",
    "domain_abandonments",
    "domain_releases",
    "rotations",
    "rotation_keys",
    "keys_left_behind",
    "domain_key_usage",
    "backups",
    "registers",
    "journal_pending",
    "journal",
    "lost_changes",
    "rolled_back_keys",
    "alembic_version",
)
"""All tables to copy, each after the tables that its foreign keys refer to.

The last one holds the schema revision, which determines the format level. ``writers`` and ``leases`` are omitted,
because they only matter to running processes.
"""
_BATCH_ROWS: Final = 1_000
_SELECT_COLUMNS: Final = "SELECT name FROM pragma_table_info(?)"
_SELECT_PRIMARY_KEY: Final = "SELECT name FROM pragma_table_info(?) WHERE pk > 0 ORDER BY pk"
_BULK_LOAD_PRAGMAS: Final = """
PRAGMA journal_mode = DELETE;  -- then the copy needs no log file beside it
PRAGMA journal_mode = OFF;  -- an interrupted copy starts again with a new file
PRAGMA synchronous = OFF;
PRAGMA cache_size = -65536;  -- KiB
"""
_OPTIMIZE_FOR_FULL_SCAN_SQL: Final = "SET LOCAL cursor_tuple_fraction = 1"
"""Without this setting, PostgreSQL optimizes a cursor for its first rows, and reads every row through an index."""
_ALLOW_PAUSES_SQL: Final = "SET LOCAL idle_in_transaction_session_timeout = '10min'"
"""A copy waits for the local disk between statements. Unlike other transactions, it blocks no request meanwhile."""
_ADVANCE_JOURNAL_ID_SEQUENCE_SQL: Final = """
SELECT setval(pg_get_serial_sequence('journal_pending', 'id'), coalesce(max(id), 0) + 1, false) FROM journal_pending
"""
_DELETE_SCHEMA_VERSION: Final = "DELETE FROM alembic_version"


async def move_to_postgresql(source: Path, url: str) -> int:
    """Copy a SQLite repository to PostgreSQL in one transaction, and return the number of keys.

    No process may write to the source meanwhile. Raises ForbiddenError if the target already has a repository,
    OperatorError, RepositoryUnavailable.
    """
    await postgresql.upgrade(url)
    async with _open_snapshot_transaction(url) as target:
        if await target.fetchval(DATABASE_HAS_DOMAIN_SQL):
            raise ForbiddenError("the database already contains a key repository", preflight.EMPTY_DATABASE_ADVICE)
        await target.execute(_DELETE_SCHEMA_VERSION)
        with sqlite.open_read_only(source) as reader:
            for table in TABLES_IN_COPY_ORDER:
                columns = _list_columns(reader, table)
                for rows in _read_batches(reader, table, columns):
                    await target.copy_records_to_table(table, records=rows, columns=columns)
        await target.execute(_ADVANCE_JOURNAL_ID_SEQUENCE_SQL)
        keys: int = await target.fetchval("SELECT count(*) FROM keys")
    return keys


async def copy_to_sqlite(url: str, target: Path, *, needs_journal: bool = True) -> None:
    """Copy a snapshot of the database to an empty SQLite file, while other processes continue to write.

    Rows are written in primary key order, as SQLite stores them; the server's own order would scatter writes all over
    the file. If the copy fails, the file is unusable. Raises OperatorError, RepositoryUnavailable, and OSError if the
    file cannot be written. Without ``needs_journal``, only the newest entry of the journal is copied.
    """
    sqlite.upgrade(target)
    with closing(sqlite3.connect(target)) as writer:
        writer.executescript(_BULK_LOAD_PRAGMAS)
        writer.execute(_DELETE_SCHEMA_VERSION)
        async with _open_snapshot_transaction(url) as source:
            await source.execute(_OPTIMIZE_FOR_FULL_SCAN_SQL)
            for table in TABLES_IN_COPY_ORDER:
                columns = _list_columns(writer, table)
                insertion = f"INSERT INTO {table} VALUES ({', '.join('?' * len(columns))})"  # noqa: S608 - names of ours
                order = ", ".join([name for (name,) in writer.execute(_SELECT_PRIMARY_KEY, (table,))])
                if table == "journal" and not needs_journal:
                    order = "position DESC LIMIT 1"
                rows = await source.cursor(f"{_build_select(table, columns)} ORDER BY {order}")
                while batch := await rows.fetch(_BATCH_ROWS):
                    _insert_rows(writer, insertion, batch)
        writer.commit()


@asynccontextmanager
async def _open_snapshot_transaction(url: str) -> AsyncIterator[postgresql.Connection]:
    """Open a transaction that sees a single snapshot; raises RepositoryUnavailable."""
    async with postgresql.open_connection(url, postgresql.BULK_TIMEOUT_SECONDS) as connection:
        transaction = connection.transaction(isolation="repeatable_read")
        await transaction.start()
        await connection.execute(_ALLOW_PAUSES_SQL)
        yield connection
        await transaction.commit()


def _insert_rows(writer: sqlite3.Connection, insertion: str, rows: list[Any]) -> None:
    try:
        writer.executemany(insertion, map(tuple, rows))
    except sqlite3.OperationalError as error:
        raise OSError(str(error)) from None


def _list_columns(connection: sqlite3.Connection, table: str) -> list[str]:
    return [name for (name,) in connection.execute(_SELECT_COLUMNS, (table,))]


def _build_select(table: str, columns: list[str]) -> str:
    return f"SELECT {', '.join(columns)} FROM {table}"  # noqa: S608 - names of ours


def _read_batches(reader: sqlite3.Connection, table: str, columns: list[str]) -> Iterator[list[Any]]:
    cursor = reader.execute(_build_select(table, columns))
    while rows := cursor.fetchmany(_BATCH_ROWS):
        yield rows
