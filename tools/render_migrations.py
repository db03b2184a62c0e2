"""Renders every revision of the database schema to SQL: ``python tools/render_migrations.py``.

``keystead.persistence`` executes the output; a unit test renders it again.
"""

from collections.abc import Callable
from functools import cache
from io import StringIO
from pathlib import Path
from typing import Final

from alembic import command
from alembic.config import Config
from alembic.script import ScriptDirectory

ENGINES: Final = ("sqlite", "postgresql")
DIRECTORIES: Final = (*ENGINES, *(f"{engine}_downgrades" for engine in ENGINES))
MIGRATIONS: Final = Path(__file__).parents[1] / "src" / "keystead" / "persistence" / "migrations"


def render_upgrades(dialect: str) -> dict[str, str]:
    """Return the SQL of each revision by its id, oldest first."""
    revisions = reversed(list(ScriptDirectory.from_config(_make_configuration(dialect)).walk_revisions()))
    return {each.revision: _render(dialect, each.down_revision or "base", each.revision) for each in revisions}


def render_downgrades(dialect: str) -> dict[str, str]:
    """Return the SQL that undoes each revision, by its id; only those after the last release have any."""
    revisions = reversed(list(ScriptDirectory.from_config(_make_configuration(dialect)).walk_revisions()))
    return {
        each.revision: _render(dialect, each.revision, str(each.down_revision), command.downgrade)
        for each in revisions
        if hasattr(each.module, "downgrade")
    }


def _render(dialect: str, before: object, revision: str, change: Callable[..., None] = command.upgrade) -> str:
    configuration = _make_configuration(dialect)
    configuration.output_buffer = StringIO()
    change(configuration, f"{before}:{revision}", sql=True)
    # Alembic adds this clause for SQLite, which knows it only from version 3.35. Nothing reads its result.
    return configuration.output_buffer.getvalue().replace(" RETURNING version_num;", ";")


def _make_configuration(dialect: str) -> Config:
    configuration = Config()
    configuration.set_main_option("script_location", str(MIGRATIONS))
    configuration.set_main_option("dialect", dialect)
    return configuration


@cache
def render_directory(directory: str) -> dict[str, str]:
    """Return the SQL scripts of one of ``DIRECTORIES``, by revision."""
    engine, _, downgrades = directory.partition("_")
    return render_downgrades(engine) if downgrades else render_upgrades(engine)


if __name__ == "__main__":
    for folder in DIRECTORIES:
        (MIGRATIONS / folder).mkdir(exist_ok=True)
        for name, sql in render_directory(folder).items():
            (MIGRATIONS / folder / f"{name}.sql").write_text(sql)
