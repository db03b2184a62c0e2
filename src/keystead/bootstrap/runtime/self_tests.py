"""Tests with which an idle service shows that it could do its work.

A failure is only a metric. It never makes a service unready, because one that cannot write may still serve clients.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

from keystead.core.common_metrics import FAILED_SELF_TEST_METRIC, Sample
from keystead.host.system import try_writing

_MIN_INTERVAL_SECONDS: Final = 1.0
_DISK_WAIT_SECONDS: Final = 0.5
"""Short, because a late report would fail a readiness probe."""
_DISK_TIMEOUT_SECONDS: Final = 30.0


class SelfTest:
    """Runs one test whenever a report is requested, but never twice at once. Owned by one event loop."""

    def __init__(
        self, target: str, run: Callable[[], Awaitable[object]], wait_seconds: float, timeout_seconds: float
    ) -> None:
        """``run`` raises an error if ``target`` is unusable.

        A report waits ``wait_seconds`` for a run, and then has the previous result until ``timeout_seconds`` are over.
        """
        self._target = target
        self._run = run
        self._wait_seconds = wait_seconds
        self._timeout_seconds = timeout_seconds
        self._task: asyncio.Task[None] | None = None
        self._started = -inf
        self._failure = ""

    async def collect_samples(self) -> Sequence[Sample]:
        """Return a sample if the test fails."""
        loop = asyncio.get_running_loop()
        if self._task is None or (self._task.done() and loop.time() - self._started >= _MIN_INTERVAL_SECONDS):
            self._started, self._task = loop.time(), loop.create_task(self._record_result())
        await asyncio.wait([self._task], timeout=max(0.0, self._started + self._wait_seconds - loop.time()))
        if not self._task.done() and loop.time() - self._started >= self._timeout_seconds:
            self._failure = "it does not answer in time"
        return [FAILED_SELF_TEST_METRIC.sample(1, self._target, self._failure)] if self._failure else []

    async def _record_result(self) -> None:
        try:
            await self._run()
        except Exception as error:  # noqa: BLE001 - no error of a test may keep the service from reporting
            # Anyone may read metrics, so they get no text that another program has chosen.
            self._failure = getattr(error, "strerror", None) or getattr(error, "code", type(error).__name__)
        else:
            self._failure = ""


def create_disk_tests(*directories: str | Path, created_on_demand: Path | None = None) -> list[SelfTest]:
    """Return a test for each directory to which a service must be able to write."""
    # The default executor counts the processors, which the seccomp filter of a module forbids.
    executor = ThreadPoolExecutor(max_workers=len(directories) + 1)

    async def test_directory(path: Path) -> None:
        try:
            await asyncio.get_running_loop().run_in_executor(executor, try_writing, path)
        except FileNotFoundError:
            if path != created_on_demand:
                raise

    paths = dict.fromkeys(Path(path) for path in (*directories, created_on_demand) if path is not None)
    return [
        SelfTest(str(path), partial(test_directory, path), _DISK_WAIT_SECONDS, _DISK_TIMEOUT_SECONDS) for path in paths
    ]
