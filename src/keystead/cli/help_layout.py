"""Formats the help of the program, of a group and of a command, all in one style."""

import inspect
import shutil
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Any, Final

from typer.core import TyperArgument, TyperGroup, TyperOption

from keystead.cli import host
from keystead.cli.command_line import CommandLine
from keystead.cli.options import RARE_OPTIONS
from keystead.host.commands.table import COMMANDS

EXAMPLE_PREFIX: Final = "Example: "
_MAX_WIDTH: Final = 120
_MAX_TERM_WIDTH: Final = 28
"""A longer option has its explanation on the next line."""
_ROOT_FOOTER: Final = (
    "All commands: keystead help all        One command: keystead help key create",
    "The manual: keystead help docs/how-to/README.md",
    "On Kubernetes: keystead --namespace NAME [--context NAME] COMMAND",
    "Also: keystead --version, and --install-completion for your shell",
)

type Parameter = TyperArgument | TyperOption
type Entry = tuple[str, str]
"""A term, and its explanation."""


def format_help(line: CommandLine) -> list[str]:
    """Return the help of the first group or command that asks for it, or else of the last."""
    level = next((level for level in line.levels if "--help" in level.values), line.levels[-1])
    command, name = level.command, " ".join(("keystead", *level.path))
    if not level.path:
        return _format_root_help(command)
    paragraphs = _list_paragraphs(command)
    examples = [text.removeprefix(EXAMPLE_PREFIX) for text in paragraphs if text.startswith(EXAMPLE_PREFIX)]
    lines = [f"Usage: {name} {_format_operands(command)}"]
    for paragraph in paragraphs:
        if not paragraph.startswith(EXAMPLE_PREFIX):
            lines += ["", *_wrap(paragraph, _get_width())]
    if examples:
        lines += ["", "Example:", *(f"  {example}" for example in examples)]
    for heading, entries in {**_group_subcommands(command, level.path), **_group_parameters(command)}.items():
        lines += ["", f"{heading}:", *_format_entries(entries)]
    return lines


def format_all_commands(root: TyperGroup) -> list[str]:
    """Return a line for each command, in the order of the table."""
    commands = {name: _find(root, name) for name in COMMANDS}
    return [f"{name:<36} {_summarize(command)}" for name, command in commands.items() if not command.hidden]


def _format_root_help(root: TyperGroup) -> list[str]:
    entries = [(name, _summarize(_find(root, name))) for name, row in COMMANDS.items() if row.is_everyday]
    heading = ("Usage: keystead COMMAND [OPTIONS]", "", root.help or "", "", "Everyday commands:")
    return [*heading, *_format_entries(entries), "", *_ROOT_FOOTER]


def _find(root: Any, name: str) -> Any:  # noqa: ANN401 - typer keeps the type private
    for word in name.split():
        root = root.commands[word]
    return root


def _list_paragraphs(command: Any) -> list[str]:  # noqa: ANN401 - as above
    return [" ".join(paragraph.split()) for paragraph in inspect.cleandoc(command.help or "").split("\n\n")]


def _summarize(command: Any) -> str:  # noqa: ANN401 - as above
    return _list_paragraphs(command)[0].partition(". ")[0].removesuffix(".")


def _format_operands(command: Any) -> str:  # noqa: ANN401 - as above
    if isinstance(command, TyperGroup):
        subcommand = "[COMMAND]" if command.invoke_without_command else "COMMAND"
        return f"[OPTIONS] {subcommand}" if command.params else subcommand
    arguments = [parameter for parameter in command.params if isinstance(parameter, TyperArgument)]
    operands = [
        format_syntax(argument) if argument.required else f"[{format_syntax(argument)}]" for argument in arguments
    ]
    return " ".join([*operands, "[OPTIONS]"])


