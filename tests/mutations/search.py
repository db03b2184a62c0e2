"""A pytest plugin that finds, for each check, a test that passes with the check and fails without it.

Each test runs once to show which checks reject something in it. Only those checks are then disabled, one at a time,
in forks of this process.
"""

import mmap
import multiprocessing
import os
import signal
from collections import defaultdict
from contextlib import suppress
from itertools import zip_longest
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest

from tests.mutations.checks import Check
from tests.mutations.switches import Switches

PYTEST_OPTIONS = (
    "--quiet",
    "--tb=native",  # The other styles parse the source after every failure.
    "--override-ini=console_output_style=classic",
    "--override-ini=python_files=test_*.py",  # Otherwise pytest loads primitives/self_test.py, without switches.
    "-pno:cacheprovider",
    "-pno:randomly",
    "--deselect=tests/unit/primitives/test_secret.py::test_a_forked_child_does_not_inherit_secrets",
)

_MIN_TIMEOUT_SECONDS = 20
_MAX_SLOWDOWN_FACTOR = 10
_EXIT_PASSED = 10
_EXIT_FAILED = 11


class _Run(NamedTuple):
    item: pytest.Item
    seconds: float
    rejecting: set[Check]


class Search:
    def __init__(self, switches: Switches, wanted: set[Check]) -> None:
        self._switches = switches
        self._reports: list[pytest.TestReport] = []
        self._passes_in_fork: dict[pytest.Item, bool] = {}
        self.wanted = set(wanted)
        self.noticed: dict[Check, str] = {}

    def pytest_configure(self) -> None:
        """Let forks inherit secrets, because test files create keys when they are imported."""

        def map_ordinary_memory(arena, size: int) -> mmap.mmap:
            arena.mapped_bytes += size
            return mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)

        pytest.MonkeyPatch().setattr("keystead.primitives.secret.ProtectedMemoryArena._map_memory", map_ordinary_memory)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self) -> tuple[str, str, str] | None:
        """Keep the results of forks out of the progress display."""
        return ("", "", "") if multiprocessing.parent_process() else None

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        files = defaultdict(list)
        for item in filter(_is_reliable, session.items):
            files[item.path].append(item)
        for items in files.values():
            if not self.wanted:
                break
            for run in sorted(self._observe(items), key=lambda run: run.seconds):
                for check in sorted(run.rejecting & self.wanted):
                    self._try_mutant(run, check)
        return True

    def _observe(self, items: list[pytest.Item]) -> list[_Run]:
        """Run the tests of one file, and tear down all fixtures, so that forks share none."""
        runs = []
        for item, next_item in zip_longest(items, items[1:]):
            self._switches.rejecting = set()
            if self._run_test(item, next_item):
                runs.append(_Run(item, sum(report.duration for report in self._reports), self._switches.rejecting))
        return runs

    def _try_mutant(self, run: _Run, check: Check) -> None:
        if self._run_in_fork(run, check) != _EXIT_FAILED:
            return
        # A test that cannot run twice, or in a fork, would seem to notice every mutant.
        if run.item not in self._passes_in_fork:
            self._passes_in_fork[run.item] = self._run_in_fork(run, None) == _EXIT_PASSED
        if self._passes_in_fork[run.item]:
            self.noticed[check] = run.item.nodeid.partition("[")[0]
            self.wanted.remove(check)

    def _run_in_fork(self, run: _Run, disabled: Check | None) -> int | None:
        """Return the exit code of the fork, or None if it hangs."""
        with TemporaryDirectory() as directory:
            arguments = (run.item, disabled, directory)
            fork = multiprocessing.get_context("fork").Process(target=self._run_and_exit, args=arguments)
            fork.start()
            try:
                fork.join(max(_MIN_TIMEOUT_SECONDS, _MAX_SLOWDOWN_FACTOR * run.seconds))
                return fork.exitcode
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(fork.pid, signal.SIGKILL)
                fork.join()

    def _run_and_exit(self, item: pytest.Item, disabled: Check | None, directory: str) -> None:
        os.setsid()
        # A command that should have refused may write its output file, which must not end up in the checkout.
        os.chdir(directory)
        self._switches.disabled = disabled
        has_passed = self._run_test(item, None)
        os._exit(_EXIT_PASSED if has_passed or self._switches.has_crashed else _EXIT_FAILED)

    def _run_test(self, item: pytest.Item, next_item: pytest.Item | None) -> bool:
        self._reports = []
        item.ihook.pytest_runtest_protocol(item=item, nextitem=next_item)
        return all(report.passed for report in self._reports)


def _is_reliable(item: pytest.Item) -> bool:
    """Return whether ``make test-all`` runs the test, and always with the same input."""
    is_random = hasattr(item.function, "hypothesis") or "use_random_seed" in item.function.__code__.co_names
    return not is_random and item.get_closest_marker("soak") is None
