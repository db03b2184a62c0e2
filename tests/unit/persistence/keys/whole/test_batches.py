"""Reading many records and recording many uses at once, on each engine."""

import asyncio
import sqlite3

import pytest

from keystead.core import journal
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import AliasQuery, FoundRecord, KeyIdQuery
from keystead.errors import ChangesStopped, ConflictError, KeyRolledBack, RecordError
from keystead.key_requests.batching import MAX_ITEMS_PER_BATCH
from keystead.persistence.engines import engine
from keystead.persistence.engines.measured import MeasuredDatabase
from keystead.persistence.history import lost_changes
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.persistence.keys.key_writer import MAX_USES_PER_STATEMENT, SqlKeyWriter
from tests.unit.persistence.history.journal_cluster import open_cluster
from tests.unit.persistence.keys.key_changes import (
    ACCOUNT,
    KEY,
    NAME,
    NEW,
    OTHER,
    REGION,
    make_alias_change,
    make_metadata_change,
    make_new_key_change,
    run,
)


class CountingDatabase(MeasuredDatabase):
    statements = 0

    async def fetch(self, statement, values=()):
        self.statements += 1
        return await super().fetch(statement, values)


def make_use(key_id, head=b"used", **changes):
    return make_metadata_change(head, make_new_key_change(key_id).head, key_id=key_id, **changes)


async def list_journaled_changes(cluster):
    rows = await cluster.database.fetch("SELECT content FROM journal_pending")
    return [[(key.key_id, key.head) for key in journal.list_key_changes(content)] for (content,) in rows]


@pytest.mark.parametrize("durable", [False, True])
def test_each_query_gets_its_own_result(ports, durable):
    async def script(ports):
        keys = (make_new_key_change(KEY), make_new_key_change(OTHER))
        await ports.writer.apply(KeyTransaction(keys, (make_alias_change(NAME, OTHER, None),)))
        key, other = [FoundRecord(key_id, await ports.reader.get_record(key_id)) for key_id in (KEY, OTHER)]
        expected = {
            KeyIdQuery(KEY): key,
            KeyIdQuery(OTHER, (ACCOUNT, REGION)): other,
            KeyIdQuery(KEY, ("444455556666", REGION)): None,
            KeyIdQuery("missing"): None,
            KeyIdQuery("nul\0"): None,
            AliasQuery(ACCOUNT, REGION, NAME): other,
            AliasQuery("444455556666", REGION, NAME): None,
            AliasQuery(ACCOUNT, "eu-west-1", NAME): None,
            AliasQuery(ACCOUNT, REGION, "alias/nul\0"): None,
        }
        assert await ports.reader.find_records([*expected] * 2, durable=durable) == [*expected.values()] * 2
        for query, result in expected.items():
            assert await ports.reader.find_records([query], durable=durable) == [result]

    run(ports, script)


def test_one_statement_reads_keys_and_aliases_and_a_blocked_key_affects_no_other(repository, tmp_path):
    async def script():
        async with open_cluster(repository, tmp_path) as cluster:
            await cluster.create("third")
            await cluster.ports.writer.apply(KeyTransaction((), (make_alias_change(NAME, "third", None),)))
            await cluster.lose_a_change()
            await cluster.catch_up()
            database = CountingDatabase(cluster.database)
            queries = [KeyIdQuery(KEY), KeyIdQuery(OTHER), AliasQuery(ACCOUNT, REGION, NAME)]
            blocked, other, third = await SqlKeyReader(database).find_records(queries)
            assert isinstance(blocked, KeyRolledBack)
            assert (other.key_id, third.key_id, database.statements) == (OTHER, "third", 1)

    asyncio.run(script())


