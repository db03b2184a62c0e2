"""Commands find ``keystead-data`` after an upgrade and after a restore. A copy of it has to be named once."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.acceptance.service import only_sqlite, running_keystead
from tests.backup_files import write_copy
from tests.release_files import find_last_release_file, unpack_program

pytestmark = [pytest.mark.slow, only_sqlite("copies of the directory would share one database")]


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("KEYSTEAD_DATA", raising=False)


def test_a_restored_directory_is_trusted_and_a_copy_after_one_start(tmp_path: Path) -> None:
    with running_keystead(tmp_path / "original"):
        backup = write_copy(tmp_path / "original", tmp_path)
    assert run_cli(["restore", *backup]) == ExitStatus.DONE
    assert run_cli(["principal", "list"]) == ExitStatus.DONE

    shutil.rmtree("keystead-data")
    subprocess.run(["cp", "-r", "original", "keystead-data"], check=True)
    assert run_cli(["principal", "list"]) == ExitStatus.REFUSED
    with running_keystead(tmp_path / "keystead-data"):
        assert run_cli(["principal", "list"]) == ExitStatus.DONE


@pytest.mark.soak
def test_the_directory_of_the_last_release_is_trusted(tmp_path: Path) -> None:
    program = find_last_release_file("*/program.tar.xz")
    unpack_program(program, tmp_path)
    command = [sys.executable, "-m", "keystead", "up", "--port", "0"]
    environment = {"PYTHONPATH": str(tmp_path)}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as released:
        try:
            assert released.stdout is not None
            assert any(b"ready" in line for line in released.stdout)
            assert run_cli(["principal", "list"]) == ExitStatus.DONE
        finally:
            released.terminate()
            released.communicate()
    assert run_cli(["principal", "list"]) == ExitStatus.DONE
