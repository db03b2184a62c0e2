"""A use is recorded even if the key changes at the same moment."""

import asyncio
import json
from itertools import count

import pytest
from msgspec.structs import replace

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session.work import WorkItem
from keystead.errors import ConflictError, RepositoryUnavailable
from keystead.key_requests.execution import MAX_WRITE_ATTEMPTS
from keystead.key_requests.last_uses import LastUseWriter, UnstoredUses
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulators.loop import simulate
from tests.unit.services.frontend import fakes

BODY = json.dumps({"KeyId": fakes.KEY, "Plaintext": "eA=="}).encode()


class ContestedRepository(fakes.WatchedRepository):
    """Changes the key just before some writes of its last use."""

    conflicts = 0

    async def record_uses(self, uses):
        if self.conflicts:
            self.conflicts -= 1
            tagged = fakes.make_key_update(await self.get_record(fakes.KEY), b"tagged %d" % self.conflicts)
            await self.apply(KeyTransaction((tagged,)))
        return await super().record_uses(uses)


async def encrypt(*, conflicts: int, requests: int = 1) -> tuple[int, bytes]:
    """Return how many requests the module executed, and the stored metadata."""
    front_end = fakes.FrontEnd(repository=ContestedRepository())
    await front_end.store_key()
    front_end.repository.conflicts = conflicts
    numbers = count()

    def use(item):
        change = fakes.make_key_update(item.keys[0], b"%s, use %d" % (item.keys[0].head, next(numbers)))
        return fakes.make_success(item, b"{}", KeyTransaction((change,)))

    front_end.modules.answer = use
    responses = await asyncio.gather(*[front_end.call("Encrypt", BODY) for _ in range(requests)])
    assert {response.status for response in responses} == {200}
    return next(numbers), (await front_end.repository.get_record(fakes.KEY)).head


def test_a_use_is_recorded_again_after_a_conflict():
    async def script():
        assert await encrypt(conflicts=2) == (3, b"tagged 0, use 2")

    simulate(script)


def test_concurrent_uses_of_one_key_are_not_repeated():
    async def script():
        assert await encrypt(conflicts=0, requests=10) == (10, b"head 0, use 0")

    simulate(script)


def test_endless_conflicts_do_not_fail_the_request():
    async def script():
        assert await encrypt(conflicts=MAX_WRITE_ATTEMPTS) == (MAX_WRITE_ATTEMPTS, b"tagged 0")

    simulate(script)


def test_the_use_of_one_key_version_does_not_stand_for_another():
    async def script():
        front_end = fakes.FrontEnd()
        await front_end.store_key()
        record = await front_end.repository.get_record(fakes.KEY)
        cache = RecordsCache(front_end.repository, front_end.clock, CacheVersionTable(fakes.CountingRandomness()), None)
        writer = LastUseWriter(front_end.repository, cache, lambda _: None, UnstoredUses())
        change = KeyTransaction((fakes.make_key_update(record, b"used"),))
        items = [WorkItem(b"", b"", (replace(record, tokens={version: b""}),)) for version in (3, 3, 1)]
        assert [await writer.apply(change, item) for item in items] == [True, True, False]

    simulate(script)


@pytest.mark.parametrize(
    ("error", "is_forwarded", "reason"),
    [
        (RepositoryUnavailable, False, "locked"),
        (ConflictError, False, "changing"),
        (RepositoryUnavailable, True, "coordinator"),
    ],
)
def test_a_use_that_is_not_stored_is_logged_and_counted_once(error, is_forwarded, reason):
    async def refuse():
        raise error("locked")

    def use(item):
        return fakes.make_success(item, b"{}", KeyTransaction((fakes.make_key_update(item.keys[0], b"used"),)))

    async def script():
        front_end = fakes.FrontEnd()
        await front_end.store_key()
        logged = []
        front_end.unstored_uses.log = logged.append
        front_end.repository.before_write = refuse
        front_end.modules.answer = use
        if is_forwarded:
            front_end.executor.watch_forwarded_uses()
        assert (await front_end.call("Encrypt", BODY)).status == 200
        await asyncio.sleep(20)  # virtual time
        assert front_end.unstored_uses.collect_sample(fakes.REGION).value == 1
        assert reason in logged[0]

    simulate(script)
