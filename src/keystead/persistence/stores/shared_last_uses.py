"""The database row through which hosts share when access keys were last used (``spec/last-used.md``)."""

from typing import Final

from keystead.persistence.database import Database, Transaction

CREDENTIAL_USAGE_ROW_NAME: Final = "last-used"
_SELECT_CREDENTIAL_USAGE_TIMES: Final = "SELECT generation, content FROM registers WHERE name = ?"
_COMPARE_AND_SWAP_USAGE_TIMES_SQL: Final = """
INSERT INTO registers (name, generation, content) VALUES (?, ?, ?) ON CONFLICT (name) DO UPDATE
SET generation = excluded.generation, content = excluded.content WHERE registers.generation = ?"""
_ROW_VERSION_WRAPAROUND_LIMIT: Final = 2**62
"""Generation numbers wrap around, so that even a tampered, very large one cannot overflow and block later writes."""


async def read_credential_usage_times(database: Database) -> tuple[int, bytes | None]:
    """Return the version number and content of the shared row that holds the credentials' last-used times.

    Returns 0 and None if there is no such row. Raises RepositoryError.
    """
    rows = await database.fetch(_SELECT_CREDENTIAL_USAGE_TIMES, (CREDENTIAL_USAGE_ROW_NAME,))
    return (rows[0][0], rows[0][1]) if rows else (0, None)


async def replace_credential_usage_times(database: Database, generation: int, content: bytes) -> None:
    """Replace the database row in which hosts share when credentials were last used.

    ``generation`` is the row's version number when it was read. If another host has changed the row since, nothing is
    written. Raises RepositoryError.
    """

    async def write(transaction: Transaction) -> None:
        await transaction.execute(
            _COMPARE_AND_SWAP_USAGE_TIMES_SQL,
            (CREDENTIAL_USAGE_ROW_NAME, (generation + 1) % _ROW_VERSION_WRAPAROUND_LIMIT, content, generation),
        )

    await database.write(write)  # no failpoint: nothing depends on this write, and the next round repeats it
