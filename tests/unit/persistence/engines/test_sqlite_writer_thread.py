"""One wait for the disk serves all that waits."""

import asyncio
import fcntl
import os
import sqlite3
import threading
from functools import partial
from pathlib import Path

import pytest

from keystead.errors import ConflictError, RepositoryUnavailable
from keystead.persistence.engines import sqlite as sql
from keystead.persistence.engines.sqlite import (
    MAX_WAL_BYTES,
    MAX_WRITES_PER_TRANSACTION,
    Connection,
    WriteQueue,
    WriterThread,
    connect_to_read,
    connect_to_write,
    upgrade,
)
from tests.process_files import list_open_files


@pytest.fixture
def database(tmp_path: Path) -> Path:
    """A new database."""
    path = tmp_path / "repository.sqlite"
    upgrade(path)
    return path


class BlockingWork:
    """Work that holds the writer until it may proceed."""

    def __init__(self) -> None:
        self.begun = threading.Event()
        self.proceed = threading.Event()

    def __call__(self, _connection: Connection) -> None:
        """Begin, and wait."""
        self.begun.set()
        self.proceed.wait()

    async def wait_until_started(self) -> None:
        """Return when the writer is held."""
        await asyncio.to_thread(self.begun.wait)


def add(number: int, connection: Connection) -> None:
    """Add one domain key."""
    connection.execute("INSERT INTO domain_keys VALUES (?, 1, 1)", (number.to_bytes(16, "big"),))


def list_domain_key_numbers(path: Path) -> list[int]:
    """The domain keys that are there."""
    rows = connect_to_read(path).execute("SELECT id FROM domain_keys ORDER BY id").fetchall()
    return [int.from_bytes(row[0], "big") for row in rows]


def test_queued_writes_share_a_commit(database: Path) -> None:
    """While one transaction is under way, all that comes waits for the next one, up to a limit."""
    statements: list[str] = []
    holding = BlockingWork()

    def first(connection: Connection) -> None:
        connection.set_trace_callback(statements.append)
        holding(connection)

    async def script() -> None:
        thread = WriterThread(database)
        try:
            held = thread.submit(first)
            await holding.wait_until_started()
            waiting = [thread.submit(partial(add, number)) for number in range(MAX_WRITES_PER_TRANSACTION + 1)]
            holding.proceed.set()
            await asyncio.gather(held, *waiting)
        finally:
            thread.close()

    asyncio.run(script())
    assert list_domain_key_numbers(database) == list(range(MAX_WRITES_PER_TRANSACTION + 1))
    assert statements.count("COMMIT") == 3


def test_a_waiting_writer_is_visible_to_other_processes(database: Path) -> None:
    """As long as he waits, and no longer: so the other one can leave him time."""
    turns, other = WriteQueue(database), connect_to_write(database)

    async def script() -> None:
        other.execute("BEGIN IMMEDIATE")
        thread = WriterThread(database)
        try:
            waiting = thread.submit(partial(add, 1))
            while not turns.has_waiting_writers():  # nobody is told of it
                assert not waiting.done()
                await asyncio.sleep(0)
            other.execute("COMMIT")
            await waiting
        finally:
            thread.close()

    assert not turns.has_waiting_writers()
    asyncio.run(script())
    assert not turns.has_waiting_writers()
    assert list_domain_key_numbers(database) == [1]


def test_a_failed_write_does_not_affect_others(database: Path) -> None:
    """Errors of the work come back as they are; the database's come back as its being unavailable."""

    def conflict(connection: Connection) -> None:
        add(1, connection)
        raise ConflictError("second")

    def broken(connection: Connection) -> None:
        add(2, connection)
        connection.execute("INSERT INTO nowhere VALUES (1)")

    async def script() -> None:
        thread = WriterThread(database)
        try:
            works = (conflict, broken, lambda connection: add(3, connection))
            outcomes = await asyncio.gather(*(thread.submit(work) for work in works), return_exceptions=True)
        finally:
            thread.close()
        assert [type(outcome) for outcome in outcomes] == [ConflictError, RepositoryUnavailable, type(None)]

    asyncio.run(script())
    assert list_domain_key_numbers(database) == [3]


