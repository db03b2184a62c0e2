"""An asyncio event loop in virtual time that never waits, and shuffles ready callbacks by its seed."""

import asyncio
import heapq
import random
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from typing import Any


class Deadlock(RuntimeError):
    """Nothing is ready or scheduled: the simulation waits for something that cannot happen."""


class HorizonPassed(RuntimeError):
    """Virtual time passed the horizon."""


class ProcessState:
    """Whether a simulated process runs, is paused or was killed; checked before each of its callbacks."""

    def __init__(self) -> None:
        self.alive = True
        self.paused = False
        self.held: list[asyncio.Handle] = []
        self.tasks: list[asyncio.Task[Any]] = []


current_process: ContextVar[ProcessState | None] = ContextVar("fate", default=None)
"""The process that the running callback belongs to; None outside of any."""


class _NoSelector:
    """Advances virtual time instead of waiting for I/O."""

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[object]:
        """Return no events, once virtual time has reached the next callback."""
        self._loop.pass_time(timeout)
        return []


class _SimFuture(asyncio.Future[Any]):
    """A future hashed by a number, so that sets of futures have the same order in every run."""

    def __init__(self, number: int, loop: SimLoop) -> None:
        super().__init__(loop=loop)
        self._number = number

    def __hash__(self) -> int:
        return self._number


class _SimTask(asyncio.Task[Any]):
    """A task hashed by a number, for the same reason."""

    def __init__(self, number: int, coroutine: Coroutine[Any, Any, Any], **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class SimLoop(asyncio.BaseEventLoop):
    """Runs callbacks in an order and at times that only its seed decides. It has no real I/O and no threads."""

    _ready: deque[asyncio.Handle]
    _scheduled: list[asyncio.TimerHandle]

    def __init__(self, seed: int = 0, horizon: float = 3600.0) -> None:
        """Take the seed, and the virtual second at which the simulation is aborted."""
        super().__init__()
        self.rng = random.Random(f"loop/{seed}")
        self.horizon = horizon
        self.dead: set[asyncio.Task[Any]] = set()
        """Tasks of killed processes: they never run again, and are kept so that they are not finalised meanwhile."""
        self._now = 0.0
        self._numbered = 0
        self._selector = _NoSelector(self)
        self._clock_resolution = 1e-9
        self.set_task_factory(_create_task)  # type: ignore[arg-type]

    def create_future(self) -> asyncio.Future[Any]:
        """Return a future of this loop."""
        return _SimFuture(self.allocate_number(), self)

    def allocate_number(self) -> int:
        """Return the number of the next future or task."""
        self._numbered += 1
        return self._numbered

    def time(self) -> float:
        """Return the virtual seconds since the simulation began."""
        return self._now

    def pass_time(self, timeout: float | None) -> None:
        """Advance to the next scheduled callback, unless one is ready now."""
        if timeout is None:
            raise Deadlock("nothing is ready and nothing is scheduled")
        if timeout > 0 and self._scheduled:
            self._now = max(self._now, self._scheduled[0].when())
        if self._now > self.horizon:
            raise HorizonPassed(f"{self.horizon} virtual seconds have passed")

    def run_in_executor[T, *Ts](self, executor: object, func: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        """Run the function on the loop a little later, as if in a thread."""
        done: asyncio.Future[T] = self.create_future()

        def run() -> None:
            if done.cancelled():
                return
            try:
                done.set_result(func(*args))
            except BaseException as error:  # noqa: BLE001 -- as an executor does
                done.set_exception(error)

        self.call_later(self.rng.uniform(0.00001, 0.001), run)
        return done

    def discard(self, process: ProcessState) -> None:
        """Never run another callback of a process."""
        process.alive = False
        process.held.clear()
        self.dead.update(process.tasks)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an error, unless the simulation is over and killed processes are being finalised."""
        if not self.is_closed():
            super().call_exception_handler(context)

    def release(self, process: ProcessState) -> None:
        """Run the callbacks that a paused process held back."""
        self._ready.extend(process.held)
        process.held.clear()

    def _process_events(self, event_list: list[object]) -> None:
        """Make due timers ready, hold or drop callbacks of paused or dead processes, and shuffle the rest."""
        while self._scheduled and self._scheduled[0].when() <= self._now:
            timer = heapq.heappop(self._scheduled)
            timer._scheduled = False  # type: ignore[attr-defined]  # noqa: SLF001 -- as the base does
            self._ready.append(timer)
        runnable = [handle for handle in self._ready if _may_run(handle)]
        self.rng.shuffle(runnable)
        self._ready.clear()
        self._ready.extend(runnable)

    def _asyncgen_finalizer_hook(self, generator: Any) -> None:
        """Close an abandoned generator. The base makes the coroutine at once, and warns if the loop then ends first."""
        self._asyncgens.discard(generator)
        if not self.is_closed():
            self.call_soon_threadsafe(lambda: self.create_task(generator.aclose()))

    def _write_to_self(self) -> None:
        """Do nothing: the loop never sleeps."""


def simulate[T](main: Callable[[], Coroutine[Any, Any, T]], seed: int = 0, horizon: float = 3600.0) -> T:
    """Run a coroutine to its end in virtual time and return its result; cancel everything else."""
    loop = SimLoop(seed, horizon)
    try:
        return loop.run_until_complete(main())
    finally:
        _cancel_remaining_tasks(loop)
        loop.close()


def _cancel_remaining_tasks(loop: SimLoop) -> None:
    """Cancel the tasks of live processes, and dispose of those of dead ones without running them."""
    loop.horizon = float("inf")

    async def cancel_the_living() -> None:
        living = asyncio.all_tasks() - loop.dead - {asyncio.current_task()}
        for task in living:
            task.cancel()
        await asyncio.gather(*living, return_exceptions=True)

    with suppress(Deadlock):
        loop.run_until_complete(cancel_the_living())
    for task in asyncio.all_tasks(loop):
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # noqa: SLF001 -- pending tasks are expected here
        with suppress(Exception):
            task.get_coro().close()


def _may_run(handle: asyncio.Handle) -> bool:
    process = handle._context.get(current_process)  # type: ignore[attr-defined]  # noqa: SLF001 -- only the context identifies its process
    if process is None:
        return True
    if process.alive and process.paused:
        process.held.append(handle)
    return bool(process.alive and not process.paused)


def _create_task[T](loop: SimLoop, coroutine: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:
    """Create a task and have its process reference it, so that a dead process's tasks are never finalised."""
    task = _SimTask(loop.allocate_number(), coroutine, loop=loop, **options)
    context = options.get("context")
    process = current_process.get() if context is None else context.get(current_process)
    if process is not None:
        process.tasks.append(task)
        task.add_done_callback(process.tasks.remove)
    return task
