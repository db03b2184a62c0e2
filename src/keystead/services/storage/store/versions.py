"""Queries the object store for a bucket's versioning status and for the versions of one object."""

from collections.abc import Mapping
from datetime import datetime
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote_plus

import msgspec

from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import ObjectName
from keystead.errors import ServiceError
from keystead.services.storage.store.object_store import ObjectStore, StoreError, quote_name, require_success
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

NULL_VERSION: Final = "null"
VERSION_HEADER: Final = "x-amz-version-id"
DELETE_MARKER_HEADER: Final = "x-amz-delete-marker"
SEAWEEDFS_VERSIONS_SUFFIX: Final = ".versions"
"""SeaweedFS stores all versions of an object, except a ``null`` one with content, in a directory with this suffix."""
MAX_LISTED_VERSIONS: Final = 1_000


class StoredVersion(msgspec.Struct, frozen=True, gc=False):
    """A version or a delete marker in a listing."""

    id: str
    is_latest: bool
    is_delete_marker: bool
    modified: datetime


async def read_versioning(store: ObjectStore, bucket: str) -> str:
    """Return ``Enabled``, ``Suspended``, or the empty string if the bucket never had versions."""
    response, body = await store.read("GET", bucket, "versioning")
    require_success(response, body)
    return parse_document(body).findtext("{*}Status") or ""


async def list_versions(store: ObjectStore, name: ObjectName, limit: int = MAX_LISTED_VERSIONS) -> list[StoredVersion]:
    """Return up to ``limit`` of an object's newest versions.

    On SeaweedFS, this finds only the versions in the directory that SeaweedFS keeps for the object's versions.
    """
    key, has_versions_directory = encode_object_key(name.key), store.product is ObjectStoreSoftware.SEAWEEDFS
    prefix = key + SEAWEEDFS_VERSIONS_SUFFIX if has_versions_directory else key
    query = f"versions&encoding-type=url&max-keys={limit}&prefix={quote_name(prefix)}"
    response, body = await store.read("GET", name.bucket, query)
    require_success(response, body)
    return [
        StoredVersion(
            id=entry.findtext("{*}VersionId", ""),
            is_latest=entry.findtext("{*}IsLatest") == "true",
            is_delete_marker=get_local_name(entry) == "DeleteMarker",
            modified=datetime.fromisoformat(entry.findtext("{*}LastModified", "")),
        )
        for entry in parse_document(body)
        if get_local_name(entry) in ("Version", "DeleteMarker")
        and (has_versions_directory or unquote_plus(entry.findtext("{*}Key", "")) == key)
    ]


def build_invalid_version_error() -> ServiceError:
    """Return the error for a version ID other than ``null`` in a bucket that never had versions."""
    return ServiceError("InvalidArgument", "Invalid version id specified")


async def translate_not_found_error(store: ObjectStore, name: ObjectName, error: StoreError) -> StoreError:
    """Return Amazon S3's error for a failed read. SeaweedFS and Ceph do not report that they hit a delete marker."""
    if error.code not in ("NoSuchKey", "NoSuchVersion") or store.product is ObjectStoreSoftware.OTHER:
        return error
    for version in await list_versions(store, name, MAX_LISTED_VERSIONS if name.version else 1):
        if version.is_delete_marker and (version.id == name.version if name.version else version.is_latest):
            status = HTTPStatus.METHOD_NOT_ALLOWED if name.version else HTTPStatus.NOT_FOUND
            return StoreError(status, b"", {DELETE_MARKER_HEADER: "true", VERSION_HEADER: version.id})
    return error


def build_source_version_header(source_headers: Mapping[str, str]) -> dict[str, str]:
    """Return the response header that names the version that was copied; none if the source has no version."""
    version = source_headers.get(VERSION_HEADER)
    return {} if version is None else {"x-amz-copy-source-version-id": version}
