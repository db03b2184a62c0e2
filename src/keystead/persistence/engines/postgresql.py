"""The PostgreSQL engine, for services on several hosts.

Each write has its own transaction, except that writes to a contended row share one. The isolation level is READ
COMMITTED: changes use compare-and-swap, and ``fetch_and_lock_rows`` locks rows that must not change. Transient
failures, such as a deadlock or a failover, are retried for a few seconds.
"""

import asyncio
import re
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from itertools import chain, count
from pathlib import Path
from typing import Any, Final, TypeAlias
from urllib.parse import parse_qs, urlencode

import asyncpg

from keystead.core.backoff import Backoff
from keystead.core.database_urls import split_database_url
from keystead.core.domain_key_rotation.replicas import Replica, describe_failed_query, describe_lag
from keystead.errors import OperatorError, RepositoryConnectionsExhausted, RepositoryUnavailable
from keystead.persistence import database, schema
from keystead.persistence.engines import replication, service_users
from keystead.persistence.engines.postgresql_options import (
    build_connect_options,
    build_invalid_url_error,
    build_parameter_error,
)
from keystead.persistence.keys.grouped_writes import WriteGrouper
from keystead.primitives.randomness import SystemRandomness

Connection: TypeAlias = Any
"""An asyncpg connection. asyncpg has no type annotations."""

MAX_READ_CONNECTIONS: Final = 8
"""Per process."""
MAX_WRITE_CONNECTIONS: Final = 8
"""Per process."""
RETRY_TIMEOUT_SECONDS: Final = 5.0
"""How long transient failures are retried, for example while a standby takes over."""
STATEMENT_TIMEOUT_SECONDS: Final = 3.0
"""Also the timeout for getting a connection from the pool. A host that has vanished sends no error."""
SECONDS_BEFORE_TRYING_NEXT_SERVER: Final = 0.5
"""Time to wait for a connection to one server before also trying the next."""
SCAN_TIMEOUT_SECONDS: Final = 60.0
"""Timeout for slow queries, such as one that skips millions of rows that a rotation has just rewrapped."""
BULK_TIMEOUT_SECONDS: Final = 600.0
"""Timeout for each step of a copy or a migration, which may sort or rewrite a whole table. The total has no limit."""
KEEPALIVE_INTERVAL_SECONDS: Final = 5
DEAD_CONNECTION_SECONDS: Final = 30
"""A connection ends if the server's host acknowledges nothing for this long, whatever a statement's timeout is."""
INITIAL_RETRY_DELAY_SECONDS: Final = 0.01
MAX_RETRY_DELAY_SECONDS: Final = 0.5
_BUILTIN_SERVER_LIST_FILE: Final = Path("/var/lib/keystead/database-servers/addresses")
"""As in ``host.builtin_database``, which this layer cannot import. A test compares them."""
_ENGINE_NAME: Final = "postgresql"
_UPGRADE_LOCK_ID: Final = 0x6B657973
"""Number of the advisory lock that serializes upgrades."""


class CommitsWaitForStandbyError(Exception):
    """A write was not begun, because earlier commits still wait for a synchronous standby."""


TRANSIENT_ERRORS: Final = (
    CommitsWaitForStandbyError,
    OSError,  # TimeoutError too
    asyncpg.InterfaceError,  # the connection was lost
    asyncpg.InternalClientError,
    asyncpg.PostgresConnectionError,
    asyncpg.OperatorInterventionError,  # the server stops or starts
    asyncpg.InsufficientResourcesError,
    asyncpg.ReadOnlySQLTransactionError,  # another server has taken over
    asyncpg.TransactionRollbackError,  # deadlocks and serialization failures
)
_STATEMENT_ERRORS: Final = (
    TimeoutError,
    ConnectionError,
    asyncpg.InterfaceError,
    asyncpg.InternalClientError,
    asyncpg.PostgresError,
)


