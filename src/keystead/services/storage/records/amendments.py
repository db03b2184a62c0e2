"""Reads and writes metadata update records (amendments): an object's data key, tags and metadata after a change.

Every write is conditional on the record being unchanged since it was read. A writer without the object's lock therefore
undoes no other change, and a killed process leaves no partial update.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from keystead.core.objects.amendments import (
    Amendment,
    build_amendment_path,
    build_amendment_prefix,
    build_path_of_bucket_marker,
    decode_amendment,
    encode_amendment,
)
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.core.tokens.ciphertext_blob import decode_any_blob
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.records.ttl_cache import CACHE_TTL_SECONDS, TtlCache
from keystead.services.storage.store.object_store import ObjectStore, quote_name
from keystead.services.storage.store.stored_listings import iter_object_listing_pages

_MAX_ATTEMPTS_TO_WRITE_METADATA: Final = 3
_UPDATES_ANNOUNCED_MARKER: Final = b"soon"
"""Content of the marker object that says a bucket has amendments, while a service may have cached its absence."""
_UPDATES_ENABLED_MARKER: Final = b"now"
"""Content of that marker object once every storage service looks for amendments in the bucket."""


class DamagedAmendment(ServiceError):
    """The record of an object's later changes is corrupt. The damage is permanent, so clients must not retry."""

    def __init__(self) -> None:
        super().__init__(
            "InvalidObjectState",
            "The record of this object's current key, tags and metadata is damaged in the object store. "
            f"Restore the bucket {SYSTEM_BUCKET} there from a backup, or store the object again.",
        )


class AmendmentStore:
    """Stores the records of later changes to objects' metadata, for all buckets. Owned by one event loop."""

    def __init__(self, store: ObjectStore, cache: TtlCache) -> None:
        self._store = store
        self._cache = cache

    async def read(self, name: ObjectName, envelope: str) -> tuple[Amendment | None, str]:
        """Return the record of later changes to an object's metadata and its ETag, or ``(None, "")`` if none exists.

        ``envelope`` is the object's encryption header. The header is unique to each upload, so it tells apart objects
        that had the same name. Raises DamagedAmendment if the record is corrupt.
        """
        if not await self.bucket_may_have_updates(name.bucket):
            return None, ""
        content, etag = await self._store.get(build_amendment_path(name, envelope))
        if not content and not etag:
            return None, ""
        try:
            amendment = decode_amendment(content)
            for data_key in amendment.data_keys:
                decode_any_blob(data_key.encrypted)
        except FormatError:
            raise DamagedAmendment from None
        return amendment, etag

    async def bucket_may_have_updates(self, bucket: str, /) -> bool:
        """Whether any object in the bucket may have had its metadata updated after its upload.

        This becomes true shortly before the first such update is written.
        """
        # Also look for the amendments themselves. If only the bucket's marker object were checked and it got lost, all
        # objects would fall back to their original keys and tags.
        return bool(
            await self._cache.read(build_path_of_bucket_marker(bucket))
        ) or await self._cache.prefix_has_objects(build_amendment_prefix(ObjectName(bucket, "")))

    async def enable_for_bucket(self, bucket: str) -> bool:
        """Make every storage service check for metadata update records in a bucket, before the first is written.

        Services skip that check in buckets without such records, because it costs one more object store request per
        client request. Returns whether this call had to wait for the other services.
        """
        marker = build_path_of_bucket_marker(bucket)
        content, _ = await self._store.get(marker)
        if content == _UPDATES_ENABLED_MARKER:
            return False
        await self._store.put(marker, _UPDATES_ANNOUNCED_MARKER)
        await asyncio.sleep(2 * CACHE_TTL_SECONDS)  # twice, because the clocks of hosts can run at different rates
        await self._store.put(marker, _UPDATES_ENABLED_MARKER)
        self._cache.invalidate(marker)
        return True

    async def write(self, name: ObjectName, envelope: str, amendment: Amendment, expected_etag: str) -> bool:
        """Store a metadata update record if the current one has ``expected_etag``; return False on a conflict.

        An empty ``expected_etag`` means that the object must not have such a record yet.
        """
        condition = {"if-match": expected_etag} if expected_etag else {"if-none-match": "*"}
        path, content = build_amendment_path(name, envelope), encode_amendment(amendment)
        for _ in range(_MAX_ATTEMPTS_TO_WRITE_METADATA - 1):
            try:
                return await self._store.put(path, content, condition)
            except ServiceError as error:
                if error.code != "ServiceUnavailable":
                    raise
            # Ceph can give the loser of a race a server error instead of PreconditionFailed. If the winner wrote the
            # same content again, the ETag is unchanged and the write can be repeated.
            current, etag = await self._store.get(path)
            if etag != expected_etag:
                return current == content
        return await self._store.put(path, content, condition)

    async def list_paths(self, name: ObjectName) -> tuple[str, ...]:
        """Return the paths of the records that hold an object's metadata changes since its upload.

        If ``name.key`` is empty, the records of all objects in the bucket are listed.
        """
        if not await self.bucket_may_have_updates(name.bucket):
            return ()
        prefix = quote_name(build_amendment_prefix(name).partition("/")[2])
        return tuple(
            [
                f"{SYSTEM_BUCKET}/{entry.text}"
                async for page in iter_object_listing_pages(self._store, SYSTEM_BUCKET, f"list-type=2&prefix={prefix}")
                for entry in page.iterfind("{*}Contents/{*}Key")
            ]
        )

    async def delete(self, paths: Iterable[str]) -> None:
        """Delete the metadata update records at these paths. Their objects must already have been deleted."""
        for path in paths:
            await self._store.read("DELETE", path)
