"""Which retry may take the result of an earlier completion. The acceptance tests cover SeaweedFS's own states."""

import asyncio
from random import Random  # noqa: TID251 - the seed is the same in each run

from keystead.core.objects.data_keys import ENVELOPE_HEADER
from keystead.core.objects.requests import ObjectName
from keystead.primitives.digest import sha256
from keystead.services.storage.records.upload_records import build_upload_record_path
from keystead.services.storage.workarounds.completions import CompletionGuard
from tests.simulators.object_store import SimObjectStore


def test_only_a_retry_with_the_same_parts_gets_the_completed_object():
    async def scenario():
        store, target = SimObjectStore(Random(1)), ObjectName("bucket", "key")
        await store.read("PUT", "bucket/key", "", {ENVELOPE_HEADER: "envelope"}, b"content")
        await store.put(f"{build_upload_record_path(target, 'upload')}-attempt", sha256(b"parts"))
        guard = CompletionGuard(store, target, "upload", "envelope")
        assert not await guard.recover(b"other parts")
        assert await guard.recover(b"parts")

    asyncio.run(scenario())