class PostgresqlDatabase(database.Database):
    """A database that processes of several hosts share. Belongs to one event loop."""

    def __init__(self, url: str) -> None:
        """Connections are opened when they are needed."""
        self._url = url
        self._opening = asyncio.Lock()
        self._pool: Any = None
        self._servers: PrimaryConnector | None = None
        self._was_last_commit_confirmed = False
        self._grouped = WriteGrouper(self._write)
        self._writers: asyncio.LifoQueue[_ExactlyOnceTransactionRunner] = asyncio.LifoQueue()
        randomness = SystemRandomness()
        for _ in range(MAX_WRITE_CONNECTIONS):
            self._writers.put_nowait(_ExactlyOnceTransactionRunner(randomness.generate_bytes(16)))

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a query, which reads one snapshot."""
        return await self._fetch(statement, values, STATEMENT_TIMEOUT_SECONDS)

    async def fetch_durable_rows(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a query once the synchronous standby, if there is one, has them too."""

        async def fetch_and_commit(connection: Connection) -> database.Rows:
            await connection.execute(_BEGIN_REPLICATED_TRANSACTION_SQL)
            rows: database.Rows = await connection.fetch(translate_statement(statement), *values)
            await connection.execute("COMMIT")
            return rows

        # The commit can block, so take a write connection: the other reads then still find a free one.
        writer = await self._writers.get()
        try:
            return await self._run_with_retries(partial(self._commit_unless_stalled, fetch_and_commit))
        finally:
            self._writers.put_nowait(writer)

    async def scan(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run a potentially slow query, with a longer timeout than ``fetch``, and return its rows."""
        return await self._fetch(statement, values, SCAN_TIMEOUT_SECONDS)

    async def write[T](self, work: database.TransactionWork[T], contended: Hashable = None) -> T:
        """Run work in a transaction, and return its result once it is durable."""
        return await (self._write(work) if contended is None else self._grouped.write(work, contended))

    async def _write[T](self, work: database.TransactionWork[T]) -> T:
        writer = await self._writers.get()
        writer.reset()
        try:
            return await self._run_with_retries(partial(self._commit_unless_stalled, partial(writer.run, work)))
        finally:
            self._writers.put_nowait(writer)

    async def _commit_unless_stalled[T](
        self, commit: Callable[[Connection], Awaitable[T]], connection: Connection
    ) -> T:
        """Run ``commit``, unless it would add to the sessions that wait for a standby.

        The server keeps such a session after its client has left. Ending it would expose its commit (ADR 0084).
        """
        if not self._was_last_commit_confirmed and await _is_commit_stalled(connection):
            raise CommitsWaitForStandbyError
        try:
            result = await commit(connection)
        except (*TRANSIENT_ERRORS, asyncio.CancelledError):
            self._was_last_commit_confirmed = False
            raise
        self._was_last_commit_confirmed = True
        return result

    async def list_lagging_replicas(self) -> list[str]:
        """Describe each replica that is not known to catch up within a second."""
        try:
            lagging = await self._wait_for_replicas()
            ((user,),) = await self.fetch("SELECT quote_ident(current_user)")
        except RepositoryUnavailable as error:
            return [describe_failed_query(error)]
        is_builtin = find_server_list_file(self._url) == _BUILTIN_SERVER_LIST_FILE
        return [describe_lag(replica, user, is_builtin=is_builtin) for replica in lagging]

    async def _wait_for_replicas(self) -> list[Replica]:
        position = None
        lagging: list[Replica] = []
        for _ in range(_MAX_REPLICA_POLLS):
            standbys = [replica for replica in await replication.list_replicas(self) if replica.may_take_over]
            # Some managed servers refuse the WAL functions, so ask only if there is a position to compare.
            if position is None and any(standby.flushed is not None for standby in standbys):
                ((position,),) = await self.fetch(_SELECT_WAL_POSITION)
            lagging = [standby for standby in standbys if not standby.has_flushed(position)]
            if not lagging:
                break
            await asyncio.sleep(1 / _MAX_REPLICA_POLLS)
        return lagging

    async def close(self) -> None:
        """Finish the submitted work, and close all connections."""
        await self._grouped.wait_for_pending_writes()
        writers = [await self._writers.get() for _ in range(MAX_WRITE_CONNECTIONS)]
        for writer in writers:
            self._writers.put_nowait(writer)
        pool, self._pool = self._pool, None
        if pool is not None:
            await pool.close()

    async def reconnect(self, server: str) -> None:
        """Discard all current connections, because ``server`` (a URL from ``list_server_urls``) is the new primary."""
        if self._pool is not None and self._servers is not None:
            self._servers.preferred = server
            await self._pool.expire_connections()

    def terminate(self) -> None:
        """Close all connections immediately, including those to a host that has vanished."""
        if self._pool is not None:
            self._pool.terminate()

    async def _fetch(self, statement: str, values: Sequence[database.Value], timeout_seconds: float) -> database.Rows:
        rows: database.Rows = await self._run_with_retries(
            lambda connection: connection.fetch(translate_statement(statement), *values, timeout=timeout_seconds)
        )
        return rows

    async def _run_with_retries[T](self, attempt: Callable[[Connection], Awaitable[T]]) -> T:
        """Run ``attempt`` on a pooled connection, retrying transient failures for ``RETRY_TIMEOUT_SECONDS``."""
        loop = asyncio.get_running_loop()
        deadline, backoff = (
            loop.time() + RETRY_TIMEOUT_SECONDS,
            Backoff(INITIAL_RETRY_DELAY_SECONDS, MAX_RETRY_DELAY_SECONDS),
        )
        while True:
            try:
                return await self._run_once(attempt)
            except TRANSIENT_ERRORS as error:
                delay = backoff.next_delay()
                if loop.time() + delay > deadline:
                    if isinstance(error, CommitsWaitForStandbyError) and self._pool is not None:
                        await self._pool.expire_connections()  # the address may lead to a new primary by now
                    raise to_unavailable_error(error) from None
            except asyncpg.PostgresError as error:
                raise to_unavailable_error(error) from None
            await asyncio.sleep(delay)

    async def _run_once[T](self, attempt: Callable[[Connection], Awaitable[T]]) -> T:
        pool = await self._get_pool()
        connection = await _acquire_connection(pool)
        try:
            return await attempt(connection)
        except asyncpg.ReadOnlySQLTransactionError:
            await pool.expire_connections()  # they lead to a server that is a standby now
            raise
        except (OSError, asyncio.CancelledError) as error:
            connection.terminate()  # a graceful close would time out too
            if isinstance(error, TimeoutError):
                await pool.expire_connections()  # if the host vanished, each of them would time out too
            raise
        finally:
            await pool.release(connection)

    async def _get_pool(self) -> Any:  # noqa: ANN401 - asyncpg has no types
        async with self._opening:
            if self._pool is None:
                servers = self._servers = PrimaryConnector(self._url)
                self._pool = await asyncpg.create_pool(
                    min_size=0,
                    max_size=MAX_READ_CONNECTIONS + MAX_WRITE_CONNECTIONS,
                    connect=lambda _, **settings: servers.connect(**settings),
                    connection_class=_GuardedConnection,
                    reset=_skip_connection_reset,
                    command_timeout=STATEMENT_TIMEOUT_SECONDS,
                )
            return self._pool


async def _is_commit_stalled(connection: Connection) -> bool:
    is_stalled = False
    with suppress(asyncpg.SyntaxOrAccessError):  # a server that hides its sessions, which status reports
        if is_stalled := await connection.fetchval(replication.SELECT_IS_COMMIT_STALLED):
            await connection.execute(_PROMPT_STANDBYS_SQL)
    return is_stalled


async def _acquire_connection(pool: Any) -> Connection:  # noqa: ANN401 - asyncpg has no types
    """Return a connection of the pool, making do with the open ones while no new one is accepted.

    A new password or authority never reaches the server and this host at the same moment.
    """
    try:
        return await pool.acquire(timeout=STATEMENT_TIMEOUT_SECONDS)
    except asyncpg.InvalidPasswordError, ssl.SSLCertVerificationError:
        async with asyncio.timeout(STATEMENT_TIMEOUT_SECONDS):
            while pool.get_size():
                # The pool hands out the slot that came back last, which is the one that has just failed to connect.
                slots = pool._queue._queue  # noqa: SLF001 - asyncpg has no way to ask for an open connection
                slots.sort(key=lambda slot: slot.is_connected())
                if slots and slots[-1].is_connected():
                    return await pool.acquire()
                await asyncio.sleep(INITIAL_RETRY_DELAY_SECONDS)
        raise


class _GuardedConnection(asyncpg.Connection):  # type: ignore[misc]  # asyncpg has no types
    """A connection that can be closed without an error, even if its server has vanished."""

    _was_standby_wait_cancelled = False

    async def execute(self, query: str, *values: database.Value, **options: float) -> str:
        """Run a statement. The server reports success if someone cancels a commit's wait, so treat that as a loss."""
        status: str = await super().execute(query, *values, **options)
        if self._was_standby_wait_cancelled:
            raise ConnectionAbortedError
        return status

    def _process_log_message(self, fields: dict[str, str], last_query: str) -> None:
        # The warning has no code of its own, and its text is translated, so go by the routine that sent it.
        self._was_standby_wait_cancelled |= fields.get("R") == "SyncRepWaitForLSN"
        super()._process_log_message(fields, last_query)

    async def close(self, *, timeout: float | None = None) -> None:  # noqa: ASYNC109 - asyncpg's signature
        """Close the connection gracefully, and abort it if that fails."""
        # The pool closes an expired connection when it is released. An error at that point would cause a retry of a
        # write that has already committed.
        with suppress(*TRANSIENT_ERRORS):
            await super().close(timeout=timeout)

    async def _cleanup_stmts(self) -> None:
        # asyncpg closes expired prepared statements in the middle of a query, and exempts that from every timeout.
        async with asyncio.timeout(self._config.command_timeout):
            await super()._cleanup_stmts()


async def _skip_connection_reset(_: Connection) -> None:
    """Do nothing when a connection returns to the pool, instead of asyncpg's default reset.

    That reset costs a round trip. It is unnecessary, because Keystead never changes a connection's settings after
    opening it.
    """


_MAX_REPLICA_POLLS: Final = 10
_SELECT_WAL_POSITION: Final = "SELECT pg_current_wal_flush_lsn()"
_PROMPT_STANDBYS_SQL: Final = """
SELECT set_config('synchronous_commit', 'off', true), pg_logical_emit_message(true, 'keystead', '')
"""
"""Makes the standbys reply, without waiting or changing data. Only a reply lets a newly named one release commits."""
_BEGIN_REPLICATED_TRANSACTION_SQL: Final = "BEGIN; SELECT pg_logical_emit_message(true, 'keystead', '')"
"""Begins a transaction whose commit waits until the synchronous standby has all earlier changes.

Only a transaction that writes to the write-ahead log waits. An empty message does that without changing a table, so a
user with read-only privileges can send it too. A standby rejects it.
"""
_BEGIN_AND_STORE_SEQUENCE_NUMBER_SQL: Final = """
BEGIN; SET LOCAL lock_timeout = '10s'; INSERT INTO writers (name, number) VALUES (decode('{0}', 'hex'), {1})
ON CONFLICT (name) DO UPDATE SET number = excluded.number
"""
"""The timeout ends a session that its client has left behind the locks of a stalled commit. It cannot end a commit."""
_LAST_COMMITTED_TRANSACTION_NUMBER_SQL: Final = """
INSERT INTO writers (name, number) VALUES ($1, 0) ON CONFLICT (name) DO UPDATE SET number = writers.number
RETURNING number
"""
"""Returns a writer's last committed number, after waiting for any transaction of its broken connection to end.

It is an upsert because SELECT FOR UPDATE would not wait for the writer's first transaction, whose row it cannot see
yet.
"""


class _ExactlyOnceTransactionRunner:
    """Runs transactions one at a time, and stores a sequence number in the database with each.

    If a connection breaks between COMMIT and its response, the stored number shows whether the transaction is durable.
    PostgreSQL's own transaction IDs cannot show this, because the IDs of lost transactions are reused after a failover.
    """

    def __init__(self, name: bytes) -> None:
        self._name = name
        self._number = 0
        self._in_doubt: tuple[Any] | None = None
        """The result of the last transaction, while it is unknown whether that transaction was committed."""

    def reset(self) -> None:
        """Prepare for a new write, by forgetting any earlier transaction whose outcome is unknown.

        Otherwise ``run`` would treat the new write as a retry of that transaction.
        """
        self._in_doubt = None

    async def run[T](self, work: database.TransactionWork[T], connection: Connection) -> T:
        """Run ``work`` in a transaction, and return its result.

        If the previous attempt lost its connection during COMMIT but did commit, its result is returned instead.
        """
        if self._in_doubt is not None:
            await connection.execute("BEGIN")
            is_durable = await connection.fetchval(_LAST_COMMITTED_TRANSACTION_NUMBER_SQL, self._name) == self._number
            await connection.execute("COMMIT")
            (result,), self._in_doubt = self._in_doubt, None
            if is_durable:
                settled: T = result
                return settled
        self._number += 1
        await connection.execute(_BEGIN_AND_STORE_SEQUENCE_NUMBER_SQL.format(self._name.hex(), self._number))
        try:
            result = await work(_Transaction(connection))
        except Exception as error:
            if not isinstance(error, OSError):  # an OSError, such as a timeout, leaves the connection unusable
                await connection.execute("ROLLBACK")
            raise
        await self._commit(result, connection)
        return result

    async def _commit(self, result: object, connection: Connection) -> None:
        self._in_doubt = (result,)
        try:
            status = await connection.execute("COMMIT")
        except asyncpg.TransactionRollbackError:
            self._in_doubt = None
            raise
        self._in_doubt = None
        if status != "COMMIT":
            raise RepositoryUnavailable("the database rolled the transaction back")


class _Transaction(database.Transaction):
    """An open transaction."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def execute(self, statement: str, values: Sequence[database.Value] = ()) -> int:
        """Run a statement and return how many rows it changed."""
        try:
            status: str = await self._connection.execute(translate_statement(statement), *values)
        except asyncpg.IntegrityConstraintViolationError as error:
            raise database.ConstraintViolation(str(to_unavailable_error(error))) from None
        return int(status.rpartition(" ")[2])

    async def execute_all(self, statements: Sequence[database.Statement]) -> list[int]:
        """Run all statements as one, and return how many rows each changed."""
        if not statements:
            return []
        together = combine_statements(tuple([statement for statement, _ in statements]))
        try:
            row = await self._connection.fetchrow(together, *chain.from_iterable(values for _, values in statements))
        except asyncpg.IntegrityConstraintViolationError as error:
            raise database.ConstraintViolation(str(to_unavailable_error(error))) from None
        return list(row)

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a query."""
        rows: database.Rows = await self._connection.fetch(translate_statement(statement), *values)
        return rows

    async def fetch_and_lock_rows(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a query on one table, and lock them against changes."""
        return await self.fetch(f"{statement} FOR SHARE", values)

    def has_waiting_writers(self) -> bool:
        """Return False, because PostgreSQL blocks other writers only on the rows that this transaction changes."""
        return False


_ORDERED_JOIN_PATTERN: Final = re.compile(r"^CROSS JOIN (\w+) ON (.+)$", re.MULTILINE)
"""SQLite's way to look up each row of the left table in the right one, whatever the statistics say."""
_LATERAL_JOIN_TEMPLATE: Final = r"CROSS JOIN LATERAL (SELECT * FROM \1 WHERE \2 OFFSET 0) AS \1"
"""OFFSET keeps the planner from turning the subquery back into a plain join."""


@cache
def translate_statement(statement: str) -> str:
    """Translate a statement to PostgreSQL's dialect."""
    numbers = count(1)
    statement = statement.replace("AS BLOB)", "AS BYTEA)").replace("group_concat(", "string_agg(")
    statement = _ORDERED_JOIN_PATTERN.sub(_LATERAL_JOIN_TEMPLATE, statement)
    return re.sub(r"\?", lambda _: f"${next(numbers)}", statement)


@cache
def combine_statements(statements: tuple[str, ...]) -> str:
    """Combine SQL statements into one query that runs them all and returns their row counts."""
    parts = ", ".join(f"change{number} AS ({statement} RETURNING 1)" for number, statement in enumerate(statements))
    counts = ", ".join(f"(SELECT count(*) FROM change{number})" for number in range(len(statements)))  # noqa: S608
    return translate_statement(f"WITH {parts} SELECT {counts}")


def to_unavailable_error(error: Exception) -> RepositoryUnavailable:
    """Convert a database failure to RepositoryUnavailable, with the error's type but never its message."""
    if isinstance(error, CommitsWaitForStandbyError):
        return RepositoryUnavailable("the database waits for a synchronous standby")
    is_exhausted = isinstance(error, asyncpg.TooManyConnectionsError)
    kind = RepositoryConnectionsExhausted if is_exhausted else RepositoryUnavailable
    return kind(f"the database failed ({type(error).__name__})")


_SESSION_SETTINGS: Final = """
SET application_name = 'keystead';
-- A stricter default would abort contended writes, and a standby refuses serializable reads.
SET default_transaction_isolation = 'read committed';
-- Compiling a statement takes longer than any of ours, and the estimates for a page suggest it.
SET jit = off;
-- If this host vanishes, its locks are released before the statements of others fail, and its sessions soon end.
SET idle_in_transaction_session_timeout = '2s';
SET tcp_keepalives_idle = 5;
SET tcp_keepalives_interval = 5;
SET tcp_keepalives_count = 2;
-- Keepalives wait for an answer on its way, which is sent again for a quarter of an hour.
SET tcp_user_timeout = '15s';
"""
"""Not sent as startup parameters, because PgBouncer rejects those that it does not know."""


def find_server_list_file(url: str) -> Path | None:
    """Return the file with one ``HOST:PORT`` per line that the URL's parameter ``servers`` names, if it has one."""
    files = parse_qs(split_database_url(url).query).get("servers")
    return None if files is None else Path(files[-1])


def allow_standbys(url: str) -> str:
    """Return a URL that also connects to servers that accept no writes."""
    return f"{url}{'&' if '?' in url else '?'}target_session_attrs=any"


def list_server_urls(url: str) -> list[str]:
    """Split a database URL into one URL per server; raises OperatorError.

    The servers come from the file that the parameter ``servers`` names, or else from the URL's host list, or else from
    its parameter ``host``.
    """
    parts = split_database_url(url)
    user, at, hosts = parts.netloc.rpartition("@")
    parameters = parse_qs(parts.query)
    if file := parameters.pop("servers", None):
        if active := service_users.find_service_database_user(
            Path(file[-1]), Path(parameters.get("sslcert", [""])[-1])
        ):
            user, credentials = active
            parameters |= {"sslcert": [str(credentials)], "sslkey": [str(credentials)]}
        parts = parts._replace(query=urlencode(parameters, doseq=True))
        return [parts._replace(netloc=f"{user}{at}{address}").geturl() for address in _read_server_list(Path(file[-1]))]
    if hosts:
        return [parts._replace(netloc=f"{user}{at}{address}").geturl() for address in hosts.split(",")]
    names, ports = (parameters.get(name, [""])[-1].split(",") for name in ("host", "port"))
    if len(ports) not in {1, len(names)}:
        raise build_invalid_url_error()
    addresses = zip(names, ports * len(names) if len(ports) == 1 else ports, strict=True)
    return [
        parts._replace(query=urlencode(parameters | {"host": name, "port": port}, doseq=True)).geturl()
        for name, port in addresses
    ]


def _read_server_list(file: Path) -> list[str]:
    """Return the addresses in the server list file, which another user writes; empty if it cannot be read."""
    try:
        return re.findall(r"^[0-9A-Za-z.-]+:[0-9]+$", file.read_text(errors="replace"), re.MULTILINE)
    except OSError:
        return []


async def wait_for_database_address(url: str) -> None:
    """Wait until the address of at least one database server is known.

    On a host that is joining a domain, the server list file is empty until operators approve the host.
    """
    while not list_server_urls(url):  # noqa: ASYNC110 - a file of another process
        await asyncio.sleep(MAX_RETRY_DELAY_SECONDS)


class PrimaryConnector:
    """Connects to whichever server of a database accepts writes."""

    def __init__(self, url: str) -> None:
        """Raises OperatorError if the URL cannot be read."""
        self._url = url
        self._options = {server: build_connect_options(server) for server in list_server_urls(url)}
        self._abandoned_attempts: set[asyncio.Task[Connection]] = set()
        self.preferred = ""
        """The URL of the server that is tried first."""

    def _list_candidates(self) -> list[tuple[str, dict[str, Any]]]:
        """Return each current server's URL and options, the preferred first; raises OSError if there is none."""
        self._options = {
            server: self._options.get(server) or build_connect_options(server) for server in list_server_urls(self._url)
        }
        if not self._options:
            raise ConnectionRefusedError
        return sorted(self._options.items(), key=lambda server: server[0] != self.preferred)

    async def connect(self, **settings: Any) -> Connection:  # noqa: ANN401 - those of asyncpg
        """Connect to the primary server, trying the last known primary first.

        Left to itself, asyncpg would spend the whole timeout on a single unreachable host.
        """
        untried = self._list_candidates()
        connecting: dict[asyncio.Task[Connection], str] = {}
        refusal: Exception | None = None
        try:
            while True:
                if untried:
                    tried, arguments = untried.pop(0)
                    connecting[asyncio.create_task(_open_session(**arguments, **settings))] = tried
                wait = SECONDS_BEFORE_TRYING_NEXT_SERVER if untried else None
                done, _ = await asyncio.wait(connecting, timeout=wait, return_when=asyncio.FIRST_COMPLETED)
                if not done:
                    continue
                task = done.pop()
                tried = connecting.pop(task)
                try:
                    connection = task.result()
                except (*TRANSIENT_ERRORS, asyncpg.InvalidAuthorizationSpecificationError) as error:
                    # A lagging standby may not know this database user yet, so an authentication error is raised only
                    # if no server accepts the connection.
                    refusal = refusal if isinstance(error, TRANSIENT_ERRORS) else error
                    if not (untried or connecting):
                        raise refusal or error from None
                else:
                    self.preferred = tried
                    return connection
        finally:
            # Cancelling asyncpg just as its TCP connection opens would make asyncio print a traceback, so the other
            # attempts run until they succeed or time out.
            for task in connecting:
                self._abandoned_attempts.add(task)
                task.add_done_callback(self._close_abandoned_attempt)

    def _close_abandoned_attempt(self, attempt: asyncio.Task[Connection]) -> None:
        self._abandoned_attempts.discard(attempt)
        if not attempt.cancelled() and attempt.exception() is None:
            attempt.result().terminate()


async def _open_session(**arguments: Any) -> Connection:  # noqa: ANN401 - those of asyncpg
    try:
        connection = await asyncpg.connect(**arguments)
    except (ValueError, OverflowError) as error:
        if isinstance(error, OSError | asyncpg.ClientConfigurationError):  # such as a rejected certificate
            raise
        raise build_invalid_url_error() from None  # the message would quote a part of the URL
    try:
        _enable_keepalives(connection)
        await connection.execute(_SESSION_SETTINGS, timeout=STATEMENT_TIMEOUT_SECONDS)
    except BaseException:
        connection.terminate()
        raise
    return connection


def _enable_keepalives(connection: Connection) -> None:
    """Notice a session that the server has ended during a partition. A client that only waits is never told."""
    channel = connection._transport.get_extra_info("socket")  # noqa: SLF001 - asyncpg has no option for keepalives
    if channel is None or channel.family == socket.AF_UNIX:
        return
    channel.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_INTERVAL_SECONDS)
    channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_SECONDS)
    channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_CONNECTION_SECONDS * 1000)