@pytest.mark.parametrize("aliases", [0, 1, MAX_ITEMS_PER_BATCH // 2, MAX_ITEMS_PER_BATCH - 1])
def test_the_largest_batch_fits_into_a_statement(ports, aliases):
    async def script(ports):
        queries = [AliasQuery(ACCOUNT, REGION, f"alias/{number}") for number in range(aliases)]
        queries += [KeyIdQuery(str(number)) for number in range(MAX_ITEMS_PER_BATCH - aliases)]
        assert await ports.reader.find_records(queries) == [None] * MAX_ITEMS_PER_BATCH

    run(ports, script)


def test_a_malformed_record_affects_no_other(database, tmp_path):
    async def script():
        async with open_cluster(str(database), tmp_path) as cluster:
            await cluster.create(KEY)
            await cluster.create(OTHER)
            damage = "UPDATE keys SET head = 5 WHERE key_id = ?"
            await cluster.database.write(lambda transaction: transaction.execute(damage, (KEY,)))
            damaged, other = await cluster.ports.reader.find_records([KeyIdQuery(KEY), KeyIdQuery(OTHER)])
            assert isinstance(damaged, RecordError)
            assert other.key_id == OTHER

    asyncio.run(script())


@pytest.mark.parametrize("sqlite_version", [(3, 34, 1), sqlite3.sqlite_version_info], ids=["oldest", "installed"])
@pytest.mark.slow
def test_only_uses_that_were_written_are_journaled(repository, tmp_path, monkeypatch, sqlite_version):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", sqlite_version)

    async def script():
        async with open_cluster(repository, tmp_path) as cluster:
            used = [f"key {number}" for number in range(MAX_USES_PER_STATEMENT + 3)]
            keys = [make_new_key_change(key_id) for key_id in (*used, "disabled", "fenced")]
            await cluster.ports.writer.apply(KeyTransaction(tuple(keys)))
            await cluster.ports.fence.allow_writes(NEW, 1)
            await cluster.ports.fence.block_writes(NEW)
            await cluster.change(b"disabled", "disabled")
            await cluster.catch_up()
            skipped = [make_use("disabled"), make_use("fenced", domain_key=NEW), make_use("missing")]
            uses = [make_use(key_id) for key_id in used]

            written = await cluster.ports.writer.record_uses([make_use(used[0], b"twice"), *skipped, *uses])

            assert sorted(use.key_id for use in written) == sorted(used)
            assert sorted(await list_journaled_changes(cluster)) == [[(key_id, b"used")] for key_id in sorted(used)]
            assert (await cluster.ports.reader.get_record("disabled")).head == b"disabled"
            assert (await cluster.ports.reader.get_record("fenced")).head == keys[-1].head
            assert await cluster.ports.writer.record_uses(uses) == []
            assert len(await list_journaled_changes(cluster)) == len(used)

    asyncio.run(script())


@pytest.mark.slow
def test_of_a_use_and_a_concurrent_disable_key_exactly_one_is_written(repository, tmp_path):
    async def disable(writer, key_id):
        try:
            await writer.apply(KeyTransaction((make_use(key_id, b"disabled"),)), revokes_access=True)
        except ConflictError:
            return False
        return True

    async def script():
        async with open_cluster(repository, tmp_path) as cluster, engine.open_database_context(repository) as other:
            key_ids = [f"key {number:02}" for number in range(24)]
            await cluster.ports.writer.apply(KeyTransaction(tuple(map(make_new_key_change, key_ids))))
            await cluster.catch_up()
            writer = SqlKeyWriter(other)
            disabling = [asyncio.create_task(disable(writer, key_id)) for key_id in reversed(key_ids)]
            await disabling[0]
            written = await cluster.ports.writer.record_uses([make_use(key_id) for key_id in key_ids])
            disabled = [key_id for key_id, task in zip(reversed(key_ids), disabling, strict=True) if await task]

            expected = sorted([(use.key_id, b"used") for use in written] + [(key, b"disabled") for key in disabled])
            assert [(key, (await cluster.ports.reader.get_record(key)).head) for key in key_ids] == expected
            assert sorted(await list_journaled_changes(cluster)) == [[change] for change in expected]

    asyncio.run(script())


@pytest.mark.slow
def test_lost_uses_are_recovered_and_none_is_written_before(repository, tmp_path):
    async def script():
        async with open_cluster(repository, tmp_path) as cluster:
            for key_id in (KEY, OTHER, "third"):
                await cluster.create(key_id)
            await cluster.catch_up()
            before = await cluster.snapshot()
            await cluster.ports.writer.record_uses([make_use(KEY), make_use(OTHER)])
            await cluster.catch_up()
            await cluster.roll_back(before)
            await cluster.catch_up()
            with pytest.raises(ChangesStopped):
                await cluster.ports.writer.record_uses([make_use("third")])
            assert (await cluster.ports.reader.get_record("third")).head != b"used"
            assert await lost_changes.recover_changes(cluster.database) == 2
            assert (await cluster.ports.reader.get_record(OTHER)).head == b"used"

    asyncio.run(script())


def test_a_use_during_a_rotation_moves_the_key_to_the_new_domain_key(repository, tmp_path):
    """Otherwise the rotation would count the key under a domain key that does not encrypt its metadata."""

    async def script():
        async with open_cluster(repository, tmp_path) as cluster, engine.open_database_context(repository) as database:
            await cluster.ports.writer.apply(KeyTransaction((make_new_key_change(KEY), make_new_key_change(OTHER))))
            await cluster.ports.fence.allow_writes(NEW, 1)
            uses = [make_use(KEY, domain_key=NEW), make_use(OTHER)]

            assert len(await cluster.ports.writer.record_uses(uses)) == len(uses)

            rows = await database.fetch("SELECT key_id, head, head_domain_key FROM keys")
            assert set(map(tuple, rows)) == {(use.key_id, b"used", use.head_domain_key) for use in uses}

    asyncio.run(script())
