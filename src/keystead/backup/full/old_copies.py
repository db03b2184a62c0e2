"""Migrates a private copy of a data directory. No file is kept, because the original has them all."""

from pathlib import Path

from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL, get_level_of_schema_revision
from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.host.data_directory import DOMAIN_DIRECTORY, SQLITE_FILE, DataDirectory
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_data_format_level, read_data_format_level
from keystead.persistence.engines import sqlite


def migrate_database(copy: Path) -> bool:
    """Migrate the copy's database if it is of an older version, and return whether it was; raises OperatorError."""
    database = (copy / SQLITE_FILE).resolve()
    try:
        revisions = sqlite.read_revisions_of_file(database)
        is_old = bool(revisions) and get_level_of_schema_revision(revisions[0]) < MIN_WRITTEN_FORMAT_LEVEL
        if is_old:
            sqlite.upgrade(database)
            sqlite.merge_wal(database)
    except RepositoryUnavailable as error:
        raise OperatorError(f"cannot migrate the copy of the database: {error}", "check the free space") from None
    return is_old


def record_migration(copy: Path) -> None:
    """Raise the format level in the files beside a migrated database."""
    disk = HostDisk(copy / DOMAIN_DIRECTORY, public=True)
    publish_data_format_level(disk, max(read_data_format_level(disk), MIN_WRITTEN_FORMAT_LEVEL))
    DataDirectory(copy).record_format_level(MIN_WRITTEN_FORMAT_LEVEL)
