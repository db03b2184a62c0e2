"""A host's copy of the journal, in a SQLite file outside the shared database."""

import asyncio
import shutil
from pathlib import Path
from typing import Final

from keystead.core.journal import MAX_RETAINED_BYTES
from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines import sqlite
from keystead.persistence.history.journal import SqlJournal

JOURNAL_DIRECTORY: Final = "journal"
"""Name of the directory for the copy, next to the coordinator's operator key."""
_MAX_DISK_FRACTION: Final = 0.1
_SUPERSEDED_SUFFIX: Final = ".superseded"


def build_copy_path(operator_key: Path, domain: str) -> Path:
    """Return the path of a domain's journal copy. It is unique per domain, so a new domain starts with no entries."""
    return operator_key.with_name(JOURNAL_DIRECTORY) / f"{domain[:16]}.sqlite"


class JournalCopy:
    """Opens the file when it is first needed, so that a full or damaged disk does not stop the coordinator."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.max_bytes = MAX_RETAINED_BYTES
        """The size limit of the copy. It is lower on a small disk, to leave room for the domain token files."""
        self._database: sqlite.SqliteDatabase | None = None

    async def open(self) -> SqlJournal:
        """Open the local copy of the journal, creating it if necessary; raises RepositoryUnavailable."""
        if self._database is None:
            await asyncio.to_thread(self._create)
            self._database = sqlite.SqliteDatabase(self.path)
        return SqlJournal(self._database)

    async def set_aside(self) -> Path:
        """Rename the journal copy, start an empty one, and return the old file's new name.

        The old file is not deleted, because it may be the only copy of changes that the database lost and that an
        operator chose not to recover. It is overwritten by the next call. Raises RepositoryUnavailable.
        """
        await self.close()
        target = self.path.with_suffix(_SUPERSEDED_SUFFIX)
        await asyncio.to_thread(self._rename_file, target)
        return target

    async def close(self) -> None:
        """Close the file."""
        database, self._database = self._database, None
        if database is not None:
            await database.close()

    def _create(self) -> None:
        try:
            self.path.parent.mkdir(mode=0o700, exist_ok=True)
            disk_share = int(shutil.disk_usage(self.path.parent).total * _MAX_DISK_FRACTION)
            self.max_bytes = min(MAX_RETAINED_BYTES, disk_share)
            self.path.touch(mode=0o600)  # SQLite would make it readable for others
        except OSError as error:
            raise RepositoryUnavailable(f"cannot create {self.path}: {error.strerror}") from None
        sqlite.upgrade(self.path)

    def _rename_file(self, target: Path) -> None:
        sqlite.merge_wal(self.path)
        try:
            self.path.replace(target)
        except OSError as error:
            raise RepositoryUnavailable(f"cannot rename {self.path}: {error.strerror}") from None
