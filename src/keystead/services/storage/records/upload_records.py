"""Names and deletes the service's records of a multipart upload: its data key, undersized parts and checksums."""

from functools import partial
from typing import Final

from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.primitives.digest import sha256
from keystead.services.storage.records.part_records import gather_in_batches
from keystead.services.storage.store.object_store import ObjectStore, build_store_unavailable_error, quote_name
from keystead.services.storage.store.stored_listings import (
    LIST_MULTIPART_UPLOADS_API,
    ObjectStoreListing,
    iter_object_listing_pages,
)
from keystead.services.storage.store.stored_objects import build_object_path

UPLOADS_PREFIX: Final = "uploads/"
"""The prefix of upload records in the service's own bucket.

It is followed by the upload's digest and, for records of parts, a hyphen and a suffix.
"""


def hash_upload_path_and_id(stored_path: str, upload_id: str) -> str:
    """Return a hash of a multipart upload's path and ID, which the service uses to name its records of that upload.

    ``stored_path`` is ``BUCKET/STORED_NAME``. It is included so that someone who knows only the upload ID cannot reach
    the upload through another bucket.
    """
    return sha256(f"{stored_path}?{upload_id}".encode()).hex()


def build_upload_record_path(target: ObjectName, upload: str) -> str:
    """Return the path of the record that holds an upload's encrypted data key. Its other records add a suffix."""
    return f"{SYSTEM_BUCKET}/{UPLOADS_PREFIX}{hash_upload_path_and_id(build_object_path(target), upload)}"


async def list_hashed_upload_ids(store: ObjectStore, bucket: str) -> set[str]:
    """Return one hash for each unfinished multipart upload in a bucket; raises ServiceError.

    Each hash covers the object's path and the upload ID.
    """
    listing = ObjectStoreListing(store, bucket, LIST_MULTIPART_UPLOADS_API)
    digests = {
        hash_upload_path_and_id(f"{bucket}/{name}", entry.findtext("{*}UploadId", ""))
        async for name, entry in listing.list_uploads("")
    }
    if listing.name_resolver.is_near_request_limit:  # some names with control characters may not have been resolved
        raise build_store_unavailable_error()
    return digests


async def delete_upload_records(store: ObjectStore, digest: str) -> None:
    """Delete all records of one upload; raises ServiceError."""
    deletions = [
        partial(store.read, "DELETE", f"{SYSTEM_BUCKET}/{entry.text}")
        async for page in iter_object_listing_pages(
            store, SYSTEM_BUCKET, f"list-type=2&prefix={quote_name(UPLOADS_PREFIX + digest)}"
        )
        for entry in page.iterfind("{*}Contents/{*}Key")
    ]
    await gather_in_batches(deletions)
