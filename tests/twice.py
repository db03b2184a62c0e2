"""Runs a command twice, and checks the second run against the command's row.

``tests/unit/interfaces/test_rows.py`` looks for such a call for every command that changes something.
"""

import json

from keystead.host.commands.row import Effect
from keystead.host.commands.table import COMMANDS


def run_twice(run, command, *arguments, status=0):
    """Return the JSON of both runs. ``run`` takes the words of a command line, and returns a finished process.

    ``status`` is for a command that leaves a step to somebody else, such as a quorum.
    """
    reports = []
    for _ in range(2):
        finished = run(*command.split(), *map(str, arguments), "--json")
        assert finished.returncode == status, finished.stderr
        reports.append(json.loads(finished.stdout))
    entries = [report if isinstance(report, list) else [report] for report in reports]
    changed = [any(entry["changed"] for entry in each) for each in entries]
    assert changed == [True, COMMANDS[command].effect is Effect.ACTS_AGAIN]
    return reports
