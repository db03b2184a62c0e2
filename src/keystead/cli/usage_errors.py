"""Turns what typer rejects into an error like all others: the problem, and the next step."""

import re
from collections.abc import Iterator

from typer.core import TyperGroup

from keystead.cli.command_line import CommandLine
from keystead.errors import UsageError
from keystead.host.advice import format_remote_command


def explain_usage_error(line: CommandLine, message: str) -> UsageError:
    """Return the error for a command line that typer has rejected with this message."""
    # Pydantic begins a validator's message with "Value error".
    problem = " ".join(message.replace("Value error, ", "").split()).removesuffix(".")
    root = line.levels[0]
    if not line.name and root.words and (meant := _find_groups_with(root.command, root.words[0])):
        return UsageError(f"there is no command '{root.words[0]}'", f"did you mean {' or '.join(meant)}?")
    help_step = f"see: {format_remote_command('help', *line.levels[-1].path or ['all'])}"
    return UsageError(
        re.sub(r"^\w", lambda first: first[0].lower(), problem), next(_point_out_misplaced_options(line), help_step)
    )


def _find_groups_with(root: TyperGroup, word: str) -> list[str]:
    """Return the commands that a subcommand without its group may mean. Typer would suggest a similar word."""
    return [f"'{name} {word}'" for name, group in root.commands.items() if word in getattr(group, "commands", ())]


def _point_out_misplaced_options(line: CommandLine) -> Iterator[str]:
    """Say where a group's option belongs, if it was typed behind the subcommand."""
    understood = {name for level in line.levels for option in level.typed for name in option.opts}
    rejected = {word.partition("=")[0] for word in line.arguments if word.startswith("-")} - understood
    if line.name == "verify" and rejected & {"--domain", "--fingerprint"}:
        yield f"to check an erasure statement, run: {format_remote_command('shred', *line.arguments)}"
    for group, subcommand in zip(line.levels, line.levels[-1].path, strict=False):
        if not group.command.invoke_without_command:  # otherwise, its options may mean something else
            names = rejected.intersection(name for option in group.command.params for name in option.opts)
            if names:
                yield f"put {' and '.join(sorted(names))} in front of '{subcommand}'"
