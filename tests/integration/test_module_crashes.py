"""Repeated crashes of a module with a domain key."""

import os
import signal
from collections import Counter
from itertools import cycle, islice
from pathlib import Path

import pytest

from tests.integration.process_host import ProcessHost, running_process_domain
from tests.simulators.modules import FrontEnd

CRASH_COUNT = 24
SIGNALS = (signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGQUIT)


class RestartingHost(ProcessHost):
    """A module that restarts after each crash."""

    script = "restarting_module.py"

    def start(self) -> None:
        """Start it for the first time."""
        super().start()
        self.pid = self._read_reported_number()

    def crash(self, number: signal.Signals) -> int:
        """Crash the module, and return its wait status once it has restarted."""
        os.kill(self.pid, number)
        status = self._read_reported_number()
        self.pid = self._read_reported_number()
        self.wait_until_listening()
        return status

    def _read_reported_number(self) -> int:
        assert self.process.stdout is not None
        return int(self.process.stdout.readline())


@pytest.mark.slow
def test_crashes_leave_neither_a_core_dump_nor_output(tmp_path: Path) -> None:
    """After each restart the module has its domain key again."""
    with running_process_domain(RestartingHost, tmp_path) as domain:
        (host,) = domain.hosts
        assert isinstance(host, RestartingHost)
        ended = Counter[int]()
        for number in islice(cycle(SIGNALS), CRASH_COUNT):
            FrontEnd(domain).create()
            ended[host.crash(number)] += 1
    assert ended == {number: CRASH_COUNT // len(SIGNALS) for number in SIGNALS}, "a core has a bit of its own (wait(2))"
