"""Prevents lifecycle rules from acting on tags that an object no longer has.

The object store applies the rules, and only knows the tags that a version was stored with: later tags are in a separate
record (the version's amendment). Each rule must therefore match both sets of tags or neither, and a change of tags or
rules that would break this is rejected. Both kinds of change check again after their own write, so that at least one of
two concurrent changes detects the conflict.
"""

from base64 import b64encode
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import suppress
from hashlib import md5
from http import HTTPStatus
from typing import Final

from keystead.core.objects.amendments import build_amendment_prefix
from keystead.core.objects.data_keys import parse_tagging_document
from keystead.core.objects.documents import get_local_name
from keystead.core.objects.key_encoding import decode_object_key, encode_object_key
from keystead.core.objects.lifecycle import TagFilter, find_tag_filters, group_filter_conditions
from keystead.core.objects.requests import ObjectName
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.store.object_store import ObjectStore, StoreError, require_success
from keystead.services.storage.store.stored_listings import LIST_OBJECT_VERSIONS_API, ObjectStoreListing
from keystead.services.storage.store.stored_objects import (
    ObjectReader,
    StoredObject,
    build_object_path,
    build_query_string_for_object,
)
from keystead.services.storage.store.versions import VERSION_HEADER
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_MAX_OBJECT_VERSIONS_PER_TAG_RULE: Final = 100_000


class LifecycleConflict(ServiceError):
    """A lifecycle rule would act on different tags from those that clients see."""

    def __init__(self, tag_filter: TagFilter, key: str) -> None:
        super().__init__(
            "NotImplemented",
            f"The lifecycle rule {tag_filter.rule_id!r} only sees the tags that {key!r} was stored with, and would "
            "treat it wrongly. Set its tags by copying it onto itself with the tagging directive REPLACE, and delete "
            "its earlier version if one is kept.",
        )


async def check_tag_change(store: ObjectStore, stored_object: StoredObject, tags: Mapping[str, str]) -> None:
    """Raise LifecycleConflict if these tags would make a lifecycle rule apply incorrectly to the object."""
    if tags != stored_object.state.tags:
        await _check_tag_filters_against_object(
            store, find_tag_filters(await read_lifecycle_rules(store, stored_object.name.bucket)), stored_object, tags
        )


async def put_lifecycle_rules(store: ObjectStore, amendments: AmendmentStore, bucket: str, rules: bytes) -> None:
    """Replace a bucket's lifecycle rules.

    The object store evaluates rules against the tags that an object was uploaded with. Raises LifecycleConflict if a
    new rule matches an object's original tags but not its current ones, or the reverse.
    """
    former_rules = await read_lifecycle_rules(store, bucket)
    known = {(former.prefix, former.tags) for former in find_tag_filters(former_rules)}
    filters = [new for new in find_tag_filters(rules) if (new.prefix, new.tags) not in known]
    await _check_bucket(store, amendments, bucket, filters)
    await _write_rules(store, bucket, rules)
    try:
        await _check_bucket(store, amendments, bucket, filters)
    except ServiceError:
        await _write_rules(store, bucket, former_rules)
        raise


async def _check_bucket(store: ObjectStore, amendments: AmendmentStore, bucket: str, filters: list[TagFilter]) -> None:
    if not filters:
        return
    # The name of an amendment has only a digest of the object's key, so the keys have to come from a listing of the
    # bucket.
    amended = {name[: name.rindex("-") + 1] for name in await amendments.list_paths(ObjectName(bucket, ""))}
    if not amended:
        return
    reader = ObjectReader(store, amendments)
    for prefix in sorted({tag_filter.prefix for tag_filter in filters}):
        async for name in _list_versions(store, bucket, prefix):
            if build_amendment_prefix(name) in amended:
                await _check_version_against_tag_filters(store, reader, filters, name)


async def _check_version_against_tag_filters(
    store: ObjectStore, reader: ObjectReader, filters: Collection[TagFilter], name: ObjectName
) -> None:
    try:
        stored_object = await reader.find(name, {})
    except StoreError as error:
        if error.status == HTTPStatus.NOT_FOUND:  # deleted since it was listed
            return
        raise
    stored_object.response.close()
    await _check_tag_filters_against_object(store, filters, stored_object, stored_object.state.tags)


async def _check_tag_filters_against_object(
    store: ObjectStore, filters: Collection[TagFilter], stored_object: StoredObject, tags: Mapping[str, str]
) -> None:
    filters = [
        tag_filter for tag_filter in filters if encode_object_key(stored_object.name.key).startswith(tag_filter.prefix)
    ]
    if not filters:
        return
    original_tags = await _read_original_tags(store, stored_object)
    for tag_filter in filters:
        if tag_filter.matches(tags) != tag_filter.matches(original_tags):
            raise LifecycleConflict(tag_filter, stored_object.name.key)


async def _read_original_tags(store: ObjectStore, stored_object: StoredObject) -> dict[str, str]:
    if stored_object.response.headers.get("x-amz-tagging-count", "0") == "0":
        return {}
    name = ObjectName(
        stored_object.name.bucket,
        stored_object.name.key,
        stored_object.response.headers.get(VERSION_HEADER, stored_object.name.version),
    )
    response, body = await store.read("GET", build_object_path(name), build_query_string_for_object(name, "tagging"))
    require_success(response, body)
    return parse_tagging_document(body)


async def _list_versions(store: ObjectStore, bucket: str, prefix: str) -> AsyncIterator[ObjectName]:
    listing, marker, count = ObjectStoreListing(store, bucket, LIST_OBJECT_VERSIONS_API), ("", ""), 0
    while listing.has_more:
        if count >= _MAX_OBJECT_VERSIONS_PER_TAG_RULE:
            raise ServiceError(
                "NotImplemented",
                f"A new lifecycle rule with a tag filter can cover at most {_MAX_OBJECT_VERSIONS_PER_TAG_RULE:,} "
                "object versions "
                "in this bucket, because some objects were modified after their upload and each version must be "
                "checked. Split the rule into rules with longer prefixes, so that each covers fewer versions.",
            )
        async for name, entry in listing.read_page(prefix, *marker):
            marker, count = (name, entry.findtext("{*}VersionId", "")), count + 1
            if get_local_name(entry) == "Version":
                with suppress(FormatError):  # not written by the storage service
                    yield ObjectName(bucket, decode_object_key(name), marker[1])


async def read_lifecycle_rules(store: ObjectStore, bucket: str) -> bytes:
    """Return a bucket's lifecycle configuration as the object store has it; empty if there is none."""
    response, body = await store.read("GET", bucket, "lifecycle")
    if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED):
        return b""
    require_success(response, body)
    return correct_reported_rules(store, body)


def correct_reported_rules(store: ObjectStore, rules: bytes) -> bytes:
    """Move a prefix back into the ``And`` of its tags. Ceph reports it outside, although it applies all conditions."""
    if rules and store.product is ObjectStoreSoftware.CEPH:
        return group_filter_conditions(rules)
    return rules


async def _write_rules(store: ObjectStore, bucket: str, rules: bytes) -> None:
    headers = {"content-md5": b64encode(md5(rules, usedforsecurity=False).digest()).decode()}
    require_success(*await store.read("PUT" if rules else "DELETE", bucket, "lifecycle", headers, rules))
