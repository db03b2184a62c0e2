"""Commands and waits for a service whose database goes back in time."""

import json
import sqlite3
from contextlib import closing

from tests.acceptance.probes import wait_until
from tests.acceptance.service import (
    query_repository,
    run_keystead_command,
)


def wait_for_evidence(data):
    """Return once the coordinator's copy of the journal has every committed change."""

    def is_copied():
        if query_repository(data, "SELECT 1 FROM journal_pending"):
            return False
        (copy,) = data.glob("coordinator/journal/*.sqlite")
        with closing(sqlite3.connect(copy)) as connection:
            copied = connection.execute("SELECT max(position) FROM journal").fetchall()
        return copied == query_repository(data, "SELECT max(position) FROM journal")

    wait_until(is_copied)


def run_command(data, *words):
    result = run_keystead_command("repository", *words, "--json", "--data", str(data))
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)
