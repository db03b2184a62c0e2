"""Prevents lifecycle rules from acting on tags that an object no longer has.

The object store applies the rules, and only knows the tags that a version was stored with: later tags are in its
amendment. So each rule must match both sets of tags or neither, and a change of tags or rules that would break this is
rejected. Both kinds of change check again after their own write, so that at least one of two concurrent changes detects
the conflict.
"""

from base64 import b64encode
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import suppress
from hashlib import md5
from http import HTTPStatus
from typing import Final

from keystead.core.objects.amendments import amendments_of
from keystead.core.objects.data_keys import read_tagging
from keystead.core.objects.documents import name_of
from keystead.core.objects.lifecycle import TagFilter, find_tag_filters
from keystead.core.objects.names import key_of, stored_name
from keystead.core.objects.requests import ObjectName
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.amendments import Amendments
from keystead.services.storage.object_store import ObjectStore, StoreError, require_success
from keystead.services.storage.stored_listings import VERSIONS, StoredListing
from keystead.services.storage.stored_objects import Found, ObjectReader, place, version_query
from keystead.services.storage.versions import VERSION_HEADER

_MAX_CHECKED_VERSIONS: Final = 100_000


class LifecycleConflict(ServiceError):
    """A lifecycle rule would act on different tags from those that clients see."""

    def __init__(self, tag_filter: TagFilter, key: str) -> None:
        super().__init__(
            "NotImplemented",
            f"The lifecycle rule {tag_filter.rule_id!r} only sees the tags that {key!r} was stored with, and would "
            "treat it wrongly. Set its tags by copying it onto itself with the tagging directive REPLACE, and delete "
            "its earlier version if one is kept.",
        )


async def check_tag_change(store: ObjectStore, found: Found, tags: Mapping[str, str]) -> None:
    """Raise LifecycleConflict if a rule of the bucket would treat the object wrongly with these tags."""
    if tags != found.state.tags:
        await _check_version(store, find_tag_filters(await _read_rules(store, found.name.bucket)), found, tags)


async def put_rules(store: ObjectStore, amendments: Amendments, bucket: str, rules: bytes) -> None:
    """Replace the rules of a bucket; raises LifecycleConflict if a new one would treat an object wrongly."""
    former_rules = await _read_rules(store, bucket)
    known = {(former.prefix, former.tags) for former in find_tag_filters(former_rules)}
    filters = [new for new in find_tag_filters(rules) if (new.prefix, new.tags) not in known]
    await _check_bucket(store, amendments, bucket, filters)
    await _write_rules(store, bucket, rules)
    try:
        await _check_bucket(store, amendments, bucket, filters)
    except ServiceError:
        await _write_rules(store, bucket, former_rules)
        raise


async def _check_bucket(store: ObjectStore, amendments: Amendments, bucket: str, filters: list[TagFilter]) -> None:
    if not filters:
        return
    # The name of an amendment has only a digest of the key, so the keys have to come from a listing.
    amended = {name[: name.rindex("-") + 1] for name in await amendments.list(ObjectName(bucket, ""))}
    if not amended:
        return
    reader = ObjectReader(store, amendments)
    for prefix in sorted({tag_filter.prefix for tag_filter in filters}):
        async for name in _list_versions(store, bucket, prefix):
            if amendments_of(name) in amended:
                await _check_listed_version(store, reader, filters, name)


async def _check_listed_version(
    store: ObjectStore, reader: ObjectReader, filters: Collection[TagFilter], name: ObjectName
) -> None:
    try:
        found = await reader.find(name, {})
    except StoreError as error:
        if error.status == HTTPStatus.NOT_FOUND:  # deleted since it was listed
            return
        raise
    found.response.close()
    await _check_version(store, filters, found, found.state.tags)


async def _check_version(
    store: ObjectStore, filters: Collection[TagFilter], found: Found, tags: Mapping[str, str]
) -> None:
    filters = [tag_filter for tag_filter in filters if stored_name(found.name.key).startswith(tag_filter.prefix)]
    if not filters:
        return
    first_tags = await _read_first_tags(store, found)
    for tag_filter in filters:
        if tag_filter.matches(tags) != tag_filter.matches(first_tags):
            raise LifecycleConflict(tag_filter, found.name.key)


async def _read_first_tags(store: ObjectStore, found: Found) -> dict[str, str]:
    if found.response.headers.get("x-amz-tagging-count", "0") == "0":
        return {}
    name = ObjectName(found.name.bucket, found.name.key, found.response.headers.get(VERSION_HEADER, found.name.version))
    response, body = await store.read("GET", place(name), version_query(name, "tagging"))
    require_success(response, body)
    return read_tagging(body)


async def _list_versions(store: ObjectStore, bucket: str, prefix: str) -> AsyncIterator[ObjectName]:
    listing, marker, count = StoredListing(store, bucket, VERSIONS), ("", ""), 0
    while listing.has_more:
        if count >= _MAX_CHECKED_VERSIONS:
            raise ServiceError(
                "NotImplemented",
                f"A new lifecycle rule with tags can cover at most {_MAX_CHECKED_VERSIONS:,} versions, because objects "
                "of this bucket were changed after they were stored. Add rules with longer prefixes.",
            )
        async for name, entry in listing.page(prefix, *marker):
            marker, count = (name, entry.findtext("{*}VersionId", "")), count + 1
            if name_of(entry) == "Version":
                with suppress(FormatError):  # not written by the storage service
                    yield ObjectName(bucket, key_of(name), marker[1])


async def _read_rules(store: ObjectStore, bucket: str) -> bytes:
    response, body = await store.read("GET", bucket, "lifecycle")
    if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED):
        return b""
    require_success(response, body)
    return body


async def _write_rules(store: ObjectStore, bucket: str, rules: bytes) -> None:
    headers = {"content-md5": b64encode(md5(rules, usedforsecurity=False).digest()).decode()}
    require_success(*await store.read("PUT" if rules else "DELETE", bucket, "lifecycle", headers, rules))
