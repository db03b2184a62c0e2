"""An option that would have no effect, or lose a value, is a usage error in every command."""

import shlex

import pytest

from keystead.cli.app import build_cli, run_cli
from keystead.cli.command_line import parse_command_line
from keystead.cli.ignored_options import (
    NEEDED_OPTIONS,
    OPTIONS_THAT_MAY_BE_EMPTY,
    OVERRIDING_OPTIONS,
    refuse_ignored_options,
)
from keystead.errors import UsageError
from keystead.host.terminal import ExitStatus
from tests.questions import find_repetition
from tests.unit.interfaces.commands import COMMANDS_BY_PATH, find_usage_error

COMMANDS = build_cli()
OPTIONS = [(path, option) for path, command in COMMANDS_BY_PATH.items() for option in command.params]
OPTIONS_WITH_VALUES = [(path, option) for path, option in OPTIONS if option.opts[0][0] == "-" and not option.is_flag]


def find_problem(*words: str) -> str:
    try:
        refuse_ignored_options(parse_command_line(COMMANDS, words))
    except UsageError as error:
        return error.problem.removeprefix("nothing was done, because ")
    return ""


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("up --port 1 --port=2", "--port was given 2 times, but takes one value"),
        ("up --port 1 --port=1", ""),
        ("init --strict --no-strict", "--strict or --no-strict was given 2 times, but takes one value"),
        ("domain request -o a --output b abandon", "--output was given 2 times, but takes one value"),
        ("up --no-tls --tls-name a", "--no-tls has no effect together with --tls-name"),
        ("rotation begin --ssh a", "--ssh has no effect without --via"),
        ("host trust renew --ssh a", "--ssh has no effect without hosts"),
        ("host trust renew --ssh a host-a", ""),
        ("shred verify receipt --domain ab", ""),
        ("module add -o a --sign-with key", "--output has no effect together with --sign-with"),
        ("backup --data a recipient remove b", "--data has no effect in front of recipient remove"),
        ("up --storage --storage-port 1 --region a --region b --dev --dev --identity-port 1", ""),
        ("domain request -o a abandon", ""),
        ("up --unknown --port", ""),
        ("key shred a --yes --yes", ""),
    ],
)
def test_only_options_without_effect_are_refused(line: str, problem: str) -> None:
    assert find_problem(*line.split()) == problem


def test_no_command_loses_the_value_of_a_repeated_option():
    for path, option in OPTIONS_WITH_VALUES:
        name = option.opts[0]
        assert ("takes one value" in find_problem(*path, name, "1", name, "2")) != option.multiple, (path, name)


def test_no_command_takes_an_unset_shell_variable_for_a_value():
    for path, option in OPTIONS_WITH_VALUES:
        name = option.opts[0]
        assert ("is empty" in find_problem(*path, name, "")) != (name in OPTIONS_THAT_MAY_BE_EMPTY), (path, name)


def test_no_group_that_is_also_a_command_drops_an_option_in_front_of_a_subcommand():
    cases = [
        (*path, option.opts[0], "1", subcommand)
        for path, option in OPTIONS_WITH_VALUES
        if path and getattr(COMMANDS_BY_PATH[path], "invoke_without_command", False)
        for subcommand in COMMANDS_BY_PATH[path].commands
    ]
    assert cases
    assert [words for words in cases if "in front of" not in find_problem(*words)] == []


def test_the_advice_moves_the_options_behind_the_subcommand(capsys):
    assert run_cli(shlex.split("backup --data 'real one' drill --recovery-key key")) == ExitStatus.USAGE
    advised = find_repetition(capsys.readouterr().err)
    assert advised == ["backup", "drill", "--data", "real one", "--recovery-key", "key"]
    assert (find_problem(*advised), find_usage_error(advised)) == ("", "")


def test_two_namespaces_are_refused(capsys):
    assert run_cli(["--namespace", "a", "--namespace=b", "status"]) == ExitStatus.USAGE
    assert "--namespace was given twice" in capsys.readouterr().err


def test_the_tables_name_existing_options() -> None:
    for beginning, rules in (*NEEDED_OPTIONS.items(), *OVERRIDING_OPTIONS.items()):
        words = tuple(beginning.split())
        existing = {option.opts[0] for path, option in OPTIONS if path[: len(words)] == words}
        assert {name for option, others in rules.items() for name in (option, *others)} <= existing