def test_a_write_that_aborts_the_transaction_fails_all_writes_in_it(database: Path) -> None:
    """No caller gets a result that is not on disk, and the writer continues."""
    holding = BlockingWork()

    async def script() -> None:
        thread = WriterThread(database)
        try:
            held = thread.submit(holding)
            await holding.wait_until_started()
            together = [
                thread.submit(lambda connection: add(1, connection)),
                thread.submit(lambda connection: connection.execute("ROLLBACK").close()),
                thread.submit(lambda connection: add(2, connection)),
            ]
            holding.proceed.set()
            await held
            outcomes = await asyncio.gather(*together, return_exceptions=True)
            await thread.submit(lambda connection: add(3, connection))
        finally:
            thread.close()
        assert [type(outcome) for outcome in outcomes] == [RepositoryUnavailable] * 3

    asyncio.run(script())
    assert list_domain_key_numbers(database) == [3]


def test_a_cancelled_caller_does_not_affect_others(database: Path) -> None:
    """A cancelled caller changes nothing for the others."""

    async def script() -> None:
        thread = WriterThread(database)
        try:
            gone = thread.submit(lambda connection: add(1, connection))
            gone.cancel()
            await thread.submit(lambda connection: add(2, connection))
        finally:
            thread.close()

    asyncio.run(script())
    assert list_domain_key_numbers(database) == [1, 2]


def fill(connection: Connection) -> None:
    """Write a third of the size that leads to a checkpoint."""
    connection.execute("INSERT INTO domain_keys VALUES (randomblob(?), 1, 1)", (MAX_WAL_BYTES // 3,))


def test_nobody_can_commit_during_a_checkpoint(database: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """SQLite up to 3.51.2 can lose pages otherwise, so checkpoints hold the lock that a commit needs."""
    other = sqlite3.connect(database, timeout=0, isolation_level=None, check_same_thread=False)
    outcomes: list[str] = []

    def seen(statement: str) -> None:
        if "checkpoint(" in statement:
            try:
                other.execute("BEGIN IMMEDIATE")
            except sqlite3.OperationalError as error:
                outcomes.append(error.sqlite_errorname)

    def connect(path: Path) -> Connection:
        connection = connect_to_write(path)
        connection.set_trace_callback(seen)
        return connection

    async def script() -> None:
        thread = WriterThread(database)
        try:
            for _ in range(12):
                await thread.submit(fill)
        finally:
            thread.close()

    monkeypatch.setattr(sql, "connect_to_write", connect)
    asyncio.run(script())
    assert set(outcomes) == {"SQLITE_BUSY"}
    assert Path(f"{database}-wal").stat().st_size < 2 * MAX_WAL_BYTES  # and checkpoints run often enough
    assert database.stat().st_size > 2 * MAX_WAL_BYTES


def test_savepoint_journals_stay_in_memory(database: Path) -> None:
    """SQLite would write the pages of larger works to a temporary file, which it deletes at once."""

    def change_all(connection: Connection) -> list[str]:
        connection.execute("UPDATE domain_keys SET added = 2")
        return [str(path) for path in list_open_files()]

    page = "INSERT INTO domain_keys VALUES (randomblob(1000), 1, 1)"

    async def script() -> list[str]:
        thread = WriterThread(database)
        try:
            for _ in range(100):
                await thread.submit(lambda connection: connection.execute(page))
            return await thread.submit(change_all)
        finally:
            thread.close()

    opened = asyncio.run(script())
    assert str(database) in opened
    assert [name for name in opened if "etilqs" in name] == []


def test_connections_run_no_automatic_checkpoints(database: Path) -> None:
    """They would not hold the writer lock."""
    assert connect_to_write(database).execute("PRAGMA wal_autocheckpoint").fetchone() == (0,)


def test_only_one_process_at_a_time_waits_for_the_lock_of_sqlite(database: Path) -> None:
    """The others queue for the folder, so that of many writers none is left until its time is up."""
    folder = os.open(database.parent, os.O_RDONLY)
    with WriteQueue(database).acquire(), pytest.raises(BlockingIOError):
        fcntl.flock(folder, fcntl.LOCK_SH | fcntl.LOCK_NB)
    fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
    os.close(folder)
