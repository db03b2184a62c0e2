"""All commands of the program, by their words."""

from collections.abc import Iterator, Mapping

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
