"""The format level in the database, on each engine."""

import asyncio

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.persistence.database import Transaction
from keystead.persistence.engines.engine import (
    open_database_context,
    require_supported_database_schema,
    undo_upgrade,
    upgrade,
)
from keystead.persistence.schema import SqlDataFormatLevelRepository


def test_a_new_installation_has_the_newest_level(repository: str) -> None:
    """Raising it again changes nothing."""

    async def levels() -> list[int]:
        async with open_database_context(repository) as database:
            stored = SqlDataFormatLevelRepository(database)
            before = await stored.read_data_format_level()
            await stored.increase_data_format_level(MAX_SUPPORTED_FORMAT_LEVEL)
            return [before, await stored.read_data_format_level()]

    assert asyncio.run(levels()) == [MAX_SUPPORTED_FORMAT_LEVEL, MAX_SUPPORTED_FORMAT_LEVEL]


def test_an_upgrade_keeps_the_level(repository: str) -> None:
    """Until it is raised, the database has the revision that earlier versions look for."""

    async def levels() -> list[int]:
        async with open_database_context(repository) as database:
            stored = SqlDataFormatLevelRepository(database)

            async def earlier(transaction: Transaction) -> None:
                await transaction.execute("INSERT INTO alembic_version (version_num) VALUES ('0021')")

            await database.write(earlier)
            before = await stored.read_data_format_level()
            assert await undo_upgrade(repository)
            await upgrade(repository)
            await require_supported_database_schema(repository)
            between = await stored.read_data_format_level()
            await stored.increase_data_format_level(MAX_SUPPORTED_FORMAT_LEVEL)
            return [before, between, await stored.read_data_format_level()]

    assert asyncio.run(levels()) == [12, 12, MAX_SUPPORTED_FORMAT_LEVEL]
