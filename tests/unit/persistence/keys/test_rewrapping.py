"""The contract for listing and replacing records under an old domain key, for every implementation."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, TypeAlias

import pytest
from msgspec.structs import replace

from keystead.core.domain_key_rotation.repository import (
    KeyToRewrap,
    RemainingKeyCounts,
    RewrapOutcome,
    TotalDomainKeyUsage,
)
from keystead.core.domain_key_rotation.rotation import Rotation, RotationCause, RotationStage
from keystead.core.keys.record import KeyChange, KeyTransaction
from keystead.core.protocols.module_session.rewrapping import DomainKeyUsage, WrappedKeyRecord
from keystead.errors import ConflictError, FencedError
from keystead.identifiers import DomainKeyId, KeyId, ModuleId
from keystead.persistence.engines.sqlite import SqliteDatabase, WriteQueue, connect_to_read
from keystead.persistence.keys import rewrapping
from keystead.persistence.keys.key_writer import SqlWriteFenceForDomainKeys
from keystead.persistence.keys.rewrapping import (
    COUNT_KEYS_SKIPPED_BY_REWRAP_SQL,
    COUNT_KEYS_TO_REWRAP_SQL,
    KEYS_PER_SQL_STATEMENT,
    SELECT_KEYS_PAGE,
    SELECT_KEYS_WHOSE_MATERIAL_NEEDS_REWRAP,
    SELECT_KEYS_WHOSE_METADATA_NEEDS_REWRAP,
    SqlRewrapWriter,
    build_key_token_update_sql,
    build_metadata_update_sql,
    build_query_for_keys_by_metadata_hash,
)
from tests.unit.persistence.keys.key_changes import (
    KEY,
    NEW,
    OLD,
    OTHER,
    make_metadata_change,
    make_new_key_change,
    make_rewrapped_key,
)

Script: TypeAlias = Callable[[Any], Awaitable[None]]
START_MARKER = KeyId("")
ROTATION = Rotation(number=1, cause=RotationCause.ORDER, begun=5, old=(OLD,))
MODULE = ModuleId(bytes(16))
UNUSED_DOMAIN_KEYS = [number.to_bytes(2) for number in range(900)]


def run(ports: Any, script: Script) -> None:
    """Run the script with both domain keys admitted, and a rotation begun."""

    async def _run() -> None:
        try:
            await ports.fence.allow_writes(OLD, 1)
            await ports.fence.allow_writes(NEW, 2)
            await ports.rotations.begin(ROTATION)
            await script(ports)
        finally:
            await ports.close()

    asyncio.run(_run())


def make_listed_key(change: KeyChange) -> KeyToRewrap:
    """A key as it is listed after this change made it."""
    return KeyToRewrap(
        change.key_id, WrappedKeyRecord(change.head, {token.version: token.token for token in change.tokens})
    )


def test_the_list_has_each_key_under_the_old_domain_key_in_order(ports: Any) -> None:
    """With its head and all its tokens, page by page; a key under another domain key is not in it."""

    async def script(ports: Any) -> None:
        keys = [make_new_key_change(KeyId(f"{number:08x}-1111-8111-8111-111111111111")) for number in range(5)]
        await ports.writer.apply(KeyTransaction((*reversed(keys), make_new_key_change(OTHER, NEW))))
        first = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 3)
        assert first == [make_listed_key(key) for key in keys[:3]]
        assert await ports.resting.list_keys_under_domain_key(OLD, first[-1].key_id, 3) == [
            make_listed_key(key) for key in keys[3:]
        ]
        assert await ports.resting.list_keys_under_domain_key(OLD, keys[-1].key_id, 3) == []
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(5, 0)
        assert await ports.resting.count_keys_under_domain_key(NEW) == RemainingKeyCounts(1, 0)

    run(ports, script)


def test_a_key_is_listed_as_long_as_any_of_its_tokens_is_there(ports: Any) -> None:
    """A change by a customer moved its head alone."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        await ports.writer.apply(
            KeyTransaction((make_metadata_change(b"head 2", make_new_key_change().head, head_domain_key=NEW),))
        )
        (one,) = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        assert one == KeyToRewrap(KEY, WrappedKeyRecord(b"head 2", {1: b"token 1"}))
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(1, 0)
        assert OLD in await ports.resting.filter_used_domain_keys([OLD, NEW, *UNUSED_DOMAIN_KEYS])
        assert (await ports.rewrap.rewrap(1, [make_rewrapped_key(one)], 7)).replaced == 1
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(0, 0)
        assert await ports.resting.filter_used_domain_keys([OLD, NEW, *UNUSED_DOMAIN_KEYS]) == [NEW]

    run(ports, script)


