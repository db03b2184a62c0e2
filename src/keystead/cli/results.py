"""Turns the result that a command returns into its text or JSON, and its exit status."""

import inspect
from contextlib import nullcontext
from functools import cache, wraps
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from keystead.cli.options import JsonOption
from keystead.host.terminal import keep_output_clear
from keystead.output.result import Result


@cache
def _build_json_option() -> Any:  # noqa: ANN401 - typer keeps the type private
    """Typer builds options only from the signature of a command."""
    app = typer.Typer(add_completion=False)

    @app.command()
    def declare(*, as_json: JsonOption = False) -> None: ...

    return typer.main.get_command(app).params[0]


def print_returned_results(command: TyperCommand | TyperGroup) -> None:
    """Make a command and its subcommands print the Result that they return, and give them ``--json``."""
    for subcommand in getattr(command, "commands", {}).values():
        print_returned_results(subcommand)
    function = command.callback
    if function is None or inspect.unwrap(function).__annotations__.get("return") not in {Result, Result | None}:
        return
    # Such a command streams its output, or takes the option in front of its subcommand.
    reads_option = any(option.name == "as_json" for option in command.params)
    if not reads_option:
        command.params.append(_build_json_option())

    @wraps(function)
    def run(**values: Any) -> None:  # noqa: ANN401 - each command has its own
        from keystead.output.printing import print_result

        as_json = values["as_json"] if reads_option else values.pop("as_json")
        with keep_output_clear() if as_json and not reads_option else nullcontext():
            result = function(**values)
        if result is not None:
            raise typer.Exit(print_result(result, as_json=as_json))

    command.callback = run
