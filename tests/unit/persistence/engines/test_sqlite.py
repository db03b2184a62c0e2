"""Failures that only a database has: query plans, locks, full disks, edited files."""

import asyncio
import os
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from resource import RLIMIT_FSIZE, getrlimit, setrlimit
from signal import SIG_IGN, SIGXFSZ, signal
from subprocess import PIPE, Popen
from tempfile import TemporaryDirectory

import pytest

from keystead.core.keys.record import KeyChange, KeyTokenChange, KeyTransaction
from keystead.errors import RecordError, RepositoryUnavailable
from keystead.identifiers import AccountId, AliasName, DomainKeyId, KeyId, Region
from keystead.persistence.engines import sqlite as sql
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.engines.sqlite import SqliteDatabase, connect_to_read
from keystead.persistence.keys import key_reader as sqlite_reading
from keystead.persistence.keys import key_writer as sqlite_writing
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys

ACCOUNT = AccountId("111122223333")
REGION = Region("eu-central-1")
DOMAIN_KEY = DomainKeyId(bytes(16))
KEY = KeyId("11111111-1111-8111-8111-111111111111")

STATEMENTS = [
    value
    for module in (sqlite_reading, sqlite_writing)
    for name, value in vars(module).items()
    if name.isupper() and isinstance(value, str) and "?" in value
]
ROTATION_STATEMENTS = [
    "SELECT key_id FROM keys WHERE head_domain_key = ? AND key_id > ? ORDER BY key_id LIMIT ?",
    "SELECT key_id, version FROM key_tokens WHERE domain_key = ? AND key_id > ? ORDER BY key_id, version LIMIT ?",
]


def make_new_key_change(head: bytes = b"head", token: bytes = b"token") -> KeyTransaction:
    """A change that adds one key."""
    tokens = (KeyTokenChange(1, DOMAIN_KEY, token),)
    return KeyTransaction((KeyChange(KEY, ACCOUNT, REGION, b"", head, DOMAIN_KEY, tokens, {"aliases": b"[]"}),))


@pytest.mark.parametrize("statement", [*STATEMENTS, *ROTATION_STATEMENTS])
def test_every_statement_is_served_by_an_index(database: Path, statement: str) -> None:
    """No plan scans a table or sorts: a table of any size answers as fast."""
    connection = connect_to_read(database)
    plan = connection.execute(f"EXPLAIN QUERY PLAN {statement}", ["?"] * statement.count("?")).fetchall()
    slow_steps = {step for *_, step in plan if step.startswith(("SCAN", "USE TEMP"))}
    assert slow_steps <= {"SCAN rolled_back_keys"}  # it is empty unless the database has lost changes


def test_keys_with_pending_replication_are_found_without_a_full_scan(database: Path) -> None:
    """Its index has nothing else."""
    connection = connect_to_read(database)
    plan = connection.execute(
        f"EXPLAIN QUERY PLAN {sqlite_reading.SELECT_KEYS_AWAITING_REPLICATION}", ("", 1)
    ).fetchall()
    steps = [step.replace(" TABLE ", " ") for *_, step in plan]  # as old versions write it
    assert steps == ["SEARCH keys USING INDEX unsettled_keys (key_id>?)"]


def test_reads_cannot_write(database: Path) -> None:
    """A reader's connection refuses to change anything."""
    connection = connect_to_read(database)
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        connection.execute("DELETE FROM keys")


def test_commits_survive_a_power_cut_by_configuration(database: Path) -> None:
    """The log is synced at each commit, and references are enforced."""
    connection = sql.connect_to_write(database)
    assert connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    assert connection.execute("PRAGMA synchronous").fetchone() == (2,)
    assert connection.execute("PRAGMA foreign_keys").fetchone() == (1,)


