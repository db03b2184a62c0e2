"""Groups writes to the same row into one transaction. Otherwise each write would wait for the previous commit."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

from keystead.errors import RepositoryUnavailable
from keystead.persistence.database import Transaction, TransactionWork

_QueuedWrite: TypeAlias = tuple[TransactionWork[Any], asyncio.Future[Any]]

MAX_WRITES_PER_TRANSACTION: Final = 64


class WriteGrouper:
    """Runs one transaction at a time per row, with all writes queued for that row. Owned by one event loop."""

    def __init__(self, write: Callable[[TransactionWork[Any]], Awaitable[Any]]) -> None:
        """``write`` runs work in a transaction, as ``Database.write`` does."""
        self._write = write
        self._waiting: dict[Hashable, list[_QueuedWrite]] = {}
        self._running: set[asyncio.Task[None]] = set()

    async def write[T](self, work: TransactionWork[T], row: Hashable) -> T:
        """Run ``work``, which changes ``row``, and return its result once it is durable, or raise its error."""
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        if row in self._waiting:
            self._waiting[row].append((work, result))
        else:
            self._waiting[row] = [(work, result)]
            running = asyncio.create_task(self._drain_queue(row))
            self._running.add(running)
            running.add_done_callback(self._running.discard)
        return await result

    async def wait_for_pending_writes(self) -> None:
        """Wait until all submitted writes have finished."""
        await asyncio.gather(*self._running)

    async def _drain_queue(self, row: Hashable) -> None:
        while waiting := self._waiting[row]:
            group, self._waiting[row] = waiting[:MAX_WRITES_PER_TRANSACTION], waiting[MAX_WRITES_PER_TRANSACTION:]
            outcomes = await self._run_group([work for work, _ in group])
            for (_, result), outcome in zip(group, outcomes, strict=True):
                if result.done():  # the caller was cancelled
                    continue
                if isinstance(outcome, BaseException):
                    result.set_exception(outcome)
                else:
                    result.set_result(outcome)
        del self._waiting[row]

    async def _run_group(self, group: Sequence[TransactionWork[Any]]) -> Sequence[Any]:
        """Run several writes in one transaction, and return the result or error of each.

        If one fails, each is retried in a transaction of its own.
        """
        together = self._write(partial(_run_sequentially, group))
        outcome: list[Any] | BaseException = (await asyncio.gather(together, return_exceptions=True))[0]
        if isinstance(outcome, list):
            return outcome
        if len(group) == 1 or type(outcome) is RepositoryUnavailable:
            return [outcome] * len(group)
        return await asyncio.gather(*[self._write(work) for work in group], return_exceptions=True)


async def _run_sequentially(group: Sequence[TransactionWork[Any]], transaction: Transaction) -> list[Any]:
    return [await work(transaction) for work in group]
