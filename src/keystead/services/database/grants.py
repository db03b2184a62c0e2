"""Creates the services' database users on the primary, and renews their privileges whenever the tables change."""

from typing import Final

from keystead.persistence.database import Queries
from keystead.persistence.engines import service_users

_LIST_TABLES_SQL: Final = """
SELECT CAST(relname AS TEXT), CAST(oid AS BIGINT), pg_is_in_recovery() FROM pg_class
WHERE relkind = 'r' AND relnamespace = CAST('public' AS regnamespace)
"""
_HAS_PRIVILEGES_SQL: Final = """
SELECT has_table_privilege(CAST(to_regrole(?) AS OID), CAST(to_regclass('public.keys') AS OID), 'SELECT')
"""


class PrivilegeManager:
    """Maintains the privileges on this host's server, as the superuser. Every method raises RepositoryUnavailable.

    The connection must have only ``pg_catalog`` as its search path, and must not read any table of the key repository.
    Otherwise the owner of the database could trick the superuser into running a function that the owner has defined.
    """

    def __init__(self, database: Queries) -> None:
        self._database = database
        self._granted_tables: dict[str, int] = {}
        """The tables that privileges were last granted on, with their OIDs: a schema upgrade may recreate a table."""

    async def grant_privileges_if_tables_changed(self) -> bool:
        """Grant the privileges if this server is the primary and its tables have changed; return whether it did."""
        rows = await self._database.fetch(_LIST_TABLES_SQL)
        tables = {name: oid for name, oid, is_standby in rows if not is_standby}
        is_due = bool(tables) and tables != self._granted_tables
        if is_due:
            await self._database.fetch(service_users.build_grant_script(tables))
        self._granted_tables = tables
        return is_due

    async def has_grants(self) -> bool:
        """Return whether the services' database users already have their privileges on this server.

        The privileges are granted on the primary, so a standby has them only after replication.
        """
        ((found,),) = await self._database.fetch(_HAS_PRIVILEGES_SQL, (service_users.format_user_name("cryptography"),))
        return bool(found)
