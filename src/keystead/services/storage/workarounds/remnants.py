"""Handles the empty object, without an ETag, that Ceph can leave in place of a deleted version ``null``.

Such a remnant is visible for a moment during the deletion. It stays if the deletion overlapped a write, or if it
removed the key's last version after a noncurrent delete marker was deleted. In the second case Ceph performs the
deletion again after the next write of a version ``null``, and so loses that write although it acknowledges it.
"""

from http import HTTPStatus

from aiohttp import ClientResponse

from keystead.errors import ServiceError
from keystead.services.storage.store.object_store import ObjectStore, quote_name, require_success
from keystead.services.storage.store.versions import DELETE_MARKER_HEADER, NULL_VERSION, VERSION_HEADER
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware


def is_empty_object_left_by_ceph(store: ObjectStore, response: ClientResponse) -> bool:
    """Whether a HeadObject or GetObject response describes the empty object that Ceph leaves after a deletion."""
    return (
        store.product is ObjectStoreSoftware.CEPH
        and response.status == HTTPStatus.OK
        and "ETag" not in response.headers
    )


async def remove_empty_object_left_by_ceph(store: ObjectStore, path: str) -> None:
    """Remove the empty object that Ceph can leave after deleting the version with the ID ``null``.

    Adding a delete marker and deleting it again makes Ceph finish the deletion.
    """
    if await _has_empty_object_left_by_ceph(store, path):
        response, body = await store.read("DELETE", path)
        require_success(response, body)
        if DELETE_MARKER_HEADER in response.headers:
            marker = response.headers.get(VERSION_HEADER) or NULL_VERSION
            require_success(*await store.read("DELETE", path, f"versionId={quote_name(marker)}"))


async def raise_if_ceph_lost_upload(store: ObjectStore, path: str, version_id: str) -> None:
    """Raise ServiceError ServiceUnavailable if Ceph has deleted the content of a version that was just written."""
    if version_id in ("", NULL_VERSION) and await _has_empty_object_left_by_ceph(store, path):
        raise ServiceError(
            "ServiceUnavailable",
            "The object store (Ceph) lost this upload because of an earlier delete request. Upload the object again.",
        )


async def _has_empty_object_left_by_ceph(store: ObjectStore, path: str) -> bool:
    if store.product is not ObjectStoreSoftware.CEPH:
        return False
    response, body = await store.read("HEAD", path)
    if response.status != HTTPStatus.NOT_FOUND:
        require_success(response, body)
    return is_empty_object_left_by_ceph(store, response)
