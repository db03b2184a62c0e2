"""The text, the JSON and the exit status of ``keystead shred finish`` follow from one value."""

from pathlib import Path
from unittest.mock import Mock, call

import pytest

from keystead.admin.erasure.outcome import Outcome, WrittenReceipt, build_result, report_if_interrupted
from keystead.errors import OperatorError
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Remark

RECEIPT = WrittenReceipt("id", ["tenant"], "id.receipt", "SHRED_COMPLETE", 5)


def test_what_is_not_final_comes_before_the_details():
    unfinished, detail = Remark("not final"), Remark("a detail")
    outcome = Outcome([RECEIPT], waiting_for=["sign"], unfinished=[unfinished], remarks=[detail, detail])
    result = build_result(outcome, "us-east-1", Path("receipts"))
    first, steps, last = result.remarks
    assert (first, steps.details, last) == (unfinished, ["sign"], detail)
    assert result.lines == ["tenant  SHRED_COMPLETE  id.receipt"]
    assert result.report == {"receipts": [RECEIPT], "backups": [], "waiting_for": ["sign"], "other_backups": []}
    assert result.status == ExitStatus.WAITING


def test_a_failure_after_a_drop_does_not_hide_what_the_drop_requires():
    dialog = Mock()
    outcome = Outcome([RECEIPT], remarks=[Remark("new secrets", ["back up the HSMs"])])
    with pytest.raises(OperatorError), report_if_interrupted(outcome, dialog):
        raise OperatorError("the backup failed", "")
    assert dialog.report_progress.mock_calls == [call(RECEIPT.format_line()), call("new secrets", "back up the HSMs")]