def test_rewrapped_records_replace_the_listed_ones(ports: Any) -> None:
    """Head and tokens are replaced, all else stays; the rotation counts the keys and knows when it was."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(
            KeyTransaction((make_new_key_change(replication_pending=True), make_new_key_change(OTHER)))
        )
        batch = [
            make_rewrapped_key(one) for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        ]
        assert (await ports.rewrap.rewrap(1, batch, 7)).replaced == 2
        record = await ports.reader.get_record(KEY)
        assert (record.head, record.tokens) == (b"new " + make_new_key_change().head, {1: b"new token 1"})
        assert record.attachments == make_new_key_change().attachments
        assert await ports.reader.list_keys_awaiting_replication(START_MARKER, 9) == [(KEY, record.head)]
        assert await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9) == []
        rotation = await ports.rotations.get_latest()
        assert (rotation.rewrapped, rotation.last_rewrap) == (2, 7)

    run(ports, script)


def test_a_key_that_changed_after_listing_is_skipped(ports: Any) -> None:
    """The change stays, the others are replaced, and the key is listed again."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(), make_new_key_change(OTHER))))
        batch = [
            make_rewrapped_key(one) for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        ]
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"head 2", make_new_key_change().head),)))
        assert (await ports.rewrap.rewrap(1, batch, 7)).replaced == 1
        record = await ports.reader.get_record(KEY)
        assert (record.head, record.tokens) == (b"head 2", {1: b"token 1"})
        assert [one.key_id for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)] == [KEY]

    run(ports, script)


@pytest.mark.slow
def test_a_batch_of_any_size_replaces_exactly_the_unchanged_keys(ports: Any) -> None:
    """Also where a batch takes several statements; what a customer changed meanwhile stays as he changed it."""

    async def script(ports: Any) -> None:
        count = 2 * KEYS_PER_SQL_STATEMENT + 3
        keys = [make_new_key_change(KeyId(f"{number:08x}-1111-8111-8111-111111111111")) for number in range(count)]
        for key in keys:
            await ports.writer.apply(KeyTransaction((key,)))
        batch = [
            make_rewrapped_key(one) for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, count)
        ]
        changed = [keys[0], keys[KEYS_PER_SQL_STATEMENT], keys[-1]]
        for key in changed:
            await ports.writer.apply(
                KeyTransaction((replace(make_metadata_change(b"head 2", key.head), key_id=key.key_id),))
            )
        assert (await ports.rewrap.rewrap(1, batch, 7)).replaced == count - 3
        left = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, count)
        assert [one.key_id for one in left] == [key.key_id for key in changed]
        assert {one.resting.head for one in left} == {b"head 2"}
        record = await ports.reader.get_record(keys[1].key_id)
        assert (record.head, record.tokens) == (b"new " + keys[1].head, {1: b"new " + keys[1].tokens[0].token})
        assert (await ports.rotations.get_latest()).rewrapped == count - 3

    run(ports, script)


def test_a_token_that_differs_from_the_listed_one_rolls_back_the_batch(ports: Any) -> None:
    """The head is the one that was listed, so somebody edits rows: nothing of the batch is written."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(), make_new_key_change(OTHER))))
        one, other = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        lying = KeyToRewrap(other.key_id, replace(other.resting, tokens={1: b"another"}))
        with pytest.raises(ConflictError):
            await ports.rewrap.rewrap(1, [make_rewrapped_key(one), make_rewrapped_key(lying)], 7)
        assert await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9) == [one, other]
        assert (await ports.rotations.get_latest()).rewrapped == 0

    run(ports, script)


def test_a_batch_reports_whether_other_writers_are_waiting(database: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Somebody else who wants to write, while the batch is written."""
    wait, another = WriteQueue.acquire, ExitStack()

    @contextmanager
    def wait_before_another(queue: WriteQueue) -> Iterator[None]:
        with wait(queue):
            yield
        another.enter_context(wait(WriteQueue(database)))

    async def script() -> list[bool]:
        used = SqliteDatabase(database)
        await SqlWriteFenceForDomainKeys(used).allow_writes(NEW, 2)
        rewrap = SqlRewrapWriter(used)
        alone = await rewrap.rewrap(1, (), 7)
        monkeypatch.setattr(WriteQueue, "acquire", wait_before_another)
        among_others = await rewrap.rewrap(1, (), 7)
        another.close()
        await used.close()
        return [alone.others_wait, among_others.others_wait]

    assert asyncio.run(script()) == [False, True]


