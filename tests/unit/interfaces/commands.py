"""All commands of the program, by their words."""

from collections.abc import Iterator, Mapping

import typer
from typer.core import TyperCommand, TyperGroup

from keystead.cli.app import build_cli

Path_ = tuple[str, ...]


def walk_command_tree(command: object, *path: str) -> Iterator[tuple[Path_, TyperCommand | TyperGroup]]:
    """Yield every command and group with its path."""
    assert isinstance(command, TyperCommand | TyperGroup)
    yield path, command
    if isinstance(command, TyperGroup):
        for name, inner in command.commands.items():
            yield from walk_command_tree(inner, *path, name)


COMMANDS_BY_PATH: Mapping[Path_, TyperCommand | TyperGroup] = dict(walk_command_tree(build_cli()))


def find_usage_error(arguments: list[str]) -> str:
    """Return why the program would not take these arguments; nothing is run."""
    command, context = COMMANDS_BY_PATH[()], None
    try:
        while True:
            context = command.make_context(command.name or "", list(arguments), parent=context)
            rest = [*context._protected_args, *context.args]  # noqa: SLF001 - what is left for the next command
            if not isinstance(command, TyperGroup) or not rest:
                return ""
            _, found, arguments = command.resolve_command(context, rest)
            assert found is not None
            command = found
    except typer.Exit:
        return ""
    except Exception as error:  # noqa: BLE001 - typer has its own kinds
        return str(getattr(error, "message", "")) or type(error).__name__
