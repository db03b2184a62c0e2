"""Concurrent requests share their reads, and their writes of last-use times."""

import asyncio
import json

from keystead.core.keys.record import AliasChange, KeyTransaction
from keystead.core.protocols.module_session.work import UNCONFIRMED_MATERIAL_ERROR_CODE
from keystead.key_requests.batching import MAX_ITEMS_PER_BATCH, Batcher
from tests.simulators.loop import simulate
from tests.unit.services.frontend import fakes
from tests.unit.services.frontend.fakes import ACCOUNT, DOMAIN_KEY, REGION, FrontEnd, WatchedRepository

KEY_IDS = [f"{number:08}-1111-4111-8111-111111111111" for number in range(20)]


class CountingRepository(WatchedRepository):
    def __init__(self):
        super().__init__()
        self.calls = []

    async def find_records(self, queries, *, durable=False):
        self.calls.append(("durable read" if durable else "read", len(queries)))
        return await super().find_records(queries, durable=durable)

    async def record_uses(self, uses):
        self.calls.append(("write", len(uses)))
        return await super().record_uses(uses)


async def make_front_end():
    front_end = FrontEnd(repository=CountingRepository())
    await front_end.repository.allow_writes(DOMAIN_KEY, 1)
    alias = AliasChange(ACCOUNT, REGION, "alias/first", KEY_IDS[0], None)
    await front_end.repository.apply(KeyTransaction(tuple(map(fakes.make_new_key, KEY_IDS)), (alias,)))
    return front_end


async def encrypt_with_each(front_end, keys):
    bodies = [json.dumps({"KeyId": key, "Plaintext": "eA=="}).encode() for key in keys]
    return [response.status for response in await asyncio.gather(*[front_end.call("Encrypt", body) for body in bodies])]


def test_concurrent_requests_share_one_read_and_fail_separately():
    async def script():
        front_end = await make_front_end()
        statuses = await encrypt_with_each(front_end, ["alias/first", "alias/missing", *KEY_IDS])
        assert statuses == [200, 400] + [200] * len(KEY_IDS)
        assert front_end.repository.calls == [("read", len(statuses))]

    simulate(script)


def test_concurrent_requests_share_one_durable_read():
    async def script():
        front_end = await make_front_end()
        modules = front_end.modules
        modules.answer = lambda item: (
            fakes.make_success(item, b"{}")
            if modules.shown
            else fakes.make_failure(item, UNCONFIRMED_MATERIAL_ERROR_CODE)
        )
        assert set(await encrypt_with_each(front_end, KEY_IDS)) == {200}
        assert front_end.repository.calls == [("read", len(KEY_IDS)), ("durable read", len(KEY_IDS))]

    simulate(script)


def test_last_uses_share_one_write_before_any_response():
    async def script():
        front_end = await make_front_end()
        front_end.modules.answer = lambda item: fakes.make_success(
            item, b"{}", KeyTransaction((fakes.make_key_update(item.keys[0], b"used", json.loads(item.body)["KeyId"]),))
        )
        commits = asyncio.Event()
        front_end.repository.before_write = commits.wait
        requests = [asyncio.create_task(encrypt_with_each(front_end, [key])) for key in KEY_IDS]
        assert not (await asyncio.wait(requests, timeout=0.5))[0]
        commits.set()
        assert await asyncio.gather(*requests) == [[200]] * len(KEY_IDS)
        assert front_end.repository.calls == [("read", len(KEY_IDS)), ("write", len(KEY_IDS))]
        assert front_end.modules.shown == [b"used"] * len(KEY_IDS)

    simulate(script)


def test_batches_are_limited_and_an_item_never_joins_a_running_one():
    async def script():
        batches = []
        released = asyncio.Event()

        async def double(items):
            batches.append(len(items))
            await released.wait()
            return [2 * item for item in items]

        batcher = Batcher(double, max_running_batches=1)
        replies = [batcher.submit(0)]
        await asyncio.sleep(0)
        replies += [batcher.submit(item) for item in range(1, MAX_ITEMS_PER_BATCH + 3)]
        batcher.withdraw(replies.pop())
        await asyncio.sleep(0.1)
        assert batches == [1]
        released.set()
        assert [await reply for reply in replies] == [2 * item for item in range(len(replies))]
        assert batches == [1, MAX_ITEMS_PER_BATCH, 1]

    simulate(script)
