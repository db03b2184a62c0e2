"""No file that a command line names is read without limits of size and nesting."""

import tracemalloc

import pytest

from keystead.cli.app import run_cli
from tests.acceptance.service import running_keystead
from tests.unit.interfaces.commands import COMMANDS_BY_PATH
from tests.unit.interfaces.failures import FAILURES, MISSING_DATA_OPTIONS, MISSING_PROFILE_OPTIONS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

HUGE_BYTES = 512 * 2**20
DEEP_FILES = {
    "deep.json": '{"x":' + "[" * 100_000 + "]" * 100_000 + "}",
    "deep.toml": "x=" + "[" * 5000 + "]" * 5000,
    "dotted.toml": "x." * 5000 + "x=1",
}
OUTPUTS_AND_DIRECTORIES = {"--data", "--root", "--output", "--to", "--directory", "--save-in"}
LARGER_INPUTS = {"encrypt source", "sign source", "verify source", "join invitation"}
"""Streams have no limit, and an invitation has the history of a domain."""
EXAMPLES = [
    "backup --to . --encrypt-with",
    "status --exposed-at 2020-01-01T12:00Z --backup-keys",
    "recovery make medium --output offer --passphrase-file",
    "objects check-store --object-store http://127.0.0.1:0 --credentials",
    "health --config",
    "principal put user/ada --policy",
    "key create payroll --policy",
]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("limits")
    with (folder / "huge").open("wb") as file:
        file.truncate(HUGE_BYTES)
    for name, text in {**DEEP_FILES, "taken": ""}.items():
        (folder / name).write_text(text)
    with running_keystead(folder / "data"):
        yield folder


@pytest.fixture(autouse=True)
def shell(folder, monkeypatch):
    monkeypatch.chdir(folder)
    monkeypatch.setenv("HOME", str(folder))
    monkeypatch.setenv("KEYSTEAD_DATA", str(folder / "data"))


def build_arguments(command: str, parameters) -> list[str]:
    """Return the arguments of the command's failing call, but for the running installation."""
    base = list(FAILURES[command][0])
    for name, _ in (MISSING_DATA_OPTIONS, MISSING_PROFILE_OPTIONS):
        if name in base:
            del base[base.index(name) : base.index(name) + 2]
    # Whatever a command does must stay in this folder.
    if "--via" in base:
        base += ["--ssh", "false"]
    if "--root" not in base and any("--root" in parameter.opts for parameter in parameters):
        base += ["--root", "nowhere"]
    return base


def list_command_lines(command: str, file: str):
    """Yield the command's failing call once for each of its input files, with this file in that place."""
    path = tuple(command.split())
    parameters = COMMANDS_BY_PATH[path].params
    base = build_arguments(command, parameters)
    arguments = [parameter for parameter in parameters if not parameter.opts[0].startswith("-")]
    for parameter in parameters:
        name = parameter.opts[0]
        if (
            not parameter.type_descriptor.is_path
            or name in OUTPUTS_AND_DIRECTORIES
            or f"{command} {name}" in LARGER_INPUTS
        ):
            continue
        words = [word for word in base if not word.startswith(f"{name}=")]
        if parameter in arguments:
            index = arguments.index(parameter)
            words[index : index + 1] = [file]
        elif name in words:
            words[words.index(name) + 1] = file
        else:
            words += [name, file]
        yield [*path, *words]


@pytest.mark.parametrize("command", sorted(FAILURES.keys() - {"serve"}))
def test_no_command_exhausts_its_memory_or_its_stack(command):
    for file in DEEP_FILES:
        for words in list_command_lines(command, file):
            run_cli(words)
    for words in list_command_lines(command, "huge"):
        tracemalloc.start()
        try:
            run_cli(words)
            assert tracemalloc.get_traced_memory()[1] < HUGE_BYTES, words
        finally:
            tracemalloc.stop()


@pytest.mark.parametrize("line", EXAMPLES)
def test_a_refusal_names_the_limit(line, capsys):
    assert run_cli([*line.split(), "huge"])
    assert "larger than 4 MiB" in capsys.readouterr().err
    assert run_cli([*line.split(), "deep.json"])
    assert "100 levels" in capsys.readouterr().err


@pytest.mark.parametrize("file", ["deep.toml", "dotted.toml"])
def test_a_refusal_of_toml_names_the_limit(file, capsys):
    assert run_cli(["health", "--config", file])
    assert "100 levels" in capsys.readouterr().err
