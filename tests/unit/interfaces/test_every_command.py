"""Checks that all commands have help, ``--json`` and documented exit statuses."""

import errno
import json
import os
from pathlib import Path

import pytest
from typer.core import TyperArgument, TyperGroup, TyperOption

from keystead import __version__
from keystead.cli.app import run_cli
from keystead.errors import OperatorError
from keystead.host.exit_status import EXIT_STATUS_DESCRIPTIONS, EXIT_STATUSES
from keystead.host.terminal import ExitStatus
from keystead.transport.modules import module_client
from tests.unit.interfaces.commands import COMMANDS_BY_PATH, Path_
from tests.unit.interfaces.failures import FAILURES, MISSING_DATA_OPTIONS

COMMANDS_WITHOUT_JSON = {("up",), ("serve",), ("help",), ("host", "step")}
"""Commands that run until they are stopped, or have only one kind of output."""
LEAF_COMMAND_PATHS = [path for path, command in COMMANDS_BY_PATH.items() if not isinstance(command, TyperGroup)] + [
    ("backup",)
]


@pytest.fixture(autouse=True)
def scratch_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Start in a directory with one file, whose name is taken; do not wait long for absent modules."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "taken").touch()
    monkeypatch.setattr(module_client, "CALL_TIMEOUT_SECONDS", 0.01)


@pytest.mark.parametrize("path", COMMANDS_BY_PATH, ids=" ".join)
def test_every_command_option_and_argument_is_explained(path: Path_) -> None:
    """Every command, option and argument has a help text."""
    command = COMMANDS_BY_PATH[path]
    assert command.help
    for parameter in command.params:
        assert isinstance(parameter, TyperOption | TyperArgument)
        assert parameter.help, parameter.name


@pytest.mark.parametrize("words", [[], ["key"], ["key", "create"], ["up"]], ids=" ".join)
def test_the_help_command_prints_the_same_as_the_option(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli(["help", *words]) == ExitStatus.DONE
    printed = capsys.readouterr().out
    run_cli([*words, "--help"])
    assert printed == capsys.readouterr().out


def test_help_for_an_unknown_command_is_a_usage_error() -> None:
    assert run_cli(["help", "unknown"]) == ExitStatus.USAGE


def test_the_version_command_prints_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli(["version"]) == run_cli(["--version"]) == ExitStatus.DONE
    assert capsys.readouterr().out == f"keystead {__version__}\n" * 2
    run_cli(["version", "--json"])
    assert json.loads(capsys.readouterr().out) == {"version": __version__}


@pytest.mark.parametrize("path", LEAF_COMMAND_PATHS, ids=" ".join)
def test_every_command_with_a_result_offers_json_output(path: Path_) -> None:
    """The option belongs to the command, or to the group before it."""
    commands = [COMMANDS_BY_PATH[path[:length]] for length in range(1, len(path) + 1)]
    has = any("--json" in parameter.opts for command in commands for parameter in command.params)
    assert has is (path not in COMMANDS_WITHOUT_JSON)


def test_an_unreadable_file_of_another_user_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The message names the file and says who can read it. The error is simulated, since root can read every file."""

    def refused(path: Path) -> bytes:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    (tmp_path / "run").mkdir()
    monkeypatch.setattr(Path, "read_bytes", refused)
    assert run_cli(["env", "--data", str(tmp_path)]) == ExitStatus.NOT_FOUND
    told = capsys.readouterr().err
    assert f"Permission denied: {tmp_path / 'run' / 'endpoint.json'}" in told
    assert "as the owner of that file" in told


def test_every_command_is_in_the_table_of_failures() -> None:
    """Only ``version`` cannot fail."""
    assert sorted([*FAILURES, "version"]) == sorted(map(" ".join, LEAF_COMMAND_PATHS))


@pytest.mark.parametrize("command", FAILURES)
def test_every_error_ends_with_what_to_do_next(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Errors go to standard error, start in lower case, have no full stop, and set the exit status."""
    arguments, ending = FAILURES[command]
    words = command.split()
    if words[:2] == ["domain", "request"]:
        words[2:2] = MISSING_DATA_OPTIONS
    assert run_cli([*words, *arguments]) == ending
    printed = capsys.readouterr()
    assert printed.out == ""
    told = printed.err.removeprefix("keystead: ").rstrip("\n")
    problem, _, next_step = told.partition("; " if command == "serve" else "\n  ")
    for sentence in (problem, next_step):
        assert sentence
        assert sentence[0] == sentence[0].lower()
        assert not sentence.endswith(".")


@pytest.mark.parametrize("path", LEAF_COMMAND_PATHS, ids=" ".join)
def test_an_unknown_option_is_a_usage_error(path: Path_, capsys: pytest.CaptureFixture[str]) -> None:
    """An unknown option is reported before anything is done."""
    assert run_cli([*path, "--no-such-option"]) == ExitStatus.USAGE
    assert "--no-such-option" in capsys.readouterr().err


def test_every_exit_status_is_described_and_every_error_type_has_its_own() -> None:
    """Each exit status has a meaning, and each kind of error its own status."""
    assert set(EXIT_STATUS_DESCRIPTIONS) == set(ExitStatus)
    assert set(EXIT_STATUSES) == {OperatorError, *OperatorError.__subclasses__()}
    assert len(set(EXIT_STATUSES.values())) == len(EXIT_STATUSES)


def test_json_is_the_only_thing_on_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    """Messages for people go to standard error."""
    assert run_cli(["operator", "keygen", "key", "--comment", "ada", "--json"]) == ExitStatus.DONE
    printed = capsys.readouterr()
    report = json.loads(printed.out)
    assert (report["key"], report["public"]) == ("key", Path("key.pub").read_text().strip())
    assert report["fingerprint"] in printed.err