def _explain_rejected_parameter(url: str, error: Exception) -> OperatorError | None:
    """Name the parameter that asyncpg, a pooler or the server rejects. Their own messages may quote a secret."""
    if names := parse_qs(split_database_url(url).query).keys() & re.findall(r"\w+", str(error)):
        return build_parameter_error(f"the URL's parameter {min(names)}", "correct or remove it")
    return None


async def connect(url: str, timeout_seconds: float = BULK_TIMEOUT_SECONDS) -> Connection:
    """Connect; raises RepositoryUnavailable, and OperatorError if the URL or the credentials are wrong."""
    try:
        return await PrimaryConnector(url).connect(command_timeout=timeout_seconds, connection_class=_GuardedConnection)
    except asyncpg.ClientConfigurationError as error:
        raise _explain_rejected_parameter(url, error) or build_invalid_url_error() from None
    except (asyncpg.InvalidAuthorizationSpecificationError, asyncpg.InvalidCatalogNameError) as error:
        raise OperatorError(
            f"the database does not accept the connection: {error}", "check its URL, and the password"
        ) from None
    except ssl.SSLError as error:
        raise OperatorError(
            f"the database server's certificate cannot be verified: {getattr(error, 'verify_message', error.reason)}",
            "check the host, sslmode and sslrootcert in the database URL: see docs/how-to/postgresql.md",
        ) from None
    except (*TRANSIENT_ERRORS, asyncpg.PostgresError) as error:
        if "rejected SSL upgrade" in str(error):  # asyncpg has no type for it
            raise OperatorError(
                "the database server offers no TLS", "enable TLS on the server: see docs/how-to/postgresql.md"
            ) from None
        if isinstance(error, FileNotFoundError | PermissionError) and "sslrootcert=" in url:
            raise RepositoryUnavailable("a file for the connection, such as sslrootcert, cannot be read") from None
        rejection = _explain_rejected_parameter(url, error) if "parameter" in str(error) else None
        raise rejection or to_unavailable_error(error) from None


