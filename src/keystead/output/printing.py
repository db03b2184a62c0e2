"""Prints the results of commands, their progress and their questions."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import msgspec

from keystead.core.printable import TYPOGRAPHIC_CHARACTERS, escape_unprintable
from keystead.host import terminal
from keystead.host.exit_status import ExitStatus
from keystead.output.formatting import create_table, format_multiline_cell, style_text
from keystead.output.result import Fields, Highlight, Paths, Result, Table

if TYPE_CHECKING:
    from keystead.output.rich_console import PlainConsole


class TerminalDialog:
    """A dialog on standard error, which leaves standard output to the result."""

    def report_progress(self, text: str, *details: str) -> None:
        """Print a message."""
        terminal.print_message(text, *details)

    def confirm(self, question: str) -> bool:
        """Ask the user to type yes. Without a terminal, the answer is no."""
        return terminal.confirm(question)


def print_result(result: Result, *, as_json: bool = False) -> ExitStatus:
    """Print a result and then its remarks, and return its exit status."""
    for headline in result.headlines:
        terminal.print_message(headline.text, *headline.details)
    if not as_json:
        for line in result.lines:
            _print_line(line)
    elif (document := _build_json(result)) is not None:  # a stream has printed its own
        terminal.print_json(document)
    for remark in result.remarks:
        terminal.print_message(remark.text, *remark.details)
    return result.status


def _build_json(result: Result) -> object:
    # Where the report is a list, each of its entries has that member.
    if result.changed is None or isinstance(result.report, list):
        return result.report
    return {**msgspec.to_builtins(result.report or {}), "changed": result.changed}


def _print_line(line: str | Highlight | Table | Fields | Paths) -> None:
    if isinstance(line, Table):
        print_table(line)
    elif isinstance(line, Fields):
        print_fields(line.values)
    elif isinstance(line, Paths):
        terminal.stream_lines(line.paths, keep=TYPOGRAPHIC_CHARACTERS)
    elif isinstance(line, str):
        terminal.print_lines(line)
    elif terminal.is_output_a_terminal():
        create_console().print(line.text, style=line.style)
    else:
        terminal.print_lines(line.text)


def print_table(table: Table) -> None:
    """Print a table. Only a terminal needs rich, for the styles and the width."""
    rows = [[[cell] if isinstance(cell, str) else cell for cell in row] for row in table.rows]
    if terminal.is_output_a_terminal():
        styled = create_table(*table.headings)
        for row in rows:
            styled.add_row(*map(format_multiline_cell, row))
        create_console().print(styled)
        return
    from keystead.output.tables import format_rows  # noqa: PLC0415 - most commands print no table

    cells = [["\n".join(map(escape_unprintable, cell)) for cell in row] for row in rows]
    text = "".join(format_rows([table.headings, *cells]))
    terminal.stream_lines(text.removesuffix("\n").split("\n"))


def create_console() -> PlainConsole:
    """Return a console that prints strings literally and does not wrap lines."""
    from keystead.output.rich_console import PlainConsole  # noqa: PLC0415 - rich is slow to import

    return PlainConsole()


def print_fields(fields: Mapping[str, Sequence[str]]) -> None:
    """Print each name beside the lines of its value. Fields without a value are left out."""
    table = create_table("", "")
    table.show_header = False
    for name, lines in fields.items():
        if any(lines):
            table.add_row(style_text(name, "bold"), format_multiline_cell(lines))
    create_console().print(table)
