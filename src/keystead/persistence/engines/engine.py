"""Selects the database engine of a repository: a SQLite file for one host, or PostgreSQL for several.

Services and commands identify a repository by a path or a URL, and need not know its engine.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL, get_level_of_schema_revision
from keystead.core.ports import Clock
from keystead.errors import RepositoryUnavailable
from keystead.persistence.database import Database, Queries

if TYPE_CHECKING:
    from keystead.persistence.engines.standbys import PostgresqlStandbys

_POSTGRESQL_SCHEMES: Final = ("postgresql://", "postgres://")
_SERVER_PATTERN: Final = r"(?:\[[^\]/?#@]+\]|[^\[\]:/?#@,]*)(?::[0-9]{0,5})?"
_URL_PATTERN: Final = re.compile(
    rf"""
    postgres(?:ql)?://
    (?![^/?@]*:[^/?@]*/[^?]*@)  # USER:123/REST@HOST is a password, and not a port with a database
    (?:[^\[\]/?#]*@)?{_SERVER_PATTERN}(?:,{_SERVER_PATTERN})*
    (?:/[^?#]*)?
    (?:\?(?:[\w.]+=[^&#]*+&?)*)?
    """,
    re.VERBOSE,
)
_SELECT_SERVER_TIME_MS: Final = "SELECT CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS BIGINT)"


def is_postgresql_url(repository: str) -> bool:
    """Return whether a repository location is a PostgreSQL URL. Otherwise it is the path of a SQLite file."""
    return repository.startswith(_POSTGRESQL_SCHEMES)


def is_well_formed_url(url: str) -> bool:
    """Return whether this is a PostgreSQL URL whose parts are unambiguous.

    A password with ``#``, ``/`` or ``?`` spills into the other parts, which parsers quote in their errors.
    """
    return _URL_PATTERN.fullmatch(url) is not None


def format_display_name(repository: str) -> str:
    """Return a repository's name for messages, without the credentials that a URL may have."""
    if not is_postgresql_url(repository):
        return repository
    if not is_well_formed_url(repository):
        return "a malformed database URL"
    scheme, _, rest = repository.partition("://")
    return f"{scheme}://{rest.partition('?')[0].rpartition('@')[2]}"


def open_database(repository: str) -> Database:
    """Return a client for the repository's database. The client connects on first use."""
    if is_postgresql_url(repository):
        from keystead.persistence.engines.postgresql import PostgresqlDatabase  # noqa: PLC0415 - takes 70 ms to load

        return PostgresqlDatabase(repository)
    from keystead.persistence.engines.sqlite import SqliteDatabase  # noqa: PLC0415 - a front end on PostgreSQL does without it

    return SqliteDatabase(Path(repository))


def open_standbys(
    repository: str, database: Database, primary: Queries, clock: Clock, max_lag_seconds: float
) -> PostgresqlStandbys | None:
    """Return a reader for the repository's standbys (see ``PostgresqlStandbys``); None if it has only one server."""
    if not is_postgresql_url(repository):
        return None
    from keystead.persistence.engines import postgresql, standbys  # noqa: PLC0415 - as above

    # The built-in cluster's standbys are watched even if none may lag, because emergency mode reads them.
    is_builtin = postgresql.find_server_list_file(repository) is not None
    has_readable = is_builtin or (max_lag_seconds > 0 and len(postgresql.list_server_urls(repository)) > 1)
    if not has_readable or not isinstance(database, postgresql.PostgresqlDatabase):
        return None
    return standbys.PostgresqlStandbys(repository, database, primary, clock, max_lag_seconds)


def is_emergency_switch_on(repository: str, clock: Clock) -> bool:
    """Return whether the repository is in the built-in cluster, and this host's emergency mode is turned on."""
    if not is_postgresql_url(repository):
        return False
    from keystead.persistence.engines import standbys  # noqa: PLC0415 - as above

    return standbys.is_emergency_switch_on(repository, clock)


def allow_standbys_in_emergency_mode(repository: str, clock: Clock) -> str:
    """Return a location through which the repository can be read now, so that a service can start without a primary."""
    if not is_emergency_switch_on(repository, clock):
        return repository
    from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

    return postgresql.allow_standbys(repository)


@asynccontextmanager
async def open_database_context(repository: str) -> AsyncIterator[Database]:
    """Open the database of a repository, and close it when the block ends."""
    database = open_database(repository)
    try:
        yield database
    finally:
        await database.close()


def run_on_database[T](repository: str, action: Callable[[Database], Awaitable[T]]) -> T:
    """Open a database for one action, in a thread without an event loop; raises RepositoryError."""

    async def run() -> T:
        async with open_database_context(repository) as database:
            return await action(database)

    return asyncio.run(run())


async def wait_for_database_address(repository: str) -> None:
    """Wait until the address of at least one PostgreSQL server is known. Returns immediately for SQLite."""
    if is_postgresql_url(repository):
        from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

        await postgresql.wait_for_database_address(repository)


async def fetch_server_time(database: Database) -> int:
    """Return the time of the PostgreSQL server, in milliseconds since the Unix epoch."""
    ((now,),) = await database.fetch(_SELECT_SERVER_TIME_MS)
    return int(now)


async def upgrade(repository: str) -> None:
    """Create the schema if there is none, and upgrade it to the newest revision, atomically.

    Raises RepositoryUnavailable, and OperatorError for a database of a newer version of Keystead.
    """
    if is_postgresql_url(repository):
        from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

        await postgresql.upgrade(repository)
    else:
        from keystead.persistence.engines import sqlite  # noqa: PLC0415 - as above

        sqlite.upgrade(Path(repository))


async def undo_upgrade(repository: str) -> bool:
    """Downgrade the schema to the oldest supported revision, and return whether anything changed.

    Raises RepositoryUnavailable.
    """
    if is_postgresql_url(repository):
        from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

        return await postgresql.undo_upgrade(repository)
    from keystead.persistence.engines import sqlite  # noqa: PLC0415 - as above

    return sqlite.undo_upgrade(Path(repository))


async def read_format_level(repository: str) -> int | None:
    """Return the format level of a database of any version; None if it has no schema. Raises RepositoryUnavailable."""
    if is_postgresql_url(repository):
        from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

        async with postgresql.open_connection(repository, postgresql.SCAN_TIMEOUT_SECONDS) as server:
            installed = await postgresql.read_installed_revisions(server)
    else:
        from keystead.persistence.engines import sqlite  # noqa: PLC0415 - as above

        installed = sqlite.read_revisions_of_file(Path(repository))
    return get_level_of_schema_revision(installed[0]) if installed else None


async def require_migrated_database(repository: str) -> None:
    """Like ``require_supported_database_schema``, but also raise RepositoryUnavailable if the data is too old."""
    await require_supported_database_schema(repository)
    if (await read_format_level(repository) or 0) < MIN_WRITTEN_FORMAT_LEVEL:
        raise RepositoryUnavailable("the coordinator has not migrated the database yet")


async def require_supported_database_schema(repository: str) -> None:
    """Raise OperatorError if a newer version of Keystead has upgraded the database.

    Raises RepositoryUnavailable if there is no database.
    """
    if is_postgresql_url(repository):
        from keystead.persistence.engines import postgresql  # noqa: PLC0415 - as above

        await postgresql.require_known_revision(repository)
    else:
        from keystead.persistence.engines import sqlite  # noqa: PLC0415 - as above

        with sqlite.open_read_only(Path(repository)) as connection:
            sqlite.require_known_revision(connection)
