"""Prefork workers: runs several processes of one service, so that it can use more than one CPU core.

The workers are forked from a parent that has already imported the program. They share that memory, and a worker that
exits is replaced within milliseconds. The parent holds no secrets and serves no requests, so it is unlikely to crash;
if it does, the kernel kills the workers.
"""

import gc
import os
import signal
import sys
import time
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.host import run_record
from keystead.host.system import HostClock
from keystead.transport import unix

SHUTDOWN_GRACE_SECONDS: Final = 12.0
"""Time between SIGTERM and SIGKILL, in which a front end finishes its requests in flight."""
STARTUP_FAILURE_EXIT_STATUS: Final = 1
_STOP_SIGNALS: Final = frozenset({signal.SIGTERM, signal.SIGINT})
_HANDLED_SIGNALS: Final = _STOP_SIGNALS | {signal.SIGCHLD}
_MAX_SIGNAL_WAIT_SECONDS: Final = 3600.0


def start_workers(count: int, service: str, monitoring: str | None = None, *addresses: str) -> int:
    """Fork ``count`` workers of a service. In each worker, this call returns the worker's number (from 1).

    Each worker has its own sockets, whose paths are derived from these addresses and the worker's number (see
    ``transport.unix``). Leftover sockets with higher numbers are removed. If ``count`` is 1, the calling process is the
    worker.
    """
    for address in filter(None, (monitoring, *addresses)):
        unix.remove_extra_worker_sockets(address, count)
    record_file = None if monitoring is None else run_record.locate_run_record(monitoring)
    return 1 if count == 1 else fork_workers(count, ServiceLog(service, HostClock()), record_file)


def fork_workers(count: int, log: ServiceLog, record_file: Path | None = None) -> int:
    """Fork ``count`` workers, whose crashes go into a run record. Returns once in each worker, with its number.

    The calling process stays in this function as their parent. It raises SystemExit after a signal has stopped the
    workers, or if a worker fails on its very first start.
    """
    gc.collect()
    gc.freeze()  # a collection would write to the memory that all of them share
    signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED_SIGNALS)
    return _WorkerSupervisor(count, log, record_file).run()


class _WorkerSupervisor:
    """The parent process, which keeps one worker running for each worker number."""

    def __init__(self, count: int, log: ServiceLog, record_file: Path | None) -> None:
        from keystead.bootstrap.supervisor.children import create_restart_backoff  # noqa: PLC0415 - slow

        self._log = log
        self._record_file = record_file
        self._restarts = {number: create_restart_backoff() for number in range(1, count + 1)}
        self._start_times = dict.fromkeys(self._restarts, 0.0)
        """When to start each worker that is not running, by worker number."""
        self._running: dict[int, tuple[int, float]] = {}
        """Worker number and start time of each running worker, by process ID."""
        self._in_first_run = set(self._restarts)
        """The worker numbers whose first process has not exited yet."""

    def run(self) -> int:
        """Return the worker number in each forked worker. The parent never returns, and ends with SystemExit."""
        while True:
            for number in [number for number, due in self._start_times.items() if due <= time.monotonic()]:
                del self._start_times[number]
                if self._fork_worker(number):
                    return number
            timeout = (
                min(self._start_times.values(), default=_MAX_SIGNAL_WAIT_SECONDS + time.monotonic()) - time.monotonic()
            )
            received = signal.sigtimedwait(_HANDLED_SIGNALS, max(0.0, timeout))
            if received is not None and received.si_signo in _STOP_SIGNALS:
                self._stop_workers()
                sys.exit(0)
            exited = self._reap_workers()
            for number, uptime, status in exited:
                self._schedule_restart(number, uptime, status)
            if self._record_file is not None and any(run_record.is_crash(status) for _, _, status in exited):
                run_record.record_crash(self._record_file)

    def _fork_worker(self, number: int) -> bool:
        """Fork a worker; return True in the worker and False in the parent."""
        from keystead.bootstrap.supervisor.children import set_parent_death_signal  # noqa: PLC0415 - as above

        parent = os.getpid()
        pid = os.fork()
        if pid:
            self._running[pid] = number, time.monotonic()
            return False
        set_parent_death_signal(signal.SIGKILL, parent)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _HANDLED_SIGNALS)
        return True

    def _reap_workers(self) -> list[tuple[int, float, int]]:
        """Return the number, uptime and exit status of each worker that has exited."""
        exited = []
        while self._running:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                break
            number, started = self._running.pop(pid)
            exited.append((number, time.monotonic() - started, os.waitstatus_to_exitcode(status)))
        return exited

    def _schedule_restart(self, number: int, uptime: float, status: int) -> None:
        """Schedule a worker's restart.

        If the worker's first run ended early with ``STARTUP_FAILURE_EXIT_STATUS``, stop all workers instead, and exit
        with that status.
        """
        from keystead.bootstrap.supervisor.children import STABLE_UPTIME_SECONDS  # noqa: PLC0415 - as above

        is_first = number in self._in_first_run
        self._in_first_run.discard(number)
        if status == STARTUP_FAILURE_EXIT_STATUS and is_first and uptime < STABLE_UPTIME_SECONDS:
            self._stop_workers()
            sys.exit(STARTUP_FAILURE_EXIT_STATUS)
        self._log.log_throttled("error", "process_ended", process=number, status=status)
        self._start_times[number] = time.monotonic() + self._restarts[number].next_delay(uptime)

    def _stop_workers(self) -> None:
        """Signal all workers at once, and wait until they have exited."""
        for pid in self._running:
            os.kill(pid, signal.SIGTERM)
        deadline = time.monotonic() + SHUTDOWN_GRACE_SECONDS
        while self._running and (remaining := deadline - time.monotonic()) > 0:
            signal.sigtimedwait({signal.SIGCHLD}, remaining)
            self._reap_workers()
        for pid in self._running:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
