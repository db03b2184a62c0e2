"""Checks that all commands have help, ``--json`` and documented exit statuses."""

import errno
import json
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

from keystead.cli.app import command_line, run
from keystead.errors import OperatorError
from keystead.host.terminal import EXIT_STATUSES, MEANINGS, Exit
from keystead.transport import module_client

Path_ = tuple[str, ...]
RUNNING = {("up",), ("serve",)}
"""Commands that run until they are stopped, and have no answer."""
NOWHERE = ("--data", "nowhere")


def walked(command: object, *path: str) -> Iterator[tuple[Path_, TyperCommand | TyperGroup]]:
    """Yield every command and group with its path."""
    assert isinstance(command, TyperCommand | TyperGroup)
    yield path, command
    if isinstance(command, TyperGroup):
        for name, inner in command.commands.items():
            yield from walked(inner, *path, name)


EVERY: Mapping[Path_, TyperCommand | TyperGroup] = dict(walked(command_line()))
LEAVES = [path for path, command in EVERY.items() if not isinstance(command, TyperGroup)] + [("backup",)]

FAILURES: Mapping[str, tuple[tuple[str, ...], Exit]] = {
    "up": (("--host", "192.0.2.1"), Exit.REFUSED),
    "init": (("--operator-key", "key", "--host", "192.0.2.1"), Exit.REFUSED),
    "join": (("none.json", "--name", "host-b", "--address", "host-b:7601"), Exit.NOT_FOUND),
    "host invite": (("new.json", "--address", "host-a:7601", "--root", "nowhere"), Exit.NOT_FOUND),
    "host accept": (("none.json", "--root", "nowhere"), Exit.NOT_FOUND),
    "host password": (("none", "--root", "nowhere"), Exit.NOT_FOUND),
    "host cores": (("4", "--root", "nowhere"), Exit.NOT_FOUND),
    "host add-service storage": (
        ("--object-store", "https://s3.example", "--object-store-credentials", "none", "--root", "nowhere"),
        Exit.NOT_FOUND,
    ),
    "host add-service identity": (("--root", "nowhere"), Exit.NOT_FOUND),
    "host add-service events": (("--root", "nowhere"), Exit.NOT_FOUND),
    "host add-service fetcher": (("--issuer-host", "issuer.example", "--root", "nowhere"), Exit.NOT_FOUND),
    "host add-service audit": (("--audit-archive", "/archive", "--root", "nowhere"), Exit.NOT_FOUND),
    "host add-service keystores": (("--root", "nowhere"), Exit.NOT_FOUND),
    "env": (NOWHERE, Exit.NOT_FOUND),
    "console": (("--profile", "of-nobody"), Exit.NOT_FOUND),
    "client-model": (("--directory", "taken"), Exit.FAILED),
    "signer": (("--register", "alice", *NOWHERE), Exit.NOT_FOUND),
    "status": (NOWHERE, Exit.NOT_FOUND),
    "health": (("--config", "none.toml"), Exit.NOT_FOUND),
    "identify": (("unix:nobody.sock",), Exit.UNREACHABLE),
    "restore": (("none.backup", *NOWHERE), Exit.NOT_FOUND),
    "objects check-store": (("--object-store", "http://127.0.0.1", "--credentials", "none"), Exit.FAILED),
    "objects decrypt": (
        ("s3://documents/plans", "plans", "--object-store", "http://127.0.0.1", "--credentials", "none"),
        Exit.FAILED,
    ),
    "objects rewrap": (("documents",), Exit.USAGE),
    "usage": (NOWHERE, Exit.NOT_FOUND),
    "serve": (("module", "--config", "none.toml"), Exit.FAILED),
    "domain show": (NOWHERE, Exit.NOT_FOUND),
    "domain status": (NOWHERE, Exit.NOT_FOUND),
    "domain history": (NOWHERE, Exit.NOT_FOUND),
    "domain install": (("none.approved", *NOWHERE), Exit.NOT_FOUND),
    "domain request add-domain-key": ((), Exit.NOT_FOUND),
    "domain request retire-domain-key": (("00",), Exit.NOT_FOUND),
    "domain request reinstate-domain-key": (("00",), Exit.NOT_FOUND),
    "domain request drop-domain-key": (("00",), Exit.NOT_FOUND),
    "domain request add-module": (("module-3", "unix:nobody.sock"), Exit.NOT_FOUND),
    "domain request add-host": (("none.json",), Exit.NOT_FOUND),
    "domain request remove-host": (("host-b",), Exit.NOT_FOUND),
    "domain request remove-module": (("module-3",), Exit.NOT_FOUND),
    "domain request add-operator": (("ada", "none.pub"), Exit.NOT_FOUND),
    "domain request remove-operator": (("ada",), Exit.NOT_FOUND),
    "domain request change-rules": (("--constitutional", "1 of (ada)"), Exit.NOT_FOUND),
    "domain request change-parameters": (("--retirement", "soon"), Exit.USAGE),
    "domain request renew-holder": (("unix:nobody.sock",), Exit.NOT_FOUND),
    "domain request record-destruction": (("unix:nobody.sock",), Exit.NOT_FOUND),
    "domain request abandon": ((), Exit.NOT_FOUND),
    "domain request set-attributes": (("module-1", "place=frankfurt"), Exit.NOT_FOUND),
    "domain request demand-attributes": (("modules", "place=frankfurt"), Exit.NOT_FOUND),
    "domain request discard-damaged": (("11111111-1111-8111-8111-111111111111",), Exit.NOT_FOUND),
    "domain request recover": (("module-1",), Exit.NOT_FOUND),
    "operator show": (("none.request", *NOWHERE), Exit.NOT_FOUND),
    "operator sign": (("none.request", "--key", "none"), Exit.NOT_FOUND),
    "operator gather": (("none.request", "none.sig", *NOWHERE), Exit.NOT_FOUND),
    "operator keygen": (("taken",), Exit.REFUSED),
    "login": (
        ("arn:aws:iam::111122223333:role/app", "--issuer", "nowhere", "--client-id", "cli", "--url", "nowhere"),
        Exit.REFUSED,
    ),
    "module add": (NOWHERE, Exit.NOT_FOUND),
    "module remove": (("module-1", *NOWHERE), Exit.NOT_FOUND),
    "policy explain": (
        ("none.json", "--principal", "arn:aws:iam::111122223333:user/ada", "--action", "kms:Decrypt"),
        Exit.NOT_FOUND,
    ),
    "principal put": (("user/ada", *NOWHERE), Exit.NOT_FOUND),
    "principal update": (("user/ada", "--tag", "team=red", *NOWHERE), Exit.NOT_FOUND),
    "principal key": (("user/ada", *NOWHERE), Exit.NOT_FOUND),
    "principal session": (("role/app", "--name", "ada", *NOWHERE), Exit.NOT_FOUND),
    "principal end-sessions": (("user/ada", *NOWHERE), Exit.NOT_FOUND),
    "principal revoke": (("AKIANOBODY", *NOWHERE), Exit.NOT_FOUND),
    "principal remove": (("user/ada", *NOWHERE), Exit.NOT_FOUND),
    "principal issuer put": (("issuer.example", "--keys", "none.json", "--audience", "a", *NOWHERE), Exit.NOT_FOUND),
    "principal issuer remove": (("issuer.example", *NOWHERE), Exit.NOT_FOUND),
    "principal issuer list": (NOWHERE, Exit.NOT_FOUND),
    "principal list": (NOWHERE, Exit.NOT_FOUND),
    "principal check": (NOWHERE, Exit.NOT_FOUND),
    "principal replace-keys": (NOWHERE, Exit.NOT_FOUND),
    "principal reinstate": (("restored", *NOWHERE), Exit.NOT_FOUND),
    "shred receipt": (("00000000-0000-4000-8000-000000000000", *NOWHERE), Exit.NOT_FOUND),
    "shred verify": (("none.receipt", *NOWHERE), Exit.NOT_FOUND),
    "repository move": (("postgresql://localhost/keys", *NOWHERE), Exit.NOT_FOUND),
    "repository losses": (NOWHERE, Exit.NOT_FOUND),
    "repository recover": (NOWHERE, Exit.NOT_FOUND),
    "repository accept-loss": (("--yes", *NOWHERE), Exit.NOT_FOUND),
    "rotation status": (NOWHERE, Exit.NOT_FOUND),
    "rotation throttle": (("7", *NOWHERE), Exit.NOT_FOUND),
    "rotation begin": (NOWHERE, Exit.NOT_FOUND),
    "rotation pause": (NOWHERE, Exit.NOT_FOUND),
    "rotation resume": (NOWHERE, Exit.NOT_FOUND),
    "rotation abort": (NOWHERE, Exit.NOT_FOUND),
    "rotation waive-backup": (NOWHERE, Exit.NOT_FOUND),
    "upgrade status": (NOWHERE, Exit.NOT_FOUND),
    "upgrade host": ((), Exit.NOT_FOUND),
    "upgrade finish": (NOWHERE, Exit.NOT_FOUND),
    "upgrade undo": (NOWHERE, Exit.NOT_FOUND),
    "recovery make": (("medium", *NOWHERE), Exit.NOT_FOUND),
    "recovery offer": (("medium", *NOWHERE), Exit.NOT_FOUND),
    "recovery attest": (("medium", *NOWHERE), Exit.NOT_FOUND),
    "recovery begin": (NOWHERE, Exit.NOT_FOUND),
    "recovery finish": (("none.approved", "medium", *NOWHERE), Exit.NOT_FOUND),
    "audit show": (NOWHERE, Exit.NOT_FOUND),
    "audit verify": (("--trail", "nowhere"), Exit.NOT_FOUND),
    "backup": ((), Exit.USAGE),
    "backup continuous": (("--off", *NOWHERE), Exit.NOT_FOUND),
    "backup verify": (("none.backup",), Exit.NOT_FOUND),
}
"""One failing call of each command without a service, and its exit status."""


