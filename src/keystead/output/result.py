"""The result of a command, and its dialog with the user. ``output.printing`` puts both on the terminal."""

from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec

from keystead.host.exit_status import ExitStatus


class Remark(msgspec.Struct, frozen=True):
    """A warning or a next step, for standard error."""

    text: str
    details: Sequence[str] = ()


class Highlight(msgspec.Struct, frozen=True):
    """A line for standard output that a terminal shows in colour."""

    text: str
    style: str = "yellow"


class Table(msgspec.Struct, frozen=True):
    """Rows of text, for standard output."""

    headings: Sequence[str]
    rows: Sequence[Sequence[str | list[str]]]
    """A list is a cell with several lines."""


class Fields(msgspec.Struct, frozen=True):
    """Names beside the lines of their values, for standard output. Those without a value are left out."""

    values: Mapping[str, Sequence[str]]


class Paths(msgspec.Struct, frozen=True):
    """One path on each line of standard output, for a program to read. They keep their typographic characters."""

    paths: Sequence[str]


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of a command. A pure function derives all parts from one report, so they cannot disagree."""

    report: object = None
    """What ``--json`` prints instead of ``lines``."""
    changed: bool | None = None
    """False if the goal held already; None for a command that only reads. It becomes a member of the JSON."""
    headlines: Sequence[Remark] = ()
    """For standard error, ahead of ``lines`` that are data for a pipe: the verdict, and then what is wrong."""
    lines: Sequence[str | Highlight | Table | Fields | Paths] = ()
    """For standard output, beginning with the verdict unless ``headlines`` has it."""
    remarks: Sequence[Remark] = ()
    status: ExitStatus = ExitStatus.DONE


class Dialog(Protocol):
    """Progress and questions, which cannot wait for the result of a command."""

    def report_progress(self, text: str, *details: str) -> None:
        """Say what is happening, or what the user must know before the next step, which may fail."""

    def confirm(self, question: str) -> bool:
        """Ask the user to agree. If there is nobody to ask, the answer is no."""
