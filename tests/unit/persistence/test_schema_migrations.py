"""The chain of revisions, its rendered form, and the way from one to the next."""

import asyncio
import re
import sqlite3
from pathlib import Path

import pytest

from keystead.errors import OperatorError, RepositoryUnavailable
from keystead.persistence import schema
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.engines.sqlite import (
    connect_to_read,
    connect_to_write,
    open_read_only,
    require_known_revision,
    undo_upgrade,
    upgrade,
)
from tools.render_migrations import DIRECTORIES, MIGRATIONS, render_directory

STORED_SCRIPTS = {path.stem: path.read_text() for path in (MIGRATIONS / "sqlite").iterdir()}


@pytest.mark.parametrize("folder", DIRECTORIES)
def test_the_stored_sql_matches_the_rendered_revisions(folder: str) -> None:
    """After a change of a revision, run ``python tools/render_migrations.py``."""
    assert render_directory(folder) == {path.stem: path.read_text() for path in (MIGRATIONS / folder).iterdir()}


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_revisions_leave_the_last_release_working(engine: str) -> None:
    """Since the first release, they only add what it can do without. Those after the floor can be undone."""
    later = {name: script for name, script in render_directory(engine).items() if name > "0006"}
    assert render_directory(f"{engine}_downgrades").keys() == {name for name in later if name > "0021"}
    harmless = r"CREATE (TABLE|INDEX)|UPDATE alembic_version|ALTER TABLE \w+ ADD COLUMN ((?!.*NOT NULL)|.*DEFAULT)"
    statements = [one.strip() for one in re.sub("--.*", "", "".join(later.values())).split(";") if one.strip()]
    assert [one for one in statements if not re.match(harmless, one)] == []


def test_postgresql_orders_text_by_its_bytes() -> None:
    """SQLite does so anyway, and pages follow that order."""
    script = "\n".join(render_directory("postgresql").values())
    assert len(re.findall(r" TEXT ", script)) == len(re.findall(r' TEXT COLLATE "C" ', script)) > 0


def test_revision_ids_sort_in_the_order_of_the_chain() -> None:
    """The runner sorts by name, so names must follow descent."""
    ids = list(render_directory("sqlite"))
    assert ids == sorted(ids)
    assert all(re.fullmatch("[0-9]{4}", each) for each in ids)


def test_an_upgrade_makes_a_database_and_then_changes_nothing(tmp_path: Path) -> None:
    """The second run finds nothing to do."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    schema = connect_to_read(path).execute("SELECT sql FROM sqlite_master ORDER BY name").fetchall()
    upgrade(path)
    assert connect_to_read(path).execute("SELECT sql FROM sqlite_master ORDER BY name").fetchall() == schema
    assert connect_to_read(path).execute("SELECT version_num FROM alembic_version").fetchall() == [
        (max(STORED_SCRIPTS),)
    ]


def _write_extended_migrations(folder: Path, **scripts: str) -> None:
    _write(folder, STORED_SCRIPTS | scripts)


def _write(folder: Path, scripts: dict[str, str]) -> None:
    (folder / "sqlite").mkdir()
    for name, script in scripts.items():
        (folder / "sqlite" / f"{name}.sql").write_text(script)


NEXT_REVISION_SQL = "CREATE TABLE more (id INTEGER);\nUPDATE alembic_version SET version_num = '9999';\n"


def test_a_populated_database_keeps_its_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A later revision is applied to a database that is in use, once."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    user = connect_to_write(path)
    user.execute("INSERT INTO domain_keys VALUES (zeroblob(16), 1, 1)")
    _write_extended_migrations(tmp_path, **{"9999": NEXT_REVISION_SQL})
    monkeypatch.setattr(schema, "MIGRATIONS_DIRECTORY", tmp_path)
    upgrade(path)
    upgrade(path)
    assert user.execute("SELECT count(*) FROM domain_keys").fetchone() == (1,)
    assert user.execute("SELECT count(*) FROM more").fetchone() == (0,)


def test_attachments_are_kept_outside_of_the_index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of older databases too: else SQLite reads long ones of others on its way to a key."""
    path = tmp_path / "repository.sqlite"
    with monkeypatch.context() as before:
        _write(tmp_path, {name: script for name, script in STORED_SCRIPTS.items() if name < "0006"})
        before.setattr(schema, "MIGRATIONS_DIRECTORY", tmp_path)
        upgrade(path)
    user = connect_to_write(path)
    user.execute("INSERT INTO domain_keys VALUES (x'01', 1, 1)")
    user.execute("INSERT INTO keys VALUES ('key', 'account', 'region', x'02', zeroblob(32), x'01', 0)")
    user.execute("INSERT INTO key_attachments VALUES ('key', 'grants', x'03')")
    upgrade(path)
    assert user.execute("SELECT rowid, key_id, kind, content FROM key_attachments").fetchall() == [
        (1, "key", "grants", b"\x03")
    ]


