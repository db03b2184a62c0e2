"""Decides by reads alone whether a request for a whole bucket needs the lock that stops all writes in the bucket."""

from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final

from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.objects.lock_validation import check_lock_configuration, check_versioning_configuration
from keystead.errors import ServiceError
from keystead.services.storage.lifecycle.ceph_lifecycle import check_versioning_can_be_suspended
from keystead.services.storage.store.object_store import ObjectStore, require_success
from keystead.services.storage.store.versions import read_versioning
from keystead.services.storage.workarounds.null_versions import wait_after_suspending_versioning


async def require_empty_bucket(store: ObjectStore, bucket: str) -> None:
    """Raise ServiceError BucketNotEmpty if a bucket has objects, versions or delete markers."""
    elements: tuple[str, ...] = ("Version", "DeleteMarker")
    response, content = await store.read("GET", bucket, "versions&max-keys=1")
    if response.status == HTTPStatus.NOT_IMPLEMENTED:  # a store without versioning
        elements = ("Contents",)
        response, content = await store.read("GET", bucket, "list-type=2&max-keys=1")
    if response.status == HTTPStatus.NOT_FOUND:
        return
    require_success(response, content)
    if any(get_local_name(entry) in elements for entry in parse_document(content)):
        raise ServiceError("BucketNotEmpty", "The bucket you tried to delete is not empty")


async def _would_delete_bucket(store: ObjectStore, bucket: str, _document: bytes) -> bool:
    await require_empty_bucket(store, bucket)
    return True


async def _would_change_versioning(store: ObjectStore, bucket: str, document: bytes) -> bool:
    check_versioning_configuration(document)
    status = parse_document(document).findtext("{*}Status")
    if status == await read_versioning(store, bucket):
        if status == "Suspended":  # the request that suspended it may have been interrupted before its wait
            await wait_after_suspending_versioning(store)
        return False
    if status == "Suspended":
        await check_versioning_can_be_suspended(store, bucket)
        if "ObjectLockEnabled" in await _read_lock_settings(store, bucket):
            raise _build_bucket_state_error()
    return True


async def _would_change_object_lock(store: ObjectStore, bucket: str, document: bytes) -> bool:
    check_lock_configuration(document)
    if await read_versioning(store, bucket) != "Enabled":
        raise _build_bucket_state_error()
    return _parse_lock_settings(document) != await _read_lock_settings(store, bucket)


async def _read_lock_settings(store: ObjectStore, bucket: str) -> dict[str, str]:
    response, content = await store.read("GET", bucket, "object-lock")
    # The service's user may lack the permission for this read. The store then decides about the change itself.
    if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.FORBIDDEN):
        return {}
    require_success(response, content)
    return _parse_lock_settings(content)


def _parse_lock_settings(document: bytes) -> dict[str, str]:
    """Return the values of an Object Lock configuration by name. A period of zero counts as absent."""
    values = {get_local_name(one): (one.text or "").strip().lstrip("0") for one in parse_document(document).iter()}
    return {name: value for name, value in values.items() if value}


def _build_bucket_state_error() -> ServiceError:
    return ServiceError("InvalidBucketState", "A bucket can have Object Lock only while its versioning is enabled.")


WHOLE_BUCKET_OPERATIONS: Final[Mapping[str, Callable[[ObjectStore, str, bytes], Awaitable[bool]]]] = {
    "DeleteBucket": _would_delete_bucket,
    "PutBucketVersioning": _would_change_versioning,
    "PutObjectLockConfiguration": _would_change_object_lock,
}
"""For each operation, whether a request would change the bucket. Raises ServiceError if the request must fail."""
