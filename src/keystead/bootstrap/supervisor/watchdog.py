"""The outermost process of ``keystead up``: holds the directory lock and the sockets, and restarts the supervisor.

Trials and tests run without systemd, and a bug in a lone supervisor would be an outage. The listening sockets stay open
here, so new connections wait while the supervisor restarts.

It does so little that almost nothing in it can fail. When it exits, the supervisor and all services exit too. A new
supervisor starts only after all processes of the previous one have exited.

Until the supervisor has written READY_STATUS_BYTE to a pipe, it is restarted only if it was killed. Any failure of its
own would most likely repeat, and the user is still there to read the cause.
"""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Final

from keystead.bootstrap.supervisor.children import (
    KEYSTEAD_COMMAND,
    adopt_orphans,
    create_restart_backoff,
    set_parent_death_signal,
)
from keystead.primitives import presence

READY_STATUS_BYTE: Final = b"+"
"""Keys are usable. From now on the supervisor is always restarted."""
SUPERVISOR_RESTARTED_ARGUMENT: Final = "again"
"""The last argument of a supervisor that is restarted after Keystead was ready."""
PLAN_VARIABLE: Final = "KEYSTEAD_PLAN"
"""Not an argument, because every user can read those, and the URL of a webhook often contains its password."""
ORPHAN_EXIT_TIMEOUT_SECONDS: Final = 5.0
"""How long to wait for the children of a dead supervisor to exit."""
_ORPHAN_POLL_SECONDS: Final = 0.005
_PROC_CHILD_PIDS_FILE: Final = Path("/proc/thread-self/children")
_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Watchdog:
    """Runs one child process until it exits cleanly, and restarts it when it crashes."""

    def __init__(
        self, arguments: Sequence[str], inherited: tuple[int, ...], report: Callable[[str], None], plan: str = ""
    ) -> None:
        """Create a watchdog. ``arguments`` follow ``python -m keystead``; the child inherits the descriptors.

        The child gets one more argument, the file descriptor for READY_STATUS_BYTE.
        ``report`` must not raise. The child finds ``plan`` in PLAN_VARIABLE.
        """
        self._arguments = arguments
        self._plan = plan
        self._inherited = inherited
        self._report = report
        self._child: subprocess.Popen[bytes] | None = None
        self._signals: list[int] = []
        # A signal that is ignored, as under nohup, stays ignored.
        self._handled = [number for number in _STOP_SIGNALS if signal.getsignal(number) is not signal.SIG_IGN]
        self._read_end, self._write_end = os.pipe()
        os.set_blocking(self._read_end, False)
        self._was_ready = False
        self._preexisting_children = _list_child_pids()
        """If a shell started this process with ``exec``, these are the shell's children, which are not waited for."""

    @property
    def has_failed_to_start(self) -> bool:
        """After ``run``, whether it has ended by itself before keys were usable."""
        return not self._was_ready and not self._signals

    def run(self) -> int:
        """Run the supervisor, restart it whenever it crashes, and return the exit status.

        Returns when the supervisor exits cleanly or fails during startup, or when a signal arrives.
        """
        for number in self._handled:
            signal.signal(number, self._on_signal)
        adopt_orphans()
        restarts = create_restart_backoff()
        while not self._signals:
            started = time.monotonic()
            try:
                status = self._run_child()
            except (OSError, subprocess.SubprocessError) as error:  # out of processes or memory
                event = f"cannot be started ({error})"
            else:
                if self._signals or status == 0:
                    return max(status, 0)
                if not self._was_ready and status != -signal.SIGKILL:
                    if status < 0:
                        self._report(f"Keystead did not start: {signal.strsignal(-status)}")
                    return max(status, 1)
                event = f"ended (status {status})"
            uptime = time.monotonic() - started
            self._report(f"the supervisor {event} and is started again")
            self._sleep(restarts.next_delay(uptime))
        return 0

    def _run_child(self) -> int:
        self._child = self._spawn_child()
        if self._signals:  # it arrived while the child was being started
            self._child.terminate()
        status = self._child.wait()
        self._wait_for_orphans()
        with suppress(BlockingIOError):  # nothing was written
            self._was_ready |= READY_STATUS_BYTE in os.read(self._read_end, 4096)
        return status

    def _wait_for_orphans(self) -> None:
        """Wait until all processes of the dead supervisor have exited, or until the timeout.

        The kernel kills them when the supervisor dies, but they take a moment to exit. Until then they hold files that
        the restarted services need.
        """
        deadline = time.monotonic() + ORPHAN_EXIT_TIMEOUT_SECONDS
        while (left := _list_child_pids() - self._preexisting_children) and time.monotonic() < deadline:
            for process in left:
                with suppress(OSError):  # already reaped
                    os.waitpid(process, os.WNOHANG)
            time.sleep(_ORPHAN_POLL_SECONDS)

    def _sleep(self, seconds: float) -> None:
        """Sleep, but return at once when a signal arrives."""
        # Blocked so that no signal is handled between the check and the wait.
        signal.pthread_sigmask(signal.SIG_BLOCK, self._handled)
        try:
            received = signal.sigtimedwait(self._handled, 0 if self._signals else seconds)
        finally:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, self._handled)
        if received is not None:
            self._signals.append(received.si_signo)

    def _spawn_child(self) -> subprocess.Popen[bytes]:
        return subprocess.Popen(  # noqa: S603  # our own program and arguments
            [
                *KEYSTEAD_COMMAND,
                *self._arguments,
                str(self._write_end),
                *([SUPERVISOR_RESTARTED_ARGUMENT] if self._was_ready else []),
            ],
            stdin=subprocess.DEVNULL,
            env=os.environ | {PLAN_VARIABLE: self._plan},
            pass_fds=(*self._inherited, self._write_end),
            preexec_fn=partial(set_parent_death_signal, signal.SIGTERM, os.getpid()),  # noqa: PLW1509  # one thread only
            process_group=0,
        )

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        self._signals.append(number)
        if self._child is not None and self._child.poll() is None:
            self._child.terminate()


def _list_child_pids() -> frozenset[int]:
    """Return the IDs of this process's children, including zombies."""
    return (
        frozenset(map(int, _PROC_CHILD_PIDS_FILE.read_text().split()))
        if presence.exists(_PROC_CHILD_PIDS_FILE)
        else frozenset()
    )
