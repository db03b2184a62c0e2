"""Stores the bucket records, which the authentication service seals, in the object store's system bucket."""

from base64 import b64encode
from hashlib import md5
from typing import Final

from keystead.core.objects.documents import document as write_document
from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.errors import KeysteadError, ServiceError
from keystead.services.storage.object_store import ObjectStore, require_success
from keystead.services.storage.recent import RecentObjects

RECORDS: Final = "buckets/"
COMPLETED: Final = "completed/"
"""The object store deletes the records under this prefix after a day."""


class SystemBucketTaken(KeysteadError):
    """Another user of the object store owns the system bucket, and could read and replace its contents."""

    def __init__(self) -> None:
        super().__init__(f"the bucket {SYSTEM_BUCKET} belongs to another user of the object store")


class BucketRecords:
    """Reads and writes sealed bucket records. Owned by one event loop."""

    def __init__(self, store: ObjectStore, recent: RecentObjects) -> None:
        self._store = store
        self._recent = recent
        self._is_prepared = False

    async def prepare(self) -> None:
        """Create the system bucket unless it exists; raises ServiceError."""
        if self._is_prepared:
            return
        try:
            await self._store.make_bucket(SYSTEM_BUCKET)
        except ServiceError as error:
            if error.code == "BucketAlreadyExists":
                raise SystemBucketTaken from None
            raise
        # Always, because the service that created the bucket may have stopped before it set the rule.
        rule = {"ID": "completed", "Status": "Enabled", "Filter": {"Prefix": COMPLETED}, "Expiration": {"Days": 1}}
        document = write_document("LifecycleConfiguration", {"Rule": rule})
        headers = {"content-md5": b64encode(md5(document, usedforsecurity=False).digest()).decode()}
        require_success(*await self._store.read("PUT", SYSTEM_BUCKET, "lifecycle", headers, document))
        self._is_prepared = True

    async def sealed(self, bucket: str) -> bytes:
        """Return the record of a bucket, which may be half a second old; empty if there is none."""
        return await self._recent.read(_name(bucket))

    async def current(self, bucket: str) -> tuple[bytes, str]:
        """Return a bucket record from the object store, bypassing the cache, and the ETag needed to replace it."""
        self._recent.forget(_name(bucket))
        return await self._store.get(_name(bucket))

    async def add(self, bucket: str, record: bytes) -> bool:
        """Store the record of a new bucket; return False if the name is taken."""
        await self.prepare()
        self._recent.forget(_name(bucket))
        return await self._store.put(_name(bucket), record, {"if-none-match": "*"})

    async def replace(self, bucket: str, record: bytes, etag: str) -> None:
        """Replace a record; raises ServiceError OperationAborted if it has changed meanwhile."""
        self._recent.forget(_name(bucket))
        if not await self._store.put(_name(bucket), record, {"if-match": etag}):
            raise ServiceError(
                "OperationAborted",
                "A conflicting conditional operation is currently in progress against this resource. Try again.",
            )

    async def remove(self, bucket: str) -> None:
        """Delete a record."""
        self._recent.forget(_name(bucket))
        require_success(*await self._store.read("DELETE", _name(bucket)))


def _name(bucket: str) -> str:
    return f"{SYSTEM_BUCKET}/{RECORDS}{bucket}"
