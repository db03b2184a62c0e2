"""Renders the reference page for the command line, with a table of arguments and options for each command."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

from keystead.cli.app import build_cli
from keystead.cli.help_layout import format_default, format_syntax, list_remarks
from keystead.host.commands.row import Effect
from keystead.host.commands.table import COMMANDS
from keystead.host.exit_status import EXIT_STATUS_DESCRIPTIONS
from tools.markdown import GENERATED_NOTICE, render_table

Command: TypeAlias = TyperCommand | TyperGroup
Parameter: TypeAlias = TyperArgument | TyperOption

_MIN_COMMANDS_PER_COMMON_OPTION: Final = 8
_TITLES: Final = ("Argument or option", "Meaning", "Default")
_INTRODUCTION: Final = """\
# Command line

Commands print their results to standard output, or JSON with `--json`. Errors go to standard error, include the next
step to take, and set the exit status. Commands that run until they are stopped have no `--json`. Tables are not
truncated when the output is not a terminal. Every command accepts `--help` or `-h`, and choices ignore letter case.

A command does not guess. An option without effect, an empty value, or two values for an option that takes one are
usage errors, and so is a change that could mean two installations: name one with `--data`. Give each `NAME=VALUE`
separately. If a value itself contains `,NAME=`, put a backslash before that comma.

A command whose goal already holds changes nothing, says so, and exits with 0, so you can repeat one that was
interrupted. The JSON of every change has the member `changed`. An unknown name stays an error, so that a typo never
passes for an erasure or a revocation. These commands act again each time: {acting_again}.

A command asks before a step at which something is at stake. The question appears on the terminal even if the output is
redirected. If standard input is not a terminal, the answer is no, and the exit status says so.
A script answers with `--yes`, or with `--fingerprint` if the question is about one.

Output can contain names, errors and other text from untrusted sources. Characters that are invisible or could control
the terminal are escaped as in JSON: for example, ESC is printed as `\\u001b`.

Text files, such as policies, keys and configuration, may be in UTF-8 or UTF-16, with or without a byte-order mark.
They can have up to 4 MiB, as can passphrase files, and JSON and TOML may be nested 100 levels deep. Files that you
encrypt, decrypt or sign, and backups, are streamed, and have no limit.
Keys, certificates and signatures may also be wrapped, indented, on one line or below a
title. Certificates, and the public key and signature for `keystead verify`, may be in binary, Base64 or hexadecimal.
Passphrases, sealed keys, and the files that you encrypt or sign are never reformatted.

"""


class _Row(NamedTuple):
    syntax: str
    meaning: str
    default: str


def render_page() -> str:
    """Return the page."""
    commands = dict(_list_commands(build_cli(), "keystead"))
    counts = Counter(row for command in commands.values() for row in _list_rows(command))
    common: dict[str, _Row] = {}
    for row, count in counts.most_common():
        if count >= _MIN_COMMANDS_PER_COMMON_OPTION and row.syntax.startswith("`--"):
            # The sections name a common option by its syntax, so only one meaning of it can be common.
            common.setdefault(row.syntax, row)
    common_rows = sorted(common.values())
    acting_again = [f"`{row.name}`" for row in COMMANDS.values() if row.effect is Effect.ACTS_AGAIN]
    statuses = ((str(status.value), meaning) for status, meaning in EXIT_STATUS_DESCRIPTIONS.items())
    return "".join(
        [
            _INTRODUCTION.format(acting_again=", ".join(acting_again)),
            render_table(("Exit status", "Meaning"), statuses),
            GENERATED_NOTICE,
            "\n## Common options\n\n",
            render_table(_TITLES, common_rows),
            *(_render_section(name, command, common_rows) for name, command in commands.items()),
        ]
    )


def _list_commands(command: Command, name: str) -> Iterator[tuple[str, Command]]:
    yield name, command
    for word, inner in _get_subcommands(command).items():
        yield from _list_commands(inner, f"{name} {word}")


def _get_subcommands(command: Command) -> dict[str, Command]:
    commands = command.commands if isinstance(command, TyperGroup) else {}
    return {name: inner for name, inner in commands.items() if not inner.hidden}


def _render_section(name: str, command: Command, common_rows: Sequence[_Row]) -> str:
    paragraphs = [f"## {name}", *map(_escape, filter(None, (command.help or "").split("\n\n")))]
    links = [f"[{word}](#{name.replace(' ', '-')}-{word})" for word in _get_subcommands(command)]
    if links:
        paragraphs.append(f"Commands: {', '.join(links)}.")
    rows = _list_rows(command)
    if own := [row for row in rows if row not in common_rows]:
        paragraphs.append(render_table(_TITLES, own).rstrip())
    if shared := [row.syntax for row in rows if row in common_rows]:
        paragraphs.append(f"Common options: {', '.join(shared)}.")
    return "".join(f"\n{paragraph}\n" for paragraph in paragraphs)


def _list_rows(command: Command) -> list[_Row]:
    return [_build_row(parameter) for parameter in command.params if not parameter.hidden]


def _build_row(parameter: Parameter) -> _Row:
    meaning = _escape(" ".join([parameter.help or "", *list_remarks(parameter)]))
    syntax = format_syntax(parameter).replace("|", "\\|")
    return _Row(f"`{syntax}`", meaning, "required" if parameter.required else _escape(format_default(parameter)))


def _escape(text: str) -> str:
    """Return a help text as one line that Markdown shows unchanged."""
    return re.sub(r"[|*<$]", r"\\\g<0>", " ".join(text.split()))
