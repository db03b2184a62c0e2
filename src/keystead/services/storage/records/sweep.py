"""Deletes, once a day, the service's own records about objects and multipart uploads that no longer exist.

Requests clean up after their own deletions. The sweep handles the rest: records of overwritten objects, of objects and
uploads that a lifecycle rule removed, and records left by a killed process. Any number of services may sweep at once.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from datetime import datetime
from http import HTTPStatus
from typing import Final

from keystead.core.failing_work import FAILING_WORK
from keystead.core.objects.amendments import METADATA_UPDATES_PREFIX
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.core.ports import Clock
from keystead.errors import ServiceError
from keystead.services.storage.records.bucket_records import BUCKET_RECORDS_PREFIX, iter_bucket_names
from keystead.services.storage.records.orphans import find_orphaned_amendments
from keystead.services.storage.records.upload_records import UPLOADS_PREFIX, list_hashed_upload_ids
from keystead.services.storage.store.object_store import ObjectStore, StoreError, quote_name
from keystead.services.storage.store.stored_listings import iter_object_listing_pages

FIRST_SWEEP_DELAY_SECONDS: Final = 3_600
SWEEP_INTERVAL_SECONDS: Final = 86_400
MIN_ORPHAN_AGE_MS: Final = 86_400_000
"""Younger records are kept: their request may still be running, or an operator may be restoring their objects."""
MAX_RECORDS_PER_SWEEP: Final = 100_000
"""Applies to each kind of record, and bounds memory and load. The next sweep continues where this one stopped."""


class LeftoverMetadataCleaner:
    """Deletes orphaned records from the bucket in which the service keeps its own data. Owned by one event loop."""

    def __init__(self, store: ObjectStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._start_after: dict[str, str] = {}
        """By prefix, the key at which the last sweep reached its limit."""

    async def run(self, report: Callable[[str], object]) -> None:
        """Once a day, delete the leftover metadata of objects and uploads that no longer exist, until cancelled."""
        await asyncio.sleep(FIRST_SWEEP_DELAY_SECONDS)
        while True:
            for sweep in (self.delete_orphaned_amendments, self.sweep_uploads):
                try:
                    await sweep()
                except ServiceError as error:
                    if error.code != "NoSuchBucket":  # nobody has used the service yet
                        report(str(error))
            FAILING_WORK.end_sweep()
            await asyncio.sleep(SWEEP_INTERVAL_SECONDS)

    async def delete_orphaned_amendments(self) -> None:
        """Delete the metadata update records whose objects certainly no longer exist; raises ServiceError."""
        by_bucket: defaultdict[str, list[str]] = defaultdict(list)
        for key in await self._list_old_records(METADATA_UPDATES_PREFIX):
            by_bucket[key.split("/")[1]].append(f"{SYSTEM_BUCKET}/{key}")
        failure = None
        for bucket, amendments in by_bucket.items():
            orphans = amendments
            if not await self._is_bucket_gone(bucket):
                orphans = list(await find_orphaned_amendments(self._store, ObjectName(bucket, ""), amendments))
            failure = await self._delete_all(orphans) or failure
        if failure:
            raise failure

    async def sweep_uploads(self) -> None:
        """Delete the service's records of multipart uploads that no longer exist; raises ServiceError.

        To guard against a faulty listing, the uploads of all buckets are listed twice, and an upload must be missing
        both times.
        """
        keys = await self._list_old_records(UPLOADS_PREFIX)
        for _ in range(2):
            if keys:
                unfinished = await self._list_unfinished_uploads()
                keys = [key for key in keys if key.removeprefix(UPLOADS_PREFIX).partition("-")[0] not in unfinished]
        if failure := await self._delete_all([f"{SYSTEM_BUCKET}/{key}" for key in keys]):
            raise failure

    async def _delete_all(self, names: list[str]) -> ServiceError | None:
        """Return the last error, because a record that the store refuses to delete must not keep the others."""
        failure = None
        for name in names:
            try:
                await self._store.delete(name)
            except ServiceError as error:
                failure = error
        return failure

    async def _is_bucket_gone(self, bucket: str) -> bool:
        """Whether a bucket was deleted: its record is missing, and the object store reports no such bucket."""
        for method, name in (
            ("HEAD", bucket),
            ("HEAD", f"{SYSTEM_BUCKET}/{BUCKET_RECORDS_PREFIX}{bucket}"),
            ("GET", bucket),
        ):
            response, _ = await self._store.read(method, name)
            if response.status != HTTPStatus.NOT_FOUND:
                return False
        return True

    async def _list_unfinished_uploads(self) -> set[str]:
        digests: set[str] = set()
        async for bucket in iter_bucket_names(self._store):
            try:
                digests |= await list_hashed_upload_ids(self._store, bucket)
            except StoreError as error:
                if error.status != HTTPStatus.NOT_FOUND:  # a bucket that is being created or deleted
                    raise
        return digests

    async def _list_old_records(self, prefix: str) -> list[str]:
        """List the system bucket under ``prefix``, and return the keys of the objects that are over a day old.

        Listing stops at about MAX_RECORDS_PER_SWEEP keys, and the next call continues from there.
        """
        start_after, newest = self._start_after.pop(prefix, ""), self._clock.now() - MIN_ORPHAN_AGE_MS
        query = f"list-type=2&prefix={quote_name(prefix)}" + (
            f"&start-after={quote_name(start_after)}" if start_after else ""
        )
        keys: list[str] = []
        async for page in iter_object_listing_pages(self._store, SYSTEM_BUCKET, query):
            keys += [
                entry.findtext("{*}Key", "")
                for entry in page.iterfind("{*}Contents")
                if _is_timestamp_before(entry.findtext("{*}LastModified", ""), newest)
            ]
            if len(keys) >= MAX_RECORDS_PER_SWEEP:
                self._start_after[prefix] = keys[-1]
                break
        return keys


def _is_timestamp_before(timestamp: str, limit_ms: int) -> bool:
    try:
        return datetime.fromisoformat(timestamp).timestamp() * 1000 < limit_ms
    except ValueError:
        return False
