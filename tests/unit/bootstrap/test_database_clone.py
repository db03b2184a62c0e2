"""Patroni deletes the data directory when cloning fails, so the data must be elsewhere by then."""

from pathlib import Path

import pytest

from keystead.bootstrap import database_clone
from keystead.services.database.former_data import list_old_data_directories
from tests.postgresql import find_program_directory


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / "postgresql").mkdir()
    (tmp_path / "postgresql" / "keys").write_text("last copy")
    return tmp_path / "postgresql"


def clone_from_unreachable_primary(data: Path) -> int:
    """Run the program as Patroni does, with a socket at which nothing listens."""
    arguments = [
        f"--datadir={data}",
        f"--programs={find_program_directory()}",
        f"--connstring=host={data.parent}",
        "--role=replica",
    ]
    return database_clone.main(arguments)


def read_copies(data: Path) -> list[str]:
    return [(copy.path / "keys").read_text() for copy in list_old_data_directories(data.with_name("former-data"))]


def test_data_is_set_aside_once_although_the_primary_does_not_answer(data: Path) -> None:
    assert clone_from_unreachable_primary(data)
    assert [path.name for path in data.parent.iterdir()] == ["former-data"]
    data.mkdir()
    assert clone_from_unreachable_primary(data)
    assert read_copies(data) == ["last copy"]


def test_data_is_set_aside_without_space_for_a_new_copy(
    data: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(database_clone, "MIN_FREE_BYTES_AFTER_CLONE", 1 << 60)
    assert clone_from_unreachable_primary(data)
    assert read_copies(data) == ["last copy"]
    assert "no_space_to_copy_database" in capfd.readouterr().err


def test_cloning_does_not_fail_while_the_data_cannot_be_moved(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    obstacle = data.with_name("former-data")
    obstacle.touch()
    monkeypatch.setattr(database_clone.time, "sleep", lambda _: obstacle.unlink())
    clone_from_unreachable_primary(data)
    assert read_copies(data) == ["last copy"]


def test_the_copy_uses_no_replication_slot(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a slot, the primary would count the unfinished copy as its synchronous standby."""
    commands: list[list[str]] = []
    monkeypatch.setattr(database_clone.subprocess, "call", lambda command: commands.append(command) or 1)
    assert clone_from_unreachable_primary(data)
    assert "--no-slot" in commands[-1]


def test_the_copy_notices_a_primary_that_has_vanished(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    commands: list[list[str]] = []
    monkeypatch.setattr(database_clone.subprocess, "call", lambda command: commands.append(command) or 1)
    clone_from_unreachable_primary(data)
    (connection,) = [word.removeprefix("--dbname=") for word in commands[-1] if word.startswith("--dbname=")]
    settings = dict(setting.split("=") for setting in connection.split())
    assert settings.keys() == {"host", "connect_timeout", "keepalives_idle", "keepalives_interval", "tcp_user_timeout"}
