"""Joins the results of a command's steps, so that a step that fails loses no warning of the earlier ones."""

from collections.abc import Iterable
from typing import Self

from msgspec.structs import replace

from keystead.errors import OperatorError
from keystead.host.exit_status import EXIT_STATUSES
from keystead.output.result import Dialog, Remark, Result


class ResultBuilder:
    """Collects a result in a ``with`` block.

    Once the result has a report, an OperatorError ends only the block, and makes the result a failure. Any other
    exception is passed on, after the dialog has told what was collected.
    """

    def __init__(self, dialog: Dialog) -> None:
        self.dialog = dialog
        self.result = Result()

    def __enter__(self) -> Self:
        """Begin the steps."""
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        """Keep or tell what the steps before an exception have found."""
        if isinstance(error, OperatorError) and self.result.report is not None:
            self.add_verdict(_describe_failure(error))
            return True
        if error is not None:
            for line in self.result.lines:
                self.dialog.report_progress(str(line))
            self.report_remarks_now()
        return False

    def add(self, part: Result) -> None:
        """Add the result of a step."""
        self.result = join_results(self.result, part)

    def add_verdict(self, last: Result) -> None:
        """Add the result of the last step, whose headlines come before all others."""
        self.result = join_results(Result(headlines=last.headlines), self.result)
        self.add(replace(last, headlines=()))

    def add_remarks(self, remarks: Iterable[Remark]) -> None:
        """Add the warnings or next steps of a step."""
        self.add(Result(remarks=list(remarks)))

    def report_remarks_now(self) -> None:
        """Move the headlines and remarks to the dialog, because they cannot wait."""
        report_remarks(self.dialog, [*self.result.headlines, *self.result.remarks])
        self.result = replace(self.result, headlines=(), remarks=())


def report_remarks(dialog: Dialog, remarks: Iterable[Remark]) -> None:
    """Tell remarks that cannot wait for a result."""
    for remark in remarks:
        dialog.report_progress(remark.text, *remark.details)


def join_results(first: Result, second: Result) -> Result:
    """Return the texts of both results in order, with the later report and the first status other than DONE."""
    return Result(
        report=first.report if second.report is None else second.report,
        headlines=[*first.headlines, *second.headlines],
        lines=[*first.lines, *second.lines],
        remarks=[*first.remarks, *second.remarks],
        status=first.status or second.status,
    )


def _describe_failure(error: OperatorError) -> Result:
    status = next(EXIT_STATUSES[kind] for kind in type(error).__mro__ if kind in EXIT_STATUSES)
    verdict = Remark(error.problem, error.details)
    return Result(headlines=[verdict], remarks=[Remark(f"next: {error.next_step}")], status=status)
