"""Splits a command line into its command and options, once, for all checks that precede a command.

Typer converts the values afterwards, and reports the invalid ones.
"""

from collections.abc import Mapping, Sequence
from copy import copy
from typing import Any, Final, NamedTuple

import typer

from keystead.errors import UsageError
from keystead.host.commands.row import Command
from keystead.host.commands.table import COMMANDS

_CLUSTER_OPTIONS: Final = ("--namespace", "--context")


class Level(NamedTuple):
    """The part of a command line that belongs to one group or command."""

    path: tuple[str, ...]
    command: Any
    values: Mapping[str, Sequence[Any]]
    """All values of each typed option or argument, by its first name. A flag has the value True."""
    typed: list[Any]
    """The options in the order in which they were typed, with repetitions."""
    words: list[str]
    """The command line after ``path``."""

    def takes(self, name: str) -> bool:
        """Return whether the group or command has this option."""
        return any(option.opts[0] == name for option in self.command.params)


class CommandLine(NamedTuple):
    """A command line without its cluster options, from the program down to the last word that names a command."""

    levels: Sequence[Level]

    @property
    def arguments(self) -> list[str]:
        """All words."""
        return self.levels[0].words

    @property
    def name(self) -> str:
        """The words that name the command or group."""
        return " ".join(self.levels[-1].path)

    @property
    def row(self) -> Command | None:
        """The command's row; None for a group."""
        return COMMANDS.get(self.name)

    @property
    def options(self) -> list[str]:
        """The names of all options and arguments that the command and its groups take."""
        return [option.opts[0] for level in self.levels for option in level.command.params]

    def has(self, name: str) -> bool:
        """Return whether an option was typed."""
        return any(name in level.values for level in self.levels)

    def get(self, name: str) -> str:
        """Return the last value of an option; empty if it has none."""
        values = [value for level in self.levels for value in level.values.get(name, ())]
        return values[-1] if values and isinstance(values[-1], str) else ""


def split_cluster_options(arguments: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options in front of a command that select a Kubernetes namespace, and the other arguments.

    Raises UsageError if they name two.
    """
    options: dict[str, str] = {}
    remaining = list(arguments)
    while remaining and remaining[0].partition("=")[0] in _CLUSTER_OPTIONS:
        name, sign, value = remaining.pop(0).partition("=")
        value = value if sign or not remaining else remaining.pop(0)
        if options.setdefault(name, value) != value:
            raise UsageError(f"nothing was done, because {name} was given twice", "keep only one of them")
    return options, remaining


def parse_command_line(root: Any, arguments: Sequence[str]) -> CommandLine:  # noqa: ANN401 - typer keeps the type private
    """Split a command line, without checking its values or running anything."""
    levels = []
    command, words = root, list(arguments)
    path: tuple[str, ...] = ()
    while command is not None:
        values, remaining, order = _make_parser(root, command).parse_args(list(words))
        given = {_get_name(option): _list_values(values.get(option.name)) for option in order}
        typed = [option for option in order if option.opts[0].startswith("-")]
        levels.append(Level(path, command, {name: found for name, found in given.items() if found}, typed, words))
        name, *words = remaining or [""]
        command = getattr(command, "commands", {}).get(name)
        path += (name,)
    return CommandLine(levels)


def _make_parser(root: Any, command: Any) -> Any:  # noqa: ANN401 - as above
    """Return a parser that keeps every value of an option. Typer's own keeps only the last one."""
    repeatable = copy(command)
    repeatable.params = list(map(copy, command.params))
    for option in repeatable.params:
        option.multiple = True
    return repeatable.make_parser(typer.Context(repeatable, resilient_parsing=True, **root.context_settings))


def _get_name(option: Any) -> str:  # noqa: ANN401 - as above
    return "--help" if "--help" in option.opts else option.opts[0]  # typer shuffles the names of this one


def _list_values(parsed: object) -> list[Any]:
    if isinstance(parsed, list | tuple):
        return list(parsed)
    return [] if parsed is None else [parsed]
