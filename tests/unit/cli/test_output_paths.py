"""No command takes a bucket, another host or an unexpanded ~ for a local place to write."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.cli import output_paths
from keystead.cli.app import build_cli, run_cli
from keystead.cli.command_line import parse_command_line
from keystead.cli.output_paths import CREATED_ONCE, OUTPUTS, refuse_misleading_outputs, select_names
from keystead.errors import UsageError
from keystead.host.terminal import ExitStatus
from tests.unit.interfaces.commands import COMMANDS_BY_PATH

COMMANDS = build_cli()
MISLEADING = ("s3://keeper:hunter2@bucket/x", "keeper@nas.invalid:/x", "nas.invalid:x", "~", "~/x", "~keeper/x")
ONLY_READ = re.compile(
    r""".*\ --(accept-break|account-policy|add-policy|against|agent|archive|attestation-root|backup|backup-keys|boundary
        |ca-bundle|certificate|changes-from|config|data|device|domain-directory|encrypt-with|from|grants|identity-policy
        |key|key-stores|keys|medium|policy|private-key|public-key|s3-settings|sign-with|signature|source-ca|trail|trust
        |weed|settings|target-.*|.*-file|(.*-)?tls-(cert|key)|object-store-credentials)
    |.*\ (application|approved|archive|file|files|objects|policy|receipt|signatures|source)
    |(backup\ drill|backup\ fetch|restore)\ --(old-)?recovery-key
    |objects\ .*\ --credentials
    |key\ reinstate\ --sealed-key
    |join\ invitation
    |(host\ settings\ send|operator\ .*)\ request
    |recovery\ (offer|attest|finish)\ medium""",
    re.VERBOSE,
)
"""The paths that must exist already, with their commands."""
PARAMETERS = [(path, option) for path, command in COMMANDS_BY_PATH.items() for option in command.params]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("KEYSTEAD_DATA", raising=False)


def is_written(path, option) -> bool:
    return option.opts[0] in select_names(OUTPUTS, path) | select_names(CREATED_ONCE, path)


def is_refused(*words: str) -> bool:
    try:
        refuse_misleading_outputs(parse_command_line(COMMANDS, words))
    except UsageError as error:
        assert "hunter2" not in str(error)  # noqa: PT017 - the caller expects either result
        return True
    return False


def test_every_path_of_every_command_is_known_to_be_written_or_only_read():
    unknown = [
        " ".join((*path, option.opts[0]))
        for path, option in PARAMETERS
        if option.type_descriptor.is_path or re.search("FILE|DIRECTORY|PATH", option.metavar or "")
        if not is_written(path, option)
    ]
    assert [name for name in unknown if not ONLY_READ.fullmatch(name)] == []


def test_the_tables_name_only_what_exists():
    for group, names in (*OUTPUTS.items(), *CREATED_ONCE.items()):
        known = {option.opts[0] for path, option in PARAMETERS if " ".join(path).startswith(group)}
        assert known.issuperset(names), group


@pytest.mark.parametrize("value", MISLEADING)
def test_every_output_refuses_a_misleading_name_unless_it_begins_with_a_dot(value):
    for path, option in PARAMETERS:
        if is_written(path, option):
            name = option.opts[0]
            arguments = [other for other in COMMANDS_BY_PATH[path].params if not other.opts[0].startswith("-")]
            in_front = [name] if name.startswith("-") else ["other"] * arguments.index(option)
            is_understood = ("://" in value and "URL" in (option.metavar or "")) or (
                path == ("client-model",) and value.startswith("~")
            )
            assert is_refused(*path, *in_front, value) != is_understood, (path, name)
            assert not is_refused(*path, *in_front, f"./{value}"), (path, name)


@pytest.mark.parametrize("line", ["decrypt sealed --output-dir=s3://bucket/x", "operator keygen ~/ada", "up"])
def test_the_refusal_comes_before_the_command(monkeypatch, capsys, line):
    Path("s3:/bucket/x").mkdir(parents=True)  # as an earlier version has left it
    monkeypatch.setenv("KEYSTEAD_DATA", "~/data")
    monkeypatch.setattr("keystead.cli.app.read_selection", lambda *_: pytest.fail("the command would run"))
    assert run_cli(line.split()) == ExitStatus.USAGE
    assert "begin with ./" in capsys.readouterr().err


def test_an_installation_with_such_a_name_still_starts():
    Path("~/data").mkdir(parents=True)
    assert not is_refused("up", "--data", "~/data")


@pytest.mark.parametrize("name", ["-", "/dev/stdout", "a/b:c", "dump-2027-01-31T12:00:00.enc", "~$report.docx.enc"])
def test_ordinary_names_are_local(name):
    assert not is_refused("encrypt", "-o", name)


@pytest.mark.parametrize("name", [r"C:\x", "c:/x", "D:x", r"\\?\C:\x", r"\\server\share\x", r".\a:b", "NUL:"])
def test_drives_and_shares_are_local_on_windows(monkeypatch, name):
    monkeypatch.setattr(output_paths, "sys", SimpleNamespace(platform="win32"))
    assert not is_refused("encrypt", "-o", name)
    assert all(is_refused("encrypt", "-o", value) for value in (*MISLEADING, r"~\x"))
