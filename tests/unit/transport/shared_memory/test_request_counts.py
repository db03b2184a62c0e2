"""The front ends of a host count requests together."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from math import inf

import pytest

from keystead.identifiers import AccountId, Region
from keystead.transport.shared_memory import request_counts
from keystead.transport.shared_memory.request_counts import SharedRequestCounts

COUNTER_KEY = (AccountId("000000000000"), Region("us-east-1"), "CreateKey")
PROGRAM = """
import os
from keystead.transport.shared_memory.request_counts import SharedRequestCounts
counts = SharedRequestCounts()
number = 0
for number in range(1, 5):
    if os.fork() == 0:
        break
else:
    number = 0
if number:
    allowed = sum(counts.try_consume_quota(("account", "region", "quota"), 10.0, 1000) for _ in range(1000))
    os.write(1, b"%d\\n" % allowed)
    os._exit(0)
for _ in range(4):
    os.wait()
"""


def test_several_processes_together_stay_within_the_rate() -> None:
    """Exactly, although they count at the same time."""
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    allowed = list(map(int, ended.stdout.split()))
    assert len(allowed) == 4
    assert sum(allowed) == 1000


def test_quotas_and_accounts_are_counted_separately() -> None:
    """Nobody is throttled for others, and an infinite rate counts nothing."""
    counts = SharedRequestCounts()
    others = [(AccountId(f"{number:012}"), *COUNTER_KEY[1:]) for number in range(1, 200)]
    for counted in (COUNTER_KEY, *others):
        assert [counts.try_consume_quota(counted, 5.0, 1) for _ in range(2)] == [True, False]
        assert counts.try_consume_quota(counted, 5.0, inf)
        assert counts.try_consume_quota(counted, 7.0, 1)


def test_a_process_that_is_killed_while_it_counts_holds_up_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel releases its lock, and earlier requests still count."""
    counts = SharedRequestCounts()
    assert counts.try_consume_quota(COUNTER_KEY, 1.0, 1)
    with monkeypatch.context() as patched:
        patched.setattr(request_counts, "spend_quota", lambda *_: signal.raise_signal(signal.SIGKILL))
        _, status = os.waitpid(run_in_child(lambda: counts.try_consume_quota(COUNTER_KEY, 1.0, 1)), 0)
    assert os.waitstatus_to_exitcode(status) == -signal.SIGKILL
    assert not counts.try_consume_quota(COUNTER_KEY, 1.0, 1)


def run_in_child(act: Callable[[], object]) -> int:
    """Run a function in a fork, and return the id of that process."""
    process = os.fork()
    if process == 0:
        try:
            act()
        finally:
            os._exit(0)
    return process
