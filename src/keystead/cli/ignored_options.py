"""Refuses a command line in which an option would have no effect, or a value would be lost."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import typer

from keystead.cli.command_line import CommandLine, Level
from keystead.errors import UsageError
from keystead.host.advice import format_arguments
from keystead.host.defaults import OPTIONS_BY_SWITCH

_SSH_OPTIONS: Final = ("--ssh", "--remote-command")
NEEDED_OPTIONS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    **{command: {"--audit-keep": ("--audit-archive",)} for command in ("init", "join")},
    **{command: dict.fromkeys(_SSH_OPTIONS, ("--via",)) for command in ("rotation", "shred finish")},
    "host trust": dict.fromkeys(_SSH_OPTIONS, ("hosts",)),
    **{command: {"--exclude": ("--output-dir",)} for command in ("encrypt", "decrypt")},
    "inspect": dict.fromkeys(("--profile", "--region", "--data"), ("--outdated",)),
    "access retire": {"--ca-bundle": ("--iam",)},
}
"""By command or group, each option that has an effect only together with one of some others."""
OVERRIDING_OPTIONS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "up": OPTIONS_BY_SWITCH,
    "login": {"--port": ("--device",), "--redirect-uri": ("--device",)},
    "audit show": {"--data": ("--trail",)},
    "usage": {"--data": ("--trail",), "--csv": ("--json",)},
    **{
        command: {"--data": ("--domain-directory",)}
        for command in ("domain show", "domain history", "operator show", "operator gather", "shred verify")
    },
    **{
        f"rotation {command}": {"--key": ("--agent",)}
        for command in ("abort", "pause", "resume", "throttle", "waive-backup")
    },
    "": {"--output": ("--sign-with",), "--data": ("--via",)},
}
"""By command or group, each option that has no effect together with one of some others. ``""`` stands for all."""
OPTIONS_THAT_MAY_BE_EMPTY: Final = frozenset(
    {"--description", "--comment", "--note", "--default-key", "--join-options", "--scope", "--client-secret"}
)
"""For all others, an empty value is most likely a shell variable that was not set."""


def list_given_options(context: typer.Context) -> frozenset[str]:
    """Return the options of a command that do not have their defaults, each by its first name."""
    sources = {option.opts[0]: context.get_parameter_source(option.name or "") for option in context.command.params}
    return frozenset(
        name for name, source in sources.items() if name.startswith("-") and source and source.name != "DEFAULT"
    )


class Mistake(NamedTuple):
    """An option that would have no effect, or lose a value."""

    option: str
    problem: str
    next_step: str


def refuse_ignored_options(line: CommandLine) -> None:
    """Raise UsageError for the first option that would have no effect. The parser reports invalid ones later."""
    for mistake in _find_mistakes(line.levels):
        raise UsageError(f"nothing was done, because {mistake.problem}", mistake.next_step)


def _find_mistakes(levels: Sequence[Level]) -> Iterator[Mistake]:
    for level in levels:
        yield from _find_lost_values(level)
        yield from _find_options_without_effect(level)
        # Such a group is also a command, and its options belong to that command alone.
        if level.path and level.typed and level is not levels[-1] and level.command.invoke_without_command:
            yield _describe_misplaced_options(level, levels[-1])


def _find_lost_values(level: Level) -> Iterator[Mistake]:
    for option in level.command.params:
        name, given = option.opts[0], level.values.get(option.opts[0], ())
        if not name.startswith("-"):
            continue
        if len(set(given)) > 1 and not option.multiple:  # the values are not shown, because one may be secret
            names = " or ".join([name, *option.secondary_opts])
            yield Mistake(name, f"{names} was given {len(given)} times, but takes one value", "keep only one of them")
        if "" in given and name not in OPTIONS_THAT_MAY_BE_EMPTY:
            yield Mistake(name, f"{name} is empty", "give it a value, or omit it")


def _find_options_without_effect(level: Level) -> Iterator[Mistake]:
    typed = set(level.values)
    for option, others in _select_rules(NEEDED_OPTIONS, level.path):
        if option in typed and typed.isdisjoint(others):
            yield Mistake(option, f"{option} has no effect without {others[0]}", f"add {others[0]}, or omit {option}")
    for option, others in _select_rules(OVERRIDING_OPTIONS, level.path):
        for other in typed.intersection(others) if option in typed else ():
            yield Mistake(option, f"{option} has no effect together with {other}", "omit one of them")


def _select_rules(
    table: Mapping[str, Mapping[str, tuple[str, ...]]], path: Sequence[str]
) -> Iterator[tuple[str, tuple[str, ...]]]:
    for beginning, rules in table.items():
        if list(path[: len(beginning.split())]) == beginning.split():
            yield from rules.items()


def _describe_misplaced_options(group: Level, command: Level) -> Mistake:
    name, subcommand = group.typed[0].opts[0], command.path[len(group.path) :]
    problem = f"{name} has no effect in front of {' '.join(subcommand)}"
    known = {option.opts[0] for option in command.command.params}
    if unknown := [option.opts[0] for option in group.typed if option.opts[0] not in known]:
        return Mistake(name, problem, f"omit {unknown[0]}, which {' '.join(command.path)} does not take")
    in_front = group.words[: -len(subcommand) - len(command.words)]
    return Mistake(name, problem, f"run: {format_arguments([*command.path, *in_front, *command.words])}")
