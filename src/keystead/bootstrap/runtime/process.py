"""The event loop, log, fault injection and limits that are common to the processes of all services."""

import asyncio
import ctypes
import gc
import os
import platform
import resource
import signal
import sys
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from struct import Struct
from types import MappingProxyType
from typing import Final, Literal

import msgspec
import uvloop

from keystead.core import failpoints, log_throttle, ports
from keystead.core.failing_work import FAILING_WORK
from keystead.core.printable import escape_unprintable_json
from keystead.errors import OperatorError
from keystead.host.memory import choose_cache_budget, read_available_bytes
from keystead.host.terminal import print_message
from keystead.primitives.cache import PROCESS_BUDGET

_GC_GENERATION_0_THRESHOLD: Final = 20_000
"""Number of new objects that trigger a collection of the youngest generation; Python's default is 700."""
_GC_GENERATION_1_THRESHOLD: Final = 20
_GC_GENERATION_2_THRESHOLD: Final = 50
ENABLE_FAILPOINTS_VARIABLE: Final = "KEYSTEAD_UNSAFE_FAILPOINTS"
FAILPOINT_VARIABLE: Final = "KEYSTEAD_FAILPOINT"
FAILPOINT_MESSAGE_PREFIX: Final = "keystead: at the failpoint "
"""Printed to standard error, followed by the failpoint's name, before the process is stopped or killed."""
_FAILPOINT_SIGNALS: Final = {"kill": signal.SIGKILL, "stop": signal.SIGSTOP}
SCHEDULER_SLICE_NS: Final = 4_000_000
"""CPU time slice to request: long enough to finish a batch of requests, but too short for noticeable latency."""
_SCHED_SETATTR_SYSCALLS: Final = MappingProxyType({"x86_64": 314, "aarch64": 274})
"""The system call's number, by CPU architecture."""
_SCHED_ATTR_STRUCT: Final = Struct("=IIQiIQQQ")
"""Linux's ``struct sched_attr``: size, policy, flags, niceness, priority, slice, deadline and period."""
MAX_FILE_DESCRIPTORS: Final = 16_384
"""Twice a front end's connection limit, because a connection that is being rejected also needs a descriptor."""


class ServiceLog:
    """A service's structured log: one JSON object per line on standard error."""

    def __init__(self, service: str, clock: ports.Clock) -> None:
        """Create the log of the named service, with timestamps from ``clock``."""
        self._service = service
        self._clock = clock
        self._throttle = log_throttle.LogThrottle()

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""
        self._write("info", event, fields)

    def warning(self, event: str, **fields: object) -> None:
        """Log a warning: an operation failed, but will be retried."""
        self._write("warning", event, fields)

    def error(self, event: str, **fields: object) -> None:
        """Log a failure that needs attention."""
        self._write("error", event, fields)

    def log_throttled(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every retry, suppressing most repetitions.

        The first occurrence is always logged. Later log lines include the number of suppressed occurrences.
        """
        FAILING_WORK.observe_event(event, self._clock.monotonic())
        suppressed_before = self._throttle.admit_event((event, repr(fields)), self._clock.monotonic())
        if suppressed_before is not None:
            self._write(level, event, fields | ({"left_out": suppressed_before} if suppressed_before else {}))

    def log_internal_error(self, request: str, kind: str) -> None:
        """Log the ID of a request that failed with an internal error, and the exception's class name."""
        self.error("request_failed", request=request, kind=kind)

    def create_throttled_logger(
        self, event: str, level: Literal["warning", "error"] = "error"
    ) -> Callable[[str], None]:
        """Return a callback that logs this event with a reason, throttled like ``log_throttled``."""
        return lambda reason: self.log_throttled(level, event, reason=reason)

    def _write(self, level: str, event: str, fields: dict[str, object]) -> None:
        FAILING_WORK.observe_event(event, self._clock.monotonic())
        line = {"time": self._clock.now(), "level": level, "role": self._service, "event": event, **fields}
        content = escape_unprintable_json(msgspec.json.encode(line, enc_hook=repr)) + b"\n"
        with suppress(OSError):  # a full disk must not stop the service
            os.write(sys.stderr.fileno(), content)  # noqa: TID251  # the log


def run_event_loop[T](main: Coroutine[object, object, T]) -> T:
    """Run a process's main coroutine on uvloop, and return its result.

    If an OperatorError ends it, that error is raised, unwrapped from any exception group.
    """
    _tune_garbage_collector()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        try:
            return runner.run(main)
        except BaseExceptionGroup as group:
            for error in group.exceptions:
                if isinstance(error, OperatorError):
                    raise error from None
            raise


async def wait_for_stop_signal() -> None:
    """Wait for the first SIGTERM or SIGINT."""
    stopped = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopped.set)
    await stopped.wait()


