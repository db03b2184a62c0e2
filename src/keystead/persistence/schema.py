"""The revisions of the database schema, rendered to SQL for each engine (``migrations``).

The table ``alembic_version`` holds the newest applied revision. During an unfinished upgrade it also holds the revision
of the oldest Keystead version that may still use the database. Later revisions only add to the schema that this version
uses (``docs/adr/0044-one-format-level.md``).
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.format_level import (
    MIN_WRITTEN_FORMAT_LEVEL,
    get_first_schema_revision,
    get_last_schema_revision,
    get_level_of_schema_revision,
)
from keystead.errors import OperatorError
from keystead.persistence.database import Database, Transaction

SELECT_INSTALLED_REVISIONS: Final = "SELECT version_num FROM alembic_version ORDER BY version_num"
MIGRATIONS_DIRECTORY: Final = Path(__file__).with_name("migrations")
_DELETE_OLDER_REVISIONS: Final = "DELETE FROM alembic_version WHERE version_num < ?"
_INSERT_REVISION: Final = "INSERT INTO alembic_version (version_num) VALUES (?)"
_DELETE_REVISION: Final = "DELETE FROM alembic_version WHERE version_num = '{0}';\n"
_RECORD_REVISION_RANGE_SQL: Final = """
DELETE FROM alembic_version;
INSERT INTO alembic_version (version_num) VALUES ('{0}');
INSERT INTO alembic_version (version_num) VALUES ('{1}');
"""


class SchemaMigration(NamedTuple):
    """One schema migration, rendered to SQL."""

    id: str
    """``0001`` and so on; later ones are greater."""
    script: str


def load_revisions(engine: str) -> list[SchemaMigration]:
    """Return all revisions for an engine, ``sqlite`` or ``postgresql``, oldest first."""
    scripts = sorted((MIGRATIONS_DIRECTORY / engine).iterdir())
    return [SchemaMigration(script.name.removesuffix(".sql"), script.read_text()) for script in scripts]


def require_supported_revision(installed: Sequence[str], known: Sequence[SchemaMigration]) -> None:
    """Raise OperatorError if the database schema is too new for this version of Keystead.

    ``installed`` is the result of ``SELECT_INSTALLED_REVISIONS``; it is empty if there is no schema.
    """
    if installed and installed[0] not in {revision.id for revision in known}:
        raise OperatorError(
            f"the database has schema revision {installed[0]}, which this version of Keystead does not support",
            "install a newer version",
        )


def list_upgrade_scripts(installed: Sequence[str], known: Sequence[SchemaMigration]) -> list[str]:
    """Return the SQL scripts that upgrade the schema to the newest revision.

    They also raise a format level below ``MIN_WRITTEN_FORMAT_LEVEL`` to it, so no upgraded database has a lower one.
    Raises OperatorError if the schema is too new for this version of Keystead.
    """
    require_supported_revision(installed, known)
    scripts = [revision.script for revision in known if not installed or revision.id > installed[-1]]
    floor = get_first_schema_revision(MIN_WRITTEN_FORMAT_LEVEL)
    if installed and (scripts or installed[0] < floor):
        scripts.append(_RECORD_REVISION_RANGE_SQL.format(max(installed[0], floor), known[-1].id))
    return scripts


def list_downgrade_scripts(installed: Sequence[str], downgrades: Sequence[SchemaMigration]) -> list[str]:
    """Return the SQL scripts that undo the schema changes of an unfinished upgrade.

    They restore the oldest revision in ``installed``. The list is empty if there is nothing to undo, or if the scripts
    do not reach back that far.
    """
    if len(installed) <= 1:
        return []
    later = [revision for revision in downgrades if revision.id > installed[0]]
    if not later or int(later[0].id) != int(installed[0]) + 1:
        return []
    return [_DELETE_REVISION.format(installed[0]), *(revision.script for revision in reversed(later))]


class SqlDataFormatLevelRepository:
    """Stores the format level of an installation, which follows from the database's oldest usable revision."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def read_data_format_level(self) -> int:
        """Return the current format level; raises RepositoryUnavailable."""
        return get_level_of_schema_revision((await self._database.fetch(SELECT_INSTALLED_REVISIONS))[0][0])

    async def increase_data_format_level(self, level: int) -> None:
        """Durably raise the format level. A lower level is ignored. Raises RepositoryUnavailable."""

        async def finish(transaction: Transaction) -> None:
            if get_level_of_schema_revision((await transaction.fetch(SELECT_INSTALLED_REVISIONS))[0][0]) >= level:
                return
            await transaction.execute(_DELETE_OLDER_REVISIONS, (get_first_schema_revision(level),))
            oldest = (await transaction.fetch(SELECT_INSTALLED_REVISIONS))[0][0]
            between = get_last_schema_revision(level)
            if between is not None and oldest > between:  # the version of this level, too, may still use the database
                await transaction.execute(_INSERT_REVISION, (between,))

        with mark_durable_write(DurableWriteKind.FORMAT_LEVEL):
            await self._database.write(finish)
