"""Reads listings of the object store, and compensates for the ways in which SeaweedFS differs from Amazon S3."""

from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Final
from urllib.parse import unquote_plus
from xml.etree.ElementTree import Element

import msgspec

from keystead.core.objects.documents import get_child_text, get_local_name, parse_document
from keystead.services.storage.store.name_resolution import OriginalObjectNameFinder
from keystead.services.storage.store.object_store import (
    ObjectStore,
    build_store_unavailable_error,
    quote_name,
    require_success,
)
from keystead.services.storage.store.versions import read_versioning
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

MAX_PAGE_SIZE: Final = 1_000
_VERSIONS_DIRECTORY_SUFFIX: Final = ".versions"
"""SeaweedFS stores an object's versions in a directory with this suffix, which no encoded name has.

SeaweedFS selects the entries of a page by directory name, so that ``a.1txt`` comes before ``a``, and sorts them only
afterwards.
"""


async def iter_object_listing_pages(store: ObjectStore, bucket: str, query: str) -> AsyncIterator[Element]:
    """Yield all pages of a listing of objects in the object store."""
    token = ""
    while True:
        response, body = await store.read("GET", bucket, f"{query}{token}")
        require_success(response, body)
        page = parse_document(body)
        yield page
        if page.findtext("{*}IsTruncated") != "true":
            return
        token = f"&continuation-token={quote_name(page.findtext('{*}NextContinuationToken', ''))}"


class ListingApi(msgspec.Struct, frozen=True, gc=False):
    """A kind of listing, with Amazon S3's names for its parameters and XML elements."""

    root_element: str
    query: str
    """The query string that selects this listing in the object store."""
    entry_elements: tuple[str, ...]
    page_size_parameter: str
    marker_parameter: str
    """Names the key after which the page begins."""
    id_marker_parameter: str = ""
    """Names the version or upload, within that key, after which the page begins."""


_URL_ENCODING_QUERY: Final = "encoding-type=url"
"""Requests URL-encoded names, because XML cannot contain all characters.

SeaweedFS ignores it for versions. For uploads it claims to have encoded the names, but has not.
"""
LIST_OBJECTS_API: Final = ListingApi(
    "ListBucketResult", f"list-type=2&{_URL_ENCODING_QUERY}", ("Contents",), "max-keys", "start-after"
)
LIST_OBJECT_VERSIONS_API: Final = ListingApi(
    "ListVersionsResult",
    f"versions&{_URL_ENCODING_QUERY}",
    ("Version", "DeleteMarker"),
    "max-keys",
    "key-marker",
    "version-id-marker",
)
LIST_MULTIPART_UPLOADS_API: Final = ListingApi(
    "ListMultipartUploadsResult", "uploads", ("Upload",), "max-uploads", "key-marker", "upload-id-marker"
)


