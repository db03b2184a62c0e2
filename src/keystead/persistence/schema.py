"""The revisions of the database schema, rendered to SQL for each engine (``migrations``).

The table ``alembic_version`` holds the newest applied revision. During an unfinished upgrade it also holds the oldest
revision whose Keystead versions may still use the database. Later revisions only add to the schema that those versions
use (``docs/adr/0044-one-format-level.md``).
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from keystead.core.failpoints import Step, durable
from keystead.core.format_level import first_revision, last_revision, level_of_revision
from keystead.errors import OperatorError
from keystead.persistence.database import Database, Transaction

INSTALLED: Final = "SELECT version_num FROM alembic_version ORDER BY version_num"
MIGRATIONS: Final = Path(__file__).with_name("migrations")
_FINISH: Final = "DELETE FROM alembic_version WHERE version_num < ?"
_PROMISE: Final = "INSERT INTO alembic_version (version_num) VALUES (?)"
_FORGET: Final = "DELETE FROM alembic_version WHERE version_num = '{0}';\n"
_KEEP_OLDEST: Final = """
DELETE FROM alembic_version;
INSERT INTO alembic_version (version_num) VALUES ('{0}');
INSERT INTO alembic_version (version_num) VALUES ('{1}');
"""
"""Version 0.1.0 reads one row only, so the oldest revision comes first."""


class Revision(NamedTuple):
    """One schema migration, rendered to SQL."""

    id: str
    """``0001`` and so on; later ones are greater."""
    script: str


def revisions(engine: str) -> list[Revision]:
    """Return all revisions for an engine, ``sqlite`` or ``postgresql``, oldest first."""
    scripts = sorted((MIGRATIONS / engine).iterdir())
    return [Revision(script.name.removesuffix(".sql"), script.read_text()) for script in scripts]


def require_known(installed: Sequence[str], known: Sequence[Revision]) -> None:
    """Raise OperatorError if this version of Keystead must no longer use the database.

    ``installed`` is the result of ``SELECT_INSTALLED_REVISIONS``; it is empty if there is no schema.
    """
    if installed and installed[0] not in {one.id for one in known}:
        raise OperatorError(
            f"the database has revision {installed[0]}, which is newer than this keystead", "install a newer keystead"
        )


def missing(installed: Sequence[str], known: Sequence[Revision]) -> list[str]:
    """Return the scripts that upgrade the schema to the newest revision; raises as ``require_known`` does."""
    require_known(installed, known)
    scripts = [one.script for one in known if not installed or one.id > installed[-1]]
    if installed and scripts:
        scripts.append(_KEEP_OLDEST.format(installed[0], known[-1].id))
    return scripts


def additions_undone(installed: Sequence[str], downgrades: Sequence[Revision]) -> list[str]:
    """Return the scripts that bring the schema back to the oldest revision; none if that is the only one."""
    later = [one.script for one in reversed(downgrades) if one.id > installed[0]] if installed[1:] else []
    return [_FORGET.format(installed[0]), *later] if later else []


class SqlLevelRepository:
    """Stores the format level of an installation, which follows from the database's oldest usable revision."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def level(self) -> int:
        """Return the current format level; raises RepositoryUnavailable."""
        return level_of_revision((await self._database.fetch(INSTALLED))[0][0])

    async def raise_level(self, level: int) -> None:
        """Raise the level durably; a lower one changes nothing. Raises RepositoryUnavailable."""

        async def finish(transaction: Transaction) -> None:
            if level_of_revision((await transaction.fetch(INSTALLED))[0][0]) >= level:
                return
            await transaction.execute(_FINISH, (first_revision(level),))
            oldest = (await transaction.fetch(INSTALLED))[0][0]
            between = last_revision(level)
            if between is not None and oldest > between:  # the version of this level, too, may still use the database
                await transaction.execute(_PROMISE, (between,))

        with durable(Step.FORMAT_LEVEL):
            await self._database.write(finish)
