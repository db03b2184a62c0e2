"""Tells a front end the format level. In a pod, no coordinator updates the domain directory's file."""

import asyncio
from contextlib import suppress
from typing import Final

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL
from keystead.errors import RepositoryError
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.schema import SqlDataFormatLevelRepository

_POLL_INTERVAL_SECONDS: Final = 1.0


class FormatLevelFollower:
    """Follows the format level of one region. Owned by one event loop."""

    def __init__(self, domain: DomainDirectory, database: Database) -> None:
        """The file in ``domain`` counts too, because it can be read without the database's primary."""
        self._domain = domain
        self._repository = SqlDataFormatLevelRepository(database)
        self._stored_level = MIN_WRITTEN_FORMAT_LEVEL

    def read_level(self) -> int:
        """Return the highest level that the file or the database has shown."""
        return max(self._domain.files.format_level, self._stored_level)

    async def run(self) -> None:
        """Ask the database whenever the upgrade seems unfinished, until cancelled."""
        while True:
            with suppress(RepositoryError, OSError):  # the health check reports a database that fails
                if self.read_level() < MAX_SUPPORTED_FORMAT_LEVEL:
                    self._stored_level = await self._repository.read_data_format_level()
            await asyncio.sleep(_POLL_INTERVAL_SECONDS)
