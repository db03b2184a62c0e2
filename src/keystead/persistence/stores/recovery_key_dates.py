"""When the recovery keys were created that backups have had. The rows outlast the keys, and are not authenticated."""

from collections.abc import Mapping
from typing import Final

from keystead.persistence.database import Database, Queries

_ROW_PREFIX: Final = "recovery-key-date/"
_SELECT_ROWS: Final = "SELECT name, generation FROM registers WHERE name LIKE ?"
_INSERT_ROW: Final = "INSERT INTO registers (name, generation, content) VALUES (?, ?, ?) ON CONFLICT (name) DO NOTHING"


async def read_dates(database: Queries) -> dict[str, int]:
    """Return the creation times by fingerprint; raises RepositoryError."""
    rows = await database.fetch(_SELECT_ROWS, (f"{_ROW_PREFIX}%",))
    return {name.removeprefix(_ROW_PREFIX): created for name, created in rows}


async def write_dates(database: Database, dates: Mapping[str, int]) -> None:
    """Add the creation times of keys that have none yet; raises RepositoryError."""
    statements = [(_INSERT_ROW, (f"{_ROW_PREFIX}{key}", created, b"")) for key, created in dates.items() if created]
    # No failpoint: no key is removed until this has succeeded.
    await database.write(lambda transaction: transaction.execute_all(statements))
