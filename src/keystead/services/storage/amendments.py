"""Reads and writes amendments, which say what has changed of an object since it was stored.

Each is written under the condition that nobody else wrote it meanwhile. So no process has to hold a lock that another
one could not see, and one that is killed leaves nothing half done.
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
"""Returns the format level in force."""
_ANNOUNCED: Final = b"soon"
_KNOWN: Final = b"now"
"""What the mark of a bucket has while some service may still take it for missing, and afterwards."""


class DamagedAmendment(ServiceError):
    """An amendment is not what a storage service wrote. That is permanent, so clients must not retry."""

    def __init__(self) -> None:
        super().__init__(
            "InvalidObjectState",
            "The record of this object's current key, tags and metadata is damaged in the object store. "
            f"Restore the bucket {SYSTEM_BUCKET} there from a backup, or store the object again.",
        )


class Amendments:
    """The amendments of all buckets. Owned by one event loop."""

    def __init__(self, store: ObjectStore, recent: RecentObjects, level: ReadLevel) -> None:
        self._store = store
        self._recent = recent
        self._level = level
        self._is_permitted = False

    async def are_permitted(self) -> bool:
        """Whether all services of the installation read amendments; once they do, they always will."""
        self._is_permitted = self._is_permitted or await self._level() >= LEVEL
        return self._is_permitted

    async def read(self, name: ObjectName, original: str) -> tuple[Amendment | None, str]:
        """Return the amendment of the stored object with this metadata, and its ETag; None and empty without one.

        Raises DamagedAmendment for one that no storage service wrote.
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
        # The mark alone is not enough: if it were lost, all objects would fall back to their original keys and tags.
        return bool(await self._recent.read(mark_of(bucket))) or await self._recent.has_objects(
            amendments_of(ObjectName(bucket, ""))
        )

    async def announce(self, bucket: str) -> None:
        """Have every storage service look for amendments in a bucket, before the first one is written.

        They do so for no other bucket, because it costs a request to the object store for each that they serve.
        """
        mark = mark_of(bucket)
        content, _ = await self._store.get(mark)
        if content == _KNOWN:
            return
        await self._store.put(mark, _ANNOUNCED)
        await asyncio.sleep(2 * FRESH)  # clocks of hosts need not run at the very same speed
        await self._store.put(mark, _KNOWN)
        self._recent.forget(mark)

    async def write(self, name: ObjectName, original: str, amendment: Amendment, replaced: str) -> bool:
        """Store an amendment in place of the one with this ETag, if any; return False if another one is there."""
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
        """Return where the amendments under an object's name are; without a key, all of its bucket."""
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
        """Delete amendments of objects that are gone, which nobody reads any more."""
        for place in places:
            await self._store.read("DELETE", place)
