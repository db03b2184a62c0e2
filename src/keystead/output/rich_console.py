"""Wrappers around the rich library that stop it from interpreting markup in the strings it prints."""

import sys
from typing import Any, Final

from rich import progress
from rich.console import Console
from rich.status import Status
from rich.text import Text

from keystead.core.printable import escape_unprintable

_UNLIMITED_WIDTH: Final = 10_000
"""A console width, in columns, that no line reaches."""


class PlainConsole(Console):
    """A console that prints strings literally: markup, emoji codes and control characters have no effect."""

    def __init__(self) -> None:
        """Disable line wrapping and, if the output is not a terminal, the width limit."""
        super().__init__(highlight=False, soft_wrap=True, width=None if sys.stdout.isatty() else _UNLIMITED_WIDTH)

    def render_str(self, text: str, *, style: Any = "", **_: Any) -> Text:  # noqa: ANN401  # as rich declares it
        """Escape a string. rich calls this for every string that it prints, including table cells."""
        return Text(escape_unprintable(text), style)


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
    """Return a progress bar for bytes. It appears only if standard error is a terminal, and vanishes at the end."""
    return progress.Progress(
        progress.BarColumn(),
        progress.DownloadColumn(),
        progress.TransferSpeedColumn(),
        progress.TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
        redirect_stdout=False,
        disable=not sys.stderr.isatty(),
    )


def show_spinner(reason: str) -> Status:
    """Return a context manager that shows a spinner and a message on standard error."""
    return Console(stderr=True).status(Text(escape_unprintable(reason)))