def test_a_database_that_is_not_there_is_unavailable(tmp_path: Path) -> None:
    """Neither reading nor writing makes an empty database by accident."""
    missing = tmp_path / "missing.sqlite"
    with pytest.raises(RepositoryUnavailable, match="SQLITE_CANTOPEN"):
        connect_to_read(missing)

    async def write() -> None:
        async with open_database_context(str(missing)) as keys:
            with pytest.raises(RepositoryUnavailable, match="SQLITE_CANTOPEN"):
                await SqlKeyWriter(keys).apply(make_new_key_change())

    asyncio.run(write())
    assert not missing.exists()


def test_a_locked_database_is_unavailable_and_then_serves_again(
    database: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A writer that waits for another process gives up in time, and works when that one is gone."""
    monkeypatch.setattr(sql, "WRITE_TIMEOUT_SECONDS", 0.01)

    async def script() -> None:
        keys = SqliteDatabase(database)
        writer = SqlKeyWriter(keys)
        other = sql.connect_to_write(database)
        try:
            await SqlWriteFenceForDomainKeys(keys).allow_writes(DOMAIN_KEY, 1)
            other.execute("BEGIN IMMEDIATE")
            with pytest.raises(RepositoryUnavailable, match="SQLITE_BUSY"):
                await writer.apply(make_new_key_change())
            other.execute("ROLLBACK")
            await writer.apply(make_new_key_change())
        finally:
            await keys.close()

    asyncio.run(script())


@contextmanager
def simulate_full_disk(size: int) -> Iterator[None]:
    """No file of this process may grow beyond the size: writing fails as on a full disk."""
    before = getrlimit(RLIMIT_FSIZE)
    handler = signal(SIGXFSZ, SIG_IGN)
    setrlimit(RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        setrlimit(RLIMIT_FSIZE, before)
        signal(SIGXFSZ, handler)


def test_a_full_disk_is_unavailable_changes_nothing_and_heals(database: Path) -> None:
    """Nothing of the change is there, and the same writer works once there is room."""

    async def script() -> None:
        keys = SqliteDatabase(database)
        writer = SqlKeyWriter(keys)
        reader = SqlKeyReader(keys)
        try:
            await SqlWriteFenceForDomainKeys(keys).allow_writes(DOMAIN_KEY, 1)
            with simulate_full_disk(64 * 1024), pytest.raises(RepositoryUnavailable):
                await writer.apply(make_new_key_change(token=bytes(1024 * 1024)))
            assert await reader.count_keys() == 0
            await writer.apply(make_new_key_change())
            assert await reader.count_keys() == 1
        finally:
            await keys.close()

    asyncio.run(script())


def test_a_value_that_the_database_rejects_does_not_affect_other_writes(database: Path) -> None:
    """A change with a value beyond all limits fails alone."""

    async def script() -> None:
        keys = SqliteDatabase(database)
        writer = SqlKeyWriter(keys)
        try:
            await SqlWriteFenceForDomainKeys(keys).allow_writes(DOMAIN_KEY, 1)
            # SQLite's own limit would take a value of a gigabyte.
            await keys.writer_thread.submit(lambda connection: connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, 2**20))
            results = await asyncio.gather(
                writer.apply(make_new_key_change(head=bytes(8 * 1024 * 1024))),
                writer.apply(make_new_key_change()),
                return_exceptions=True,
            )
        finally:
            await keys.close()
        assert [type(result) for result in results] == [RepositoryUnavailable, type(None)]

    asyncio.run(script())


def test_waiting_work_is_finished_before_the_writer_ends(database: Path) -> None:
    """Closing loses nothing that was submitted."""

    async def script() -> None:
        thread = SqliteDatabase(database).writer_thread
        submitted = [thread.submit(lambda connection: connection.total_changes) for _ in range(600)]
        thread.close()
        assert len(await asyncio.gather(*submitted)) == 600

    asyncio.run(script())


@pytest.mark.parametrize(
    "edit",
    [
        "UPDATE keys SET head = 'text'",
        "UPDATE key_tokens SET token = 7",
        "UPDATE key_attachments SET content = 0.5",
        "UPDATE key_tokens SET version = 'one'",
        "UPDATE key_attachments SET kind = x'00'",
    ],
)
def test_a_value_of_another_type_is_refused(database: Path, edit: str) -> None:
    """An edited file can have any type in any column, which must not reach a frame with other requests."""

    async def script() -> None:
        keys = SqliteDatabase(database)
        await SqlWriteFenceForDomainKeys(keys).allow_writes(DOMAIN_KEY, 1)
        await SqlKeyWriter(keys).apply(make_new_key_change())
        await keys.writer_thread.submit(lambda connection: connection.execute(edit).close())
        with pytest.raises(RecordError):
            await SqlKeyReader(keys).get_record(KEY)
        await keys.close()

    asyncio.run(script())


def test_an_alias_of_another_type_is_refused(database: Path) -> None:
    """The index answers with text or not at all."""

    async def script() -> None:
        keys = SqliteDatabase(database)
        await SqlWriteFenceForDomainKeys(keys).allow_writes(DOMAIN_KEY, 1)
        await SqlKeyWriter(keys).apply(make_new_key_change())
        edit = "INSERT INTO aliases VALUES (?, ?, 'alias/a', x'00')"
        await keys.writer_thread.submit(
            lambda connection: [
                connection.execute("PRAGMA defer_foreign_keys = ON"),
                connection.execute(edit, (ACCOUNT, REGION)),
                connection.execute("INSERT INTO keys VALUES (x'00', '', '', x'', zeroblob(32), ?, 0)", (DOMAIN_KEY,)),
            ].clear()
        )
        with pytest.raises(RecordError):
            await SqlKeyReader(keys).resolve_alias(ACCOUNT, REGION, AliasName("alias/a"))
        await keys.close()

    asyncio.run(script())


def test_error_messages_contain_no_stored_values(database: Path) -> None:
    """The error names its kind only."""

    async def script() -> None:
        keys = SqliteDatabase(database)
        reader = SqlKeyReader(keys)
        assert await reader.count_keys() == 0
        os.truncate(database, 100)
        with pytest.raises(RepositoryUnavailable) as caught:
            await reader.get_record(KeyId("secret"))
        assert "secret" not in str(caught.value)
        assert caught.value.__suppress_context__

    asyncio.run(script())


READ_ONLY_PROGRAM = """
import asyncio, os, sys
from pathlib import Path
from keystead.persistence.engines.sqlite import SqliteDatabase
from keystead.persistence.keys.key_reader import SqlKeyReader
if os.getuid() == 0:
    os.setuid(65534)

async def read():
    reader = SqlKeyReader(SqliteDatabase(Path(sys.argv[1])))
    for _ in sys.stdin:
        print(await reader.count_keys(), flush=True)

asyncio.run(read())
"""
"""Says how many keys there are for each line, as a user who may not write."""


def test_a_read_only_user_sees_the_writes_of_others() -> None:
    """As the storage service does, beside the front end and the coordinator."""

    async def script(path: Path, reader: Popen[str]) -> None:
        assert reader.stdin is not None
        assert reader.stdout is not None
        async with open_database_context(str(path)) as database:
            await SqlWriteFenceForDomainKeys(database).allow_writes(DOMAIN_KEY, 1)
            for file in path.parent.iterdir():
                file.chmod(0o444)
            path.parent.chmod(0o555)
            for expected in range(2):
                reader.stdin.write("\n")
                reader.stdin.flush()
                assert reader.stdout.readline() == f"{expected}\n"
                if not expected:
                    await SqlKeyWriter(database).apply(make_new_key_change())

    with TemporaryDirectory() as folder:  # below no folder that only this user may enter
        path = Path(folder) / "keys.sqlite"
        sql.upgrade(path)
        command = [sys.executable, "-c", READ_ONLY_PROGRAM, str(path)]
        with Popen(command, stdin=PIPE, stdout=PIPE, text=True) as reader:
            asyncio.run(script(path, reader))
        path.parent.chmod(0o755)