def test_nothing_is_rewrapped_under_a_fenced_domain_key(ports: Any) -> None:
    """The newest was fenced meanwhile: another rotation goes on from here."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        batch = [
            make_rewrapped_key(one) for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        ]
        await ports.fence.block_writes(NEW)
        with pytest.raises(FencedError):
            await ports.rewrap.rewrap(1, batch, 7)
        assert len(await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)) == 1

    run(ports, script)


def test_a_key_left_behind_is_not_listed_again_until_it_changes(ports: Any) -> None:
    """Its tokens stay; that counts as long as the head is the one that was marked to be shredded."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(), make_new_key_change(OTHER))))
        one, other = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        assert (await ports.rewrap.rewrap(1, [make_rewrapped_key(one, left_behind=True)], 7)).replaced == 1
        assert await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9) == [other]
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(1, 1)
        record = await ports.reader.get_record(KEY)
        assert record.tokens == {1: b"token 1"}
        await ports.writer.apply(KeyTransaction((make_metadata_change(b"head 3", record.head, head_domain_key=NEW),)))
        (again, _) = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        assert again == KeyToRewrap(KEY, WrappedKeyRecord(b"head 3", {1: b"token 1"}))
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(2, 0)
        await ports.rewrap.rewrap(1, [RewrapOutcome(again, None, left_behind=True)], 8)
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(1, 1)
        assert await ports.resting.list_keys_left_behind(OLD, START_MARKER, 9) == [again]
        assert await ports.resting.list_keys_left_behind(OLD, KEY, 9) == []
        await ports.rewrap.unmark_left_behind(KEY)
        assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(2, 0)

    run(ports, script)


def test_keys_are_counted_in_batches(ports: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """No portion takes long, and none is missing or counted twice."""

    async def script(ports: Any) -> None:
        ids = [KeyId(f"{number}0000000-0000-8000-8000-000000000000") for number in range(8)]
        await ports.writer.apply(KeyTransaction(tuple(make_new_key_change(each) for each in ids)))
        for together in (3, 4, 8, 9):
            monkeypatch.setattr(rewrapping, "MAX_KEYS_COUNTED_PER_QUERY", together)
            assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(8, 0)
        listed = await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 4)
        await ports.rewrap.rewrap(1, [make_rewrapped_key(one, left_behind=True) for one in listed], 7)
        for together in (1, 2, 3, 4):
            monkeypatch.setattr(rewrapping, "MAX_KEYS_COUNTED_PER_QUERY", together)
            assert await ports.resting.count_keys_under_domain_key(OLD) == RemainingKeyCounts(4, 4)

    run(ports, script)


def test_one_rotation_is_open_at_a_time(ports: Any) -> None:
    """The slower writer gets a conflict."""

    async def script(ports: Any) -> None:
        with pytest.raises(ConflictError):
            await ports.rotations.begin(ROTATION)
        with pytest.raises(ConflictError):
            await ports.rotations.begin(replace(ROTATION, number=2))
        await ports.rotations.update(replace(ROTATION, stage=RotationStage.ABORTED))
        with pytest.raises(ConflictError):
            await ports.rotations.begin(ROTATION)
        await ports.rotations.begin(replace(ROTATION, number=2, old=(OLD, NEW)))
        assert await ports.rotations.get_latest() == replace(ROTATION, number=2, old=(OLD, NEW))

    run(ports, script)


