"""Old versions of SQLite. ``tests/integration/test_oldest_sqlite.py`` runs the real library."""

import re
import sqlite3
from contextlib import closing

import pytest

from keystead.cli.app import run_cli
from keystead.errors import OperatorError
from keystead.persistence import schema
from keystead.persistence.engines import sqlite


def test_an_older_version_is_refused_before_anything_is_created(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 33, 0))
    monkeypatch.setattr(sqlite3, "sqlite_version", "3.33.0")
    with pytest.raises(OperatorError, match=r"needs SQLite 3\.34"):
        sqlite.upgrade(tmp_path / "keys")
    with closing(sqlite3.connect(":memory:")) as backup, pytest.raises(OperatorError, match=r"needs SQLite 3\.34"):
        sqlite.require_unmodified_schema(backup)
    assert run_cli(["up", "--port", "0", "--data", str(tmp_path / "data")])
    assert "needs SQLite 3.34 or newer, but Python uses 3.33.0" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("clause", ["RETURNING", "DROP COLUMN"])
def test_no_upgrade_needs_more_than_the_oldest_version(clause):
    revisions = [*schema.load_revisions("sqlite"), *schema.load_revisions("sqlite_downgrades")]
    assert [revision.id for revision in revisions if clause in revision.script] == []


def test_newer_syntax_is_only_in_files_that_check_the_version_or_engine():
    newer = re.compile(r"RETURNING|DROP COLUMN|CONFLICT DO UPDATE|MATERIALIZED|(RIGHT|FULL) JOIN|DISTINCT FROM|->>")
    sources = schema.MIGRATIONS_DIRECTORY.parent.rglob("*.py")
    found = {path.name for path in sources if newer.search(path.read_text())}
    assert found == {"database.py", "key_writer.py", "postgresql.py", "sqlite.py"}
