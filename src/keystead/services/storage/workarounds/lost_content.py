"""Tells lost content from an outage of SeaweedFS, which responds to both with the same internal error."""

from collections.abc import Mapping
from http import HTTPStatus

from aiohttp import ClientResponse

from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.errors import ServiceError
from keystead.services.storage.records.bucket_records import BUCKET_RECORDS_PREFIX
from keystead.services.storage.store.object_store import ObjectStore, read_body, require_success
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware


class LostContent(ServiceError):
    """The object store lists an object, but does not have its content. Clients do not retry this error."""

    def __init__(self) -> None:
        super().__init__(
            "InvalidObjectState",
            "The content of this object is lost: the object store lists it and serves other objects, but cannot read "
            "this one. Unless a volume of the store is offline, restore the object from another version or a backup.",
        )


async def send_read(
    store: ObjectStore, method: str, path: str, query: str, headers: Mapping[str, str]
) -> ClientResponse:
    """Send a GET or HEAD request for an object, like ``ObjectStore.send``; also raises LostContent."""
    response = await store.send(method, path, query, headers)
    if (
        method != "GET"
        or response.status != HTTPStatus.INTERNAL_SERVER_ERROR
        or store.product is not ObjectStoreSoftware.SEAWEEDFS
    ):
        return response
    response.close()
    # A store that is starting or stopping also fails, so it must be seen working before and after a second failure.
    await _require_working_store(store, path, query)
    response = await store.send(method, path, query, headers)
    if response.status != HTTPStatus.INTERNAL_SERVER_ERROR:
        return response
    response.close()
    await _require_working_store(store, path, query)
    raise LostContent


async def require_readable_content(store: ObjectStore, path: str, query: str) -> None:
    """Read the first byte of a stored object; raises LostContent or another ServiceError."""
    async with await send_read(store, "GET", path, query, {"range": "bytes=0-0"}) as response:
        require_success(response, await read_body(response))


async def _require_working_store(store: ObjectStore, path: str, query: str) -> None:
    """Raise ServiceError unless the store serves the object's metadata, and the content of its bucket's record."""
    require_success(*await store.read("HEAD", path, query))
    await store.get(f"{SYSTEM_BUCKET}/{BUCKET_RECORDS_PREFIX}{path.partition('/')[0]}")
