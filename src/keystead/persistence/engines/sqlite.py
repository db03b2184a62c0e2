"""SQLite, for the processes of one host: connections, the writer thread, and schema upgrades.

It uses the standard library's sqlite3. Quick reads run on the event loop's own thread, because a point read takes less
time than a switch to another thread. Writes have a thread of their own, because they wait for the disk.
"""

import asyncio
import fcntl
import os
import sqlite3
from collections.abc import Callable, Coroutine, Hashable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from itertools import chain
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final, TypeAlias

from keystead.errors import OperatorError, RepositoryBusy, RepositoryUnavailable
from keystead.persistence import database, schema
from keystead.primitives import presence


class WriteQueue:
    """Makes processes take turns writing, and shows when one is waiting, with flock(2) on the database's directory.

    With SQLite alone, each process would poll for the lock, and one of many could starve until it times out. The kernel
    releases the lock if the process dies. The database file itself cannot be locked: closing it would release SQLite's
    own locks (fcntl(2)).
    """

    def __init__(self, database: Path) -> None:
        """Open the database's directory; raises RepositoryUnavailable."""
        try:
            self._directory_fd = os.open(database.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise RepositoryUnavailable(f"the database's folder cannot be opened: {error.strerror}") from None

    @contextmanager
    def acquire(self) -> Iterator[None]:
        """Take the next turn to write: within the block, no other process competes for SQLite's write lock."""
        with suppress(OSError):  # the file system has no such locks; ``has_waiting_writers`` returns True then
            fcntl.flock(self._directory_fd, fcntl.LOCK_EX)
        try:
            yield
        finally:
            self._unlock()

    def has_waiting_writers(self) -> bool:
        """Whether another process is waiting to write. Also returns True if the file system cannot tell.

        Must not be called within ``acquire``.
        """
        try:
            fcntl.flock(self._directory_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
        self._unlock()
        return False

    def close(self) -> None:
        """Close the directory handle that is used for locking."""
        os.close(self._directory_fd)

    def _unlock(self) -> None:
        with suppress(OSError):
            fcntl.flock(self._directory_fd, fcntl.LOCK_UN)


Connection: TypeAlias = sqlite3.Connection
type Job[T] = Callable[[Connection], T]
"""A function that runs in a shared transaction. If it raises, only its own changes are rolled back."""

READ_TIMEOUT_SECONDS: Final = 0.1
"""How long a reader waits for a lock. The wait blocks the event loop, but occurs only while SQLite recovers its log."""
WRITE_TIMEOUT_SECONDS: Final = 2.0
"""How long a writer waits for the writer of another process."""
MAX_WRITES_PER_TRANSACTION: Final = 256
"""Writes that share a transaction also share one disk sync."""
MAX_WAL_BYTES: Final = 4 * 1024 * 1024
"""Size in bytes above which the write-ahead log is copied into the database.

SQLite truncates the log's file to this size when the log restarts, so the file is larger only if the log is.
"""
_MIN_VERSION: Final = (3, 34)
"""The version of RHEL 9."""
_MIN_VERSION_FOR_RETURNING: Final = (3, 35)
_ENGINE_NAME: Final = "sqlite"
_SELECT_NORMALIZED_SCHEMA: Final = """
    SELECT type, name, tbl_name, replace(replace(replace(sql, char(10), ''), ' ', ''), '"', '')
    FROM sqlite_master WHERE name NOT LIKE 'sqlite_stat%' ORDER BY name
"""
"""Selects the schema in a form that is the same in all SQLite versions, and omits the statistics of ANALYZE."""


def require_supported_version() -> None:
    """Raise OperatorError if Python's SQLite library is too old."""
    if sqlite3.sqlite_version_info < _MIN_VERSION:
        major, minor = _MIN_VERSION
        raise OperatorError(
            f"Keystead needs SQLite {major}.{minor} or newer, but Python uses {sqlite3.sqlite_version}",
            "upgrade the operating system, or install Keystead with a Python that includes a newer SQLite",
        )


def connect_to_read(path: Path) -> Connection:
    """Open a read-only connection; raises RepositoryUnavailable if the database is missing or cannot be opened."""
    return _connect(path, "ro", READ_TIMEOUT_SECONDS)


def connect_to_write(path: Path) -> Connection:
    """Open a connection whose commits survive a power cut.

    Raises RepositoryUnavailable if the database is missing or cannot be opened.
    """
    return _configure_durability(_connect(path, "rw", WRITE_TIMEOUT_SECONDS))


def _connect_for_writer_thread(path: Path) -> Connection:
    """Open a connection for the writer thread; raises the same errors as ``connect_to_write``.

    The connection keeps temporary data in memory. Otherwise the savepoints around each write would cause a third of all
    disk writes.
    """
    connection = connect_to_write(path)
    connection.execute("PRAGMA temp_store = MEMORY")
    return connection


@contextmanager
def open_read_only(path: Path) -> Iterator[Connection]:
    """Open a read-only connection for the duration of a ``with`` statement.

    Any SQLite error, whether from opening or from using the connection, is raised as RepositoryUnavailable.
    """
    try:
        with closing(connect_to_read(path)) as connection:
            yield connection
    except sqlite3.Error as error:
        raise to_unavailable_error(error) from None


def merge_wal(path: Path) -> None:
    """Merge the write-ahead log into an idle database, so that a single file contains all data.

    Raises RepositoryUnavailable.
    """
    try:
        with closing(connect_to_write(path)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE")
    except sqlite3.Error as error:
        raise to_unavailable_error(error) from None


def to_unavailable_error(error: sqlite3.Error) -> RepositoryUnavailable:
    """Convert a database failure to RepositoryUnavailable, with the error's name but never its message."""
    name = getattr(error, "sqlite_errorname", type(error).__name__)
    return (RepositoryBusy if name.startswith("SQLITE_BUSY") else RepositoryUnavailable)(
        f"the database failed ({name})"
    )


def upgrade(path: Path) -> None:
    """Create the database if there is none, and upgrade its schema to the newest revision, atomically.

    Raises OperatorError if a newer version of Keystead wrote the schema, and RepositoryUnavailable if the database
    fails.
    """
    _change_schema(
        path, "rwc", lambda installed: schema.list_upgrade_scripts(installed, schema.load_revisions(_ENGINE_NAME))
    )


def undo_upgrade(path: Path) -> bool:
    """Downgrade the schema to the oldest supported revision, and return whether anything changed.

    Raises RepositoryUnavailable, and OperatorError if SQLite is too old.
    """
    return _change_schema(
        path,
        "rw",
        lambda installed: schema.list_downgrade_scripts(installed, schema.load_revisions(f"{_ENGINE_NAME}_downgrades")),
    )


def _change_schema(path: Path, mode: str, scripts_after: Callable[[list[str]], list[str]]) -> bool:
    """Migrate the schema in one transaction, and return whether anything changed.

    ``scripts_after`` receives the database's current schema revisions, and returns the SQL scripts to run.
    """
    require_supported_version()
    connection = _configure_durability(_connect(path, mode, WRITE_TIMEOUT_SECONDS))
    try:
        connection.execute("BEGIN IMMEDIATE")
        scripts = scripts_after(_read_installed_revisions(connection))
        for statement in chain.from_iterable(map(_split_statements, scripts)):
            connection.execute(statement)
        connection.execute("COMMIT")
    except sqlite3.Error as error:
        raise to_unavailable_error(error) from None
    finally:
        connection.close()  # rolls back what was not committed
    return bool(scripts)


def require_known_revision(connection: Connection) -> None:
    """Raise OperatorError if a newer version of Keystead has upgraded the database."""
    schema.require_supported_revision(_read_installed_revisions(connection), schema.load_revisions(_ENGINE_NAME))


def read_revisions_of_file(path: Path) -> list[str]:
    """Return the recorded schema revisions, oldest first; none without a schema. Raises RepositoryUnavailable."""
    if not presence.exists(path):
        return []
    if presence.exists(Path(f"{path}-journal")):  # a process was killed in a change, which only a writer can roll back
        connect_to_write(path).close()
    with open_read_only(path) as connection:
        return _read_installed_revisions(connection)


def require_unmodified_schema(connection: Connection) -> None:
    """Raise OperatorError unless the schema is exactly one that Keystead's migrations create.

    A database file from an untrusted source could have a view or constraint that runs forever, and nothing would
    interrupt it.
    """
    require_supported_version()
    found = connection.execute(_SELECT_NORMALIZED_SCHEMA).fetchall()
    with closing(sqlite3.connect(":memory:")) as own:
        for revision in schema.load_revisions(_ENGINE_NAME):
            own.executescript(revision.script)
            if own.execute(_SELECT_NORMALIZED_SCHEMA).fetchall() == found:
                return
    raise OperatorError(
        "the database schema does not match Keystead's", "find out what modified the schema, or use an older backup"
    )


class SqliteDatabase(database.Database):
    """A file that several processes of one host use. Belongs to one event loop."""

    def __init__(self, path: Path) -> None:
        """Connections are opened when they are needed."""
        self._path = path
        self._scan_lock = asyncio.Lock()

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a quick query, on this thread."""
        return _fetch_rows(self._connection_for_quick_queries, statement, values)

    fetch_durable_rows = fetch  # SQLite shows a change only once it is on the disk

    async def scan(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run a potentially slow query on another thread, and return its rows. Such queries run one at a time."""
        async with self._scan_lock:
            return await asyncio.to_thread(_fetch_rows, self._connection_for_slow_queries, statement, values)

    def write[T](self, work: database.TransactionWork[T], contended: Hashable = None) -> asyncio.Future[T]:  # noqa: ARG002
        """Run ``work`` on the writer thread. Writes that are queued at the same time share one transaction."""
        thread = self.writer_thread
        return thread.submit(lambda connection: _run_synchronously(work(_Transaction(connection, thread))))

    async def list_lagging_replicas(self) -> list[str]:
        """Return an empty result, because a SQLite database has no replicas."""
        return []

    async def close(self) -> None:
        """Finish the submitted work, and close all connections."""
        opened = self.__dict__
        for name in ("_connection_for_quick_queries", "_connection_for_slow_queries", "writer_thread"):
            if name in opened:
                opened.pop(name).close()

    @cached_property
    def writer_thread(self) -> WriterThread:
        """The thread that writes."""
        return WriterThread(self._path)

    @cached_property
    def _connection_for_quick_queries(self) -> Connection:
        return connect_to_read(self._path)

    @cached_property
    def _connection_for_slow_queries(self) -> Connection:
        return connect_to_read(self._path)


def _fetch_rows(connection: Connection, statement: str, values: Sequence[database.Value]) -> list[Any]:
    try:
        return connection.execute(statement, values).fetchall()
    except sqlite3.Error as error:
        raise to_unavailable_error(error) from None


class _Transaction(database.Transaction):
    """A transaction of the writer thread. Its methods never suspend."""

    def __init__(self, connection: Connection, thread: WriterThread) -> None:
        self._connection = connection
        self._thread = thread

    async def execute(self, statement: str, values: Sequence[database.Value] = ()) -> int:
        """Run a statement and return how many rows it changed."""
        try:
            return self._connection.execute(statement, values).rowcount
        except sqlite3.IntegrityError as error:
            raise database.ConstraintViolation(str(to_unavailable_error(error))) from None

    async def execute_all(self, statements: Sequence[database.Statement]) -> list[int]:
        """Run one statement after the other, and return how many rows each changed."""
        return [await self.execute(statement, values) for statement, values in statements]

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a query."""
        return self._connection.execute(statement, values).fetchall()

    fetch_and_lock_rows = fetch  # there is one writer at a time

    def has_returning_clause(self) -> bool:
        """Whether statements may end with RETURNING."""
        return sqlite3.sqlite_version_info >= _MIN_VERSION_FOR_RETURNING

    def has_waiting_writers(self) -> bool:
        """Whether another process is waiting to write."""
        return self._thread.has_waiting_writers()


def _run_synchronously[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that awaits nothing but its transaction, and so never suspends."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    work.close()
    raise RuntimeError(
        "a function running in a SQLite transaction awaited something other than that transaction's methods"
    )


class WriterThread:
    """Writes to the database on a thread of its own. Changes that wait at the same time share one transaction.

    Used by one event loop. Once a future has a result, the work is on disk, whatever happens to the process.
    """

    def __init__(self, path: Path) -> None:
        """Start the thread. It opens the database at the first use, and again after a failure."""
        self._path = path
        self._jobs: SimpleQueue[_SubmittedJob | None] = SimpleQueue()
        self._connection: Connection | None = None
        self._checkpointing: Connection | None = None
        self._queue: WriteQueue | None = None
        self._thread = Thread(target=self._run, name="writer", daemon=True)
        self._thread.start()

    def submit[T](self, work: Job[T]) -> asyncio.Future[T]:
        """Run work in a transaction; return its result once it is durable.

        If the work raises an exception, or the database fails (RepositoryUnavailable), the work is rolled back and the
        future raises that exception.
        """
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._jobs.put(_SubmittedJob(work, future))
        return future

    def has_waiting_writers(self) -> bool:
        """Whether another process is waiting to write. Call this only from a function passed to ``submit``."""
        return self._queue is not None and self._queue.has_waiting_writers()

    def close(self) -> None:
        """Wait until all submitted writes have finished and the thread has ended. Do not call ``submit`` afterwards."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while (first := self._jobs.get()) is not None:
            group = [first, *self._take_queued_jobs()]
            self._run_transaction(group)
            with suppress(RuntimeError):  # the loop has ended, so nobody waits
                first.future.get_loop().call_soon_threadsafe(_resolve_submitted_jobs, group)
            self._checkpoint()
        self._close_connections()
        if self._queue is not None:
            self._queue.close()

    def _take_queued_jobs(self) -> Iterator[_SubmittedJob]:
        for _ in range(min(self._jobs.qsize(), MAX_WRITES_PER_TRANSACTION - 1)):
            following = self._jobs.get()
            if following is None:
                self._jobs.put(None)
                return
            yield following

    def _run_transaction(self, group: list[_SubmittedJob]) -> None:
        try:
            connection = self._connection = self._connection or _connect_for_writer_thread(self._path)
            queue = self._queue = self._queue or WriteQueue(self._path)
            _begin(connection, queue)
            for submitted in group:
                submitted.run(connection)
            connection.execute("COMMIT")
        except (sqlite3.Error, RepositoryUnavailable) as error:
            # The whole transaction is lost. A new connection is necessary, because a failed sync must not be retried on
            # the same file handle: the kernel may have dropped the pages.
            self._close_connections()
            for submitted in group:
                submitted.error = to_unavailable_error(error) if isinstance(error, sqlite3.Error) else error

    def _checkpoint(self) -> None:
        """Checkpoint the write-ahead log if it has grown too large, holding the writer lock to block commits.

        SQLite's automatic checkpoints run without that lock. Up to version 3.51.2, a concurrent commit can make them
        lose pages (https://sqlite.org/wal.html#walresetbug).
        """
        if self._connection is None or self._queue is None:
            return
        with suppress(sqlite3.Error, RepositoryUnavailable, OSError):  # tried again after the next commit
            if Path(f"{self._path}-wal").stat().st_size <= MAX_WAL_BYTES:
                return
            checkpointing = self._checkpointing = self._checkpointing or connect_to_write(self._path)
            _begin(self._connection, self._queue)
            try:
                checkpointing.execute("PRAGMA wal_checkpoint(PASSIVE)")
            finally:
                self._connection.execute("ROLLBACK")

    def _close_connections(self) -> None:
        for connection in (self._checkpointing, self._connection):
            if connection is not None:
                connection.close()
        self._checkpointing = self._connection = None


class _SubmittedJob:
    """One caller's work and its result. Owned by the writer thread until the future is resolved."""

    __slots__ = ("_result", "_work", "error", "future")

    def __init__(self, work: Job[object], future: asyncio.Future[Any]) -> None:
        self._work = work
        self._result: object = None
        self.future = future
        self.error: Exception | None = None

    def run(self, connection: Connection) -> None:
        """Run the work in a savepoint; raises sqlite3.Error if the whole transaction is lost."""
        connection.execute("SAVEPOINT one")
        try:
            self._result = self._work(connection)
        except Exception as error:  # noqa: BLE001 - every error goes to the caller
            connection.execute("ROLLBACK TO one")  # fails if the error has aborted the transaction
            self.error = to_unavailable_error(error) if isinstance(error, sqlite3.Error) else error
        connection.execute("RELEASE one")

    def resolve(self) -> None:
        """Resolve the future, on the caller's event loop."""
        if self.future.done():
            return
        if self.error is None:
            self.future.set_result(self._result)
        else:
            self.future.set_exception(self.error)


def _resolve_submitted_jobs(group: list[_SubmittedJob]) -> None:
    for submitted in group:
        submitted.resolve()


def _begin(connection: Connection, queue: WriteQueue) -> None:
    with queue.acquire():
        connection.execute("BEGIN IMMEDIATE")


def _connect(path: Path, mode: str, timeout: float) -> Connection:
    uri = f"{path.absolute().as_uri()}?mode={mode}"
    try:
        # isolation_level=None turns off the implicit transactions of sqlite3; the code sends BEGIN and COMMIT itself.
        connection = sqlite3.connect(uri, uri=True, timeout=timeout, isolation_level=None, check_same_thread=False)
        connection.execute("PRAGMA foreign_keys = ON")
        connection.execute("PRAGMA trusted_schema = OFF")
    except sqlite3.Error as error:
        raise to_unavailable_error(error) from None
    return connection


def _configure_durability(connection: Connection) -> Connection:
    try:
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute(f"PRAGMA journal_size_limit = {MAX_WAL_BYTES}")
        connection.execute("PRAGMA wal_autocheckpoint = 0")  # see WriterThread._checkpoint
    except sqlite3.Error as error:
        connection.close()
        raise to_unavailable_error(error) from None
    return connection


def _read_installed_revisions(connection: Connection) -> list[str]:
    known = connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'alembic_version'").fetchone()
    return [] if known is None else [revision for (revision,) in connection.execute(schema.SELECT_INSTALLED_REVISIONS)]


def _split_statements(script: str) -> Iterator[str]:
    statement = ""
    for line in script.splitlines(keepends=True):
        statement += line
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""
