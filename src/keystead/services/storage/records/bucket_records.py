"""Stores each bucket's record (owner, policy and settings) in a reserved *system bucket* of the object store.

The authentication service encrypts the records; this service cannot read them.
"""

from base64 import b64encode
from collections.abc import AsyncIterator
from hashlib import md5
from typing import Final

from keystead.core.objects.documents import encode_document
from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.errors import KeysteadError, ServiceError
from keystead.services.storage.records.ttl_cache import TtlCache
from keystead.services.storage.store.object_store import ObjectStore, quote_name, require_success
from keystead.services.storage.store.stored_listings import iter_object_listing_pages

BUCKET_RECORDS_PREFIX: Final = "buckets/"
COMPLETED_UPLOADS_PREFIX: Final = "completed/"
"""The object store deletes the records under this prefix after a day."""


class SystemBucketTaken(KeysteadError):
    """Another user of the object store owns the system bucket, and could read and replace its contents."""

    def __init__(self) -> None:
        super().__init__(f"the bucket {SYSTEM_BUCKET} belongs to another user of the object store")


class BucketRecordStore:
    """Reads and writes the encrypted records of buckets' owners, policies and settings. Owned by one event loop."""

    def __init__(self, store: ObjectStore, cache: TtlCache) -> None:
        self._store = store
        self._cache = cache
        self._is_prepared = False

    async def ensure_system_bucket(self) -> None:
        """Create the system bucket unless it exists; raises ServiceError."""
        if self._is_prepared:
            return
        try:
            await self._store.make_bucket(SYSTEM_BUCKET)
        except ServiceError as error:
            if error.code == "BucketAlreadyExists":
                raise SystemBucketTaken from None
            raise
        # Set the lifecycle rule even if the bucket exists, because the service that created it may have stopped before
        # setting the rule.
        rule = {
            "ID": "completed",
            "Status": "Enabled",
            "Filter": {"Prefix": COMPLETED_UPLOADS_PREFIX},
            "Expiration": {"Days": 1},
        }
        document = encode_document("LifecycleConfiguration", {"Rule": rule})
        headers = {"content-md5": b64encode(md5(document, usedforsecurity=False).digest()).decode()}
        require_success(*await self._store.read("PUT", SYSTEM_BUCKET, "lifecycle", headers, document))
        self._is_prepared = True

    async def read_cached(self, bucket: str) -> bytes:
        """Return a bucket's record, or empty bytes if there is none. The result may be up to half a second old."""
        return await self._cache.read(_build_record_path(bucket))

    async def read_fresh(self, bucket: str) -> tuple[bytes, str]:
        """Return a bucket record from the object store, bypassing the cache, and the ETag needed to replace it."""
        self._cache.invalidate(_build_record_path(bucket))
        return await self._store.get(_build_record_path(bucket))

    async def add(self, bucket: str, record: bytes) -> bool:
        """Store the record of a new bucket; return False if the name is taken."""
        await self.ensure_system_bucket()
        self._cache.invalidate(_build_record_path(bucket))
        return await self._store.put(_build_record_path(bucket), record, {"if-none-match": "*"})

    async def replace(self, bucket: str, record: bytes, etag: str) -> None:
        """Replace a record; raises ServiceError OperationAborted if it has changed meanwhile."""
        self._cache.invalidate(_build_record_path(bucket))
        if not await self._store.put(_build_record_path(bucket), record, {"if-match": etag}):
            raise ServiceError(
                "OperationAborted",
                "A conflicting conditional operation is currently in progress against this resource. Try again.",
            )

    async def remove(self, bucket: str) -> None:
        """Delete a record."""
        self._cache.invalidate(_build_record_path(bucket))
        require_success(*await self._store.read("DELETE", _build_record_path(bucket)))


async def iter_bucket_names(store: ObjectStore) -> AsyncIterator[str]:
    """Yield the name of each bucket that has a record; raises ServiceError."""
    query = f"list-type=2&prefix={quote_name(BUCKET_RECORDS_PREFIX)}"
    async for page in iter_object_listing_pages(store, SYSTEM_BUCKET, query):
        for entry in page.iterfind("{*}Contents"):
            yield entry.findtext("{*}Key", "").removeprefix(BUCKET_RECORDS_PREFIX)


def _build_record_path(bucket: str) -> str:
    return f"{SYSTEM_BUCKET}/{BUCKET_RECORDS_PREFIX}{bucket}"
