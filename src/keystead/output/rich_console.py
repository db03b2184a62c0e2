"""Wrappers around the rich library that stop it from interpreting markup in the strings it prints."""

import sys
from typing import Any, Final

from rich import progress
from rich.console import Console, ConsoleOptions, RenderResult
from rich.segment import Segment
from rich.status import Status
from rich.table import Column, Table
from rich.text import Text

from keystead.core.printable import escape_unprintable
from keystead.output.tables import UNLIMITED_WIDTH, format_rows

MAX_STYLED_ROWS: Final = 50


class PlainConsole(Console):
    """A console that prints strings literally: markup, emoji codes and control characters have no effect."""

    def __init__(self) -> None:
        """Disable line wrapping and, if the output is not a terminal, the width limit."""
        super().__init__(highlight=False, soft_wrap=True, width=None if sys.stdout.isatty() else UNLIMITED_WIDTH)

    def render_str(self, text: str, *, style: Any = "", **_: Any) -> Text:  # noqa: ANN401  # as rich declares it
        """Escape a string. rich calls this for every string that it prints, including table cells."""
        return Text(escape_unprintable(text), style)


class PlainTable(Table):
    """A table that truncates nothing. A long one has no colors, and wraps its cells without regard to words."""

    def __init__(self, *headings: str) -> None:
        """Create an empty table."""
        super().__init__(*[Column(heading, overflow="fold") for heading in headings], box=None)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Yield the table's text."""
        if self.row_count <= MAX_STYLED_ROWS:
            yield from super().__rich_console__(console, options)
            return
        columns = [map(_escape_cell, (column.header, *column.cells)) for column in self.columns]
        heading, *rows = format_rows(list(zip(*columns, strict=True)), options.max_width)
        if self.show_header:
            yield Segment(heading, console.get_style("table.header"))
        yield Segment("".join(rows))


def _escape_cell(cell: object) -> str:
    """Return a cell's text. That of a ``Text`` is escaped already, and may have several lines."""
    return cell.plain if isinstance(cell, Text) else escape_unprintable(str(cell))


def create_progress_bar() -> progress.Progress:
    """Return a progress bar on standard error.

    Callers must pass ``pace=`` to ``add_task``: the text, such as a rate, that is shown to the right of the bar.
    """
    description, pace = (
        progress.TextColumn(text, markup=False) for text in ("{task.description}", "{task.fields[pace]}")
    )
    columns = (description, progress.BarColumn(), progress.MofNCompleteColumn(), pace)
    return progress.Progress(*columns, console=Console(stderr=True))


def create_transfer_progress_bar() -> progress.Progress:
    """Return a progress bar for bytes. It is for a terminal on standard error, and vanishes at the end."""
    return progress.Progress(
        progress.BarColumn(),
        progress.DownloadColumn(),
        progress.TransferSpeedColumn(),
        progress.TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
        redirect_stdout=False,
    )


def show_spinner(reason: str) -> Status:
    """Return a context manager that shows a spinner and a message on standard error."""
    return Console(stderr=True).status(Text(escape_unprintable(reason)))
