"""Keeps commands from changing data of an older version before it is migrated (``spec/format-level.md``)."""

import asyncio
from pathlib import Path
from typing import Final

from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.errors import ForbiddenError, OperatorError, RepositoryError
from keystead.host.data_directory import DOMAIN_DIRECTORY, locate_repository
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.persistence.engines import engine

_FIRST_LEVEL_WITH_CURRENT_TABLES: Final = 5
"""An extra copy is recorded in these tables, and only the copy is migrated."""


def require_migrated(command: str, data: Path) -> None:
    """Raise ForbiddenError if the directory's database has to be migrated before this command can run."""
    try:
        if read_data_format_level(HostDisk(data / DOMAIN_DIRECTORY)) >= MIN_WRITTEN_FORMAT_LEVEL:
            return
        level = asyncio.run(engine.read_format_level(locate_repository(data)))
    except OperatorError, RepositoryError, OSError:  # the command reports that, or is meant to repair it
        return
    needed = _FIRST_LEVEL_WITH_CURRENT_TABLES if command == "backup" else MIN_WRITTEN_FORMAT_LEVEL
    if level is not None and level < needed:
        raise ForbiddenError(
            f"nothing was done, because {data} has data of an older version of Keystead, which is not migrated yet",
            "use the older program, also for a backup before the upgrade. "
            "Or stop it, and start this version once: see docs/reference/breaking-changes.md",
        )
