"""The outcome of ``keystead shred finish``, from which its output and exit status follow."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from keystead.admin.erasure.copies import RetainedBackup
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Dialog, Remark, Result


class WrittenReceipt(msgspec.Struct, frozen=True):
    """A receipt that this run has written."""

    key: str
    names: Sequence[str]
    file: str
    status: str
    dropped_in_version: int

    def format_line(self) -> str:
        """Return its line of standard output."""
        return f"{', '.join(self.names) or self.key}  {self.status}  {self.file}"


class Outcome(msgspec.Struct):
    """The state of a run, in one region or in all."""

    receipts: list[WrittenReceipt] = []
    backups: list[RetainedBackup] = []
    waiting_for: list[str] = []
    other_backups: list[str] = []
    """The domain's files in the backup target that do not expire with this host's backups."""
    unfinished: list[Remark] = []
    """Names the erasures that are not final."""
    remarks: list[Remark] = []
    last_drop_version: int = 0
    """The domain version of this run's last drop; 0 if it has dropped nothing."""
    dropped: int = 0
    """How many domain keys this run has dropped."""
    has_begun_rotation: bool = False

    def add(self, part: Outcome) -> None:
        """Add another region, or another answer of a remote host."""
        self.receipts += part.receipts
        self.backups += [backup for backup in part.backups if backup not in self.backups]
        self.waiting_for += [step for step in part.waiting_for if step not in self.waiting_for]
        self.other_backups += [file for file in part.other_backups if file not in self.other_backups]
        self.unfinished += part.unfinished
        self.remarks += part.remarks
        self.dropped += part.dropped
        self.has_begun_rotation |= part.has_begun_rotation


def build_result(outcome: Outcome, place: str, output: Path) -> Result:
    """Return the receipts, then what is not final, and then the details."""
    verdict = list(outcome.unfinished)
    if outcome.dropped and not outcome.receipts:
        verdict.insert(0, Remark(f"old domain keys dropped: {outcome.dropped}"))
    if outcome.waiting_for:
        verdict.append(Remark("not finished; run this command again after these steps:", outcome.waiting_for))
    elif not outcome.receipts:
        verdict.append(
            Remark(f"no erasure is pending in {place}, and no receipt is missing from the directory {output}")
        )
    return Result(
        report={field: getattr(outcome, field) for field in ("receipts", "backups", "waiting_for", "other_backups")},
        changed=bool(outcome.receipts or outcome.dropped or outcome.has_begun_rotation),
        lines=[receipt.format_line() for receipt in outcome.receipts],
        remarks=_remove_repetitions([*verdict, *outcome.remarks]),
        status=ExitStatus.WAITING if outcome.waiting_for else ExitStatus.DONE,
    )


def _remove_repetitions(remarks: Sequence[Remark]) -> list[Remark]:
    return [remark for index, remark in enumerate(remarks) if remark not in remarks[:index]]


@contextmanager
def report_if_interrupted(outcome: Outcome, dialog: Dialog) -> Iterator[None]:
    """Say what was done if no result will follow. The next run does not repeat what a drop requires."""
    try:
        yield
    except BaseException:
        for receipt in outcome.receipts:
            dialog.report_progress(receipt.format_line())
        for remark in _remove_repetitions(outcome.remarks):
            dialog.report_progress(remark.text, *remark.details)
        raise
