"""Only one database accepts writes, wherever the switch is interrupted. ``tests/hosts`` adds systemd."""

import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from keystead.admin.provision.database.switch import DatabaseSwitch
from keystead.core.failpoints import Failpoint, FailpointPosition, set_failpoint_hook
from keystead.errors import ForbiddenError
from keystead.host.config import production, toml_io
from keystead.host.data_directory import Installation
from keystead.persistence.engines import sqlite
from tests.acceptance.service import get_postgresql_server
from tests.unit.host.ownership import give_to_another_user

WRITE = "INSERT INTO registers (name, generation, content) VALUES (?, 1, x'00')"


class Host:
    """A root directory with a SQLite file, and a staged configuration."""

    def __init__(self, root: Path) -> None:
        self.source = root / production.SQLITE_FILE.relative_to("/")
        self.source.parent.mkdir(parents=True)
        sqlite.upgrade(self.source)
        (self.source.parents[1] / "installation.toml").write_text(toml_io.dump(Installation("0", "r", "00")))
        self.switch = DatabaseSwitch(root)
        self.switch.stage({"coordinator.toml": b"new", "settings.json": b"grown"})
        (root / "etc/keystead/applied").mkdir()
        self.configuration = root / "etc/keystead/coordinator.toml"
        self.configuration.write_text("old")

    def start_service(self) -> str:
        subprocess.run(self.switch.gate_command, check=True)
        return self.configuration.read_text()

    def write(self, name: str) -> None:
        with closing(sqlite3.connect(self.source, timeout=0, isolation_level=None)) as connection:
            connection.execute(WRITE, (name,))

    def convert(self, hook: Callable[[Failpoint], None] | None = None) -> str:
        database = get_postgresql_server().create_database()
        url = get_postgresql_server().format_url(database)
        set_failpoint_hook(hook)
        with self.switch.close_gate():
            self.switch.copy_and_switch(url, Installation("0", "r", "00", url))
        return database


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    yield Host(tmp_path)
    set_failpoint_hook(None)


def interrupt_at(side: FailpointPosition) -> Callable[[Failpoint], None]:
    def interrupt(point: Failpoint) -> None:
        if point.side is side:
            raise KeyboardInterrupt

    return interrupt


@pytest.mark.slow
def test_after_the_switch_the_old_database_accepts_nothing_and_is_removed(host: Host) -> None:
    host.write("kept")
    host.write("credentials")
    assert get_postgresql_server().query("SELECT name FROM registers", host.convert()) == "kept"
    with pytest.raises(sqlite3.OperationalError, match="no such table"):
        host.write("late")
    host.switch.install_staged_files()
    host.switch.remove_old_database()
    assert host.configuration.read_text() == "new"
    assert {file.read_text() for file in host.configuration.with_name("applied").iterdir()} == {"new", "grown"}
    assert not list(host.source.parent.iterdir())


@pytest.mark.slow
def test_an_interruption_just_before_the_switch_leaves_the_old_database_in_use(host: Host) -> None:
    with pytest.raises(KeyboardInterrupt):
        host.convert(interrupt_at(FailpointPosition.BEFORE))
    assert host.start_service() == "old"
    host.write("later")


@pytest.mark.slow
def test_an_interruption_just_after_the_switch_starts_services_on_the_new_database(host: Host) -> None:
    with pytest.raises(KeyboardInterrupt):
        host.convert(interrupt_at(FailpointPosition.AFTER))
    assert host.start_service() == host.start_service() == "new"


@pytest.mark.slow
def test_nothing_writes_or_starts_between_the_copy_and_the_switch(host: Host) -> None:
    def try_both(_: Failpoint) -> None:
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            host.write("lost")
        program, *arguments = host.switch.gate_command
        assert subprocess.run([program, "--nonblock", *arguments], check=False).returncode

    host.convert(try_both)


def test_no_start_compares_a_file_with_its_copy_while_the_gate_replaces_them(host: Host, tmp_path: Path) -> None:
    (host.source.parents[1] / "installation.toml").write_text(toml_io.dump(Installation("0", "r", "00", "url")))
    move = tmp_path / "mv"
    move.write_text(f'#!/bin/sh\n! flock --nonblock {host.configuration.with_name("applied")} true && /bin/mv "$@"\n')
    move.chmod(0o755)
    subprocess.run(host.switch.gate_command, check=True, env={"PATH": f"{tmp_path}:/usr/bin:/bin"})
    assert host.configuration.read_text() == "new"


def test_an_empty_file_does_not_count_as_the_old_database(host: Host) -> None:
    with pytest.raises(ForbiddenError, match="is empty"):
        host.switch.require_old_database()


def test_another_user_s_link_does_not_count_as_the_old_database(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.source.symlink_to(host.source.rename(host.source.with_name("other")))
    give_to_another_user(host.source, monkeypatch)
    with pytest.raises(ForbiddenError, match="link that another user made"):
        host.switch.require_old_database()
