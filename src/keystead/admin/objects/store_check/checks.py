"""The behaviors of an object store that the storage service depends on, each as a short experiment.

A check raises CheckFailed if the store acknowledges a request and does the wrong thing, and ServiceError if the store
rejects the request. ``CHECKS`` at the end lists them all.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime, timedelta
from enum import Enum
from http import HTTPStatus
from typing import Final

import msgspec

from keystead.admin.objects.store_check.scratch_bucket import ScratchBucket, StoreResponse, fail_check_unless
from keystead.core.objects.data_keys import ENVELOPE_HEADER, parse_tagging_document
from keystead.core.objects.key_encoding import MAX_STORED_NAME_BYTES, encode_object_key
from keystead.core.objects.layout import MIN_PART_BYTES
from keystead.core.objects.locks import is_locked
from keystead.errors import ServiceError
from keystead.host.system import HostClock
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_CONCURRENT_WRITER_COUNT: Final = 8
_CONCURRENT_WRITE_ROUND_COUNT: Final = 4
_RETENTION_PERIOD: Final = timedelta(minutes=5)
"""Short, and only in governance mode, so that an interrupted run leaves nothing that cannot be deleted."""
_MISMATCHED_ETAG: Final = '"00000000000000000000000000000000"'
_CONDITION_FAILED_STATUSES: Final = (HTTPStatus.PRECONDITION_FAILED,)
_DENIED_STATUSES: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN)
_FAILING_PRECONDITION_HEADERS: Final = ({"if-none-match": "*"}, {"if-match": _MISMATCHED_ETAG})
_SAMPLE_HEADERS: Final = {
    "content-type": "text/x-check; charset=utf-8",
    "content-disposition": 'attachment; filename="a b.txt"',
    "content-language": "de",
    "content-encoding": "identity-check",
    "x-amz-meta-long": "v" * 1_500,
    ENVELOPE_HEADER: "A+/=" * 100,
}


class S3Feature(Enum):
    """An S3 feature that clients can use if all its checks pass. Each feature is checked in its own bucket."""

    OBJECTS = "objects"
    """The storage service cannot work without this one."""
    CONDITIONS = "conditional requests"
    UPLOAD_TAGS = "tags of multipart uploads"
    UNDERSCORES = "underscores in metadata"
    VERSIONING = "versioning"
    SUSPENSION = "suspended versioning"
    LOCKS = "Object Lock"


class StoreCheck(msgspec.Struct, frozen=True):
    """One behavior, and the function that tests it."""

    feature: S3Feature
    behaviour: str
    run: Callable[[ScratchBucket], Awaitable[None]]
    handled_for: ObjectStoreSoftware | None = None
    """A store product known to fail this check. The storage service works around its fault or rejects the request."""


def _expect_headers(response: StoreResponse, expected: Mapping[str, str]) -> None:
    changed = [name for name, value in expected.items() if response.headers.get(name) != value]
    fail_check_unless(not changed, f"these headers were lost or changed: {', '.join(changed)}")
    described = {name.lower() for name in response.headers if name.lower().startswith("x-amz-meta-")}
    fail_check_unless(
        described <= expected.keys(), f"metadata was added: {', '.join(sorted(described - expected.keys()))}"
    )


async def _expect_tags(bucket: ScratchBucket, key: str, tags: Mapping[str, str]) -> None:
    fail_check_unless(
        parse_tagging_document(await bucket.read(key, "tagging") or b"<None/>") == tags, "the object has other tags"
    )
    for method in ("HEAD", "GET"):
        count = (await bucket.request(method, key)).headers.get("x-amz-tagging-count")
        fail_check_unless(count == str(len(tags)), f"the response to {method} does not count the tags")


async def _check_consistency(bucket: ScratchBucket) -> None:
    for content in (b"first", b"second"):
        await bucket.put("fresh", content)
        fail_check_unless(await bucket.read("fresh") == content, "a read did not return what had just been written")
        fail_check_unless(
            await bucket.list_keys("fresh") == ["fresh"], "a listing lacked an object that had just been written"
        )
    await bucket.request("DELETE", "fresh")
    fail_check_unless(
        await bucket.read("fresh") is None and not await bucket.list_keys("fresh"), "a deleted object was there"
    )


async def _check_unusual_object_names(bucket: ScratchBucket) -> None:
    names = sorted(
        [
            *(encode_object_key(f"n{key}") for key in ("/a", "//a", "/../a", " +%&?#", "\u00e4")),
            "n" * MAX_STORED_NAME_BYTES,
        ]
    )
    for name in names:
        await bucket.put(name, name.encode())
    fail_check_unless(
        [await bucket.read(name) for name in names] == [name.encode() for name in names], "names were confused"
    )
    fail_check_unless(await bucket.list_keys("n") == names, "a listing had other names, or another order")


async def _check_headers_preserved(bucket: ScratchBucket) -> None:
    await bucket.put("described", b"content", _SAMPLE_HEADERS)
    for method in ("HEAD", "GET"):
        _expect_headers(await bucket.request(method, "described"), _SAMPLE_HEADERS)


async def _check_tags(bucket: ScratchBucket) -> None:
    await bucket.put("tagged", b"content", {"x-amz-tagging": "a=1%202&b="})
    await _expect_tags(bucket, "tagged", {"a": "1 2", "b": ""})


async def _check_ranges(bucket: ScratchBucket) -> None:
    headers = {"range": "bytes=2-4", "if-match": (await bucket.put("range", b"0123456789")).etag}
    response = await bucket.request("GET", "range", "", headers)
    fail_check_unless(
        (response.status, response.body) == (HTTPStatus.PARTIAL_CONTENT, b"234"), "the range was not returned"
    )
    await bucket.put("range", b"replacement")
    response = await bucket.request("GET", "range", "", headers, tolerated=_CONDITION_FAILED_STATUSES)
    fail_check_unless(response.status in _CONDITION_FAILED_STATUSES, "If-Match was ignored")


async def _check_conditional_put(bucket: ScratchBucket) -> None:
    first = await bucket.put("conditional", b"first", {"if-none-match": "*"})
    for condition in _FAILING_PRECONDITION_HEADERS:
        await bucket.request("PUT", "conditional", "", condition, b"wrong", _CONDITION_FAILED_STATUSES)
        fail_check_unless(await bucket.read("conditional") == b"first", f"{next(iter(condition))} was ignored")
    await bucket.put("conditional", b"second", {"if-match": first.etag})


async def _check_concurrent_conditional_puts(bucket: ScratchBucket) -> None:
    successes = 0
    for number in range(_CONCURRENT_WRITE_ROUND_COUNT):
        path, etag = f"{bucket.name}/race-{number}", ""
        for step in range(2):
            condition = {"if-match": etag} if etag else {"if-none-match": "*"}
            contents = [f"{step}-{writer}".encode() for writer in range(_CONCURRENT_WRITER_COUNT)]
            results = await asyncio.gather(*[_try_put(bucket, path, content, condition) for content in contents])
            winners = [content for content, has_won in zip(contents, results, strict=True) if has_won]
            stored, etag = await bucket.store.get(path)
            fail_check_unless(len(winners) <= 1, f"{len(winners)} concurrent writes with one condition succeeded")
            fail_check_unless(winners in ([], [stored]), "a write that failed replaced the one that succeeded")
            successes += len(winners)
    fail_check_unless(successes, "all concurrent writes failed")


async def _try_put(bucket: ScratchBucket, path: str, content: bytes, condition: Mapping[str, str]) -> bool:
    """Return whether a write was acknowledged.

    A server error counts as an unacknowledged write, not as a failed check. Ceph fails some concurrent writes in this
    way, which is safe.
    """
    try:
        return await bucket.store.put(path, content, condition)
    except ServiceError:
        return False


async def _check_multipart(bucket: ScratchBucket) -> None:
    first, upload = b"p" * MIN_PART_BYTES, await bucket.begin_upload("parts", _SAMPLE_HEADERS)
    await bucket.request("PUT", "parts", f"partNumber=2&{upload}", body=b"to be replaced")
    completion = await bucket.upload_parts("parts", upload, first, b"last")
    fail_check_unless(("parts", upload) in await bucket.list_uploads(), "an unfinished upload was not listed")
    fail_check_unless(
        f">{MIN_PART_BYTES}<".encode() in (await bucket.read("parts", upload) or b""), "a part was not listed"
    )
    await bucket.request("POST", "parts", upload, body=completion)
    response = await bucket.request("GET", "parts")
    fail_check_unless(response.body == first + b"last", "the object does not consist of its parts")
    _expect_headers(response, _SAMPLE_HEADERS)
    await bucket.request("DELETE", "aborted", await bucket.begin_upload("aborted"))
    fail_check_unless(not await bucket.list_uploads(), "a completed or aborted upload was still listed")


async def _check_lifecycle(bucket: ScratchBucket) -> None:
    rule = {"ID": "check", "Status": "Enabled", "Filter": {"Prefix": "expiring/"}, "Expiration": {"Days": 1}}
    await bucket.put_subresource("", "lifecycle", "LifecycleConfiguration", {"Rule": rule})
    fail_check_unless(b"expiring/" in (await bucket.read("", "lifecycle") or b""), "the rule was not kept")


async def _check_conditional_multipart_completion(bucket: ScratchBucket) -> None:
    await bucket.put("completed", b"first")
    for condition in _FAILING_PRECONDITION_HEADERS:
        upload = await bucket.begin_upload("completed")
        completion = await bucket.upload_parts("completed", upload, b"wrong")
        await bucket.request("POST", "completed", upload, condition, completion, _CONDITION_FAILED_STATUSES)
        fail_check_unless(await bucket.read("completed") == b"first", f"{next(iter(condition))} was ignored")


async def _check_conditional_delete(bucket: ScratchBucket) -> None:
    await bucket.put("deleted", b"first")
    await bucket.request("DELETE", "deleted", "", {"if-match": _MISMATCHED_ETAG}, tolerated=_CONDITION_FAILED_STATUSES)
    fail_check_unless(await bucket.read("deleted") == b"first", "if-match was ignored")


async def _check_upload_tags(bucket: ScratchBucket) -> None:
    upload = await bucket.begin_upload("parts", {"x-amz-tagging": "a=1"})
    await bucket.request("POST", "parts", upload, body=await bucket.upload_parts("parts", upload, b"content"))
    await _expect_tags(bucket, "parts", {"a": "1"})


async def _check_underscores_in_metadata_names(bucket: ScratchBucket) -> None:
    await bucket.put("described", b"content", {"x-amz-meta-a_b": "1"})
    _expect_headers(await bucket.request("HEAD", "described"), {"x-amz-meta-a_b": "1"})


async def _check_versions(bucket: ScratchBucket) -> None:
    await bucket.put("key", b"null")
    await bucket.set_versioning("Enabled")
    first, second = await bucket.put("key", b"first"), await bucket.put("key", b"second")
    marker = await bucket.request("DELETE", "key")
    fail_check_unless(await bucket.read("key") is None, "a delete marker did not hide the object")
    queries = [
        marker.version_id_query_string,
        second.version_id_query_string,
        first.version_id_query_string,
        "versionId=null",
    ]
    fail_check_unless(
        {query for _, query in await bucket.list_versions()} == set(queries), "the listing has other versions"
    )
    for query, uncovered in zip(queries, (b"second", b"first", b"null", None), strict=True):
        await bucket.request("DELETE", "key", query)
        fail_check_unless(
            await bucket.read("key") == uncovered, "deleting the newest version did not restore the one before"
        )


async def _check_conditional_put_with_versioning(bucket: ScratchBucket) -> None:
    await bucket.set_versioning("Enabled")
    await _check_conditional_put(bucket)


async def _check_null_delete_marker(bucket: ScratchBucket) -> None:
    await bucket.set_versioning("Enabled")
    await bucket.put("marked", b"first")
    await bucket.set_versioning("Suspended")
    await bucket.request("DELETE", "marked")
    await bucket.set_versioning("Enabled")
    second = await bucket.put("marked", b"second")
    fail_check_unless(
        await bucket.read("marked") == b"second", "the delete marker hides an object that was written after it"
    )
    for query in (second.version_id_query_string, "versionId=null"):
        await bucket.request("DELETE", "marked", query)
    fail_check_unless(await bucket.read("marked") == b"first", "the delete marker cannot be deleted")


async def _check_null_version(bucket: ScratchBucket) -> None:
    for status, content in (("Enabled", b"first"), ("Suspended", b"null")):
        await bucket.set_versioning(status)
        await bucket.put("ordered", content)
        fail_check_unless(await bucket.read("ordered") == content, "the newest version is not the current one")
    await bucket.set_versioning("Enabled")
    await bucket.request("DELETE", "ordered", (await bucket.put("ordered", b"third")).version_id_query_string)
    fail_check_unless(
        await bucket.read("ordered") == b"null", "an older version became current instead of the version null"
    )


async def _expect_locked(bucket: ScratchBucket, key: str, version_query: str) -> None:
    response = await bucket.request("HEAD", key, version_query)
    fail_check_unless(is_locked(response.headers, HostClock().now()), "HeadObject does not show the lock")
    await bucket.request("DELETE", key, version_query, tolerated=_DENIED_STATUSES)
    fail_check_unless(await bucket.read(key, version_query) is not None, "a locked version was deleted")


async def _check_legal_hold(bucket: ScratchBucket) -> None:
    version_query = (await bucket.put("held", b"content")).version_id_query_string
    await bucket.set_legal_hold("held", version_query, "ON")
    await _expect_locked(bucket, "held", version_query)


async def _check_retention(bucket: ScratchBucket) -> None:
    until = (datetime.fromtimestamp(HostClock().now() // 1000, UTC) + _RETENTION_PERIOD).strftime("%Y-%m-%dT%H:%M:%SZ")
    version_query = (await bucket.put("retained", b"content")).version_id_query_string
    retention = {"Mode": "GOVERNANCE", "RetainUntilDate": until}
    await bucket.put_subresource("retained", f"retention&{version_query}", "Retention", retention)
    await _expect_locked(bucket, "retained", version_query)


async def _check_legal_hold_preserves_headers(bucket: ScratchBucket) -> None:
    version_query = (await bucket.put("described", b"content", _SAMPLE_HEADERS)).version_id_query_string
    await bucket.set_legal_hold("described", version_query, "ON")
    _expect_headers(await bucket.request("HEAD", "described"), _SAMPLE_HEADERS)


_CEPH, _SEAWEEDFS = ObjectStoreSoftware.CEPH, ObjectStoreSoftware.SEAWEEDFS
CHECKS: Final = (
    StoreCheck(S3Feature.OBJECTS, "reads and listings show a write at once", _check_consistency),
    StoreCheck(S3Feature.OBJECTS, "names keep their characters, length and order", _check_unusual_object_names),
    StoreCheck(S3Feature.OBJECTS, "content headers and 2 KB of metadata stay unchanged", _check_headers_preserved),
    StoreCheck(S3Feature.OBJECTS, "tags are stored with an object", _check_tags),
    StoreCheck(S3Feature.OBJECTS, "ranges are read under If-Match", _check_ranges),
    StoreCheck(S3Feature.OBJECTS, "PutObject honours If-Match and If-None-Match", _check_conditional_put),
    StoreCheck(
        S3Feature.OBJECTS, "only one of concurrent conditional writes succeeds", _check_concurrent_conditional_puts
    ),
    StoreCheck(S3Feature.OBJECTS, "multipart uploads are listed, completed and aborted", _check_multipart),
    StoreCheck(S3Feature.OBJECTS, "a lifecycle rule is accepted", _check_lifecycle),
    StoreCheck(
        S3Feature.CONDITIONS,
        "CompleteMultipartUpload honours conditions",
        _check_conditional_multipart_completion,
        _CEPH,
    ),
    StoreCheck(S3Feature.CONDITIONS, "DeleteObject honours If-Match", _check_conditional_delete, _CEPH),
    StoreCheck(S3Feature.UPLOAD_TAGS, "the completed object has the upload's tags", _check_upload_tags, _CEPH),
    StoreCheck(
        S3Feature.UNDERSCORES, "names of metadata keep their underscores", _check_underscores_in_metadata_names, _CEPH
    ),
    StoreCheck(S3Feature.VERSIONING, "versions and delete markers are kept in order", _check_versions),
    StoreCheck(
        S3Feature.VERSIONING,
        "PutObject honours conditions with versions",
        _check_conditional_put_with_versioning,
        _CEPH,
    ),
    StoreCheck(S3Feature.SUSPENSION, "the version null keeps its place", _check_null_version, _SEAWEEDFS),
    StoreCheck(
        S3Feature.SUSPENSION, "the delete marker null hides only older versions", _check_null_delete_marker, _SEAWEEDFS
    ),
    StoreCheck(S3Feature.LOCKS, "a legal hold prevents deletion", _check_legal_hold),
    StoreCheck(S3Feature.LOCKS, "a retention period prevents deletion", _check_retention),
    StoreCheck(
        S3Feature.LOCKS, "locking keeps content headers and metadata", _check_legal_hold_preserves_headers, _SEAWEEDFS
    ),
)
