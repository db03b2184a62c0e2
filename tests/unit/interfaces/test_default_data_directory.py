"""Commands find the data of a production host from any working directory."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.cli import options
from keystead.cli.app import run_cli
from keystead.host.directory_stamp import write_stamp
from keystead.host.terminal import ExitStatus
from tests.questions import find_repetition

PROGRAM = """
import os, sys
from pathlib import Path
from types import SimpleNamespace
from keystead.cli import options

options.STATE_DIRECTORY = Path(sys.argv[1])
os.chmod(".", 0)
if os.geteuid() == 0:  # root may search any directory
    os.seteuid(65534)
context = SimpleNamespace(params={}, get_parameter_source=lambda _: SimpleNamespace(name="DEFAULT"))
context.command_path, context.find_root = "keystead status", lambda: SimpleNamespace(command_path="keystead")
print(options.resolve_data_directory(context, Path("keystead-data")))
"""


@pytest.mark.slow
def test_the_host_is_found_from_a_directory_that_the_user_may_not_search(
    tmp_path: Path, public_directory: Path
) -> None:
    """As after ``runuser`` in root's home directory."""
    (public_directory / "installation.toml").touch()
    try:
        printed = subprocess.check_output([sys.executable, "-c", PROGRAM, public_directory], cwd=tmp_path, text=True)
    finally:
        tmp_path.chmod(0o700)
    assert printed.strip() == os.fspath(public_directory)


def test_a_trial_that_hides_the_production_host_is_not_changed(tmp_path, public_directory, monkeypatch, capsys) -> None:
    (public_directory / "installation.toml").touch()
    monkeypatch.setattr(options, "STATE_DIRECTORY", public_directory)
    monkeypatch.chdir(tmp_path)
    trial = tmp_path / "keystead-data"
    trial.mkdir()
    write_stamp(trial)
    assert run_cli(["backup", "now"]) == ExitStatus.USAGE
    assert run_cli(find_repetition(capsys.readouterr().err)) == ExitStatus.NOT_FOUND  # this trial is empty
    capsys.readouterr()
    assert run_cli(["backup", "list"]) == ExitStatus.NOT_FOUND
    assert f"add --data {public_directory}" in capsys.readouterr().err


@pytest.fixture
def public_directory() -> Iterator[Path]:
    with TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)
