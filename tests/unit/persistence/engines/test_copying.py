"""Copies of a PostgreSQL repository in a file, as backups have them."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from keystead.backup.full import create
from keystead.core.keys.record import KeyTransaction
from keystead.identifiers import KeyId
from keystead.persistence.engines import copying, postgresql
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import SqlKeyWriter, SqlWriteFenceForDomainKeys
from tests.postgresql import PostgresqlServer
from tests.unit.persistence.keys.key_changes import OLD, make_new_key_change


@pytest.mark.slow
def test_a_copy_is_written_sequentially(
    server: PostgresqlServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In whatever order the server has the keys. Otherwise SQLite reads and writes most pages many times."""
    url, target = server.format_url(server.create_database()), tmp_path / "copy.sqlite"
    ids = [KeyId(f"{number:08}-1111-8111-8111-111111111111") for number in range(9)]
    written: list[str] = []

    def noted(insert: Any, writing: Any, insertion: str, rows: list[Any]) -> None:
        if insertion.startswith("INSERT INTO keys "):
            written.extend(row["key_id"] for row in rows)
        insert(writing, insertion, rows)

    monkeypatch.setattr(copying, "_insert_rows", partial(noted, vars(copying)["_insert_rows"]))

    async def copied() -> list[tuple[KeyId, bytes]]:
        async with open_database_context(url) as database:
            await SqlWriteFenceForDomainKeys(database).allow_writes(OLD, 1)
            await SqlKeyWriter(database).apply(
                KeyTransaction(tuple([make_new_key_change(key) for key in reversed(ids)]))
            )
        await copying.copy_to_sqlite(url, target)
        async with open_database_context(str(target)) as database:
            return await SqlKeyReader(database).list_sealed_metadata(KeyId(""), len(ids) + 1)

    assert asyncio.run(copied()) == [(key, make_new_key_change(key).head) for key in ids]
    assert written == ids


@pytest.mark.slow
def test_a_copy_outlasts_a_pause_that_ends_other_transactions(server: PostgresqlServer) -> None:
    url = server.format_url(server.create_database())

    async def query_after_pause() -> int:
        async with vars(copying)["_open_snapshot_transaction"](url) as snapshot:
            ended = asyncio.Event()
            other = await postgresql.connect(url)
            other.add_termination_listener(lambda _: ended.set())
            await other.execute("BEGIN")
            await ended.wait()
            return await snapshot.fetchval("SELECT 1")

    assert asyncio.run(query_after_pause()) == 1


@pytest.mark.slow
def test_the_copy_for_a_backup_has_only_the_newest_journal_entry(server, tmp_path) -> None:
    url = server.format_url(server.create_database())

    async def copy_and_read_oldest_position() -> int:
        await postgresql.upgrade(url)
        async with open_database_context(url) as database:
            for _ in range(3):
                await SqlJournal(database).append_empty_entry(0)
        await copying.copy_to_sqlite(url, tmp_path / "copy", needs_journal=False)
        async with open_database_context(str(tmp_path / "copy")) as database:
            return await SqlJournal(database).read_oldest_position()

    assert asyncio.run(copy_and_read_oldest_position()) == 3


def test_a_single_backup_does_not_fetch_the_journal(tmp_path, monkeypatch) -> None:
    def stop_at_copy(*_, needs_journal=True):
        assert not needs_journal
        raise InterruptedError

    monkeypatch.setattr(create, "copy_database", stop_at_copy)
    with pytest.raises(InterruptedError):
        create.copy_snapshot(tmp_path, "", tmp_path / "copy", tmp_path / "database", root_slots=False)
