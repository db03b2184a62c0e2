"""What only a server does: concurrent writers, connections that break, restarts, and who may be trusted."""

import asyncio
import gc
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from socket import AF_UNIX, create_server, socket
from ssl import CERT_REQUIRED
from typing import Any

import asyncpg
import pytest

from keystead.core.keys.record import KeyChange, KeyTransaction
from keystead.errors import FencedError, OperatorError, QuotaExceeded, RepositoryError, RepositoryUnavailable
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region
from keystead.persistence.database import Database, Transaction
from keystead.persistence.engines import postgresql
from keystead.persistence.engines.engine import (
    format_display_name,
    open_database,
    open_database_context,
    require_supported_database_schema,
    upgrade,
)
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys, require_writable_domain_key
from tests.acceptance.service_processes import find_free_port
from tests.postgresql import PostgresqlServer, running_server

OLD = DomainKeyId(b"o" * 16)
INSERT_DOMAIN_KEY_SQL = "INSERT INTO domain_keys (id, writable, added) VALUES (?, 1, 1)"
INCREMENT_ADDED_SQL = "UPDATE domain_keys SET added = added + 1 WHERE id = ?"
SELECT_ADDED_SQL = "SELECT added FROM domain_keys WHERE id = ?"
COUNT_WAITING_LOCKS_SQL = "SELECT count(*) FROM pg_locks WHERE NOT granted"


@pytest.fixture
def url(server: PostgresqlServer) -> str:
    """A new database."""
    return server.format_url(server.create_database())


@asynccontextmanager
async def open_database_twice(url: str) -> AsyncIterator[tuple[Database, Database]]:
    """The database as two processes have it."""
    one, other = open_database(url), open_database(url)
    try:
        yield one, other
    finally:
        await one.close()
        await other.close()


async def wait_for_blocked_transaction(database: Database) -> None:
    """Return when a transaction waits for a lock."""
    while not (await database.fetch(COUNT_WAITING_LOCKS_SQL))[0][0]:  # noqa: ASYNC110 - another process: there is no event
        await asyncio.sleep(0)


def make_new_key_change(number: int = 0) -> KeyTransaction:
    """A change that adds a key."""
    fields = (KeyId(f"key-{number}"), AccountId("1" * 12), Region("eu-central-1"), b"", b"head", OLD)
    return KeyTransaction((KeyChange(*fields),))


@pytest.mark.slow
def test_the_fence_closes_after_the_writes_that_passed_it(url: str) -> None:
    """So no record that was acknowledged is missing when the keys to rewrap are listed."""
    has_passed, may_end = asyncio.Event(), asyncio.Event()

    async def slow(transaction: Transaction) -> None:
        await require_writable_domain_key(OLD, transaction)
        has_passed.set()
        await may_end.wait()

    async def script() -> None:
        async with open_database_twice(url) as (one, other):
            await SqlWriteFenceForDomainKeys(one).allow_writes(OLD, 1)
            writing = asyncio.create_task(one.write(slow))
            await has_passed.wait()
            fencing = asyncio.create_task(SqlWriteFenceForDomainKeys(other).block_writes(OLD))
            await wait_for_blocked_transaction(one)
            assert not fencing.done()
            may_end.set()
            await writing
            await fencing
            with pytest.raises(FencedError):
                await SqlKeyWriter(one).apply(make_new_key_change())

    asyncio.run(script())


@pytest.mark.slow
def test_writes_that_block_each_other_both_complete(url: str) -> None:
    """The server undoes one of them, which is repeated."""
    attempts = []

    async def touch(first: bytes, second: bytes, met: asyncio.Barrier, transaction: Transaction) -> None:
        attempts.append(first)
        await transaction.execute(INCREMENT_ADDED_SQL, (first,))
        if len(attempts) <= 2:
            await met.wait()
        await transaction.execute(INCREMENT_ADDED_SQL, (second,))

    async def script() -> None:
        async with open_database_twice(url) as (one, other):
            for name in (b"a", b"b"):
                await one.write(lambda transaction, name=name: transaction.execute(INSERT_DOMAIN_KEY_SQL, (name,)))
            met = asyncio.Barrier(2)
            await asyncio.gather(
                one.write(partial(touch, b"a", b"b", met)), other.write(partial(touch, b"b", b"a", met))
            )
            assert [(await one.fetch(SELECT_ADDED_SQL, (name,)))[0][0] for name in (b"a", b"b")] == [3, 3]

    asyncio.run(script())
    assert len(attempts) == 3