class ObjectStoreListing:
    """One paginated listing of a bucket in the object store. Names are in their encoded form."""

    def __init__(self, store: ObjectStore, bucket: str, kind: ListingApi) -> None:
        self._store = store
        self._bucket = bucket
        self._kind = kind
        self._may_have_version_directories = True
        self.name_resolver = OriginalObjectNameFinder()
        self.has_more = True
        """Whether entries follow the page that was read last."""

    @property
    def _lists_objects_of_seaweedfs(self) -> bool:
        return self._kind is LIST_OBJECTS_API and self._store.product is ObjectStoreSoftware.SEAWEEDFS

    async def has_unreliable_page_ends(self) -> bool:
        """Whether the store may show a version ``null`` as current near the end of a page, although it is not.

        If this shows that the bucket never had versions, the listing stops looking for them at the end of each page.
        """
        if not self._lists_objects_of_seaweedfs:
            return False
        self._may_have_version_directories = bool(await read_versioning(self._store, self._bucket))
        return self._may_have_version_directories

    async def read_page(
        self, prefix: str, name: str, identifier: str, size: int = MAX_PAGE_SIZE
    ) -> AsyncIterator[tuple[str, Element]]:
        """Yield the next page of the listing as pairs of object name and XML entry, in order.

        The page starts after the object ``name`` and its version ID ``identifier``, and has about ``size`` entries.
        Raises ServiceError if the object store fails, or if it claims to have more entries but returns no new ones.
        """
        start = name, identifier
        if identifier == "null" and self._store.product is ObjectStoreSoftware.CEPH:
            # Ceph can take this marker for the end of the key, and would skip the key's older versions.
            for entry in await self._list_versions_older_than_null_version(name) if name.startswith(prefix) else ():
                yield name, entry
            identifier = ""
        async for listed, entry in self._read_complete_page(prefix, name, identifier, size):
            if listed > name or (listed == name and identifier):  # an entry can reappear with its directory
                name, identifier = listed, get_child_text(entry, "VersionId")
                yield name, entry
        if self.has_more and (name, identifier) == start:
            if size >= MAX_PAGE_SIZE:
                raise build_store_unavailable_error()
            # Repeated entries, or delete markers that the store counts but does not list, can fill a small page.
            async for listed, entry in self.read_page(prefix, name, identifier, MAX_PAGE_SIZE):
                yield listed, entry

    async def list_uploads(self, prefix: str) -> AsyncIterator[tuple[str, Element]]:
        """Yield the object name and XML entry of every unfinished multipart upload under a prefix.

        The listing always starts at the beginning, because SeaweedFS sorts uploads by ID and accepts only pagination
        markers that it issued itself.
        """
        async for entry in self._list_upload_entries(prefix):
            has_prefix = partial(self._has_upload, entry.findtext("{*}UploadId", ""))
            yield await self.name_resolver.resolve(_get_listed_name(entry), has_prefix), entry

    async def _read_complete_page(
        self, prefix: str, name: str, identifier: str, size: int
    ) -> AsyncIterator[tuple[str, Element]]:
        """Yield the entries of a page, merged with those that SeaweedFS would wrongly defer to a later page."""
        page = await self._fetch_page(prefix, name, identifier, size)
        entries, is_encoded = self._select_entries(page), page.findtext("{*}EncodingType") == "url"
        if is_encoded:
            entries.sort(key=_decode_listed_name)  # SeaweedFS sorts buckets with versions by the encoded names
        # If it has passed over delete markers, SeaweedFS can report a full page as the last one.
        may_hide_more = self._lists_objects_of_seaweedfs and len(entries) >= min(size, MAX_PAGE_SIZE)
        self.has_more = page.findtext("{*}IsTruncated") == "true" or may_hide_more

        async def resolve_name(entry: Element) -> str:
            has_prefix = partial(self._is_entry_on_page, entry, name, identifier)
            return (
                _decode_listed_name(entry)
                if is_encoded
                else await self.name_resolver.resolve(_get_listed_name(entry), has_prefix)
            )

        may_defer_entries = self.has_more and self._may_have_version_directories
        last = await resolve_name(entries[-1]) if entries and may_defer_entries else ""
        deferred_names = [
            item for item in _find_names_listed_out_of_order(last) if item.startswith(prefix) and item >= name
        ]
        if last > name and _ends_with_lone_null_version(entries):
            deferred_names.append(last)
        fetched: set[tuple[str | None, ...]] = set()
        for entry in entries:
            listed = last if last and entry is entries[-1] else await resolve_name(entry)
            while deferred_names and listed.startswith(deferred_names[0]):
                shorter = deferred_names.pop(0)
                found = self._select_entries(await self._fetch_page(shorter + _VERSIONS_DIRECTORY_SUFFIX))
                fetched.update(map(_get_identifying_fields, found))
                for item in _select_versions_after(found, identifier) if shorter == name else found:
                    yield shorter, item
            if not fetched or _get_identifying_fields(entry) not in fetched:
                yield listed, entry

    async def _list_versions_older_than_null_version(self, name: str) -> list[Element]:
        """Return the versions of an object that are older than its ``null`` version.

        If the object no longer has a ``null`` version, all of its versions are returned.
        """
        versions: dict[str, Element] = {}
        marker = ""
        while True:
            page = await self._fetch_page(name, name if marker else "", marker)
            get_name = _decode_listed_name if page.findtext("{*}EncodingType") == "url" else _get_listed_name
            entries = self._select_entries(page)
            versions |= {entry.findtext("{*}VersionId", ""): entry for entry in entries if get_name(entry) == name}
            if page.findtext("{*}IsTruncated") != "true" or any(get_name(entry) != name for entry in entries):
                break
            next_marker = next((version for version in reversed(versions) if version != "null"), "")
            if next_marker == marker:
                raise build_store_unavailable_error()
            marker = next_marker
        start = list(versions).index("null") + 1 if "null" in versions else 0
        return list(versions.values())[start:]

    def _select_entries(self, page: Element) -> list[Element]:
        return [element for element in page if get_local_name(element) in self._kind.entry_elements]

    async def _is_entry_on_page(self, entry: Element, name: str, identifier: str, prefix: str) -> bool:
        """Fetch one page of the listing, and return whether it contains ``entry``.

        The other arguments select the page, as in ``_fetch_page``.
        """
        return _get_identifying_fields(entry) in map(
            _get_identifying_fields, await self._fetch_page(prefix, name, identifier)
        )

    async def _has_upload(self, upload: str, prefix: str) -> bool:
        return upload in [entry.findtext("{*}UploadId") async for entry in self._list_upload_entries(prefix)]

    async def _list_upload_entries(self, prefix: str) -> AsyncIterator[Element]:
        name, upload, is_truncated = "", "", True
        while is_truncated:
            listed = await self._fetch_page(prefix, name, upload)
            for entry in listed.iterfind("{*}Upload"):
                yield entry
            name, upload = (listed.findtext(f"{{*}}Next{part}", "") for part in ("KeyMarker", "UploadIdMarker"))
            is_truncated = listed.findtext("{*}IsTruncated") == "true"

    async def _fetch_page(
        self, prefix: str, name: str = "", identifier: str = "", size: int = MAX_PAGE_SIZE
    ) -> Element:
        """Fetch one page of the listing from the object store.

        ``name`` is the object key to start after, and ``identifier`` is the version ID or upload ID to start after.
        """
        kind = self._kind
        query = f"{kind.query}&{kind.page_size_parameter}={min(size, MAX_PAGE_SIZE)}&prefix={quote_name(prefix)}"
        # SeaweedFS finds no versions after a marker below the prefix.
        if kind is LIST_MULTIPART_UPLOADS_API or name >= prefix:
            query += f"&{kind.marker_parameter}={quote_name(name)}" if name else ""
            query += f"&{kind.id_marker_parameter}={quote_name(identifier)}" if identifier else ""
        response, body = await self._store.read("GET", self._bucket, query)
        require_success(response, body)
        return parse_document(body)