def test_the_last_release_uses_the_database_until_the_upgrade_is_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Version 0.12 knows the revisions up to 0021."""
    path = tmp_path / "repository.sqlite"
    _write(tmp_path, {name: script for name, script in STORED_SCRIPTS.items() if name <= "0021"})

    def start_earlier_version() -> str:
        with monkeypatch.context() as before:
            before.setattr(schema, "MIGRATIONS_DIRECTORY", tmp_path)
            upgrade(path)
            with open_read_only(path) as connection:
                require_known_revision(connection)
                row: tuple[str] = connection.execute("SELECT version_num FROM alembic_version").fetchone()
                return row[0]

    async def level(raise_to: int | None = None) -> int:
        async with open_database_context(str(path)) as database:
            levels = schema.SqlDataFormatLevelRepository(database)
            if raise_to is not None:
                await levels.increase_data_format_level(raise_to)
            return await levels.read_data_format_level()

    def made() -> list[object]:
        with open_read_only(path) as connection:
            return connection.execute("SELECT name, replace(sql, char(10), '') FROM sqlite_master").fetchall()

    assert start_earlier_version() == "0021"
    before = made()
    assert not undo_upgrade(path)
    upgrade(path)
    assert undo_upgrade(path)
    assert made() == before
    assert start_earlier_version() == "0021"
    for _ in range(2):
        upgrade(path)
        assert asyncio.run(level()) == 12
        assert start_earlier_version() == "0021"
    assert asyncio.run(level(13)) == 13
    with pytest.raises(OperatorError, match="this version of Keystead does not support"):
        start_earlier_version()
    assert not undo_upgrade(path)
    assert asyncio.run(level(2)) == 13


def test_an_unfinished_upgrade_to_the_last_release_is_not_undone() -> None:
    """The scripts for it are gone, and the others would raise the level without a migration."""
    downgrades = schema.load_revisions("sqlite_downgrades")
    assert schema.list_downgrade_scripts(["0018", "0021"], downgrades) == []
    assert schema.list_downgrade_scripts(["0021", "0022"], downgrades)


def test_an_upgrade_that_fails_changes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The whole chain is one transaction."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    _write_extended_migrations(tmp_path, **{"9999": f"{NEXT_REVISION_SQL}INSERT INTO nowhere VALUES (1);\n"})  # noqa: S608 - text of ours
    monkeypatch.setattr(schema, "MIGRATIONS_DIRECTORY", tmp_path)
    with pytest.raises(RepositoryUnavailable):
        upgrade(path)
    connection = connect_to_read(path)
    assert connection.execute("SELECT version_num FROM alembic_version").fetchall() == [(max(STORED_SCRIPTS),)]
    assert connection.execute("SELECT name FROM sqlite_master WHERE name = 'more'").fetchall() == []


def test_the_database_of_a_newer_version_is_left_alone(tmp_path: Path) -> None:
    """The error has the next step for the operator."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    connect_to_write(path).execute("UPDATE alembic_version SET version_num = '9999'")
    with pytest.raises(OperatorError, match="install a newer version"):
        upgrade(path)


def test_a_file_that_is_not_a_database_is_unavailable(tmp_path: Path) -> None:
    """Nothing is overwritten."""
    path = tmp_path / "repository.sqlite"
    path.write_text("somebody's notes, long enough to be no empty file" * 100)
    with pytest.raises(RepositoryUnavailable, match="SQLITE_NOTADB"):
        upgrade(path)
    with pytest.raises(sqlite3.DatabaseError):
        sqlite3.connect(path).execute("SELECT 1 FROM sqlite_master")
    assert path.read_text().startswith("somebody's notes")