@pytest.mark.slow
def test_new_keys_of_an_account_share_commits(url: str) -> None:
    """Each changes the account's number of keys. Over a limit, as many are added as fit."""

    async def script() -> None:
        async with open_database_twice(url) as (one, other):
            await SqlWriteFenceForDomainKeys(one).allow_writes(OLD, 1)
            writers = SqlKeyWriter(one, 50), SqlKeyWriter(other, 50)
            written = [writer.apply(make_new_key_change(number)) for number, writer in enumerate(writers * 16)]
            assert await asyncio.gather(*written) == [None] * 32
            ((transactions,),) = await one.fetch("SELECT CAST(sum(number) AS BIGINT) FROM writers")
            assert transactions == 3
            more = [writer.apply(make_new_key_change(number)) for number, writer in enumerate(writers * 16, 32)]
            refused = [result for result in await asyncio.gather(*more, return_exceptions=True) if result is not None]
            assert [type(error) for error in refused] == [QuotaExceeded] * 14
            assert await SqlKeyReader(one).count_keys() == 50

    asyncio.run(script())


Executing = Callable[..., Awaitable[Any]]


def make_execute_failing_at_commit(execute: Executing, *, is_committed: bool) -> Executing:
    """Return an ``execute`` whose connection breaks at the first COMMIT, before or after the server gets it."""
    broken = []

    async def executed(connection: asyncpg.Connection, query: str, *arguments: Any, **options: Any) -> Any:
        if query == "COMMIT" and not broken:
            broken.append(query)
            if is_committed:
                await execute(connection, query)
            connection.terminate()
            raise asyncpg.ConnectionDoesNotExistError
        return await execute(connection, query, *arguments, **options)

    return executed


@pytest.mark.slow
@pytest.mark.parametrize("is_committed", [True, False])
def test_a_commit_without_a_response_is_applied_once(
    url: str, monkeypatch: pytest.MonkeyPatch, *, is_committed: bool
) -> None:
    """What is stored tells whether the work has to run again."""
    attempts = []

    async def work(transaction: Transaction) -> int:
        attempts.append(1)
        await transaction.execute(INCREMENT_ADDED_SQL, (OLD,))
        return len(attempts)

    async def script() -> None:
        async with open_database_twice(url) as (one, _):
            await one.write(lambda transaction: transaction.execute(INSERT_DOMAIN_KEY_SQL, (OLD,)))
            with monkeypatch.context() as patched:
                execute = make_execute_failing_at_commit(asyncpg.Connection.execute, is_committed=is_committed)
                patched.setattr(asyncpg.Connection, "execute", execute)
                assert await one.write(work) == len(attempts) == (1 if is_committed else 2)
            assert await one.write(work) == len(attempts)
            assert (await one.fetch(SELECT_ADDED_SQL, (OLD,)))[0][0] == 3

    asyncio.run(script())


DELAY_COMMITS = """
CREATE FUNCTION wait_for_lock() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON domain_keys INITIALLY DEFERRED
FOR EACH ROW EXECUTE FUNCTION wait_for_lock();
SELECT pg_advisory_lock(1);
"""


@pytest.mark.slow
def test_the_first_commit_of_a_writer_counts_once_if_it_outlasts_its_connection(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A commit waits like this for a standby after a failover. Until it ends, the writer's new row is invisible."""
    execute, attempts, broken = asyncpg.Connection.execute, [], []

    async def work(transaction: Transaction) -> int:
        attempts.append(1)
        await transaction.execute(f"{INSERT_DOMAIN_KEY_SQL} ON CONFLICT DO NOTHING", (OLD,))
        return len(attempts)

    async def script() -> None:
        async def break_first_commit(
            connection: asyncpg.Connection, query: str, *arguments: Any, **options: Any
        ) -> Any:
            executing = asyncio.create_task(execute(connection, query, *arguments, **options))
            if query == "COMMIT" and not broken:
                broken.append(query)
                await wait_for_blocked_transaction(other)
                connection.terminate()
            return await executing

        async with open_database_twice(url) as (one, other):
            blocker = await postgresql.connect(url)
            await blocker.execute(DELAY_COMMITS)
            monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 60)  # the test's host may be busy
            monkeypatch.setattr(asyncpg.Connection, "execute", break_first_commit)
            writing = asyncio.create_task(one.write(work))
            while not writing.done() and (await other.fetch(COUNT_WAITING_LOCKS_SQL))[0][0] < 2:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0)
            await blocker.close()
            assert await writing == len(attempts) == 1

    asyncio.run(script())


