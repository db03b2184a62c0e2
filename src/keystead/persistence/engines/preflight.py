"""Checks a PostgreSQL database before a new host relies on it."""

from keystead.errors import ForbiddenError
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_tokens import DATABASE_HAS_DOMAIN_SQL
from keystead.persistence.engines import postgresql

EMPTY_DATABASE_ADVICE = "specify an empty database; to keep one whose hosts are lost, restore with --adopt-database"
_SELECT_HAS_DOMAIN = "SELECT EXISTS (SELECT 1 FROM domain_tokens WHERE predecessor = $1)"


async def require_usable_database(url: str, domain: DomainId | None) -> None:
    """Raise ForbiddenError unless the database holds this domain or, if ``domain`` is None, is empty.

    Changes nothing. Raises RepositoryUnavailable, and OperatorError if the URL or the credentials are wrong.
    """
    async with postgresql.open_connection(url, postgresql.SCAN_TIMEOUT_SECONDS) as connection:
        has_tables = await connection.fetchval("SELECT to_regclass('domain_tokens')") is not None
        is_right = has_tables and await connection.fetchval(
            *((DATABASE_HAS_DOMAIN_SQL,) if domain is None else (_SELECT_HAS_DOMAIN, domain))
        )
    if domain is None and is_right:
        raise ForbiddenError("the database contains the keys of another Keystead installation", EMPTY_DATABASE_ADVICE)
    if domain is not None and not is_right:
        raise ForbiddenError(
            "the database does not belong to the Keystead installation that this host was invited to join",
            "specify the database that the other hosts use",
        )
