"""Which installation a command uses after ``eval "$(keystead env)"``."""

import json
import os
import re
import shlex
from pathlib import Path

import pytest

from keystead.cli import options, shell_selection
from keystead.cli.app import build_cli, run_cli
from keystead.cli.command_line import parse_command_line
from keystead.cli.selection import read_selection
from keystead.errors import UsageError
from keystead.host.data_directory import DataDirectory
from keystead.host.directory_stamp import write_stamp
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.host.terminal import ExitStatus


def install(name):
    directory = DataDirectory(Path(name).absolute())
    directory.prepare()
    os.close(directory.lock())
    (directory.path / "installation.toml").touch()
    (directory.path / "run").mkdir(exist_ok=True)
    write_endpoint_file(directory.path, Endpoint("http://127.0.0.1:1", "us-east-1"))
    write_stamp(directory.path)
    return directory.path


@pytest.fixture(autouse=True)
def selected(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("KEYSTEAD_DATA", "AWS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    for module in (options, shell_selection):
        monkeypatch.setattr(module, "STATE_DIRECTORY", tmp_path / "production")
    data = install("my trial")
    assert run_cli(["env", "--data", "my trial", "--json"]) == ExitStatus.DONE
    monkeypatch.setenv("KEYSTEAD_SHELL_DATA", json.loads(capsys.readouterr().out)["KEYSTEAD_SHELL_DATA"])
    return data


def select(line):
    return read_selection(parse_command_line(build_cli(line.split()[0]), line.split()))


def choose(line):
    """Return the data directory that the parser would give to a command."""
    words = shlex.split(line)
    command = build_cli(words[0])
    context = command.make_context("keystead", list(words))
    while hasattr(command, "commands"):
        name = words.pop(0)
        command = command.commands[name]
        context = command.make_context(name, list(words), parent=context)
    return Path(context.params["data"]).absolute()


@pytest.mark.parametrize("line", ["status", "env", "access revoke app", "backup now"])
def test_commands_and_their_advice_follow_the_shell(selected, line):
    assert choose(line) == selected
    assert select(line).data == selected


@pytest.mark.parametrize("other", ["keystead-data", "production"])
def test_a_change_is_refused_while_the_default_is_another_installation(selected, other, capsys):
    default = install(other)
    for line in ("backup --to file", "domain request add-domain-key", "access revoke app"):
        assert run_cli(line.split()) == ExitStatus.USAGE
        advice = re.search(r"add (--data .*) or (--data .*),", capsys.readouterr().err).groups()
        assert [choose(f"access revoke app {option}") for option in advice] == [selected, default]
    assert choose("access list") == selected
    assert f"using {selected}" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["host cores 2", "host trust switch", "upgrade host"])
def test_the_production_host_is_not_changed_against_the_selection(line):
    install("production")
    with pytest.raises(UsageError, match="unset KEYSTEAD_SHELL_DATA"):
        select(line)


def test_a_selected_region_leaves_users_in_the_main_directory(selected, monkeypatch, capsys):
    region = selected / "regions" / "eu-west-1"
    monkeypatch.setenv("KEYSTEAD_SHELL_DATA", str(region))
    assert [choose(line) for line in ("rotation begin", "env", "access revoke app")] == [region, region, selected]
    select("access who orders")
    assert "--region eu-west-1" in capsys.readouterr().err
    assert run_cli(["access", "grant", "app", "--key", "orders"]) == ExitStatus.USAGE
    assert "keystead access grant app --key orders --region eu-west-1" in capsys.readouterr().err


def test_the_older_variable_wins(monkeypatch):
    monkeypatch.setenv("KEYSTEAD_DATA", str(install("named")))
    assert choose("access revoke app").name == "named"


@pytest.mark.parametrize("line", ["up", "restore file"])
def test_commands_that_create_an_installation_are_not_redirected(line):
    assert choose(line).name == "keystead-data"


def test_env_selects_the_installation_of_the_working_directory(monkeypatch):
    here = install("keystead-data")
    assert choose("env") == here
    monkeypatch.setenv("KEYSTEAD_SHELL_DATA", str(here))
    assert choose("access revoke app") == here
