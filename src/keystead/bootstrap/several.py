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
from typing import Final

from keystead.bootstrap.serving import Log
from keystead.host.system import HostClock
from keystead.transport import unix

GRACE: Final = 12.0
"""Time between SIGTERM and SIGKILL, in which a front end finishes its requests in flight."""
REFUSED: Final = 1
_STOPPING: Final = frozenset({signal.SIGTERM, signal.SIGINT})
_AWAITED: Final = _STOPPING | {signal.SIGCHLD}
_LONG: Final = 3600.0


def processes(count: int, role: str, *addresses: str | None) -> int:
    """Start ``count`` workers of a service. Returns once in each worker, with its number: 1, 2 and so on.

    Each worker listens at its numbered variant of ``addresses`` (see ``transport.unix``); leftover sockets with higher
    numbers are removed. If ``count`` is 1, the calling process is the worker.
    """
    for address in filter(None, addresses):
        unix.remove_beyond(address, count)
    return 1 if count == 1 else fork_processes(count, Log(role, HostClock()))


def fork_processes(count: int, log: Log) -> int:
    """Fork ``count`` workers. Returns once in each worker, with its number.

    The calling process stays in this function as their parent. It raises SystemExit after a signal has stopped the
    workers, or if a worker fails on its very first start.
    """
    gc.collect()
    gc.freeze()  # a collection would write to the memory that all of them share
    signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    return _Parent(count, log).run()


class _Parent:
    """The parent process, which keeps one worker running for each worker number."""

    def __init__(self, count: int, log: Log) -> None:
        from keystead.bootstrap.supervisor.children import create_restart_backoff  # noqa: PLC0415 - slow

        self._log = log
        self._restarts = {number: create_restart_backoff() for number in range(1, count + 1)}
        self._due = dict.fromkeys(self._restarts, 0.0)
        """When to start each worker that is not running, by worker number."""
        self._running: dict[int, tuple[int, float]] = {}
        """Worker number and start time of each running worker, by process ID."""
        self._untried = set(self._restarts)
        """The worker numbers whose first process has not exited yet."""

    def run(self) -> int:
        """Return the worker number in each forked worker. The parent never returns, and ends with SystemExit."""
        while True:
            for number in [number for number, due in self._due.items() if due <= time.monotonic()]:
                del self._due[number]
                if self._is_child(number):
                    return number
            pause = min(self._due.values(), default=_LONG + time.monotonic()) - time.monotonic()
            received = signal.sigtimedwait(_AWAITED, max(0.0, pause))
            if received is not None and received.si_signo in _STOPPING:
                self._stop()
                sys.exit(0)
            for number, ran, status in self._ended():
                self._replace(number, ran, status)

    def _is_child(self, number: int) -> bool:
        """Fork a worker; return True in the worker and False in the parent."""
        from keystead.bootstrap.supervisor.children import bound_to_parent  # noqa: PLC0415 - as above

        parent = os.getpid()
        process = os.fork()
        if process:
            self._running[process] = number, time.monotonic()
            return False
        bound_to_parent(signal.SIGKILL, parent)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _AWAITED)
        return True

    def _ended(self) -> list[tuple[int, float, int]]:
        """Return the number, uptime and exit status of each worker that has exited."""
        found = []
        while self._running:
            process, status = os.waitpid(-1, os.WNOHANG)
            if not process:
                break
            number, started = self._running.pop(process)
            found.append((number, time.monotonic() - started, os.waitstatus_to_exitcode(status)))
        return found

    def _replace(self, number: int, ran: float, status: int) -> None:
        """Schedule a worker's restart. If its first start failed, stop all workers and exit with that status."""
        from keystead.bootstrap.supervisor.children import STEADY  # noqa: PLC0415 - as above

        is_first = number in self._untried
        self._untried.discard(number)
        if status == REFUSED and is_first and ran < STEADY:
            self._stop()
            sys.exit(REFUSED)
        self._log.rarely("error", "process_ended", process=number, status=status)
        self._due[number] = time.monotonic() + self._restarts[number].next_delay(ran)

    def _stop(self) -> None:
        """Signal all workers at once, and wait until they have exited."""
        for process in self._running:
            os.kill(process, signal.SIGTERM)
        limit = time.monotonic() + GRACE
        while self._running and (left := limit - time.monotonic()) > 0:
            signal.sigtimedwait({signal.SIGCHLD}, left)
            self._ended()
        for process in self._running:
            os.kill(process, signal.SIGKILL)
            os.waitpid(process, 0)
