"""Groups the database calls of concurrent requests, so that they share one statement and need no task each."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import islice
from math import inf
from typing import Final

from keystead.transport.replies import PendingReply

MAX_ITEMS_PER_BATCH: Final = 64


class Batcher[T, R]:
    """Collects items until the next iteration of the event loop, and processes them together. Owned by one event loop.

    An item never joins a batch that has started, so its result is at least as new as the call to ``submit``.
    """

    def __init__(
        self, process: Callable[[list[T]], Awaitable[Sequence[R | Exception]]], max_running_batches: float = inf
    ) -> None:
        """``process`` returns a result or an error for each item. If it raises, all items get that error.

        While ``max_running_batches`` are running, further items wait, and so form a larger batch.
        """
        self._process = process
        self._max_running_batches = max_running_batches
        self._waiting: dict[PendingReply[R], T] = {}
        self._timers: dict[PendingReply[R], asyncio.TimerHandle] = {}
        self._running: set[asyncio.Task[None]] = set()
        self._starting: asyncio.Task[None] | None = None
        """The task that will take the waiting items."""

    def submit(
        self, item: T, timeout_seconds: float = inf, on_timeout: Callable[[PendingReply[R]], None] | None = None
    ) -> PendingReply[R]:
        """Queue an item, and return its awaitable result.

        If there is no result after ``timeout_seconds``, ``on_timeout`` is called with the reply, and may resolve it.
        """
        reply: PendingReply[R] = PendingReply()
        self._waiting[reply] = item
        if on_timeout is not None:
            self._timers[reply] = asyncio.get_running_loop().call_later(timeout_seconds, on_timeout, reply)
        self._start_next_batch()
        return reply

    def withdraw(self, reply: PendingReply[R]) -> None:
        """Remove an item that has timed out from the queue, unless its batch has started."""
        self._waiting.pop(reply, None)
        self._timers.pop(reply, None)

    def _start_next_batch(self) -> None:
        if self._starting is None and self._waiting and len(self._running) < self._max_running_batches:
            self._starting = asyncio.get_running_loop().create_task(self._run_batch())
            self._running.add(self._starting)
            self._starting.add_done_callback(self._finish_batch)

    async def _run_batch(self) -> None:
        replies = list(islice(self._waiting, MAX_ITEMS_PER_BATCH))
        items = [self._waiting.pop(reply) for reply in replies]
        self._starting = None
        self._start_next_batch()
        if not items:
            return
        try:
            results = await self._process(items)
        except Exception as error:  # noqa: BLE001 - each caller gets the error
            results = [error] * len(items)
        for reply, result in zip(replies, results, strict=True):
            if (timer := self._timers.pop(reply, None)) is not None:
                timer.cancel()
            reply.resolve(result)

    def _finish_batch(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if self._starting is task:
            self._starting = None
        # A task is cancelled only when its event loop ends.
        if not task.cancelled():
            self._start_next_batch()
