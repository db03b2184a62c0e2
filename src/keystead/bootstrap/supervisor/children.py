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
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.backoff import Backoff
from keystead.core.log_throttle import LogThrottle
from keystead.core.ports import Randomness
from keystead.errors import OperatorError
from keystead.host import run_record
from keystead.host.plan import ProcessSpec
from keystead.host.service_names import format_monitoring_address
from keystead.host.terminal import read_startup_error

_LISTENING_POLL_INTERVAL_SECONDS: Final = 0.05
INITIAL_RESTART_DELAY_SECONDS: Final = 0.01
MAX_RESTART_DELAY_SECONDS: Final = 5.0
MAX_STARTUP_BACKOFF_SECONDS: Final = 60.0
"""Maximum delay between restarts of a service that cannot start until an operator acts."""
STABLE_UPTIME_SECONDS: Final = 5.0
"""After this uptime a process counts as stable, and its restart delay is reset."""
MAX_CRASHES_AT_STARTUP: Final = 3
"""A single crash may come from a race with another service that is starting."""
_LOG_TAIL_BYTES: Final = 500
KEYSTEAD_COMMAND: Final = (sys.executable, "-P", "-m", "keystead")
"""With ``-P``, Python imports nothing from the current directory, which is the data directory."""
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = ctypes.CDLL(None)


def create_restart_backoff() -> Backoff:
    """Return the delays between restarts of one process, which double until the process stays up."""
    return Backoff(INITIAL_RESTART_DELAY_SECONDS, MAX_RESTART_DELAY_SECONDS, stable_seconds=STABLE_UPTIME_SECONDS)


class _Child(msgspec.Struct, eq=False):
    spec: ProcessSpec
    process: asyncio.subprocess.Process | None = None
    startup_error: OperatorError | None = None
    """Why the last start failed, if an operator has to act."""
    startup_crashes: int = 0

    @property
    def record_file(self) -> Path:
        return self.spec.directory / run_record.locate_run_record(format_monitoring_address(self.spec.log.stem))


def set_parent_death_signal(number: signal.Signals, parent: int) -> None:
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
        self._children: list[tuple[_Child, asyncio.Task[None]]] = []
        self.startup_error: asyncio.Future[OperatorError] = asyncio.get_running_loop().create_future()
        """Set when Keystead cannot start until an operator acts.

        After this future is cancelled, such failures are only reported and retried.
        """

    def add(self, service: ProcessSpec) -> None:
        """Start a process and keep it running. Processes are stopped in the reverse order of their addition."""
        child = _Child(service)
        run_record.record_start(child.record_file)
        self._children.append((child, asyncio.create_task(self._keep_running(child))))

    def list_processes_not_listening(self) -> list[str]:
        """Return the names of the processes that do not accept connections yet."""
        return [child.spec.name for child, _ in self._children if not _is_listening(child.spec)]

    async def wait_until_listening(self, timeout_seconds: float) -> list[str]:
        """Wait for every process that may still start, and return the names of those that are not done in time."""
        starting = [child for child, _ in self._children]
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                while starting := [one for one in starting if not (one.startup_error or _is_listening(one.spec))]:  # noqa: ASYNC110 - other processes
                    await asyncio.sleep(_LISTENING_POLL_INTERVAL_SECONDS)
        return [child.spec.name for child in starting]

    async def restart(self, name: str) -> None:
        """Stop a process, which is then started again like any other that exits."""
        await _stop_process(next(child for child, _ in self._children if child.spec.name == name))

    async def replace(self, service: ProcessSpec) -> None:
        """Stop a process, and start it again without delay. It keeps its place in the order of stopping."""
        names = [child.spec.name for child, _ in self._children]
        await self.remove(service.name)
        self.add(service)
        if service.name in names:
            self._children.insert(names.index(service.name), self._children.pop())

    def find_startup_error(self, name: str) -> OperatorError | None:
        """Return why a process cannot start, if an operator has to act."""
        return next((child.startup_error for child, _ in self._children if child.spec.name == name), None)

    async def remove(self, name: str) -> None:
        """Stop a process, and wait until it has exited."""
        for running in [running for running in self._children if running[0].spec.name == name]:
            self._children.remove(running)
            child, task = running
            run_record.record_stop(child.record_file)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            await _stop_process(child)

    async def stop(self) -> None:
        """Stop all processes, newest first, and wait until they have exited."""
        for child, task in self._children:
            run_record.record_stop(child.record_file)
            task.cancel()
        await asyncio.gather(*(task for _, task in self._children), return_exceptions=True)
        for child, _ in reversed(self._children):
            await _stop_process(child)
        self._children.clear()

    async def _keep_running(self, child: _Child) -> None:
        restarts, repeats = create_restart_backoff(), LogThrottle()
        spec = child.spec
        loop = asyncio.get_running_loop()
        while True:
            started, max_delay, is_new = loop.time(), MAX_RESTART_DELAY_SECONDS, True
            try:
                refusal = await _run_process(child)
            except Exception as error:  # noqa: BLE001  # e.g. too many processes: no error may end the supervision
                event = f"cannot be started ({type(error).__name__}: {error}) and is tried again"
            else:
                event = f"ended ({_describe_exit(child)}) and is started again"
                if refusal is not None:
                    event = f"cannot start and is tried again: {refusal}"
                    is_new = repeats.admit_event(event, started) is not None
                    if not refusal.is_transient:
                        max_delay = MAX_STARTUP_BACKOFF_SECONDS
                        self._handle_startup_error(child, refusal)
                else:
                    self._count_crash(child)
            uptime = loop.time() - started
            if is_new and (not self.startup_error.done() or self.startup_error.cancelled()):
                self._report(f"{spec.name} {event}; its log is {spec.log}")
            await asyncio.sleep(
                restarts.next_delay(uptime, max_delay) * (1 + self._randomness.generate_bytes(1)[0] / 256)
            )

    def _count_crash(self, child: _Child) -> None:
        """Record an unclean exit. If such exits keep Keystead from starting, report the end of the process's log."""
        status = _get_exit_status(child)
        if run_record.is_crash(status):
            run_record.record_crash(child.record_file)
        if self.startup_error.done():
            return
        if status not in {0, -signal.SIGKILL}:
            child.startup_crashes += 1
        if child.startup_crashes >= MAX_CRASHES_AT_STARTUP:
            cause = _read_last_line(child.spec.log) or _describe_exit(child)
            self._handle_startup_error(child, OperatorError(cause, f"read {child.spec.log.absolute()}"))

    def _handle_startup_error(self, child: _Child, refusal: OperatorError) -> None:
        """Record that a process cannot start, and abort Keystead's startup unless a redundant process remains."""
        child.startup_error = refusal
        group = child.spec.group
        others = [other for other, _ in self._children if group is not None and other.spec.group == group]
        if not self.startup_error.done() and all(other.startup_error is not None for other in others):
            self.startup_error.set_result(
                OperatorError(f"{child.spec.name} cannot start: {refusal.problem}", refusal.next_step)
            )


