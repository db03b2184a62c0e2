"""Caches, for half a second, the service's own small objects that nearly every request needs, like bucket records."""

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from sys import getsizeof
from typing import Final

from keystead.core.objects.documents import parse_document
from keystead.core.ports import Clock
from keystead.primitives.cache import Cache
from keystead.services.storage.store.object_store import ObjectStore, quote_name, require_success

CACHE_TTL_SECONDS: Final = 0.5
"""Short enough that a change takes effect everywhere within a second."""


class TtlCache:
    """Caches the content of objects, and the absence of missing ones. Owned by one event loop."""

    def __init__(self, store: ObjectStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._cached: Cache[str, tuple[float, bytes]] = Cache("bucket_records")

    async def read(self, name: str) -> bytes:
        """Return an object's content, or empty bytes if the object does not exist. Cached for half a second."""
        return await self._fetch_cached(name, self._get_content)

    async def prefix_has_objects(self, path_prefix: str) -> bool:
        """Whether the object store has any object under ``BUCKET/PREFIX/``. The answer is cached for half a second."""
        return bool(await self._fetch_cached(path_prefix, self._get_first_key))

    async def _fetch_cached(self, name: str, fetch: Callable[[str], Awaitable[bytes]]) -> bytes:
        entry = self._cached.get(name)
        if entry is not None and self._clock.monotonic() - entry[0] < CACHE_TTL_SECONDS:
            return entry[1]
        requested_at = self._clock.monotonic()
        content = await fetch(name)
        self._cached.put(name, (requested_at, content), 150 + getsizeof(name) + len(content))
        return content

    async def _get_content(self, name: str) -> bytes:
        content, _ = await self._store.get(name)
        return content

    async def _get_first_key(self, path_prefix: str) -> bytes:
        bucket, _, prefix = path_prefix.partition("/")
        response, body = await self._store.read("GET", bucket, f"list-type=2&max-keys=1&prefix={quote_name(prefix)}")
        if response.status == HTTPStatus.NOT_FOUND:
            return b""
        require_success(response, body)
        return parse_document(body).findtext("{*}Contents/{*}Key", "").encode()

    def invalidate(self, name: str) -> None:
        """Drop an object from the cache."""
        self._cached.discard(name)
