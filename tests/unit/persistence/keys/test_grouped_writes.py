"""Writes that change the same row share a transaction, and nothing else."""

import asyncio
from typing import Any

import pytest

from keystead.errors import ConflictError, RepositoryUnavailable
from keystead.persistence.keys.grouped_writes import WriteGrouper


class FakeDatabase:
    """Runs each transaction once it may, and notes the works of each."""

    def __init__(self) -> None:
        self.transactions: list[list[str]] = []
        self.may_run = asyncio.Event()
        self.error: Exception | None = None
        self.writes = WriteGrouper(self._write)

    async def _write(self, work: Any) -> Any:
        self.transactions.append(done := [])
        await self.may_run.wait()
        if self.error is not None:
            raise self.error
        return await work(done)

    def start(self, name: str, row: str = "row", error: Exception | None = None) -> asyncio.Task[str]:
        """Begin to write."""

        async def work(done: Any) -> str:
            done.append(name)
            if error is not None:
                raise error
            return f"{name} is done"

        return asyncio.create_task(self.writes.write(work, row))


async def wait_for_transactions(database: FakeDatabase, transactions: int) -> None:
    """Return when so many transactions have begun."""
    while len(database.transactions) < transactions:  # noqa: ASYNC110 - the loop has nothing else to do
        await asyncio.sleep(0)


def test_writes_that_arrive_during_a_commit_share_the_next_one() -> None:
    """Each gets its own result. Work on another row does not wait."""

    async def script() -> None:
        database = FakeDatabase()
        first = database.start("a")
        await wait_for_transactions(database, 1)
        others = [database.start(name) for name in "bcd"]
        elsewhere = database.start("e", "another row")
        await wait_for_transactions(database, 2)
        database.may_run.set()
        results = await asyncio.gather(first, *others, elsewhere)
        assert results == [f"{name} is done" for name in "abcde"]
        assert database.transactions == [["a"], ["e"], ["b", "c", "d"]]

    asyncio.run(script())


def test_a_failed_or_cancelled_write_does_not_affect_others() -> None:
    """The others run again without it."""

    async def script() -> None:
        database = FakeDatabase()
        database.may_run.set()
        works = [database.start("a"), database.start("b", error=ConflictError("b")), database.start("c")]
        abandoned = database.start("d")
        await asyncio.sleep(0)
        abandoned.cancel()
        results = await asyncio.gather(*works, return_exceptions=True)
        assert [str(result) for result in results] == ["a is done", "b", "c is done"]
        await database.writes.wait_for_pending_writes()
        assert await database.start("e") == "e is done"

    asyncio.run(script())


def test_a_lost_database_is_waited_for_once() -> None:
    """Each attempt may take seconds."""

    async def script() -> None:
        database = FakeDatabase()
        database.may_run.set()
        database.error = RepositoryUnavailable("lost")
        works = [database.start(name) for name in "abc"]
        for work in works:
            with pytest.raises(RepositoryUnavailable):
                await work
        assert len(database.transactions) == 1

    asyncio.run(script())
