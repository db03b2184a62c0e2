"""Reads and writes amendments, the records of an object's current data key, tags and metadata.

Every write is conditional on the amendment being unchanged since it was read. So processes need no shared lock, and a
killed process leaves no partial update.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeAlias

from keystead.core.objects.amendments import (
    LEVEL,
    Amendment,
    amendment_name,
    amendments_of,
    decode_amendment,
    encode_amendment,
    mark_of,
)
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.core.tokens.ciphertext_blob import decode_any
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.object_store import ObjectStore, quoted
from keystead.services.storage.recent import FRESH, RecentObjects
from keystead.services.storage.stored_listings import pages

ReadLevel: TypeAlias = Callable[[], Awaitable[int]]
"""Returns the installation's current format level."""
_ANNOUNCED: Final = b"soon"
"""Content of a bucket's amendment marker while some service may still have it cached as missing."""
_KNOWN: Final = b"now"
"""Content of the marker once every service looks for amendments in the bucket."""


class DamagedAmendment(ServiceError):
    """An amendment is corrupt. The damage is permanent, so clients must not retry."""

    def __init__(self) -> None:
        super().__init__(
            "InvalidObjectState",
            "The record of this object's current key, tags and metadata is damaged in the object store. "
            f"Restore the bucket {SYSTEM_BUCKET} there from a backup, or store the object again.",
        )


class Amendments:
    """Stores the amendments of all buckets. Owned by one event loop."""

    def __init__(self, store: ObjectStore, recent: RecentObjects, level: ReadLevel) -> None:
        self._store = store
        self._recent = recent
        self._level = level
        self._is_permitted = False

    async def are_permitted(self) -> bool:
        """Whether the format level allows amendments, so that all services read them. Once true, it stays true."""
        self._is_permitted = self._is_permitted or await self._level() >= LEVEL
        return self._is_permitted

    async def read(self, name: ObjectName, original: str) -> tuple[Amendment | None, str]:
        """Return the amendment and its ETag for the object with this envelope metadata, or ``(None, "")``.

        Raises DamagedAmendment if the amendment is corrupt.
        """
        if not await self.may_exist(name.bucket):
            return None, ""
        content, etag = await self._store.get(amendment_name(name, original))
        if not content and not etag:
            return None, ""
        try:
            amendment = decode_amendment(content)
            for data_key in amendment.data_keys:
                decode_any(data_key.encrypted)
        except FormatError:
            raise DamagedAmendment from None
        return amendment, etag

    async def may_exist(self, bucket: str, /) -> bool:
        """Whether a bucket has amendments, or is about to get its first one."""
        # The marker alone is not enough: if it were lost, all objects would fall back to their original keys and tags.
        return bool(await self._recent.read(mark_of(bucket))) or await self._recent.has_objects(
            amendments_of(ObjectName(bucket, ""))
        )

    async def announce(self, bucket: str) -> None:
        """Make every storage service look for amendments in a bucket, before the first one is written.

        Services skip the lookup in other buckets, because it costs one more object store request per client request.
        """
        mark = mark_of(bucket)
        content, _ = await self._store.get(mark)
        if content == _KNOWN:
            return
        await self._store.put(mark, _ANNOUNCED)
        await asyncio.sleep(2 * FRESH)  # twice, because the clocks of hosts can run at different rates
        await self._store.put(mark, _KNOWN)
        self._recent.forget(mark)

    async def write(self, name: ObjectName, original: str, amendment: Amendment, replaced: str) -> bool:
        """Replace the amendment that has the expected ETag, or create it if that is empty; False on a conflict."""
        condition = {"if-match": replaced} if replaced else {"if-none-match": "*"}
        path, content = amendment_name(name, original), encode_amendment(amendment)
        try:
            return await self._store.put(path, content, condition)
        except ServiceError as error:
            if error.code != "ServiceUnavailable":
                raise
            # Ceph can give the loser of a race a server error instead of PreconditionFailed.
            current, etag = await self._store.get(path)
            if etag == replaced:
                raise
            return current == content

    async def list(self, name: ObjectName) -> tuple[str, ...]:
        """Return the paths of all amendments for an object key, or for the whole bucket if the key is empty."""
        if not await self.may_exist(name.bucket):
            return ()
        prefix = quoted(amendments_of(name).partition("/")[2])
        return tuple(
            [
                f"{SYSTEM_BUCKET}/{entry.text}"
                async for page in pages(self._store, SYSTEM_BUCKET, f"list-type=2&prefix={prefix}")
                for entry in page.iterfind("{*}Contents/{*}Key")
            ]
        )

    async def delete(self, places: Iterable[str]) -> None:
        """Delete the amendments at these paths. Their objects must already be gone."""
        for place in places:
            await self._store.read("DELETE", place)
