"""The text, the JSON output and the exit status of a command come from its result."""

import json

from keystead.host.exit_status import ExitStatus
from keystead.output.printing import print_result
from keystead.output.result import Remark, Result, Table

RESULT = Result(
    report={"waiting": 1},
    lines=["1 key waits\x1b[2J", Table(["key"], [["[bold]orders\n"]])],
    remarks=[Remark("warning: it waits", ["try again"])],
    status=ExitStatus.WAITING,
)
REMARKS = "keystead: warning: it waits\n  try again\n"


def test_text_is_escaped_and_remarks_stay_out_of_a_pipe(capsys):
    assert print_result(RESULT) == ExitStatus.WAITING
    output = capsys.readouterr()
    assert [line.strip() for line in output.out.splitlines()] == ["1 key waits\\u001b[2J", "key", "[bold]orders\\u000a"]
    assert output.err == REMARKS


def test_json_replaces_only_the_text(capsys):
    assert print_result(RESULT, as_json=True) == ExitStatus.WAITING
    output = capsys.readouterr()
    assert json.loads(output.out) == {"waiting": 1}
    assert output.err == REMARKS