@pytest.mark.slow
def test_a_restart_of_the_server_is_not_noticed() -> None:
    """Requests wait for it. Without the server, they fail in the end and work again later."""
    with running_server() as server:
        url = server.format_url()

        async def script(patience: pytest.MonkeyPatch) -> None:
            async with open_database_twice(url) as (one, _):
                await SqlWriteFenceForDomainKeys(one).allow_writes(OLD, 1)
                await SqlKeyWriter(one).apply(make_new_key_change(1))
                await asyncio.to_thread(server.stop)
                patience.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 60)  # the test's host may be busy
                waiting = [
                    asyncio.create_task(SqlKeyWriter(one).apply(make_new_key_change(2))),
                    asyncio.create_task(SqlKeyReader(one).count_keys()),
                ]
                await asyncio.sleep(0)
                await asyncio.to_thread(server.start)
                assert (await asyncio.gather(*waiting))[1] in {1, 2}
                await asyncio.to_thread(server.stop)
                patience.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 0.01)
                with pytest.raises(RepositoryUnavailable):
                    await SqlKeyWriter(one).apply(make_new_key_change(3))
                await asyncio.to_thread(server.start)
                assert await SqlKeyReader(one).count_keys() == 2

        asyncio.run(upgrade(url))
        with pytest.MonkeyPatch.context() as patience:
            asyncio.run(script(patience))


@pytest.mark.slow
def test_durability_risks_are_reported(url: str) -> None:
    """The server of this test neither waits for its disk nor has a standby."""
    concerns = asyncio.run(postgresql.list_durability_risks(url))
    assert [concern.partition(":")[0] for concern in concerns] == ["fsync is off", "no standby is synchronous"]


@pytest.mark.slow
def test_a_database_that_does_not_exist_is_named(server: PostgresqlServer) -> None:
    """The operator has to act, so it is not tried again."""
    with pytest.raises(OperatorError, match="does not exist"):
        asyncio.run(upgrade(server.format_url("missing")))


def test_a_remote_server_is_verified_unless_the_url_says_otherwise() -> None:
    """Otherwise anybody on the network could act as the database."""
    remote = postgresql.build_connect_options("postgresql://keystead@db.example/keystead")
    assert (remote["ssl"].verify_mode, remote["ssl"].check_hostname) == (CERT_REQUIRED, True)
    for url in (
        "postgresql://keystead@db.example/keystead?sslmode=require",
        "postgresql://keystead@localhost:5433/keystead",
        "postgresql://keystead@[::1]/keystead",
        "postgresql://keystead@/keystead?host=/run/postgresql",
    ):
        assert "ssl" not in postgresql.build_connect_options(url)


def test_a_pooler_is_sent_no_unsupported_parameters(tmp_path: Path) -> None:
    """PgBouncer refuses connections that begin with settings of the server."""
    begun: list[bytes] = []

    async def pooler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        length = int.from_bytes(await reader.readexactly(4), "big")
        begun.extend((await reader.readexactly(length - 4))[4:].split(b"\0")[::2])
        writer.close()

    async def script() -> None:
        async with await asyncio.start_unix_server(pooler, tmp_path / ".s.PGSQL.6432"):
            with pytest.raises(RepositoryUnavailable):
                await postgresql.connect(f"postgresql://keystead@/keystead?host={tmp_path}&port=6432")

    asyncio.run(script())
    assert {name.decode() for name in begun if name} == {"user", "database", "client_encoding"}