@pytest.fixture(autouse=True)
def empty(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Start in a directory with one file, whose name is taken; do not wait long for absent modules."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "taken").touch()
    monkeypatch.setattr(module_client, "CALL_DEADLINE", 0.01)


@pytest.mark.parametrize("path", EVERY, ids=" ".join)
def test_every_command_option_and_argument_is_explained(path: Path_) -> None:
    """Every command, option and argument has a help text."""
    command = EVERY[path]
    assert command.help
    for parameter in command.params:
        assert isinstance(parameter, TyperOption | TyperArgument)
        assert parameter.help, parameter.name


@pytest.mark.parametrize("path", EVERY, ids=" ".join)
def test_every_command_has_help_by_its_short_name(path: Path_, capsys: pytest.CaptureFixture[str]) -> None:
    """``-h`` prints the same as ``--help``."""
    assert run([*path, "-h"]) == 0
    helped = capsys.readouterr().out
    assert run([*path, "--help"]) == 0
    assert helped == capsys.readouterr().out
    assert "Usage: " in helped


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_every_answer_can_be_had_as_json(path: Path_) -> None:
    """The option belongs to the command, or to the group before it."""
    commands = [EVERY[path[:length]] for length in range(1, len(path) + 1)]
    has = any("--json" in parameter.opts for command in commands for parameter in command.params)
    assert has is (path not in RUNNING)


def test_what_another_user_keeps_to_himself_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The message names the file and says who can read it. The error is simulated, since root can read every file."""

    def refused(path: Path) -> bytes:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    (tmp_path / "run").mkdir()
    monkeypatch.setattr(Path, "read_bytes", refused)
    assert run(["env", "--data", str(tmp_path)]) == Exit.NOT_FOUND
    told = capsys.readouterr().err
    assert f"Permission denied: {tmp_path / 'run' / 'endpoint.json'}" in told
    assert "as the owner of that file" in told


def test_every_command_is_in_the_table_of_failures() -> None:
    """No command is missing in the table."""
    assert sorted(FAILURES) == sorted(map(" ".join, LEAVES))


@pytest.mark.parametrize("command", FAILURES)
def test_every_error_ends_with_what_to_do_next(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Errors go to standard error, start in lower case, have no full stop, and set the exit status."""
    arguments, ending = FAILURES[command]
    words = command.split()
    if words[:2] == ["domain", "request"]:
        words[2:2] = NOWHERE
    assert run([*words, *arguments]) == ending
    printed = capsys.readouterr()
    assert printed.out == ""
    told = printed.err.removeprefix("keystead: ").rstrip("\n")
    problem, _, next_step = told.partition("; " if command == "serve" else "\n  ")
    for sentence in (problem, next_step):
        assert sentence
        assert sentence[0] == sentence[0].lower()
        assert not sentence.endswith(".")


@pytest.mark.parametrize("path", LEAVES, ids=" ".join)
def test_an_option_that_is_not_there_is_a_wrong_usage(path: Path_, capsys: pytest.CaptureFixture[str]) -> None:
    """An unknown option is reported before anything is done."""
    assert run([*path, "--no-such-option"]) == Exit.USAGE
    assert "--no-such-option" in capsys.readouterr().err


def test_one_table_says_how_commands_end() -> None:
    """Each exit status has a meaning, and each kind of error its own status."""
    assert set(MEANINGS) == set(Exit)
    assert set(EXIT_STATUSES) == {OperatorError, *OperatorError.__subclasses__()}
    assert len(set(EXIT_STATUSES.values())) == len(EXIT_STATUSES)


def test_json_is_the_only_thing_on_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    """Messages for people go to standard error."""
    assert run(["operator", "keygen", "key", "--comment", "ada", "--json"]) == Exit.DONE
    printed = capsys.readouterr()
    report = json.loads(printed.out)
    assert (report["key"], report["public"]) == ("key", Path("key.pub").read_text().strip())
    assert report["fingerprint"] in printed.err