def _group_subcommands(group: Any, path: Sequence[str]) -> Mapping[str, list[Entry]]:  # noqa: ANN401 - as above
    everyday: list[Entry] = []
    others: list[Entry] = []
    for name, command in getattr(group, "commands", {}).items():
        row = COMMANDS.get(" ".join((*path, name)))
        if not command.hidden:
            (everyday if row and row.is_everyday else others).append((name, _summarize(command)))
    sections = {"Everyday commands": everyday, "Other commands" if everyday else "Commands": others}
    return {heading: entries for heading, entries in sections.items() if entries}


def _group_parameters(command: Any) -> Mapping[str, list[Entry]]:  # noqa: ANN401 - as above
    sections: dict[str, list[Entry]] = defaultdict(list)
    for parameter in command.params:
        if not parameter.hidden:
            sections[_choose_heading(command.name, parameter)].append((format_syntax(parameter), _explain(parameter)))
    order = {"Arguments": 0, "Options": 1, RARE_OPTIONS: 3}
    return dict(sorted(sections.items(), key=lambda section: order.get(section[0], 2)))


def _choose_heading(command: str, parameter: Parameter) -> str:
    if isinstance(parameter, TyperArgument):
        return "Arguments"
    if parameter.rich_help_panel:
        return parameter.rich_help_panel
    panels = host.OPTION_PANELS if command in {"up", "init", "join"} else {}
    return next((panel for panel, prefixes in panels.items() if parameter.opts[0].startswith(prefixes)), "Options")


def format_syntax(parameter: Parameter) -> str:
    """Return an argument or option as it is typed, such as ``--key, -k KEY``."""
    if isinstance(parameter, TyperArgument):
        syntax = parameter.metavar or parameter.name.upper()
        return f"{syntax}..." if parameter.nargs < 0 and "..." not in syntax else syntax
    names = ", ".join([*parameter.opts, *parameter.secondary_opts])
    return names if parameter.is_flag else f"{names} {parameter.metavar or _name_value(parameter)}"


def _name_value(option: TyperOption) -> str:
    if option.type_descriptor.is_path:
        return "PATH"
    if option.type_descriptor.annotation in {int, float}:
        return "NUMBER"
    return option.opts[0].rpartition("-")[2].upper()


def list_remarks(parameter: Parameter) -> Iterator[str]:
    """Yield a sentence each for a parameter's choices, its limits and its environment variable."""
    if choices := parameter.type_descriptor.choices:
        yield f"One of {', '.join(map(str, choices))}."
    minimum, maximum = parameter.min, parameter.max
    if minimum is not None and maximum is None:
        yield f"At least {minimum}."
    elif minimum is not None:
        yield f"Only {minimum}." if minimum == maximum else f"From {minimum} to {maximum}."
    if parameter.envvar:
        yield f"Environment variable: {parameter.envvar}."


def format_default(parameter: Parameter) -> str:
    """Return the text for a parameter's default; empty if the help shows none."""
    default = parameter.default
    if isinstance(parameter.show_default, str):
        return parameter.show_default
    if not parameter.show_default or default is False or default in (None, "", (), []):
        return ""
    return str(default.value if isinstance(default, Enum) else default)


def _explain(parameter: Parameter) -> str:
    sentences = [*(parameter.help or "").split(), *list_remarks(parameter)]
    if parameter.required and isinstance(parameter, TyperOption):
        sentences.append("Required.")
    elif default := format_default(parameter):
        sentences.append(f"Default: {default}.")
    return " ".join(sentences)


def _format_entries(entries: Iterable[Entry]) -> Iterator[str]:
    """Yield two columns."""
    entries = list(entries)
    term_width = max((len(term) for term, _ in entries if len(term) <= _MAX_TERM_WIDTH), default=0)
    indent = " " * (term_width + 4)
    for term, explanation in entries:
        lines = _wrap(explanation, _get_width() - len(indent))
        if len(term) > term_width:
            yield f"  {term}"
        else:
            yield f"  {term:<{term_width}}  {lines.pop(0)}"
        yield from (indent + line for line in lines)


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, max(width, _MAX_TERM_WIDTH), break_long_words=False, break_on_hyphens=False) or [""]


def _get_width() -> int:
    return min(shutil.get_terminal_size().columns, _MAX_WIDTH)