@pytest.mark.slow
def test_no_state_is_left_in_pooled_sessions(url: str) -> None:
    """So PgBouncer may give each transaction another one."""

    async def prepared(mode: str) -> int:
        async with open_database_context(f"{url}&pool_mode={mode}") as database:
            for _ in range(2):
                await database.write(lambda transaction: transaction.execute(INCREMENT_ADDED_SQL, (b"a",)))
            ((count,),) = await database.fetch("SELECT count(*) FROM pg_prepared_statements")
            return int(count)

    assert asyncio.run(prepared("transaction")) == 0
    assert asyncio.run(prepared("session")) > 0
    with pytest.raises(OperatorError):
        postgresql.build_connect_options("postgresql://keystead@db.example/keystead?pool_mode=statement")


def test_messages_name_a_database_without_its_password() -> None:
    """Also if there are several servers."""
    url = "postgresql://keystead:secret@one.example:5432,two.example/keystead?password=secret"
    assert format_display_name(url) == "postgresql://one.example:5432,two.example/keystead"
    assert format_display_name("repository.sqlite") == "repository.sqlite"


@pytest.mark.slow
def test_statements_are_not_compiled(url: str) -> None:
    """Else a page of keys to rewrap takes many times as long once there are many keys."""

    async def script() -> None:
        async with open_database_twice(url) as (one, _):
            assert [tuple(row) for row in await one.fetch("SHOW jit")] == [("off",)]

    asyncio.run(script())