def _get_exit_status(child: _Child) -> int:
    return 0 if child.process is None else child.process.returncode or 0


def _describe_exit(child: _Child) -> str:
    status = _get_exit_status(child)
    return f"signal {-status}" if status < 0 else f"status {status}"


def _read_last_line(log: Path) -> str:
    with suppress(OSError), log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _LOG_TAIL_BYTES))
        return file.read().decode(errors="replace").strip().rpartition("\n")[2]
    return ""


def _is_listening(spec: ProcessSpec) -> bool:
    """Return whether a process's socket accepts connections. It does even while the process is stopped by SIGSTOP."""
    if spec.socket is None:
        return True
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(0)
        try:
            probe.connect(str(spec.directory / spec.socket))
        except BlockingIOError:  # its queue of connections is full
            return True
        except OSError:
            return False
    return True


async def _run_process(child: _Child) -> OperatorError | None:
    """Run a process until it exits, and return its startup error if it reported one."""
    read_end, write_end = os.pipe()
    try:
        try:
            child.process = await _spawn_process(child.spec, write_end)
        finally:
            os.close(write_end)
        await child.process.wait()
        return read_startup_error(read_end)
    finally:
        os.close(read_end)


async def _spawn_process(spec: ProcessSpec, write_end: int) -> asyncio.subprocess.Process:
    is_ours = spec.environment is None
    command = (*KEYSTEAD_COMMAND, *spec.arguments, str(write_end)) if is_ours else spec.arguments
    with spec.log.open("ab") as log:
        return await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=(*spec.inherited_descriptors, write_end) if is_ours else spec.inherited_descriptors,
            env=spec.environment,
            cwd=spec.directory,
            # SIGKILL instead of SIGTERM: the next supervisor starts the same services, and the old ones must be gone.
            # Every acknowledged change is already durable.
            preexec_fn=partial(set_parent_death_signal, signal.SIGKILL, os.getpid()),
            # Ctrl-C in a terminal signals the whole foreground group; the services must stop in order instead.
            start_new_session=True,
        )


async def _stop_process(child: _Child) -> None:
    process = child.process
    if process is None or process.returncode is not None:
        return
    process.terminate()
    try:
        async with asyncio.timeout(child.spec.stop_timeout_seconds):
            await process.wait()
    except TimeoutError:
        process.kill()
        await process.wait()
    for path in child.spec.leftover_files:
        with suppress(OSError):
            path.unlink()
