"""The change journal and the detection of a database that has gone back in time, on each engine."""

import asyncio
import random  # noqa: TID251 - seeded, for the history of a test

import pytest

from keystead.admin.status import journal_reach
from keystead.core import journal
from keystead.core.domain import change_request
from keystead.core.keys.attachments import KeyGrant, encode_grants
from keystead.core.keys.record import KeyTokenChange, KeyTransaction
from keystead.errors import ChangesStopped, ConflictError, InstallationDenied, KeyRolledBack, RepositoryUnavailable
from keystead.host.retention_clock import RetentionClock
from keystead.host.system import HostDisk
from keystead.persistence.engines import engine
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_replay import replay_change
from tests.unit.persistence.history.journal_cluster import open_cluster
from tests.unit.persistence.keys.key_changes import (
    KEY,
    NAME,
    NEW,
    OLD,
    OTHER,
    make_alias_change,
    make_metadata_change,
    make_new_key_change,
    make_rewrapped_key,
)

pytestmark = pytest.mark.slow

KEY_TABLES = ("keys", "living_keys", "key_tokens", "key_attachments", "aliases")


@pytest.fixture
def cluster_runner(repository, tmp_path):
    """Run a script on a new cluster."""

    def run_script(script):
        async def main():
            async with open_cluster(repository, tmp_path) as cluster:
                await script(cluster)

        asyncio.run(main())

    return run_script