def _get_listed_name(entry: Element) -> str:
    return get_child_text(entry, "Key")


def _decode_listed_name(entry: Element) -> str:
    return unquote_plus(_get_listed_name(entry))


def _find_names_listed_out_of_order(name: str) -> Iterator[str]:
    """Yield the prefixes of ``name`` that sort before it but that SeaweedFS would list after it, shortest first.

    SeaweedFS paginates by directory name, which is the object name plus ``.versions``. For example, ``a`` should
    precede ``a-b``, but ``a.versions`` sorts after ``a-b.versions``.
    """
    return (name[:size] for size in range(1, len(name)) if name[size:] < _VERSIONS_DIRECTORY_SUFFIX)


def _ends_with_lone_null_version(entries: list[Element]) -> bool:
    """Whether a page ends with a version ``null``, and may lack the directory with that object's other versions."""
    names = [_get_listed_name(entry) for entry in entries]
    return entries[-1].findtext("{*}VersionId") == "null" and names.count(names[-1]) == 1


def _select_versions_after(versions: list[Element], identifier: str) -> list[Element]:
    """Return the versions of an object that are listed after the version ID ``identifier``.

    If that ID is not in the list, all versions are returned. For the ID ``null``, which is always listed last, the
    result is empty instead.
    """
    identifiers = [entry.findtext("{*}VersionId") for entry in versions]
    if identifier in identifiers:
        return versions[identifiers.index(identifier) + 1 :]
    return [] if identifier == "null" else versions  # null is outside the directory, and listed last


def _get_identifying_fields(entry: Element) -> tuple[str | None, ...]:
    """Return the fields that identify an object version in a listing: key, version ID, ETag and modification time."""
    return tuple(entry.findtext(f"{{*}}{member}") for member in ("Key", "VersionId", "ETag", "LastModified"))
