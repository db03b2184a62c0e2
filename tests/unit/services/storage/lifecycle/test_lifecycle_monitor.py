"""Stored lifecycle rules that would be rejected are reported until they are replaced. Time is virtual."""

import asyncio
from random import Random  # noqa: TID251 - the seed is the same in each run

import pytest

from keystead.core.objects.documents import encode_document
from keystead.services.storage.lifecycle.lifecycle_monitor import LifecycleRuleMonitor
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware
from tests.simulators.loop import simulate
from tests.simulators.object_store import Entry, SimObjectStore, StoreResponse

VALID_RULE = {"Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 1}}


class LifecycleStore(SimObjectStore):
    """Responds to each request for lifecycle rules with ``status`` and ``rule``."""

    product = ObjectStoreSoftware.SEAWEEDFS
    status = 503
    rule = VALID_RULE

    async def _send(self, pool, method, name, query, headers, body):
        if query == "lifecycle":
            return StoreResponse(self.status, content=encode_document("LifecycleConfiguration", {"Rule": self.rule}))
        return await super()._send(pool, method, name, query, headers, body)


@pytest.mark.parametrize(
    "fault",
    [
        {"Filter": {"Prefix": "logs/", "Tag": {"Key": "a", "Value": "b"}}},
        {"Filter": {"prefix": "logs/"}},
        {"Expiration": {"Days": 200_000}},
    ],
)
def test_a_bucket_is_reported_while_it_has_invalid_rules(fault):
    async def main():
        store = LifecycleStore(Random(1))
        store.entries["keystead-system/buckets/bucket"] = Entry(b"record", {}, {})
        buckets = []
        failures = []
        monitor = LifecycleRuleMonitor(store, buckets.append, failures.append)
        task = asyncio.create_task(monitor.run())
        for status, rule, seconds, expected in (
            (503, VALID_RULE, 5, 0),
            (200, VALID_RULE | fault, 15, 1),
            (200, VALID_RULE, 15, 0),
            (200, VALID_RULE | fault, 3_600, 1),
            (404, VALID_RULE | fault, 15, 0),
        ):
            store.status = status
            store.rule = rule
            await asyncio.sleep(seconds)
            assert monitor.collect_sample().value == expected
        assert buckets == ["bucket", "bucket"]
        assert failures == ["ServiceUnavailable"]
        task.cancel()

    simulate(main, horizon=4_000)


def test_a_filter_that_ceph_reports_without_its_and_is_valid():
    async def main():
        store = LifecycleStore(Random(1))
        store.product = ObjectStoreSoftware.CEPH
        store.status = 200
        store.rule = VALID_RULE | {"Filter": {"Prefix": "logs/", "Tag": {"Key": "a", "Value": "b"}}}
        store.entries["keystead-system/buckets/bucket"] = Entry(b"record", {}, {})
        reports = []
        task = asyncio.create_task(LifecycleRuleMonitor(store, reports.append, reports.append).run())
        await asyncio.sleep(5)
        assert reports == []
        assert task.cancel()

    simulate(main)