@asynccontextmanager
async def open_connection(url: str, timeout_seconds: float) -> AsyncIterator[Connection]:
    """Yield a connection with a timeout for each statement. What is not committed at the end is rolled back.

    Raises the errors of ``connect``, and RepositoryUnavailable if a statement fails. Errors of local files pass.
    """
    connection = await connect(url, timeout_seconds)
    try:
        yield connection
    except _STATEMENT_ERRORS as error:
        raise to_unavailable_error(error) from None
    finally:
        connection.terminate()  # a rollback or a graceful close would wait for a silent server again


async def read_installed_revisions(connection: Connection) -> list[str]:
    """Return the schema revisions that a database records, oldest first; none if it has no schema."""
    if await connection.fetchval("SELECT to_regclass('alembic_version')") is None:
        return []
    return [revision for (revision,) in await connection.fetch(schema.SELECT_INSTALLED_REVISIONS)]


async def upgrade(url: str) -> None:
    """Create the schema if there is none, and upgrade it to the newest revision, atomically.

    Raises RepositoryUnavailable, and OperatorError for a database of a newer version of Keystead.
    """
    await _change_schema(
        url, lambda installed: schema.list_upgrade_scripts(installed, schema.load_revisions(_ENGINE_NAME))
    )


async def undo_upgrade(url: str) -> bool:
    """Downgrade the schema to the oldest supported revision, and return whether anything changed.

    Raises RepositoryUnavailable if the database fails.
    """
    downgrades = schema.load_revisions(f"{_ENGINE_NAME}_downgrades")
    return await _change_schema(url, lambda installed: schema.list_downgrade_scripts(installed, downgrades))


