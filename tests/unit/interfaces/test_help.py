"""The help of the program, of its groups and of its commands."""

import re
import shlex

import pytest

from keystead.cli.app import run_cli
from keystead.cli.help_layout import EXAMPLE_PREFIX
from keystead.cli.options import RARE_OPTIONS
from keystead.host.commands.table import COMMANDS
from keystead.host.terminal import ExitStatus
from tests.unit.interfaces.commands import COMMANDS_BY_PATH, find_usage_error

EVERYDAY = [name for name, row in COMMANDS.items() if row.is_everyday]


@pytest.fixture
def read_help(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")

    def read(*words):
        assert run_cli(list(words)) == (ExitStatus.DONE if words else ExitStatus.USAGE)
        return capsys.readouterr().out

    return read


@pytest.mark.parametrize("arguments", [["--help"], ["help"], []])
def test_the_help_fits_on_a_screen_with_the_everyday_commands_and_the_way_to_the_others(arguments, read_help):
    lines = read_help(*arguments).splitlines()
    assert len(lines) <= 30
    assert max(map(len, lines)) <= 80
    assert [line.strip().partition("  ")[0] for line in lines if line.startswith("  ")] == EVERYDAY
    for words in re.findall(r"keystead (help.*?)(?:  |$)", "\n".join(lines), re.MULTILINE):
        assert read_help(*words.split())


def test_all_commands_are_listed(read_help):
    listed = [line.partition("  ")[0] for line in read_help("help", "all").splitlines()]
    assert listed == [name for name in COMMANDS if not COMMANDS_BY_PATH[tuple(name.split())].hidden]


def test_all_help_has_one_style_and_shows_no_python_type(read_help):
    for path in COMMANDS_BY_PATH:
        text = read_help(*path, "-h")
        assert text == read_help(*path, "--help")
        assert text.startswith(" ".join(("Usage: keystead", *path)))
        assert not re.search(r"<\w+[>\[]|\{\w+\}|[╭│]", text), path


@pytest.mark.parametrize("name", EVERYDAY)
def test_an_everyday_command_has_a_valid_example_and_its_rare_options_come_last(name, read_help):
    command = COMMANDS_BY_PATH[tuple(name.split())]
    example = " ".join(command.help.rpartition(EXAMPLE_PREFIX)[2].split())
    assert example.startswith(f"keystead {name}")
    text = read_help(*name.split(), "--help")
    assert f"\nExample:\n  {example}\n" in text
    assert not re.search("No such option|unexpected|Missing", find_usage_error(shlex.split(example)[1:]))
    assert RARE_OPTIONS not in re.findall(r"^(\S.*):$", text, re.MULTILINE)[:-1]


def test_the_help_of_a_group_begins_with_its_everyday_commands(read_help):
    assert re.search(r"Everyday commands:\n  setup ", read_help("backup", "--help"))


def test_a_choice_ignores_letter_case_and_a_wrong_one_gets_the_list(capsys):
    assert not find_usage_error(["key", "import", "orders", "file", "--encoding", "HEX"])
    assert run_cli(["key", "import", "orders", "file", "--encoding", "hexa"]) == ExitStatus.USAGE
    assert capsys.readouterr().err.splitlines() == [
        "keystead: invalid value for '--encoding': 'hexa' is not one of 'raw', 'hex', 'base64'",
        "  see: keystead help key import",
    ]
