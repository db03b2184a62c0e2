"""Writes clients' objects to the object store, and rejects writes that the store would not honor."""

from collections.abc import AsyncIterable, Mapping
from http import HTTPStatus
from typing import Final

from aiohttp import ClientResponse

from keystead.core.objects.descriptions import TAGGING_HEADER
from keystead.core.objects.lock_validation import check_lock_headers
from keystead.core.objects.requests import ObjectName
from keystead.errors import ServiceError
from keystead.services.storage.store.object_store import ObjectStore, require_success
from keystead.services.storage.store.stored_objects import build_object_path
from keystead.services.storage.store.versions import VERSION_HEADER, read_versioning
from keystead.services.storage.workarounds.null_versions import is_conditional_put_reliable, require_new_version_visible
from keystead.services.storage.workarounds.remnants import raise_if_ceph_lost_upload
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

CONDITIONAL_WRITE_HEADERS: Final = ("if-match", "if-none-match")


async def write_object(
    store: ObjectStore, name: ObjectName, headers: Mapping[str, str], content: AsyncIterable[bytes]
) -> ClientResponse:
    """Store ciphertext with PutObject, and return the response; raises ServiceError."""
    _check_metadata(store, headers)
    if _has_conditional_write_header(headers) and not await supports_conditional_put(store, name):
        if store.product is ObjectStoreSoftware.CEPH:
            raise ServiceError(
                "NotImplemented",
                "The object store (Ceph) ignores conditions on writes in a versioned bucket. "
                "Use a bucket without versioning.",
            )
        raise ServiceError(
            "NotImplemented",
            f"The object store ({store.product.value}) evaluates conditions on this object incorrectly "
            "while versioning is suspended. Enable versioning.",
        )
    response, body = await store.read("PUT", build_object_path(name), "", headers, content)
    await require_successful_write(store, name, headers, response, body)
    return response


async def require_successful_write(
    store: ObjectStore, name: ObjectName, headers: Mapping[str, str], response: ClientResponse, body: bytes
) -> None:
    """Raise ServiceError unless the upload succeeded and the new object can be read.

    A success status is not enough: SeaweedFS can hide the new version behind a delete marker, and Ceph can lose it.
    """
    await store.require_upload_success(build_object_path(name), headers, response, body)
    version_id = response.headers.get(VERSION_HEADER, "")
    await require_new_version_visible(store, name, version_id)
    await raise_if_ceph_lost_upload(store, build_object_path(name), version_id)


async def supports_conditional_put(store: ObjectStore, name: ObjectName) -> bool:
    """Whether the object store evaluates a conditional PutObject of this object correctly."""
    if store.product is ObjectStoreSoftware.SEAWEEDFS:
        return await is_conditional_put_reliable(store, name)
    return store.product is not ObjectStoreSoftware.CEPH or not await read_versioning(store, name.bucket)


async def check_new_upload(store: ObjectStore, bucket: str, headers: Mapping[str, str]) -> None:
    """Raise ServiceError if the headers of a new multipart upload are invalid, or the store would ignore them."""
    _check_metadata(store, headers)
    if store.product is ObjectStoreSoftware.CEPH and any(
        name.startswith((TAGGING_HEADER, "x-amz-object-lock-")) for name in headers
    ):
        raise ServiceError(
            "NotImplemented",
            "The object store (Ceph) does not keep the tags or Object Lock settings of a multipart upload. "
            "Set them after completing the upload.",
        )
    if store.product is ObjectStoreSoftware.SEAWEEDFS and any(
        name.startswith("x-amz-object-lock-") for name in headers
    ):
        await require_object_lock_enabled(store, bucket)


async def require_object_lock_enabled(store: ObjectStore, bucket: str) -> None:
    """Raise ServiceError InvalidRequest unless the bucket has Object Lock. SeaweedFS only requires versioning."""
    response, body = await store.read("GET", bucket, "object-lock")
    if response.status == HTTPStatus.NOT_FOUND:
        raise ServiceError("InvalidRequest", "Bucket is missing Object Lock Configuration")
    require_success(response, body)


def check_upload_completion_conditions(store: ObjectStore, headers: Mapping[str, str]) -> None:
    """Raise ServiceError NotImplemented if the store would ignore a condition of CompleteMultipartUpload."""
    if store.product is ObjectStoreSoftware.CEPH and _has_conditional_write_header(headers):
        raise ServiceError(
            "NotImplemented",
            "The object store (Ceph) ignores If-Match and If-None-Match on a multipart upload. Use PutObject.",
        )


def _check_metadata(store: ObjectStore, headers: Mapping[str, str]) -> None:
    check_lock_headers(headers, store.clock.now())
    # The header names are authenticated with the object, so it would be unreadable if the store changed them.
    if store.product is ObjectStoreSoftware.CEPH and (names := [name for name in headers if "_" in name]):
        raise ServiceError(
            "NotImplemented",
            f"The object store (Ceph) changes the underscores in the header name {names[0]}. "
            "Use hyphens in metadata names.",
        )


def _has_conditional_write_header(headers: Mapping[str, str]) -> bool:
    return any(name in headers for name in CONDITIONAL_WRITE_HEADERS)
