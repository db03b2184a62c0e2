"""Runs the roles of one host as child processes, restarts those that end, and stops all in order.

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

from keystead.core.log_throttle import LogThrottle
from keystead.core.ports import Randomness
from keystead.errors import OperatorError
from keystead.host.plan import Role
from keystead.host.terminal import read_refusal

FIRST: Final = 0.01
"""Seconds before the first restart."""
LONGEST: Final = 5.0
"""Most seconds between two restarts."""
LONGEST_REFUSED: Final = 60.0
"""Most seconds between two restarts of a role that needs a person's help to start."""
STEADY: Final = 5.0
"""Seconds after which a process counts as up, so that the next wait is short again."""
COMMAND: Final = (sys.executable, "-P", "-m", "keystead")
"""With ``-P``, Python imports nothing from the current directory, which is the data directory."""
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = ctypes.CDLL(None)


class Restarts:
    """Waiting times between restarts, which double until a process stays up."""

    def __init__(self) -> None:
        self._wait = FIRST

    def wait_after(self, ran: float, longest: float = LONGEST) -> float:
        """Return the seconds to wait before the next start, given how long the process ran."""
        if ran > STEADY:
            self._wait = FIRST
        wait = min(self._wait, longest)
        self._wait = wait * 2
        return wait


class _Supervised(msgspec.Struct, eq=False):
    role: Role
    process: asyncio.subprocess.Process | None = None
    refusal: OperatorError | None = None
    """Why the last start failed, if a person has to act."""


def bound_to_parent(number: signal.Signals, parent: int) -> None:
    """Have the kernel signal this process when its parent dies; runs in the child before exec.

    If the parent has died already, the process exits.
    """
    _LIBC.prctl(_PR_SET_PDEATHSIG, number, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def adopt_orphans() -> None:
    """Make this process the parent of orphaned descendants (PR_SET_CHILD_SUBREAPER), so that it can wait for them."""
    _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


class Supervisor:
    """Keeps roles running until it is stopped. It belongs to one event loop."""

    def __init__(self, report: Callable[[str], None], randomness: Randomness) -> None:
        """Take the function that reports a role's end at the terminal, and the randomness for jitter.

        ``report`` must not raise.
        """
        self._report = report
        self._randomness = randomness
        self._running: list[tuple[_Supervised, asyncio.Task[None]]] = []
        self.refusal: asyncio.Future[OperatorError] = asyncio.get_running_loop().create_future()
        """Set when the service cannot start without a person's help.

        After it is cancelled, such roles are only reported and retried.
        """

    def add(self, role: Role) -> None:
        """Start a role and keep it running; roles added later are stopped earlier."""
        supervised = _Supervised(role)
        self._running.append((supervised, asyncio.create_task(self._keep(supervised))))

    def not_listening(self) -> list[str]:
        """Return the names of the roles that do not listen."""
        return [supervised.role.name for supervised, _ in self._running if not _listens(supervised.role)]

    async def remove(self, name: str) -> None:
        """Stop a role, and return when it has ended."""
        for running in [running for running in self._running if running[0].role.name == name]:
            self._running.remove(running)
            supervised, keeper = running
            keeper.cancel()
            await asyncio.gather(keeper, return_exceptions=True)
            await _stop(supervised)

    async def stop(self) -> None:
        """Stop every role, the newest first, and return when all have ended."""
        for _, keeper in self._running:
            keeper.cancel()
        await asyncio.gather(*(keeper for _, keeper in self._running), return_exceptions=True)
        for supervised, _ in reversed(self._running):
            await _stop(supervised)
        self._running.clear()

    async def _keep(self, supervised: _Supervised) -> None:
        restarts, repeats = Restarts(), LogThrottle()
        role = supervised.role
        loop = asyncio.get_running_loop()
        while True:
            started, longest, is_new = loop.time(), LONGEST, True
            try:
                refusal = await _run_process(supervised)
            except Exception as error:  # noqa: BLE001  # such as too many processes: no error may end the supervision of a role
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
            await asyncio.sleep(restarts.wait_after(ran, longest) * (1 + self._randomness.token(1)[0] / 256))

    def _refused(self, supervised: _Supervised, refusal: OperatorError) -> None:
        """Fail the start of the service, unless another role of the group can still serve."""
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
    """Return whether a role accepts connections; a paused process does."""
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
    """Run a role's process to its end; return why it could not start, if it reported that."""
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
            # SIGKILL instead of SIGTERM: the next supervisor starts the same roles, and the old ones must be gone.
            # Whatever was acknowledged is durable.
            preexec_fn=partial(bound_to_parent, signal.SIGKILL, os.getpid()),
            # Ctrl-C in a terminal signals the whole foreground group; the roles must be stopped in order instead.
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