def test_a_lost_change_blocks_its_key_and_all_changes_but_revocations(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        await cluster.a.restart()
        await cluster.a.catch_up()
        assert await lost_changes.count_changes_by_key(cluster.database) == {KEY: 1}
        assert "changes_lost" in cluster.a.events
        assert next(cluster.a.keeper.collect_samples()).value == 1
        with pytest.raises(KeyRolledBack):
            await cluster.ports.reader.get_record(KEY)
        with pytest.raises(ChangesStopped):
            await cluster.change(b"enabled", OTHER)
        with pytest.raises(ChangesStopped):
            await cluster.ports.writer.apply(KeyTransaction((), (make_alias_change(NAME, OTHER, None),)))
        with pytest.raises(ChangesStopped):
            await cluster.ports.writer.remove(OTHER, make_new_key_change(OTHER).head)
        await cluster.change(b"revoked", OTHER, revokes_access=True)
        assert (await cluster.ports.reader.get_record(OTHER)).head == b"revoked"

    cluster_runner(script)


def test_no_domain_key_is_dropped_after_a_loss_but_hosts_can_be_removed(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        drop = change_request.DropDomainKey(OLD, (), ())
        for change in (drop, change_request.AddDomainKey()):  # the drop itself must notice the loss
            with pytest.raises(InstallationDenied, match="changes are missing from the database"):
                await cluster.a.keeper.reject_change_if_data_was_lost(change)
        await cluster.a.keeper.reject_change_if_data_was_lost(change_request.RemoveHost((), (bytes(16),)))

    cluster_runner(script)


def test_a_loss_is_noticed_although_the_database_went_on_beyond_it(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.create(OTHER)
        await cluster.catch_up()
        before = await cluster.snapshot()
        await cluster.change(b"disabled")
        await cluster.a.catch_up()
        await cluster.roll_back(before)
        for number in range(3):
            await cluster.change(b"later %d" % number, OTHER)
            await cluster.b.catch_up()
        assert await cluster.count_lost() == 0
        await cluster.a.catch_up()
        assert await lost_changes.count_changes_by_key(cluster.database) == {KEY: 1}
        assert await lost_changes.recover_changes(cluster.database) == 1
        assert (await cluster.ports.reader.get_record(KEY)).head == b"disabled"
        assert (await cluster.ports.reader.get_record(OTHER)).head == b"later 2"

    cluster_runner(script)


def test_a_host_that_returns_after_the_recovery_raises_no_alarm(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        await cluster.a.catch_up()
        await lost_changes.recover_changes(cluster.database)
        await cluster.change(b"enabled again")
        await cluster.catch_up()
        assert "changes_lost" not in cluster.b.events
        assert await (await cluster.b.copy.open()).read_newest() == await cluster.journal.read_newest()

    cluster_runner(script)


def test_a_lost_entry_whose_changes_survived_raises_no_alarm(cluster_runner):
    async def script(cluster):
        await cluster.create()
        before = await cluster.snapshot()
        await cluster.catch_up()
        await cluster.roll_back(before)
        await cluster.change(b"second")
        await cluster.catch_up()
        assert cluster.a.events == cluster.b.events == []
        assert await (await cluster.a.copy.open()).read_newest() == await cluster.journal.read_newest()

    cluster_runner(script)


def test_an_accepted_loss_supersedes_the_evidence_of_hosts_that_were_away(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        await cluster.a.catch_up()
        await lost_changes.accept_losses(cluster.database, cluster.clock.now())
        await cluster.catch_up()
        assert await cluster.count_lost() == 0
        assert cluster.b.events == ["journal_copy_superseded"]
        assert (await cluster.ports.reader.get_record(KEY)).head == make_new_key_change().head

        async with engine.open_database_context(str(cluster.b.copy.path.with_suffix(".superseded"))) as kept:
            await lost_changes.compare_with_journal_copy(cluster.database, SqlJournal(kept), "file", any_epoch=True)
        assert await lost_changes.recover_changes(cluster.database) == 1
        assert (await cluster.ports.reader.get_record(KEY)).head == b"disabled"

    cluster_runner(script)


def test_a_rollback_to_an_older_epoch_is_noticed(cluster_runner):
    async def script(cluster):
        before = await cluster.snapshot()
        await cluster.journal.start_epoch(cluster.clock.now())
        await cluster.create()
        await cluster.catch_up()
        await cluster.roll_back(before)
        await cluster.catch_up()
        assert await cluster.count_lost() == 1

    cluster_runner(script)


def test_the_evidence_of_a_removed_host_does_not_count(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        cluster.b.is_listed = False
        await cluster.b.catch_up()
        assert await cluster.count_lost() == 0

    cluster_runner(script)


def test_a_key_that_changed_after_the_rollback_stays_blocked(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        await cluster.change(b"changed before any host noticed")
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 0
        with pytest.raises(KeyRolledBack):
            await cluster.ports.reader.get_record(KEY)

    cluster_runner(script)


def test_uses_before_the_detection_do_not_prevent_the_recovery(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.catch_up()
        before = await cluster.snapshot()
        await cluster.ports.fence.allow_writes(NEW, 2)
        (listed,) = await cluster.ports.resting.list_keys_under_domain_key(OLD, "", 10)
        await cluster.ports.rewrap.rewrap(1, [make_rewrapped_key(listed)], 0)
        await cluster.change(b"used before the loss", domain_key=NEW, records_use=True)
        await cluster.change(b"rotated", domain_key=NEW, tokens=(KeyTokenChange(2, NEW, b"material"),))
        await cluster.catch_up()
        expected = await cluster.snapshot(KEY_TABLES)
        await cluster.roll_back(before)
        await cluster.change(b"used", records_use=True)
        await cluster.change(b"used again", records_use=True)
        await cluster.a.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 3
        await cluster.catch_up()
        assert (await cluster.snapshot(KEY_TABLES), await cluster.count_lost()) == (expected, 0)

    cluster_runner(script)


def test_a_use_that_added_key_material_is_not_overwritten(cluster_runner):
    async def script(cluster):
        await cluster.lose_a_change()
        await cluster.change(b"used", records_use=True, tokens=(KeyTokenChange(2, OLD, b"material"),))
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 0

    cluster_runner(script)


async def store_grants(cluster, numbers):
    account = "111122223333"
    grants = [KeyGrant(f"{number:064x}", 0, account, account, "", ("Decrypt",), None, "") for number in numbers]
    await cluster.change(b"grants %d" % sum(numbers), attachments={"grants": encode_grants(tuple(grants))})


def test_a_change_of_one_grant_among_many_is_small_and_can_be_recovered(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await store_grants(cluster, range(0, 400, 2))
        await cluster.catch_up()
        before = await cluster.snapshot()
        await store_grants(cluster, [201, *range(0, 400, 2)])
        await store_grants(cluster, [201, *range(2, 398, 2)])
        assert max([len(content) async for content in cluster.journal.read_changes_after(1)]) < 500
        await cluster.catch_up()
        expected = await cluster.snapshot(KEY_TABLES)
        await cluster.roll_back(before)
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 2
        assert await cluster.snapshot(KEY_TABLES) == expected

    cluster_runner(script)


def test_uses_and_patches_have_their_own_kinds_of_change(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await store_grants(cluster, range(100))
        await store_grants(cluster, range(101))
        await cluster.change(b"used", records_use=True)
        tags = [content[1] async for content in cluster.journal.read_changes_after(0)]
        assert tags == [1, 1, 5, 4]

    cluster_runner(script)


def test_a_recovered_key_is_not_usable_before_its_last_change_is_back(cluster_runner, monkeypatch):
    async def fail_at_second_change(content, transaction):
        if b"disabled" in content:
            raise RepositoryUnavailable("the connection was lost")
        await replay_change(content, transaction)

    async def script(cluster):
        before = await cluster.snapshot()
        await cluster.create()
        await cluster.change(b"disabled")
        await cluster.catch_up()
        await cluster.roll_back(before)
        await cluster.catch_up()
        with monkeypatch.context() as patch:
            patch.setattr(lost_changes, "replay_change", fail_at_second_change)
            with pytest.raises(RepositoryUnavailable):
                await lost_changes.recover_changes(cluster.database)
        with pytest.raises(KeyRolledBack):
            await cluster.ports.reader.get_record(KEY)
        assert await lost_changes.recover_changes(cluster.database) == 1
        assert (await cluster.ports.reader.get_record(KEY)).head == b"disabled"

    cluster_runner(script)


def test_a_rollback_beyond_the_copy_is_reported_as_incomplete(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.catch_up()
        before = await cluster.snapshot()
        await cluster.change(b"disabled")
        await cluster.catch_up()
        cluster.clock.time += journal.RETENTION_MS + 1
        await cluster.create(OTHER)
        await cluster.catch_up()
        await cluster.roll_back(before)
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 1
        assert not (await lost_changes.summarize_losses(cluster.database)).is_complete

    cluster_runner(script)


def test_a_host_that_was_away_for_longer_than_the_retention_follows_again(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.catch_up()
        for number in range(2):
            cluster.clock.time += journal.RETENTION_MS + 1
            await cluster.change(b"state %d" % number)
            await cluster.a.catch_up()
        assert await cluster.journal.read_oldest_position() == 3
        await cluster.b.catch_up()
        assert cluster.b.events == []
        assert await (await cluster.b.copy.open()).read_newest() == await cluster.journal.read_newest()

    cluster_runner(script)


def test_a_reader_goes_on_after_a_week_without_changes(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.catch_up()
        reached = await cluster.journal.read_newest()
        cluster.clock.time += journal.RETENTION_MS + 1
        await cluster.create(OTHER)
        await cluster.a.restart()
        await cluster.a.catch_up()
        assert await cluster.journal.read_oldest_position() == 1  # a host that has just started prunes nothing
        await cluster.b.catch_up()
        assert await cluster.journal.read_oldest_position() == 2
        assert [entry.position for entry in await cluster.journal.read_durable_entries(reached)] == [2]
        assert await cluster.journal.read_durable_entries(journal.Checkpoint(0, 1, b"another history")) is None

    cluster_runner(script)


def test_the_journal_is_pruned_to_its_size(cluster_runner):
    async def script(cluster):
        await cluster.create()
        for number in range(5):
            await cluster.change(b"%d" % number * 1000)
            await cluster.journal.sequence_pending_changes(0)
        assert await cluster.journal.prune(0, max_bytes=2500)
        assert await cluster.journal.read_oldest_position() == 3

    cluster_runner(script)


def test_a_copy_without_space_is_still_pruned(cluster_runner, monkeypatch):
    async def refuse(*_):
        raise RepositoryUnavailable("database or disk is full")

    async def script(cluster):
        for key_id in (KEY, OTHER):
            await cluster.create(key_id)
            await cluster.catch_up()
        await cluster.change(b"later")
        copy = await cluster.a.copy.open()
        monkeypatch.setattr(type(copy), "append", refuse)
        cluster.clock.time += 2 * journal.RETENTION_MS
        with pytest.raises(RepositoryUnavailable):
            await cluster.a.catch_up()
        assert await copy.read_oldest_position() == 2

    cluster_runner(script)


def test_status_shows_how_far_back_the_pruned_journal_reaches(cluster_runner):
    async def script(cluster):
        assert await journal_reach.read_journal_reach(cluster.database, 0) is None
        await cluster.create()
        for hour in range(5):
            await cluster.change(b"%d" % hour * 1000)
            await cluster.journal.sequence_pending_changes(hour * 3_600_000)
        await cluster.journal.prune(0, max_bytes=2500)
        report = await journal_reach.read_journal_reach(cluster.database, 5 * 3_600_000)
        assert report.since == "1970-01-01T02:00:00+00:00"
        assert 2000 < report.bytes <= 2500
        line = journal_reach.describe_journal_reach(report)
        assert line.startswith("holds the key changes of the last 3 h 0 min, ")
        assert line.endswith("(under 1 of 512 MiB)")

    cluster_runner(script)


def test_status_says_when_size_has_shortened_the_journal():
    report = journal_reach.JournalReport("", 2 * 86_400, journal.MAX_RETAINED_BYTES - 1)
    assert "2 d 0 h only, because it is full (511 of 512 MiB)" in journal_reach.describe_journal_reach(report)


def test_a_failed_change_is_not_recorded(cluster_runner):
    async def script(cluster):
        with pytest.raises(ConflictError):
            await cluster.ports.writer.apply(KeyTransaction((make_metadata_change(b"head", b"never stored"),)))
        await cluster.catch_up()
        assert await cluster.journal.read_newest() is None

    cluster_runner(script)


def test_changes_are_recorded_from_the_revision_that_adds_the_journal(cluster_runner):
    async def script(cluster):
        current = await cluster.snapshot(("alembic_version",))
        await cluster.roll_back({"alembic_version": [("0009",)]})
        await cluster.create()
        await cluster.roll_back(current)
        await cluster.create(OTHER)
        assert len(await cluster.database.fetch("SELECT id FROM journal_pending")) == 1

    cluster_runner(script)


def test_keys_that_were_rewrapped_under_a_lost_domain_key_are_recovered(cluster_runner):
    async def script(cluster):
        await cluster.create()
        await cluster.catch_up()
        before = await cluster.snapshot()
        await cluster.ports.fence.allow_writes(NEW, 2)
        (listed,) = await cluster.ports.resting.list_keys_under_domain_key(OLD, "", 10)
        await cluster.ports.rewrap.rewrap(1, [make_rewrapped_key(listed)], 0)
        await cluster.change(b"disabled", domain_key=NEW)
        await cluster.catch_up()
        expected = await cluster.snapshot(KEY_TABLES)
        await cluster.roll_back(before)
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) == 2
        assert await cluster.snapshot(KEY_TABLES) == expected

    cluster_runner(script)


@pytest.mark.parametrize("seed", range(3))
def test_recovery_restores_exactly_the_state_after_concurrent_random_changes(cluster_runner, seed, monkeypatch):
    monkeypatch.setattr(journal, "MAX_BATCH_BYTES", 600)
    dice = random.Random(seed)
    keys = [f"key-{number}" for number in range(6)]

    async def write_randomly(cluster):
        for _ in range(15):
            key_id = dice.choice(keys)
            stored = await cluster.ports.reader.get_record(key_id)
            holder = await cluster.ports.reader.resolve_alias(
                make_new_key_change().account, make_new_key_change().region, NAME
            )
            token = KeyTokenChange(dice.randint(1, 3), OLD, dice.randbytes(8))
            changed = (
                make_new_key_change(key_id)
                if stored is None
                else make_metadata_change(dice.randbytes(16), stored.head, key_id=key_id, tokens=(token,))
            )
            aliases = (make_alias_change(NAME, None if holder else key_id, holder),) if dice.random() < 0.4 else ()
            (outcome,) = await asyncio.gather(
                cluster.ports.writer.apply(KeyTransaction((changed,), aliases)), return_exceptions=True
            )
            assert not isinstance(outcome, RepositoryUnavailable)

    async def follow(host):
        for _ in range(5):
            await host.keeper.run_maintenance()

    async def script(cluster):
        async def run_round():
            await asyncio.gather(*(write_randomly(cluster) for _ in range(3)), follow(cluster.a), follow(cluster.b))

        await run_round()
        before = await cluster.snapshot()
        await run_round()
        await cluster.catch_up()
        assert cluster.a.events == cluster.b.events == []
        expected = await cluster.snapshot(KEY_TABLES)
        await cluster.roll_back(before)
        await cluster.catch_up()
        assert await lost_changes.recover_changes(cluster.database) > 5
        await cluster.catch_up()
        assert await cluster.count_lost() == 0
        assert await cluster.snapshot(KEY_TABLES) == expected
        entries = [entry async for entry in cluster.journal.read_newest_first()]
        assert all(entry.hash == journal.hash_entry(entry) for entry in entries)
        assert [entry.previous for entry in entries] == [*(entry.hash for entry in entries[1:]), b""]

    cluster_runner(script)


def test_a_jump_of_the_clock_prunes_nothing(cluster_runner, tmp_path):
    async def script(cluster):
        retention = RetentionClock(HostDisk(tmp_path), cluster.clock, cluster.clock.now())
        for key_id in (KEY, OTHER):
            await cluster.create(key_id)
            await cluster.catch_up()
        cluster.clock.time += 2 * journal.RETENTION_MS
        assert not await cluster.journal.prune(cluster.clock.now(), measure_age=retention.measure_age)
        retention.confirm()
        assert await cluster.journal.prune(cluster.clock.now(), measure_age=retention.measure_age)

    cluster_runner(script)
