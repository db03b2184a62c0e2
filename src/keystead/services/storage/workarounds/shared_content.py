"""Finds the versions of an object that share their content in SeaweedFS, and rejects deleting only some of them.

SeaweedFS completes an upload by pointing a new version at the content of the parts, and counts no references. If an
upload is completed twice, deleting either version destroys the other. Such versions have the same encryption header.
"""

from collections import defaultdict
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from http import HTTPStatus

import msgspec

from keystead.core.objects.data_keys import ENVELOPE_HEADER
from keystead.core.objects.documents import get_local_name
from keystead.core.objects.key_encoding import decode_object_key, encode_object_key
from keystead.core.objects.locks import is_locked
from keystead.core.objects.requests import ObjectName
from keystead.errors import ServiceError
from keystead.services.storage.records.part_records import gather_in_batches
from keystead.services.storage.store.object_store import ObjectStore, require_success
from keystead.services.storage.store.stored_listings import LIST_OBJECT_VERSIONS_API, ObjectStoreListing
from keystead.services.storage.store.stored_objects import build_object_path, build_query_string_for_object
from keystead.services.storage.store.versions import NULL_VERSION


class MultipartVersion(msgspec.Struct, frozen=True, gc=False):
    """A version that a multipart upload has created, with the headers that the store returns for it."""

    name: ObjectName
    headers: Mapping[str, str]

    @property
    def envelope(self) -> str:
        """The encryption header, which identifies the upload."""
        return self.headers[ENVELOPE_HEADER]


async def read_headers(store: ObjectStore, name: ObjectName) -> Mapping[str, str]:
    """Return the headers of an object, or none if it is missing or a delete marker; raises ServiceError."""
    response, body = await store.read("HEAD", build_object_path(name), build_query_string_for_object(name))
    if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
        return {}
    require_success(response, body)
    return response.headers


async def iter_multipart_candidates(
    store: ObjectStore, scope: ObjectName, sizes: Collection[str] = ()
) -> AsyncGenerator[ObjectName]:
    """Yield the versions that may have been uploaded in parts, of one object or, without a key, of a whole bucket.

    If ``sizes`` is not empty, versions of other stored sizes are left out.
    """
    listing = ObjectStoreListing(store, scope.bucket, LIST_OBJECT_VERSIONS_API)
    prefix = encode_object_key(scope.key)
    name = version = ""
    while listing.has_more:
        async for name, entry in listing.read_page(prefix, name, version):  # noqa: B020 - the next page follows this name
            if prefix and name > prefix:
                return
            version = entry.findtext("{*}VersionId", "")
            if get_local_name(entry) != "Version" or (sizes and entry.findtext("{*}Size") not in sizes):
                continue
            # SeaweedFS lists a wrong ETag for the version null.
            if version == NULL_VERSION or "-" in entry.findtext("{*}ETag", ""):
                yield ObjectName(scope.bucket, decode_object_key(name), version)


async def read_multipart_versions(store: ObjectStore, names: Sequence[ObjectName]) -> list[MultipartVersion]:
    """Return those of these versions that exist and were uploaded in parts; raises ServiceError."""
    responses = await gather_in_batches([partial(read_headers, store, name) for name in names])
    return [
        MultipartVersion(name, headers)
        for name, headers in zip(names, responses, strict=True)
        if ENVELOPE_HEADER in headers and "-" in headers.get("ETag", "")
    ]


async def list_multipart_versions(
    store: ObjectStore, name: ObjectName, sizes: Collection[str] = ()
) -> list[MultipartVersion]:
    """Return an object's versions that were uploaded in parts; raises ServiceError."""
    async with aclosing(iter_multipart_candidates(store, name, sizes)) as candidates:
        return await read_multipart_versions(store, [candidate async for candidate in candidates])


async def find_destructive_deletions(
    store: ObjectStore, names: Sequence[ObjectName], *, is_conditional: bool
) -> dict[ObjectName, ServiceError]:
    """Return an error for each of these versions of one object whose deletion could destroy a version that stays."""
    deleted = await read_multipart_versions(store, names)
    if not deleted:
        return {}
    # A retry lists the same parts. Without this filter, each deletion would send a request for every other version.
    versions = await list_multipart_versions(store, names[0], {one.headers["Content-Length"] for one in deleted})
    named = set(names)
    staying_by_envelope: defaultdict[str, list[MultipartVersion]] = defaultdict(list)
    for version in versions:
        if version.name not in named or is_conditional or is_locked(version.headers, store.clock.now()):
            staying_by_envelope[version.envelope].append(version)
    return {
        version.name: _build_shared_content_error(other.name.version)
        for version in deleted
        for other in staying_by_envelope[version.envelope]
        if other.name != version.name
    }


def _build_shared_content_error(other_version: str) -> ServiceError:
    return ServiceError(
        "InvalidObjectState",
        f"Deleting this version would destroy the version {other_version}, because they share their content in the "
        "object store (SeaweedFS). Ask the operator of Keystead to run its command 'objects repair'.",
    )
