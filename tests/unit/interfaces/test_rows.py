"""The row of each command agrees with the command."""

import ast
import inspect
from pathlib import Path

import pytest
import typer

from keystead.cli import app
from keystead.host.commands.row import Effect, Place
from keystead.host.commands.table import COMMANDS
from keystead.output.result import Result
from tests.unit.interfaces.commands import COMMANDS_BY_PATH

TESTS = Path(__file__).parents[2]


def test_every_row_has_its_command():
    assert [name for name in COMMANDS if tuple(name.split()) not in COMMANDS_BY_PATH] == []


def test_a_command_without_a_row_does_not_load(monkeypatch):
    program = typer.Typer()
    program.callback()(lambda: None)
    program.command("novel")(lambda: None)
    monkeypatch.setattr(app, "app", program)
    with pytest.raises(LookupError, match="'novel' has no row"):
        app.build_cli("novel")


def test_the_place_of_a_command_agrees_with_its_options():
    needed = {Place.CLIENT: "--profile", Place.IAM: "--iam", Place.PRODUCTION: "--root", Place.DATA: "--data"}
    needed |= {Place.OPERATOR: "--key", Place.DOCUMENTS: "--domain-directory", Place.IDENTITIES: "--data"}
    for name, row in COMMANDS.items():
        path = tuple(name.split())
        levels = [COMMANDS_BY_PATH[path[:length]] for length in range(1, len(path) + 1)]
        options = {option.opts[0] for level in levels for option in level.params}
        assert row.place not in needed or needed[row.place] in options, name
        assert ("--iam" in options) == (row.place is Place.IAM), name


def test_no_service_imports_lazily():
    assert not [row.name for row in COMMANDS.values() if row.imports_lazily and row.effect is Effect.SERVES]


def test_every_command_returns_a_result_unless_it_serves():
    def returns_result(name):
        function = inspect.unwrap(COMMANDS_BY_PATH[tuple(name.split())].callback)
        return function.__annotations__["return"] in {Result, Result | None}

    without = [name for name, row in COMMANDS.items() if row.effect is not Effect.SERVES and not returns_result(name)]
    assert without == ["help"]


def test_a_test_runs_every_change_twice():
    """See ``tests/twice.py``."""
    sources = (path.read_text() for path in TESTS.rglob("*.py") if "node_modules" not in path.parts)
    nodes = (node for source in sources if "run_twice(" in source for node in ast.walk(ast.parse(source)))
    calls = [node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "run_twice"]
    tested = {call.args[1].value for call in calls if isinstance(call.args[1], ast.Constant)}
    changes = {name for name, row in COMMANDS.items() if row.effect not in {Effect.READS, Effect.SERVES}}
    assert sorted(changes - tested) == []
