"""Has the authentication service re-encrypt all bucket records after it has rotated the key that encrypts them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.core.protocols.authentication import MAX_BUCKETS_PER_REENCRYPTION, ResealBucketRecordsResponse
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.records.bucket_records import BUCKET_RECORDS_PREFIX, BucketRecordStore
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_listings import iter_object_listing_pages

KEY_ROTATION_POLL_SECONDS: Final = 60.0
"""How often to check for a new sealing key."""
RenewRecords: TypeAlias = Callable[[int, Sequence[tuple[str, bytes]]], Awaitable[ResealBucketRecordsResponse]]
"""Calls the authentication service to reseal records; raises PeerUnavailable."""


class BucketRecordReencryptor:
    """Has the records of buckets' owners and policies re-encrypted under the newest key. Owned by one event loop."""

    def __init__(self, store: ObjectStore, records: BucketRecordStore, renew: RenewRecords) -> None:
        self._store = store
        self._records = records
        self._renew = renew
        self._generation = 0
        """All records are sealed under a key of this generation or a later one."""

    async def run(self, report: Callable[[str], object]) -> None:
        """Poll for a rotation of the key that encrypts bucket records, until canceled."""
        while True:
            try:
                await self.poll()
            except PeerUnavailable:
                pass  # the next poll tries again
            except ServiceError as error:
                report(str(error))
            await asyncio.sleep(KEY_ROTATION_POLL_SECONDS)

    async def poll(self) -> None:
        """Re-encrypt all bucket records if their key has been rotated; raises PeerUnavailable, ServiceError.

        When a call finds that all records already use the newest key, it tells the authentication service that the
        rotation is complete.
        """
        newest = (await self._renew(self._generation, ())).generation
        if newest > self._generation and (newest == 1 or await self._reencrypt_all()):
            self._generation = newest
            await self._renew(newest, ())

    async def _reencrypt_all(self) -> bool:
        """Re-encrypt all bucket records under the newest key; return True if none of them needed it.

        Only such a pass without changes shows that no record was concurrently stored under an older key.
        """
        await self._records.ensure_system_bucket()
        are_renewed = True
        async for page in iter_object_listing_pages(
            self._store, SYSTEM_BUCKET, f"list-type=2&prefix={BUCKET_RECORDS_PREFIX}"
        ):
            names = [
                entry.findtext("{*}Key", "").removeprefix(BUCKET_RECORDS_PREFIX)
                for entry in page.iterfind("{*}Contents")
            ]
            for start in range(0, len(names), MAX_BUCKETS_PER_REENCRYPTION):
                are_renewed &= await self._reencrypt_batch(names[start : start + MAX_BUCKETS_PER_REENCRYPTION])
        return are_renewed

    async def _reencrypt_batch(self, names: Sequence[str]) -> bool:
        current_records = {name: await self._records.read_fresh(name) for name in names}
        response = await self._renew(
            self._generation, [(name, sealed) for name, (sealed, _) in current_records.items()]
        )
        renewed = [(name, record) for name, record in zip(current_records, response.records, strict=True) if record]
        for name, record in renewed:
            await self._records.replace(name, record, current_records[name][1])
        return not renewed
