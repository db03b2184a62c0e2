"""The detection of single keys that were rolled back, on each engine."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from keystead.core import journal
from keystead.core.current_records import MAX_CURRENT_RECORDS, to_fingerprint
from keystead.core.domain.change_request import DropDomainKey
from keystead.core.keys.record import KeyTransaction
from keystead.core.tokens.envelope import SealedContentType, encode_header
from keystead.errors import InstallationDenied, KeyRolledBack
from keystead.persistence.history import lost_changes, rolled_back_keys
from keystead.persistence.history.key_index import KeyIndex
from keystead.primitives.digest import sha256
from keystead.services.coordinator import key_rollback
from tests.unit.persistence.history.journal_cluster import open_cluster
from tests.unit.persistence.keys.key_changes import KEY, OLD, OTHER, make_metadata_change, make_new_key_change

TABLES = ("keys", "key_tokens", "key_attachments")
HEADER = encode_header(SealedContentType.KEY_HEAD, OLD)


@asynccontextmanager
async def start_monitor(cluster):
    async def is_member():
        return True

    index = KeyIndex(cluster.folder / "index")
    maintain = cluster.a.keeper.run_maintenance
    yield key_rollback.KeyRollbackMonitor(cluster.database, index, maintain, is_member, lambda *_, **__: None)
    await index.close()


async def sweep(cluster):
    """Sweep with a coordinator that has just started, and return the blocked keys."""
    async with start_monitor(cluster) as monitor:
        await monitor.sweep()
    return await rolled_back_keys.list_keys(cluster.database)


@pytest.fixture
def run(repository, tmp_path, monkeypatch):
    """Run a script on a cluster with two keys. It also gets a snapshot of their rows."""
    monkeypatch.setattr(key_rollback, "KEYS_PER_PAGE", 1)
    monkeypatch.setattr(key_rollback, "PAUSE_AS_MULTIPLE_OF_WORK_TIME", 0)

    async def main(script):
        async with open_cluster(repository, tmp_path) as cluster:
            for key_id in (KEY, OTHER):
                await cluster.ports.writer.apply(KeyTransaction((make_new_key_change(key_id, head=HEADER),)))
            assert await sweep(cluster) == []
            await script(cluster, await cluster.snapshot(TABLES))

    return lambda script: asyncio.run(main(script))


@pytest.mark.slow
def test_a_rollback_beyond_the_retention_blocks_one_key_until_its_rows_are_back(run):
    async def script(cluster, old):
        await cluster.change(HEADER + b"revoked")
        new = await cluster.snapshot(TABLES)
        await cluster.catch_up()
        await cluster.change(HEADER + b"used", OTHER, records_use=True)
        assert await sweep(cluster) == []
        assert await cluster.journal.prune(cluster.clock.time + 2 * journal.RETENTION_MS)
        await cluster.roll_back(old)
        assert await sweep(cluster) == [KEY]  # the other key has lost only a use
        with pytest.raises(KeyRolledBack):
            await cluster.ports.reader.get_record(KEY)
        await cluster.change(HEADER + b"changed", OTHER)
        await cluster.catch_up()
        await cluster.roll_back(new)
        assert await sweep(cluster) == [OTHER]

    run(script)


@pytest.mark.parametrize("records_use", [False, True])
@pytest.mark.slow
def test_a_later_write_does_not_hide_a_rollback_but_a_new_epoch_accepts_it(run, records_use):
    async def script(cluster, old):
        await cluster.change(HEADER + b"revoked")
        await cluster.roll_back(old)
        later = KeyTransaction((make_metadata_change(HEADER + b"later", HEADER),))
        await cluster.ports.writer.apply(later, records_use=records_use)
        assert await sweep(cluster) == [KEY]
        await lost_changes.accept_losses(cluster.database, cluster.clock.now())
        await rolled_back_keys.release_keys(cluster.database, [KEY])
        assert await sweep(cluster) == []
        await cluster.roll_back({table: [] for table in TABLES})
        assert await sweep(cluster) == sorted([KEY, OTHER])

    run(script)


def test_only_a_key_that_lacks_more_than_a_use_is_not_sealed_anew(run):
    async def script(cluster, old):
        await cluster.change(HEADER + b"shredded")
        await cluster.change(HEADER + b"used", OTHER, records_use=True)
        await cluster.roll_back(old)
        async with start_monitor(cluster) as monitor:
            reader = key_rollback.RollbackCheckingReader(cluster.database, monitor)
            listed = await reader.list_keys_under_domain_key(OLD, "", 10)
            assert {key.key_id: key.is_outdated for key in listed} == {KEY: True, OTHER: False}
            assert not await monitor.find_outdated_keys({"unknown": bytes(32)})
            resealed = replace(make_metadata_change(HEADER + b"new", HEADER), tokens=make_new_key_change(KEY).tokens)
            with pytest.raises(KeyRolledBack):
                await key_rollback.RollbackCheckingWriter(cluster.database, monitor).apply(KeyTransaction((resealed,)))

    run(script)


def test_the_index_follows_and_returns_many_keys_with_the_most_records(tmp_path):
    key_ids = [f"key-{number}" for number in range(300)]
    old = to_fingerprint(sha256(HEADER))
    rewraps = [replace(make_metadata_change(b"new", HEADER), key_id=key_id) for key_id in key_ids]
    entry = journal.build_entry(None, list(journal.encode_rewrapped_key_changes(rewraps)), 0)

    async def read_after_rewrap():
        index = KeyIndex(tmp_path / "index")
        await index.add_unknown_keys(dict.fromkeys(key_ids, old * MAX_CURRENT_RECORDS))
        await index.add_entries([entry])
        records = await index.read_keys([*key_ids, "unknown"])
        await index.close()
        return records

    expected = (*[old] * (MAX_CURRENT_RECORDS - 1), to_fingerprint(sha256(b"new")))
    assert asyncio.run(read_after_rewrap()) == dict.fromkeys(key_ids, expected)


def test_deleted_rows_block_the_drop_of_a_domain_key(run):
    async def script(cluster, _):
        await cluster.a.keeper.reject_change_if_data_was_lost(DropDomainKey(OLD, (), ()))
        await cluster.roll_back({table: [] for table in TABLES})
        await sweep(cluster)
        with pytest.raises(InstallationDenied, match="repository losses"):
            await cluster.a.keeper.reject_change_if_data_was_lost(DropDomainKey(OLD, (), ()))

    run(script)


def test_a_failover_and_its_recovery_raise_no_alarm(run):
    async def script(cluster, _):
        before = await cluster.snapshot()
        await cluster.change(HEADER + b"never committed")
        await cluster.roll_back(before)
        assert await sweep(cluster) == []
        await cluster.change(HEADER + b"revoked")
        assert await sweep(cluster) == []
        await cluster.roll_back(before)
        assert await sweep(cluster) == []
        assert await lost_changes.recover_changes(cluster.database) == 1
        cluster.clock.time += 1
        assert await sweep(cluster) == []

    run(script)


def test_a_lost_key_makes_every_list_incomplete_and_an_outdated_key_only_its_owners(run):
    async def script(cluster, _snapshot):
        reader = cluster.ports.reader
        ((account, region),) = await cluster.database.fetch("SELECT DISTINCT account, region FROM keys")

        async def execute(statement, *values):
            await cluster.database.write(lambda transaction: transaction.execute(statement, values))

        async def check_owner_and_stranger():
            return [await reader.has_lost_changes(owner, region) for owner in (account, "9" * 12)]

        assert await check_owner_and_stranger() == [False, False]
        await execute("INSERT INTO rolled_back_keys (key_id) VALUES (?)", KEY)
        assert await check_owner_and_stranger() == [True, False]
        await execute("UPDATE rolled_back_keys SET key_id = 'missing'")
        assert await check_owner_and_stranger() == [True, True]
        await execute("DELETE FROM rolled_back_keys")
        columns = "digest, position, ordinal, created, reporter, recovered, content"
        await execute(f"INSERT INTO lost_changes ({columns}) VALUES (?, 1, 0, 0, 'a', 0, ?)", bytes(32), b"")  # noqa: S608
        assert await check_owner_and_stranger() == [True, True]
        await execute("UPDATE lost_changes SET recovered = 1")
        assert await check_owner_and_stranger() == [False, False]

    run(script)


def test_keys_are_found_by_id_only_for_their_owner(run):
    async def script(cluster, _snapshot):
        ((account, region),) = await cluster.database.fetch("SELECT DISTINCT account, region FROM keys")
        find = cluster.ports.reader.find_keys_with_tags
        assert len(await find(account, region, [OTHER, "missing", KEY])) == 2
        assert await find("9" * 12, region, [KEY]) == await find(account, "elsewhere", [KEY]) == []

    run(script)
