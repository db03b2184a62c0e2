"""The options that name a PostgreSQL database and its password, for setups, restores and moves."""

from pathlib import Path
from urllib.parse import parse_qs

from keystead.admin.domain import files
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, FormatError, UsageError
from keystead.persistence.engines.engine import is_well_formed_url
from keystead.persistence.engines.postgresql_options import (
    accepts_any_server,
    build_connect_options,
    describe_ignored_address,
)


def check_database_url(url: str) -> None:
    """Raise UsageError unless this is a PostgreSQL URL without a password, and OperatorError for a bad parameter."""
    if not is_well_formed_url(url):
        raise UsageError(
            "the URL of the database is malformed; it is not shown, because it may contain a password",
            "write postgresql://USER@HOST:PORT/DATABASE, and put the password into ~/.pgpass or PGPASSWORD",
        )
    address, _, query = url.partition("://")[2].partition("?")
    credentials = address.partition("/")[0].rpartition("@")[0]
    if ":" in credentials or "password" in parse_qs(query):
        raise UsageError(
            "the URL has a password, which other users of this host could see",
            "put it into ~/.pgpass or the environment variable PGPASSWORD",
        )
    build_connect_options(url)  # fails before the URL is saved anywhere


def refuse_ignored_address(url: str) -> None:
    """Raise UsageError if a newly named database could be on two servers. A restart is never refused for that."""
    if problem := describe_ignored_address(url):
        raise UsageError(problem, "remove that setting, and write the server as the URL's host")


def require_verified_server(url: str) -> None:
    """Raise UsageError if anyone could pose as a new database. One that is in use only fails ``status --check``."""
    refuse_ignored_address(url)
    if accepts_any_server(url):
        raise UsageError(
            "with this sslmode, whoever intercepts the connection to the database gets the login",
            "write sslmode=verify-full, and add sslrootcert=FILE if the server has a private authority",
        )


def build_pgpass_content(source: Path) -> bytes:
    """Return the content of a PostgreSQL password file for the password in the first line of ``source``."""
    try:
        password = decode_text(files.read_document(source)).partition("\n")[0].rstrip("\r")
    except FormatError:
        raise ForbiddenError(
            f"the password in {source} is neither UTF-8 nor UTF-16", "save the file as UTF-8"
        ) from None
    return f"*:*:*:*:{password}\n".encode()  # not escaped: asyncpg takes the rest of the line as it is