async def serve_until_stopped(
    serving: Coroutine[object, object, None],
    stop: Callable[[], None],
    background_tasks: Iterable[Coroutine[object, object, None]],
    monitoring: AbstractAsyncContextManager[None],
) -> None:
    """Run ``serving`` until a stop signal arrives, then call ``stop`` and wait for the requests in flight.

    The ``background_tasks`` and the ``monitoring`` context stay active until then.
    """
    async with monitoring, asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(coroutine) for coroutine in background_tasks]
        server_task = tasks.create_task(serving)
        await wait_for_stop_signal()
        stop()
        await server_task
        for task in running:
            task.cancel()


def _tune_garbage_collector() -> None:
    """Exclude loaded modules from garbage collection, and collect less often.

    Requests create many short-lived objects and almost no cycles. With Python's defaults the collector would scan all
    loaded modules repeatedly.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(_GC_GENERATION_0_THRESHOLD, _GC_GENERATION_1_THRESHOLD, _GC_GENERATION_2_THRESHOLD)
    gc.enable()  # disabled while modules were loaded


def arm_failpoints(environment: Mapping[str, str]) -> None:
    """Arm the test-only crash points named in the environment, if enabled; raises OperatorError for an unknown one."""
    chosen = environment.get(FAILPOINT_VARIABLE)
    if environment.get(ENABLE_FAILPOINTS_VARIABLE) != "1" or chosen is None:
        return
    names, _, rest = chosen.partition(":")
    action, _, nth = rest.partition(":")
    failpoint_names = frozenset(names.split(","))
    if (
        not failpoint_names <= failpoints.FAILPOINTS.keys()
        or action not in _FAILPOINT_SIGNALS
        or not (nth or "1").lstrip("0").isdecimal()
    ):
        raise OperatorError(
            f"{FAILPOINT_VARIABLE}={chosen} does not name a failpoint",
            f"correct {FAILPOINT_VARIABLE}, or unset {ENABLE_FAILPOINTS_VARIABLE} to turn off this test-only feature",
        )
    failpoints.set_failpoint_hook(
        _create_failpoint_handler(
            {failpoints.FAILPOINTS[name] for name in failpoint_names}, _FAILPOINT_SIGNALS[action], int(nth or "1")
        )
    )


def _create_failpoint_handler(
    chosen: Collection[failpoints.Failpoint], signal_number: signal.Signals, nth: int
) -> Callable[[failpoints.Failpoint], None]:
    remaining = nth

    def handle(point: failpoints.Failpoint) -> None:
        nonlocal remaining
        if point in chosen:
            remaining -= 1
            if remaining == 0:
                os.write(2, f"{FAILPOINT_MESSAGE_PREFIX}{point}\n".encode())
                signal.raise_signal(signal_number)

    return handle


def request_long_scheduler_slices() -> bool:
    """Request long CPU time slices for this thread and its future threads; return whether the kernel agreed.

    If the kernel ignores or forbids the call, only performance suffers.
    """
    number = _SCHED_SETATTR_SYSCALLS.get(platform.machine())
    if number is None or os.sched_getscheduler(0) != os.SCHED_OTHER:
        return False
    niceness = os.getpriority(os.PRIO_PROCESS, 0)
    attributes = _SCHED_ATTR_STRUCT.pack(
        _SCHED_ATTR_STRUCT.size, os.SCHED_OTHER, 0, niceness, 0, SCHEDULER_SLICE_NS, 0, 0
    )
    result: int = ctypes.CDLL(None).syscall(number, 0, attributes, 0)
    return not result


def apply_cache_setting(cache_mib: int | None, workers: int = 1) -> None:
    """Replace the default budget of the caches if the configuration sets one, or if the service has several workers."""
    if cache_mib is not None and cache_mib >= (available_mib := read_available_bytes() // 2**20):
        # Not an error, because the service must still start after a move to a smaller host.
        print_message(
            f"cache_mib = {cache_mib} is ignored, because this service has only {available_mib} MiB of memory",
            "set it to a smaller number of MiB, or remove it",
        )
        cache_mib = None
    if cache_mib is not None:
        PROCESS_BUDGET.limit_bytes = cache_mib * 2**20 // workers
    elif workers > 1:
        PROCESS_BUDGET.limit_bytes = choose_cache_budget(runs_alone=False)


def raise_file_descriptor_limit() -> None:
    """Raise the soft limit on file descriptors to MAX_FILE_DESCRIPTORS, or to the hard limit if that is lower."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft_limit = MAX_FILE_DESCRIPTORS if hard_limit == resource.RLIM_INFINITY else min(hard_limit, MAX_FILE_DESCRIPTORS)
    with suppress(OSError, ValueError):  # some container runtimes forbid it
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft_limit, hard_limit))