def test_a_rotation_round_trips_and_rejects_stale_updates(ports: Any) -> None:
    """Each field comes back, and a change of what is not the newest revision is refused."""

    async def script(ports: Any) -> None:
        changed = replace(
            ROTATION, stage=RotationStage.RETIRED, paused=True, limit=8, orders=3, waived=True, retired=9, rewrapped=0
        )
        kept = await ports.rotations.update(changed)
        assert kept == replace(changed, revision=1) == await ports.rotations.get_latest()
        with pytest.raises(ConflictError):
            await ports.rotations.update(changed)

    run(ports, script)


def test_rewrap_progress_does_not_conflict_with_rotation_commands(ports: Any) -> None:
    """A batch that is written meanwhile neither undoes an order nor is undone by it."""

    async def script(ports: Any) -> None:
        await ports.writer.apply(KeyTransaction((make_new_key_change(),)))
        batch = [
            make_rewrapped_key(one) for one in await ports.resting.list_keys_under_domain_key(OLD, START_MARKER, 9)
        ]
        before = await ports.rotations.get_latest()
        await ports.rewrap.rewrap(1, batch, 7)
        await ports.rotations.update(replace(before, paused=True))
        rotation = await ports.rotations.get_latest()
        assert (rotation.paused, rotation.rewrapped) == (True, 1)

    run(ports, script)


def test_operations_of_all_modules_and_starts_are_added_up(ports: Any) -> None:
    """Repeated reports count once; a lower number than before is false or late, and ignored."""

    async def script(ports: Any) -> None:
        count = ports.rotations.record_usage
        await count(MODULE, b"a" * 16, [DomainKeyUsage(OLD, 5, 0), DomainKeyUsage(NEW, 1, 0)])
        await count(MODULE, b"a" * 16, [DomainKeyUsage(OLD, 7, 2)])
        await count(MODULE, b"a" * 16, [DomainKeyUsage(OLD, 7, 3)])
        await count(MODULE, b"a" * 16, [DomainKeyUsage(OLD, 6, 3)])
        await count(MODULE, b"a" * 16, [DomainKeyUsage(OLD, 8, 2)])
        await count(MODULE, b"b" * 16, [DomainKeyUsage(OLD, 10, 0)])
        await count(ModuleId(b"m" * 16), b"a" * 16, [DomainKeyUsage(OLD, 100, 1)])
        expected = [TotalDomainKeyUsage(117, 4), TotalDomainKeyUsage(1, 0), TotalDomainKeyUsage(0, 0)]
        assert await ports.rotations.list_usage([OLD, NEW, b"unused"]) == expected
        assert await ports.rotations.list_usage([]) == []

    run(ports, script)


def test_the_time_a_domain_key_was_added_is_stored(ports: Any) -> None:
    """It is when records were first taken under it."""

    async def script(ports: Any) -> None:
        await ports.fence.allow_writes(NEW, 99)
        assert await ports.rotations.get_domain_key_added_time(NEW) == 2
        assert await ports.rotations.get_domain_key_added_time(DomainKeyId(bytes(16))) == 0
        assert await ports.rotations.list_domain_keys_needed_by_backups(0) == []

    run(ports, script)


@pytest.mark.parametrize(
    ("statement", "values"),
    [
        (SELECT_KEYS_WHOSE_METADATA_NEEDS_REWRAP, 3),
        (SELECT_KEYS_WHOSE_MATERIAL_NEEDS_REWRAP, 3),
        (SELECT_KEYS_PAGE, 7),
        (COUNT_KEYS_TO_REWRAP_SQL, 7),
        (COUNT_KEYS_SKIPPED_BY_REWRAP_SQL, 3),
        (build_metadata_update_sql(2), 14),
        (build_query_for_keys_by_metadata_hash(2), 4),
        (build_key_token_update_sql(2), 10),
    ],
)
def test_every_statement_of_a_rotation_is_served_by_an_index(database: Path, statement: str, values: int) -> None:
    """No page reads the whole table, however many keys there are."""
    plan = connect_to_read(database).execute(f"EXPLAIN QUERY PLAN {statement}", (1,) * values).fetchall()
    details = [row[3] for row in plan]
    tables = ("keys", "key_tokens", "keys_left_behind")
    assert not [detail for detail in details if detail.startswith(tuple(f"SCAN {table}" for table in tables))], details
