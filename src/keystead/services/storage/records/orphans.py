"""Finds the amendments (records of an object's changed data key, tags and metadata) whose objects are gone.

An amendment may hold the only usable data key of its object, so no single response of the object store is enough to
delete it. It is an orphan only if several complete listings agree, and every listed object with the same name has a
different encryption header than the object that was amended. After any error or doubt, the amendment is kept.

Callers list the amendments before the objects are listed. An amendment is written after its object is stored, and no
later object has the same encryption header. An object that is missing from the later listings is therefore permanently
gone.
"""

import re
from collections import defaultdict
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from http import HTTPStatus
from typing import Final

from keystead.core.objects.amendments import build_amendment_path, build_amendment_prefix
from keystead.core.objects.data_keys import ENVELOPE_HEADER
from keystead.core.objects.documents import get_local_name
from keystead.core.objects.key_encoding import decode_object_key, encode_object_key
from keystead.core.objects.requests import ObjectName
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.store.object_store import ObjectStore, StoreError
from keystead.services.storage.store.stored_listings import (
    LIST_OBJECT_VERSIONS_API,
    LIST_OBJECTS_API,
    ListingApi,
    ObjectStoreListing,
)
from keystead.services.storage.store.stored_objects import build_object_path, build_query_string_for_object

_LIST_APIS_TO_CONFIRM_DELETION: Final = (LIST_OBJECT_VERSIONS_API, LIST_OBJECTS_API, LIST_OBJECT_VERSIONS_API)
"""The listings that must all agree. Stores implement the two kinds separately, so one can expose the other's bug.

Versions are listed twice, because only that kind of listing shows noncurrent versions.
"""
_CHARACTERS_THAT_BREAK_LISTINGS: Final = re.compile("[\x00-\x1f\ufffd-\uffff]")
"""SeaweedFS cannot write these characters into a listing of versions, and may skip the entries that follow."""
_MAX_VERSIONS_PER_REQUEST: Final = 32
"""Maximum number of versions of one key to inspect while a client waits. The daily cleanup handles keys with more."""


class _Inconclusive(Exception):
    """The object store's responses do not prove anything."""


async def find_orphaned_amendments(store: ObjectStore, scope: ObjectName, amendments: Collection[str]) -> set[str]:
    """Return the metadata update records whose objects have certainly been deleted or overwritten.

    ``amendments`` contains the paths of the records to check. They must all belong to the object named by ``scope``, or
    to its bucket if ``scope.key`` is empty.
    """
    candidates = set(amendments)
    try:
        for kind in _LIST_APIS_TO_CONFIRM_DELETION:
            if candidates:
                candidates -= await _find_amendments_in_use(store, scope, kind, candidates)
    except _Inconclusive, ServiceError, FormatError:
        return set()
    return candidates


async def _find_amendments_in_use(
    store: ObjectStore, scope: ObjectName, kind: ListingApi, amendments: set[str]
) -> set[str]:
    """List the bucket once, and return the metadata update records whose objects may still exist."""
    by_key_prefix: defaultdict[str, set[str]] = defaultdict(set)
    for name in amendments:
        by_key_prefix[name[: name.rfind("-") + 1]].add(name)
    owned: set[str] = set()
    inspected = 0
    try:
        async with aclosing(_list_objects(store, scope, kind)) as objects:
            async for listed in objects:
                undecided = by_key_prefix.get(build_amendment_prefix(listed), set()) - owned
                if undecided:
                    inspected += 1
                    if scope.key and inspected > _MAX_VERSIONS_PER_REQUEST:
                        raise _Inconclusive
                    owned |= await _filter_updates_by_object(store, listed, undecided)
                if len(owned) == len(amendments):
                    break
    except StoreError as error:
        if error.status == HTTPStatus.NOT_IMPLEMENTED and kind is LIST_OBJECT_VERSIONS_API:  # a store without versions
            return await _find_amendments_in_use(store, scope, LIST_OBJECTS_API, amendments)
        raise
    return owned


async def _filter_updates_by_object(store: ObjectStore, listed: ObjectName, amendments: set[str]) -> set[str]:
    """Return the metadata update record that belongs to a listed object, from among the candidates.

    If the object's encryption header cannot be read, any of them might belong to it, so all are returned.
    """
    response = await store.send("HEAD", build_object_path(listed), build_query_string_for_object(listed))
    response.close()
    metadata = response.headers.get(ENVELOPE_HEADER)
    if response.status != HTTPStatus.OK or not metadata:
        return amendments
    return amendments & {build_amendment_path(listed, metadata)}


async def _list_objects(store: ObjectStore, scope: ObjectName, kind: ListingApi) -> AsyncGenerator[ObjectName]:
    """Yield a bucket's objects or object versions, depending on ``kind``, without delete markers.

    If ``scope`` has an object key, only the entries with that key are yielded.
    """
    listing, prefix = ObjectStoreListing(store, scope.bucket, kind), encode_object_key(scope.key)
    name = version = ""
    while listing.has_more:
        async for name, entry in listing.read_page(prefix, name, version):  # noqa: B020 - the next page follows this name
            if _CHARACTERS_THAT_BREAK_LISTINGS.search(name):
                raise _Inconclusive
            if prefix and name > prefix:
                return
            version = entry.findtext("{*}VersionId", "")
            if get_local_name(entry) != "DeleteMarker":
                yield ObjectName(scope.bucket, decode_object_key(name), version)
