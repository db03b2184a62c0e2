"""What keeps one KMIP client from exhausting the key quota, the log or the modules."""

import asyncio
from types import SimpleNamespace

import pytest

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import Operation, Tag
from keystead.errors import ServiceError
from keystead.services.kmip import refusal_log
from keystead.services.kmip.object_limit import ObjectLimit
from tests import kmip_messages as kmip
from tests.unit.services.kmip.memory_client import MemoryClient


def test_concurrent_and_failed_creations_count_exactly():
    stored = {"nas": 1, "ceph": 0}

    async def count_objects(client):
        return stored[client]

    limit = ObjectLimit(3, count_objects, SimpleNamespace(monotonic=lambda: 0))

    async def create(client, *, fails=False):
        async with limit.reserve(client, 1):
            await asyncio.sleep(0)
            if fails:
                raise ServiceError("AlreadyExistsException")
            stored[client] += 1

    async def run():
        with pytest.raises(ServiceError, match="AlreadyExists"):
            await create("nas", fails=True)
        await asyncio.gather(*map(create, ["nas"] * 5 + ["ceph"]), return_exceptions=True)
        with pytest.raises(ServiceError, match="limit of 3 objects"):
            await create("nas")

    asyncio.run(run())
    assert stored == {"nas": 3, "ceph": 1}


def test_the_log_limits_repetitions_each_source_and_all_sources():
    lines, clock = [], SimpleNamespace(monotonic=lambda: 0)
    log = refusal_log.RefusalLog(lambda **fields: lines.append(fields), clock)
    for number in range(100):
        log.report("192.0.2.1", "nas", f"reason {number // 2}")
    assert len(lines) == refusal_log.MAX_LINES_PER_SOURCE_PER_MINUTE
    log.report("192.0.2.1", "ceph", "reason")
    assert lines[-1] == {"address": "192.0.2.1", "client": "ceph", "reason": "reason", "left_out": 61}
    for number in range(1_000):
        log.report(f"2001:db8::{number}", "", "reason")
    assert len(lines) == refusal_log.MAX_LINES_PER_MINUTE
    clock.monotonic = lambda: 60
    log.report("192.0.2.1", "nas", "later")
    assert lines[-1]["reason"] == "later"


def test_unsupported_and_malformed_requests_are_logged_with_their_client():
    client = MemoryClient()
    client.send(kmip.make_batch_item(4))
    client.exchange(bytes.fromhex("42007801 00000000"))
    assert [(line["address"], line["client"]) for line in client.service.refusals] == [("127.0.0.1", "nas")] * 2
    assert "operation 4 is not supported" in client.service.refusals[0]["reason"]


def locate_page(client, offset, *filters):
    paging = ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, 2), ttlv.build_integer_item(Tag.OFFSET_ITEMS, offset)
    return client.locate(*paging, *filters)


def test_paging_reads_each_object_once():
    client = MemoryClient()
    keys = [client.store(kmip.make_create_item()) for _ in range(9)]
    assert [key for offset in range(0, 10, 2) for key in locate_page(client, offset)] == keys
    assert client.service.store.listed == len(keys)


def test_an_offset_follows_other_filters_and_changes_between_pages():
    client = MemoryClient()
    odd = kmip.make_attribute("x-odd", "yes")
    for number in range(9):
        client.store(kmip.make_create_item(*[odd] * (number % 2)))
    assert locate_page(client, 0) == ["0", "1"]
    assert locate_page(client, 2, odd) == ["5", "7"]
    client.apply(Operation.DESTROY, "0")
    assert locate_page(client, 2) == ["3", "4"]
    assert locate_page(client, 0, odd) == ["1", "3"]
    client.apply(Operation.ADD_ATTRIBUTE, "2", odd)
    assert locate_page(client, 2, odd) == ["3", "5"]