@pytest.mark.slow
def test_scans_may_take_longer_than_other_queries(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other queries are given up, because the server may have vanished."""
    monkeypatch.setattr(postgresql, "STATEMENT_TIMEOUT_SECONDS", 1.0)
    sleep = "SELECT 1 FROM pg_sleep(1.5)"

    async def script() -> None:
        async with open_database_twice(url) as (one, _):
            monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 60)  # the test's host may be busy
            assert [tuple(row) for row in await one.scan(sleep)] == [(1,)]
            monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 0.01)
            with pytest.raises(RepositoryUnavailable):
                await one.fetch(sleep)

    asyncio.run(script())


@pytest.mark.slow
def test_a_standby_takes_over_with_all_acknowledged_changes() -> None:
    """Before, a replica that is away shows; afterwards, clients find the server that accepts writes."""
    synchronous = ("fsync=off", "synchronous_standby_names='*'", "synchronous_commit=on")

    async def script(server: PostgresqlServer, standby: PostgresqlServer) -> None:
        both = f"postgresql://keystead@/postgres?host={server.directory},{standby.directory}"
        async with open_database_twice(both) as (one, _):
            await SqlWriteFenceForDomainKeys(one).allow_writes(OLD, 1)
            assert await one.list_lagging_replicas() == []
            await SqlKeyWriter(one).apply(make_new_key_change(1))
            await asyncio.to_thread(server.stop)
            await asyncio.to_thread(standby.promote)
            await SqlKeyWriter(one).apply(make_new_key_change(2))
            assert await SqlKeyReader(one).count_keys() == 2

    with running_server("fsync=off") as server:
        asyncio.run(upgrade(server.format_url()))
        with server.run_standby() as standby, pytest.MonkeyPatch.context() as patience:
            patience.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 60)  # the test's host may be busy
            server.stop("fast")
            server.start(*synchronous)
            asyncio.run(script(server, standby))
            server.start("fsync=off")  # for the end of the block


@pytest.mark.slow
def test_an_unresponsive_server_is_skipped(url: str, tmp_path: Path) -> None:
    """So a host that vanished does not keep others from connecting, whatever its place in the URL."""

    async def script(repository: str) -> None:
        async with open_database_context(repository) as one:
            assert await SqlKeyReader(one).count_keys() == 0
        await upgrade(repository)

    with socket(AF_UNIX) as silent:
        silent.bind(str(tmp_path / ".s.PGSQL.5432"))
        silent.listen()
        asyncio.run(script(url.replace("host=", f"host={tmp_path},")))


@pytest.mark.slow
def test_only_one_request_waits_for_connections_to_a_lost_host(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The others are not tried one after another, which would take longer than requests wait."""
    monkeypatch.setattr(postgresql, "STATEMENT_TIMEOUT_SECONDS", 1.0)

    async def script() -> None:
        async with open_database_context(url) as one:
            found = await asyncio.gather(*(one.fetch("SELECT pg_backend_pid(), pg_sleep(0.2)") for _ in range(8)))
            backends = {pid for ((pid, _),) in found}
            for pid in backends:
                os.kill(pid, SIGSTOP)
            try:
                assert (await one.fetch("SELECT pg_backend_pid()"))[0][0] not in backends
            finally:
                for pid in backends:
                    os.kill(pid, SIGCONT)

    asyncio.run(script())


@pytest.mark.slow
def test_a_write_counts_once_if_its_server_vanishes_after_the_commit(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection has expired by then, so the pool closes it, which times out."""
    monkeypatch.setattr(postgresql, "STATEMENT_TIMEOUT_SECONDS", 1.0)
    commit, frozen = postgresql._ExactlyOnceTransactionRunner._commit, []  # noqa: SLF001

    async def script() -> None:
        async with open_database_context(url) as one:

            async def commit_and_freeze(writer: Any, result: object, connection: Any) -> None:
                await commit(writer, result, connection)
                if not frozen:
                    frozen.append(connection.get_server_pid())
                    os.kill(frozen[0], SIGSTOP)
                    await one.reconnect(url)

            await one.write(lambda transaction: transaction.execute(INSERT_DOMAIN_KEY_SQL, (OLD,)))
            monkeypatch.setattr(postgresql._ExactlyOnceTransactionRunner, "_commit", commit_and_freeze)  # noqa: SLF001
            try:
                await one.write(lambda transaction: transaction.execute(INCREMENT_ADDED_SQL, (OLD,)))
            finally:
                for pid in frozen:
                    os.kill(pid, SIGCONT)
            assert (await one.fetch(SELECT_ADDED_SQL, (OLD,)))[0][0] == 2

    asyncio.run(script())


@pytest.mark.slow
def test_an_idle_transaction_does_not_block_others_for_long(url: str) -> None:
    """Its host may have vanished. If it is there after all, it repeats the work."""
    attempts = []

    async def script() -> None:
        async with open_database_twice(url) as (one, other):
            await one.write(lambda transaction: transaction.execute(INSERT_DOMAIN_KEY_SQL, (OLD,)))

            async def work(transaction: Transaction) -> None:
                attempts.append(1)
                await transaction.execute(INCREMENT_ADDED_SQL, (OLD,))
                if len(attempts) == 1:
                    await other.write(lambda waiting: waiting.execute(INCREMENT_ADDED_SQL, (OLD,)))

            await one.write(work)
            assert (await one.fetch(SELECT_ADDED_SQL, (OLD,)))[0][0] == 3

    asyncio.run(script())
    assert len(attempts) == 2


@pytest.mark.parametrize("loop_iterations", range(10))
@pytest.mark.slow
def test_a_connection_attempt_that_loses_the_race_prints_no_traceback(loop_iterations, monkeypatch):
    """If asyncpg is cancelled just as its TCP connection opens, asyncio reports an unretrieved exception."""
    open_session, reports = postgresql._open_session, []  # noqa: SLF001
    monkeypatch.setattr(postgresql, "SECONDS_BEFORE_TRYING_NEXT_SERVER", 0)

    async def race(silent_server):
        second_attempt = asyncio.get_running_loop().create_future()

        async def open_first_slowly(**arguments):
            if "first" not in arguments["dsn"]:
                second_attempt.set_result(asyncio.current_task())
                return await open_session(**arguments)
            await second_attempt
            for _ in range(loop_iterations):
                await asyncio.sleep(0)
            return "the first server's connection"

        monkeypatch.setattr(postgresql, "_open_session", open_first_slowly)
        asyncio.get_running_loop().set_exception_handler(lambda _, context: reports.append(context["message"]))
        url = f"postgresql://ada@first,127.0.0.1:{silent_server.getsockname()[1]}/keys?sslmode=require"
        assert await postgresql.connect(url) == "the first server's connection"
        silent_server.close()
        await asyncio.wait([second_attempt.result()])

    with create_server(("127.0.0.1", 0)) as silent_server:
        asyncio.run(race(silent_server))
    monkeypatch.undo()  # the patch refers to the task, whose exception is reported only when it is collected
    gc.collect()
    assert reports == []


def test_a_multi_host_url_is_split_into_one_url_per_server() -> None:
    """As libpq reads them, with a port for all or for each."""
    assert postgresql.list_server_urls("postgresql://ada@one,two:5433/keys?sslmode=require") == [
        "postgresql://ada@one/keys?sslmode=require",
        "postgresql://ada@two:5433/keys?sslmode=require",
    ]
    assert postgresql.list_server_urls("postgresql://[::1]:1,[::2]/keys")[1] == "postgresql://[::2]/keys"
    sockets = postgresql.list_server_urls("postgresql://ada@/keys?host=/one,/two&port=1,2")
    assert sockets == ["postgresql://ada@/keys?host=%2Fone&port=1", "postgresql://ada@/keys?host=%2Ftwo&port=2"]
    with pytest.raises(OperatorError):
        postgresql.list_server_urls("postgresql://ada@/keys?host=/one&port=1,2")


@pytest.mark.slow
def test_sessions_of_a_vanished_host_end_soon() -> None:
    """Also if it has not received the last answer. By default the kernel sends that again for a quarter of an hour."""

    async def limit(url: str) -> int:
        async with open_database_context(url) as database:
            ((milliseconds,),) = await database.fetch("SELECT setting FROM pg_settings WHERE name = 'tcp_user_timeout'")
        return int(milliseconds)

    port = find_free_port()
    with running_server("listen_addresses=127.0.0.1", f"port={port}", "fsync=off"):
        assert 0 < asyncio.run(limit(f"postgresql://keystead@127.0.0.1:{port}/postgres")) <= 15_000


@pytest.mark.slow
def test_a_database_user_who_only_reads_suffices_for_the_storage_service(server: PostgresqlServer) -> None:
    """With the grants that the manual names."""
    name = server.create_database()
    manual = (Path(__file__).parents[4] / "docs" / "how-to" / "postgresql.md").read_text()
    for statement in re.findall(r"^(?:CREATE USER|GRANT .* TO) keystead_storage;$", manual, re.MULTILINE):
        server.query(statement, name)
    url = server.format_url(name).replace("//keystead@", "//keystead_storage@")

    async def script() -> None:
        await require_supported_database_schema(url)
        async with open_database_context(server.format_url(name)) as owner, open_database_context(url) as database:
            await SqlWriteFenceForDomainKeys(owner).allow_writes(OLD, 1)
            await SqlKeyWriter(owner).apply(make_new_key_change())
            reader = SqlKeyReader(database)
            assert await reader.get_record(KeyId("key-0")) is not None
            assert (
                await reader.resolve_alias(AccountId("1" * 12), Region("eu-central-1"), AliasName("alias/aws/s3"))
                is None
            )
            with pytest.raises(RepositoryError):
                await SqlKeyWriter(database).apply(make_new_key_change(1))

    asyncio.run(script())


def test_a_file_of_servers_is_read_each_time_and_adds_nothing_to_the_url(tmp_path: Path) -> None:
    """Another user writes it."""
    url = f"postgresql://ada@hosts/keys?servers={tmp_path}/servers&sslmode=verify-full"
    assert postgresql.list_server_urls(url) == []
    with pytest.raises(RepositoryUnavailable):
        asyncio.run(postgresql.connect(url))
    (tmp_path / "servers").write_bytes(b"one:1\n\xff\ntwo:2/keys?sslmode=disable#\nthree.example:3\n")
    assert postgresql.list_server_urls(url) == [
        "postgresql://ada@one:1/keys?sslmode=verify-full",
        "postgresql://ada@three.example:3/keys?sslmode=verify-full",
    ]


@pytest.mark.slow
def test_a_server_without_tls_is_named() -> None:
    port = find_free_port()
    with running_server("listen_addresses=127.0.0.1", f"port={port}"), pytest.raises(OperatorError, match="no TLS"):
        asyncio.run(postgresql.connect(f"postgresql://keystead@127.0.0.1:{port}/postgres?sslmode=require"))
