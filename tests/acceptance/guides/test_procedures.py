"""Follows the manual's procedures for emergencies that work with ``keystead up``."""

import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.acceptance.guides.transcripts import read_transcript_steps, run_in_one_shell, run_transcript
from tests.acceptance.probes import wait_until
from tests.acceptance.service import only_sqlite, running_keystead
from tests.hosts import pages
from tests.release_files import find_last_release_file, unpack_program

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), only_sqlite("the procedures replace the database file")]
LAST_RELEASE = find_last_release_file("*/program.tar.xz")
LOST_CHANGES_PAGE = "disaster-recovery.md"
SET_UP_BACKUPS = "mkdir -p backups && keystead backup setup --to backups --recovery-key recovery.key"
DRILL = "keystead backup drill --recovery-key recovery.key"


class Operator:
    """Types commands in one directory, with this version or the last release."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._old_program = folder / "bin" / "keystead"
        self._running = ExitStack()

    def type(self, *commands: str) -> str:
        """Run each command, agree to its question, and return the output. ``keystead up`` keeps running."""
        lines = []
        for command in commands:
            if command.startswith("keystead up "):
                start = self._run_last_release if self._old_program.exists() else running_keystead
                self._running.enter_context(start(self.folder / command.removeprefix("keystead up --data ")))
            else:
                agreed = re.sub("confirm-clock|accept-loss", r"\g<0> --yes", command)
                agreed = agreed.replace("restore --finish", "restore --finish --take-over")
                lines += run_in_one_shell([agreed], self.folder)[0]
        return "\n".join(lines)

    def start(self) -> None:
        self.type("keystead up --data keystead-data")

    def stop(self) -> None:
        self._running.close()

    def install_last_release(self) -> None:
        unpack_program(LAST_RELEASE, self.folder / "release")
        with (self.folder / "release/keystead/host/volumes.py").open("a") as volumes:
            volumes.write("MEMORY_FILE_SYSTEMS = frozenset()\n")  # as the fork server does for other_disk
        command = shlex.join(["env", f"PYTHONPATH={self.folder / 'release'}", sys.executable, "-m", "keystead"])
        self._old_program.parent.mkdir(exist_ok=True)
        self._old_program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        self._old_program.chmod(0o700)

    def upgrade(self) -> None:
        self.stop()
        self._old_program.unlink()
        self.start()

    def encrypt(self) -> None:
        encrypt = "echo salaries | keystead encrypt --key payroll --output sealed"
        self.type(f'eval "$(keystead env)" && keystead key create payroll && {encrypt}')

    def require_decrypted(self, data: str) -> None:
        assert self.type(f'eval "$(keystead env --data {data})" && keystead decrypt sealed') == "salaries"

    @contextmanager
    def _run_last_release(self, data: Path) -> Iterator[None]:
        command = [self._old_program, "up", "--data", data, "--port", "0", "--cores", "2"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            try:
                assert any("is ready" in line for line in process.stdout)
                yield
            finally:
                process.terminate()
                process.communicate()


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    operator = Operator(tmp_path)
    yield operator
    operator.stop()


@pytest.fixture
def distant_target(tmp_path: Path, other_disk: Path) -> None:
    (tmp_path / "backups").symlink_to(other_disk)


def lose_data_directory(operator: Operator) -> None:
    operator.type(SET_UP_BACKUPS)
    operator.encrypt()
    operator.stop()
    shutil.rmtree(operator.folder / "keystead-data")


def copy_database(source: Path, target: Path) -> None:
    with closing(sqlite3.connect(source)) as reader, closing(sqlite3.connect(target)) as writer:
        reader.backup(writer)


@pytest.mark.usefixtures("distant_target")
def test_a_data_directory_is_restored(operator: Operator) -> None:
    operator.start()
    lose_data_directory(operator)
    (check,) = pages.find_commands("restore.md", "Finish the restore", "status")
    commands = pages.read_commands("disaster-recovery.md", "Restore a data directory")
    printed = operator.type(*commands, f"{check} --data restored")
    assert "proved: " in printed
    assert "check passed" in printed
    operator.require_decrypted("restored")


@pytest.mark.usefixtures("distant_target")
def test_a_data_directory_is_recovered_with_a_renewed_recovery_member(operator: Operator) -> None:
    operator.start()
    for command, _ in read_transcript_steps("docs/how-to/disaster-recovery.md"):
        operator.type(command)
    lose_data_directory(operator)
    commands = pages.read_commands("disaster-recovery.md", "Recover a data directory")
    printed = operator.type(*(f"{command} 2>&1" if "recovery finish" in command else command for command in commands))
    assert "continues with module-3, module-4" in printed
    assert "publish the new statement fingerprint" in printed
    assert "check passed" in printed
    operator.require_decrypted("restored")


def test_a_medium_recovers_the_keys_after_a_rehearsal_with_the_last_release(operator: Operator) -> None:
    operator.install_last_release()
    operator.start()
    for command, _ in read_transcript_steps("docs/how-to/disaster-recovery.md")[:3]:
        operator.type(command)
    lose_data_directory(operator)
    commands = pages.read_commands("disaster-recovery.md", "Recover a data directory")
    last = next(index for index, command in enumerate(commands) if "recovery finish" in command)
    *preparing, finishing = commands[: last + 1]
    operator.type(*preparing, finishing, "rm -r restored recover.request*")

    (operator.folder / "bin" / "keystead").unlink()
    operator.type(*preparing)
    assert " --yes" in operator.type(f"! {finishing} 2>&1")
    operator.type(f"{finishing} --yes", "keystead up --data restored")
    operator.require_decrypted("restored")


@pytest.mark.usefixtures("distant_target")
def test_lost_changes_are_recovered_and_the_recovery_is_undone(operator: Operator, tmp_path: Path) -> None:
    database = tmp_path / "keystead-data" / "repository.sqlite"
    operator.start()
    operator.type(SET_UP_BACKUPS, DRILL)
    copy_database(database, tmp_path / "snapshot")
    operator.encrypt()
    operator.stop()
    copy_database(tmp_path / "snapshot", database)
    operator.start()
    wait_until(lambda: "gone back in time" in operator.type("keystead repository losses"))
    wait_until(lambda: "served, but some or all keys" in operator.type("keystead status || test $? = 4"))
    printed = operator.type(*pages.read_commands(LOST_CHANGES_PAGE, "Recover the changes"))
    assert "no changes are missing\ncheck passed" in printed
    operator.require_decrypted("keystead-data")

    operator.type('eval "$(keystead env)" && keystead key create later', "keystead backup now")
    operator.stop()
    operator.type("\n".join(pages.read_commands(LOST_CHANGES_PAGE, "Undo a recovery")).replace("NUMBER", "*"))
    operator.start()
    wait_until(lambda: operator.type("keystead repository losses").count("affected key") == 2)
    save_list, accept, *checks = pages.read_commands(LOST_CHANGES_PAGE, "If changes cannot be recovered")
    assert "also accepts any loss that no host has reported" in operator.type(save_list, f"{accept} 2>&1")
    operator.stop()
    operator.start()
    assert "check passed" in operator.type(*checks)
    assert "payroll" not in operator.type('eval "$(keystead env)" && keystead key list')


def test_a_key_whose_rows_were_deleted_is_fetched(operator: Operator, tmp_path: Path) -> None:
    operator.start()
    operator.encrypt()
    operator.type(SET_UP_BACKUPS)
    operator.stop()
    with closing(sqlite3.connect(tmp_path / "keystead-data" / "repository.sqlite")) as database:
        database.executescript("DELETE FROM key_tokens; DELETE FROM keys")
    operator.start()
    wait_until(lambda: "rolled back" in operator.type("keystead repository losses"))
    printed = operator.type(*pages.read_commands(LOST_CHANGES_PAGE, "If single keys were rolled back"))
    assert printed.endswith("no changes are missing")
    operator.require_decrypted("keystead-data")


@pytest.mark.soak
def test_going_back_before_the_upgrade_is_finished_loses_nothing(operator: Operator) -> None:
    operator.install_last_release()
    operator.start()
    operator.upgrade()
    operator.encrypt()
    status, undo, *with_old_version = pages.read_commands("upgrade.md", "Go back with keystead up")
    assert "is not finished" in operator.type(f"{status} || test $? = 6")
    operator.stop()
    operator.type(undo)
    operator.install_last_release()
    assert "keys can be used" in operator.type(*with_old_version)
    operator.require_decrypted("keystead-data")


def test_the_last_release_is_restored_from_the_automatic_backups_after_a_finished_upgrade(operator, other_disk):
    (operator.folder / "new-backups").symlink_to(other_disk)
    operator.install_last_release()
    operator.start()
    operator.encrypt()
    operator.type(SET_UP_BACKUPS)
    before = datetime.now(UTC).isoformat(timespec="milliseconds")
    operator.upgrade()
    operator.type("keystead upgrade finish --yes", 'eval "$(keystead env)" && keystead key create later')
    operator.type("keystead backup now")
    operator.stop()
    commands = pages.read_commands("upgrade.md", "Restore the old version with keystead up")
    compare, *with_old_version = (command.replace("TIME", before) for command in commands)
    assert "left out: key" in operator.type(f"{compare} 2>&1")
    operator.install_last_release()
    printed = operator.type(*with_old_version)
    assert "check passed" in printed
    operator.require_decrypted("restored")


def test_the_transcript_of_an_upgrade_prints_what_it_shows(operator: Operator) -> None:
    operator.install_last_release()
    operator.start()
    operator.upgrade()
    run_transcript(read_transcript_steps("docs/how-to/upgrade.md"), operator.folder)


def test_the_transcripts_of_a_restore_and_of_its_refusal_print_what_they_show(operator: Operator) -> None:
    operator.start()
    operator.type(SET_UP_BACKUPS)
    newest_segments = []
    for name in ("orders", "payroll", "invoices"):
        before = set(operator.folder.glob("backups/*/*.segment"))
        operator.type(f"keystead key create {name}")
        newest_segments.append(
            wait_until(lambda before=before: set(operator.folder.glob("backups/*/*.segment")) - before)
        )
    operator.stop()
    shutil.copytree(operator.folder / "backups", operator.folder / "damaged")
    lost = max(newest_segments[1]).relative_to(operator.folder / "backups")
    (operator.folder / "damaged" / lost).unlink()
    (restoring,) = pages.find_commands("restore.md", "Restore a production host", "/mnt/backup")
    restoring = pages.substitute(restoring, {"/mnt/backup": "backups", "/var/lib/keystead/incoming": "restored"})
    report, _ = pages.read_listings("restore.md", "Restore a production host", "text")
    steps = [(restoring, report.splitlines()), *read_transcript_steps("docs/how-to/restore.md")]
    run_transcript(steps, operator.folder)