async def _change_schema(url: str, scripts_after: Callable[[list[str]], list[str]]) -> bool:
    """Migrate the schema in one transaction, and return whether anything changed.

    ``scripts_after`` receives the database's current schema revisions, and returns the SQL scripts to run.
    """
    async with open_connection(url, BULK_TIMEOUT_SECONDS) as connection:
        try:
            await connection.execute("BEGIN")
            await connection.execute("SELECT pg_advisory_xact_lock($1)", _UPGRADE_LOCK_ID)
            scripts = scripts_after(await read_installed_revisions(connection))
            for script in scripts:
                await connection.execute(script)
            await connection.execute("COMMIT")
        except asyncpg.InsufficientPrivilegeError:
            raise OperatorError(
                "the database user may not create tables", "make this user the owner of the database"
            ) from None
    return bool(scripts)


async def require_known_revision(url: str) -> None:
    """Raise OperatorError if a newer version of Keystead has upgraded the database.

    Raises RepositoryUnavailable if it has no schema yet.
    """
    async with open_connection(url, SCAN_TIMEOUT_SECONDS) as connection:
        installed = await read_installed_revisions(connection)
    if not installed:
        raise RepositoryUnavailable("the database has no schema yet")
    schema.require_supported_revision(installed, schema.load_revisions(_ENGINE_NAME))


_SELECT_DURABILITY_SETTINGS: Final = """
SELECT name, setting FROM pg_settings
WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit', 'synchronous_standby_names')
"""
_SYNCHRONOUS_COMMIT_MODES: Final = frozenset({"on", "remote_apply"})


async def list_durability_risks(url: str) -> list[str]:
    """Return a warning for each server setting that can lose acknowledged changes, such as no synchronous standby."""
    async with open_connection(url, SCAN_TIMEOUT_SECONDS) as connection:
        settings = dict(await connection.fetch(_SELECT_DURABILITY_SETTINGS))
    concerns = [
        f"{name} is off: a crash of the database's host can lose or damage keys"
        for name in ("fsync", "full_page_writes")
        if settings.get(name) == "off"
    ]
    if settings.get("synchronous_commit") not in _SYNCHRONOUS_COMMIT_MODES or not settings.get(
        "synchronous_standby_names"
    ):
        concerns.append(
            "no standby is synchronous: if the database's host is lost, so are the newest keys, and what was "
            "encrypted with them"
        )
    return concerns
