"""What an answer is about, what was read for it, and what could not be read.

A command that can answer from a partial view puts a ``Coverage`` into its result. The warning, the JSON output and the
exit status then cannot disagree.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from keystead.errors import OperatorError
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import ExitStatus
from keystead.output.result import Remark, Result

_MAX_PRINTED_PLACES: Final = 10


class Unread(msgspec.Struct, frozen=True):
    """A place that belongs to the question, and that was not read."""

    what: str
    next_step: str
    """How to read it."""


class Coverage(msgspec.Struct, frozen=True):
    """The member ``coverage`` in the JSON output of a command."""

    subject: str
    covered: Sequence[str] = ()
    unread: Sequence[Unread] = ()
    """Unless this is empty, the answer may lack something."""

    @property
    def status(self) -> ExitStatus:
        """The exit status of an answer that is otherwise a success."""
        return ExitStatus.WAITING if self.unread else ExitStatus.DONE

    def list_remarks(self) -> list[Remark]:
        """Return a warning of what was not read, if anything."""
        lines = _format_places(self.unread)
        return [Remark(f"warning: the answer about {self.subject} is incomplete", lines)] if lines else []


def add_unfinished(result: Result, missing: Sequence[Unread]) -> Result:
    """Return the result with what the command has left undone or unchecked, if anything."""
    if not missing:
        return result
    remarks = [*result.remarks, Remark("the result is incomplete", _format_places(missing))]
    return msgspec.structs.replace(result, remarks=remarks, status=ExitStatus.WAITING)


def add_failure(result: Result, error: OperatorError) -> Result:
    """Return the result of a command that fails like this error, but still has something to show."""
    remarks = [*result.remarks, Remark(error.problem, [*error.details, error.next_step])]
    status = next(EXIT_STATUSES[kind] for kind in type(error).__mro__ if kind in EXIT_STATUSES)
    return msgspec.structs.replace(result, remarks=remarks, status=status)


def _format_places(places: Sequence[Unread]) -> list[str]:
    lines = [f"{place.what}; {place.next_step}" for place in places[:_MAX_PRINTED_PLACES]]
    if omitted := len(places) - len(lines):
        lines.append(f"and {omitted} more")
    return lines
