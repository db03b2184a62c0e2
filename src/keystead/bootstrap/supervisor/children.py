"""Runs the services of one host as child processes, restarts any that exit, and stops them in order.

The kernel kills the children when this process dies (PR_SET_PDEATHSIG).
"""

import asyncio
import ctypes
import os
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from keystead.core.backoff import Backoff
from keystead.core.log_throttle import LogThrottle
from keystead.core.ports import Randomness
from keystead.errors import OperatorError
from keystead.host.plan import Role
from keystead.host.terminal import read_refusal

FIRST: Final = 0.01
LONGEST: Final = 5.0
LONGEST_REFUSED: Final = 60.0
"""Maximum delay between restarts of a service that cannot start until an operator acts."""
STEADY: Final = 5.0
"""After this uptime a process counts as stable, and its restart delay is reset."""
COMMAND: Final = (sys.executable, "-P", "-m", "keystead")
"""With ``-P``, Python imports nothing from the current directory, which is the data directory."""
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = ctypes.CDLL(None)


def create_restart_backoff() -> Backoff:
    """Return the delays between restarts of one process, which double until the process stays up."""
    return Backoff(FIRST, LONGEST, stable_seconds=STEADY)


class _Supervised(msgspec.Struct, eq=False):
    role: Role
    process: asyncio.subprocess.Process | None = None
    refusal: OperatorError | None = None
    """Why the last start failed, if an operator has to act."""


def bound_to_parent(number: signal.Signals, parent: int) -> None:
    """Make the kernel signal this process when its parent dies. Runs in the child before exec.

    If the parent is already dead, the process exits.
    """
    _LIBC.prctl(_PR_SET_PDEATHSIG, number, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def adopt_orphans() -> None:
    """Make this process the parent of orphaned descendants (PR_SET_CHILD_SUBREAPER), so that it can wait for them."""
    _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


class Supervisor:
    """Keeps processes running until it is stopped. It belongs to one event loop."""

    def __init__(self, report: Callable[[str], None], randomness: Randomness) -> None:
        """Create a supervisor. ``report`` prints a message when a process exits, and must not raise.

        ``randomness`` adds jitter to restart delays.
        """
        self._report = report
        self._randomness = randomness
        self._running: list[tuple[_Supervised, asyncio.Task[None]]] = []
        self.refusal: asyncio.Future[OperatorError] = asyncio.get_running_loop().create_future()
        """Set when Keystead cannot start until an operator acts.

        After this future is cancelled, such failures are only reported and retried.
        """

    def add(self, role: Role) -> None:
        """Start a process and keep it running. Processes are stopped in the reverse order of their addition."""
        supervised = _Supervised(role)
        self._running.append((supervised, asyncio.create_task(self._keep(supervised))))

    def not_listening(self) -> list[str]:
        """Return the names of the processes that do not accept connections yet."""
        return [supervised.role.name for supervised, _ in self._running if not _listens(supervised.role)]

    async def remove(self, name: str) -> None:
        """Stop a process, and wait until it has exited."""
        for running in [running for running in self._running if running[0].role.name == name]:
            self._running.remove(running)
            supervised, keeper = running
            keeper.cancel()
            await asyncio.gather(keeper, return_exceptions=True)
            await _stop(supervised)

    async def stop(self) -> None:
        """Stop all processes, newest first, and wait until they have exited."""
        for _, keeper in self._running:
            keeper.cancel()
        await asyncio.gather(*(keeper for _, keeper in self._running), return_exceptions=True)
        for supervised, _ in reversed(self._running):
            await _stop(supervised)
        self._running.clear()

    async def _keep(self, supervised: _Supervised) -> None:
        restarts, repeats = create_restart_backoff(), LogThrottle()
        role = supervised.role
        loop = asyncio.get_running_loop()
        while True:
            started, longest, is_new = loop.time(), LONGEST, True
            try:
                refusal = await _run_process(supervised)
            except Exception as error:  # noqa: BLE001  # e.g. too many processes: no error may end the supervision
                what = f"cannot be started ({type(error).__name__}: {error}) and is tried again"
            else:
                what = f"ended ({_ending(supervised)}) and is started again"
                if refusal is not None:
                    what = f"cannot start and is tried again: {refusal}"
                    is_new = repeats.suppressed_before(what, started) is not None
                    if not refusal.may_pass:
                        longest = LONGEST_REFUSED
                        self._refused(supervised, refusal)
            ran = loop.time() - started
            if is_new and (not self.refusal.done() or self.refusal.cancelled()):
                self._report(f"{role.name} {what}; its log is {role.log}")
            await asyncio.sleep(restarts.next_delay(ran, longest) * (1 + self._randomness.token(1)[0] / 256))

    def _refused(self, supervised: _Supervised, refusal: OperatorError) -> None:
        """Fail the whole start, unless another process of the same group can still serve."""
        supervised.refusal = refusal
        group = supervised.role.group
        others = [other for other, _ in self._running if group is not None and other.role.group == group]
        if not self.refusal.done() and all(other.refusal is not None for other in others):
            self.refusal.set_result(
                OperatorError(f"{supervised.role.name} cannot start: {refusal.problem}", refusal.next_step)
            )


def _ending(supervised: _Supervised) -> str:
    status = 0 if supervised.process is None else supervised.process.returncode or 0
    return f"signal {-status}" if status < 0 else f"status {status}"


def _listens(role: Role) -> bool:
    """Return whether a process accepts connections; a suspended process does."""
    if role.socket is None:
        return True
    with socket.socket(socket.AF_UNIX) as end:
        end.settimeout(0)
        try:
            end.connect(str(role.directory / role.socket))
        except BlockingIOError:  # its queue of connections is full
            return True
        except OSError:
            return False
    return True


async def _run_process(supervised: _Supervised) -> OperatorError | None:
    """Run a process until it exits, and return its startup error if it reported one."""
    read_end, write_end = os.pipe()
    try:
        try:
            supervised.process = await _start(supervised.role, write_end)
        finally:
            os.close(write_end)
        await supervised.process.wait()
        return read_refusal(read_end)
    finally:
        os.close(read_end)


async def _start(role: Role, write_end: int) -> asyncio.subprocess.Process:
    is_ours = role.environment is None
    command = (*COMMAND, *role.arguments, str(write_end)) if is_ours else role.arguments
    with role.log.open("ab") as log:
        return await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=(*role.inherited, write_end) if is_ours else role.inherited,
            env=role.environment,
            cwd=role.directory,
            # SIGKILL instead of SIGTERM: the next supervisor starts the same services, and the old ones must be gone.
            # Every acknowledged change is already durable.
            preexec_fn=partial(bound_to_parent, signal.SIGKILL, os.getpid()),
            # Ctrl-C in a terminal signals the whole foreground group; the services must stop in order instead.
            start_new_session=True,
        )


async def _stop(supervised: _Supervised) -> None:
    process = supervised.process
    if process is None or process.returncode is not None:
        return
    process.terminate()
    try:
        async with asyncio.timeout(supervised.role.grace):
            await process.wait()
    except TimeoutError:
        process.kill()
        await process.wait()
    for path in supervised.role.remains:
        with suppress(OSError):
            path.unlink()
