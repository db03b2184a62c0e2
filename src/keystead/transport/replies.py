"""Lets each request's coroutine await replies without its own task or future.

Requests travel to other processes in batches. When the replies to a batch arrive, ``PendingReply.resolve`` resumes each
request's coroutine directly. Tasks and futures would cost a front end a tenth of its CPU time (``docs/adr/0031``).
"""

import asyncio
from collections.abc import Coroutine, Generator
from typing import Any, Final, TypeAlias

import msgspec

RequestCoroutine: TypeAlias = Coroutine[Any, Any, None]

_PENDING_RESULT_SENTINEL: Final = object()


class PendingReply[T](msgspec.Struct, eq=False):
    """A reply that has not arrived yet. Only one task, or one coroutine of ``run_coroutine_inline``, may await it."""

    _result: Any = _PENDING_RESULT_SENTINEL
    _coroutine: RequestCoroutine | None = None
    """The waiting coroutine, if it has no task."""
    _waiter: asyncio.Future[None] | None = None
    """The future to resolve, if a task is waiting."""

    def done(self) -> bool:
        """Return whether the reply has arrived."""
        return self._result is not _PENDING_RESULT_SENTINEL

    def resolve(self, result: T | Exception) -> None:
        """Set the result or error, and resume the waiter. Further calls are ignored. Never raises."""
        if self._result is not _PENDING_RESULT_SENTINEL:
            return
        self._result = result
        if self._coroutine is not None:
            run_coroutine_inline(self._coroutine)
        elif self._waiter is not None and not self._waiter.done():  # its task may have been cancelled
            self._waiter.set_result(None)

    def __await__(self) -> Generator[Any, None, T]:
        if self._result is _PENDING_RESULT_SENTINEL:
            if _runner_state.coroutine is None:
                self._waiter = asyncio.get_running_loop().create_future()
                yield from self._waiter
            else:
                self._coroutine = _runner_state.coroutine
                yield self
        if isinstance(self._result, Exception):
            raise self._result
        result: T = self._result
        return result


def run_coroutine_inline(coroutine: RequestCoroutine) -> None:
    """Run a coroutine until it awaits a ``PendingReply``, which later resumes it.

    If it awaits anything else, it continues in a new task. The coroutine must not raise.
    """
    previous, _runner_state.coroutine = _runner_state.coroutine, coroutine
    try:
        awaited = coroutine.send(None)
    except StopIteration:
        return
    finally:
        _runner_state.coroutine = previous
    if not isinstance(awaited, PendingReply):
        task = asyncio.get_running_loop().create_task(_continue_coroutine_in_asyncio_task(coroutine, awaited))
        _runner_state.tasks.add(task)
        task.add_done_callback(_runner_state.tasks.discard)


async def ensure_task() -> None:
    """Move the calling coroutine into a task if it has none, because ``asyncio.timeout`` and others require one."""
    if _runner_state.coroutine is not None:
        await asyncio.sleep(0)


class _CurrentCoroutineTracker:
    """Tracks the coroutine that ``run_coroutine_inline`` is currently running."""

    __slots__ = ("coroutine", "tasks")

    def __init__(self) -> None:
        self.coroutine: RequestCoroutine | None = None
        self.tasks: set[asyncio.Task[None]] = set()
        """Coroutines that became tasks. The event loop only has weak references to them."""


_runner_state: Final = _CurrentCoroutineTracker()


async def _continue_coroutine_in_asyncio_task(coroutine: RequestCoroutine, awaited: object) -> None:
    await _SuspendedCoroutineAwaitable(coroutine, awaited)


class _SuspendedCoroutineAwaitable:
    """An awaitable that continues a coroutine started without a task, passing what it awaits to the event loop."""

    __slots__ = ("_awaited", "_coroutine")

    def __init__(self, coroutine: RequestCoroutine, awaited: object) -> None:
        self._coroutine = coroutine
        self._awaited = awaited

    def __await__(self) -> Generator[Any]:
        awaited = self._awaited
        try:
            while True:
                try:
                    yield awaited
                except BaseException as error:  # noqa: BLE001 - such as the task's cancellation
                    awaited = self._coroutine.throw(error)
                else:
                    awaited = self._coroutine.send(None)
        except StopIteration:
            return
