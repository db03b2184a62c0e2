"""Lists objects, versions and uploads, with their decoded keys and plaintext sizes.

The object store lists encoded names (``core.objects.key_encoding``), so common prefixes are computed here. Object
stores disagree about the order of uploads and versions, so those are also sorted here.
"""

import asyncio
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element

import msgspec
from aiohttp.web import BaseRequest, Response

from keystead.core.objects import layout
from keystead.core.objects.documents import XmlContent, encode_document, get_child_text, get_local_name
from keystead.core.objects.key_encoding import MAX_UNICODE_CHARACTER, decode_object_key, encode_key_prefix
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import build_xml_response, convert_etag_for_client
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_listings import (
    LIST_MULTIPART_UPLOADS_API,
    LIST_OBJECT_VERSIONS_API,
    LIST_OBJECTS_API,
    MAX_PAGE_SIZE,
    ListingApi,
    ObjectStoreListing,
)
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_MAX_PAGE_SIZE_DIGITS: Final = 10
"""As in Amazon S3."""
_STORED_ENTRIES_PER_ENTRY: Final = 16
"""How far a listing reads ahead at least, unless it is passing large folders."""
_ENTRIES_WORTH_A_REQUEST: Final = 64
"""Reading this many entries costs about as much as one more request to the store."""
_ENTRIES_READ_FROM_LARGE_FOLDER: Final = 2
"""The second shows whether there is more to gain."""
_LARGE_FOLDERS_PER_PROBE: Final = 8
"""After this many large folders, a longer read tests whether the folders have become smaller."""
MAX_PAGE_SECONDS: Final = 10.0
"""After this time, a page ends with the entries that it has. The AWS SDK for Java waits 30 seconds by default."""
_LISTING_KINDS: Final = {
    "ListObjects": LIST_OBJECTS_API,
    "ListObjectVersions": LIST_OBJECT_VERSIONS_API,
    "ListMultipartUploads": LIST_MULTIPART_UPLOADS_API,
}


class ListingPage(msgspec.Struct):
    """The parameters of a client's listing request, and the entries collected for it so far."""

    prefix: str
    delimiter: str
    max_entries: int
    start_after: str
    """The key or common prefix after which the page begins."""
    start_after_id: str = ""
    """The version ID or upload ID, within that key, after which the page begins."""
    entries: list[tuple[str, dict[str, str | int]]] = []
    prefixes: list[str] = []
    last_key: str = ""
    """Key of the last entry, or the last common prefix."""
    last_id: str = ""
    is_truncated: bool = False

    @property
    def size(self) -> int:
        """The number of entries and common prefixes so far."""
        return len(self.entries) + len(self.prefixes)

    def choose_read_size(self, gains: Sequence[int]) -> int:
        """Return how many entries to ask the store for. ``gains`` says what each earlier read added to this page.

        All but the first object of a folder are read in vain. So reads stay small while each finds only one folder.
        """
        missing = self.max_entries - self.size + 1  # one more shows whether the page is truncated
        if not self.delimiter:
            return max(missing, _STORED_ENTRIES_PER_ENTRY)
        last_gain = gains[-1] if gains else 0
        if last_gain == 1 and len(gains) % _LARGE_FOLDERS_PER_PROBE:
            return _ENTRIES_READ_FROM_LARGE_FOLDER
        expected_gain = max(1, min(last_gain, missing))
        return expected_gain * _ENTRIES_WORTH_A_REQUEST

    def find_start(self) -> tuple[str, str]:
        """Return the stored name and the version ID after which the page begins."""
        name = encode_key_prefix(self.start_after)
        if self.start_after and self.get_common_prefix(self.start_after) == self.start_after:
            return name + MAX_UNICODE_CHARACTER, ""
        return name, self.start_after_id

    def skip_rest_of_folder(self, name: str, identifier: str) -> tuple[str, str]:
        """Return where to continue after a stored name and version ID: beyond them, if their folder is listed."""
        end_of_folder = encode_key_prefix(self.last_key) + MAX_UNICODE_CHARACTER
        if self.last_key in self.prefixes[-1:] and name < end_of_folder:
            return end_of_folder, ""
        return name, identifier

    def has_one_folder_for(self, names: list[str]) -> bool:
        """Whether all of these stored names are grouped under the same common prefix."""
        try:
            folders = {self.get_common_prefix(decode_object_key(name)) for name in names}
        except FormatError:  # not written by the storage service
            return False
        return len(folders) == 1 and "" not in folders

    def get_common_prefix(self, key: str) -> str:
        """Return the common prefix that a key is grouped under, or an empty string if the key itself is listed."""
        if not self.delimiter:
            return ""
        start, mark, _ = key[len(self.prefix) :].partition(self.delimiter)
        return f"{self.prefix}{start}{mark}" if mark else ""

    def add(self, entry: Element, key: str, identifier: str) -> bool:
        """Add an entry or its common prefix; return False if the page is full."""
        common = self.get_common_prefix(key)
        if common and common in (self.last_key, self.start_after):
            return True
        if self.size >= self.max_entries:
            self.is_truncated = self.max_entries > 0
            return False
        if common:
            self.prefixes.append(common)
            self.last_key, self.last_id = common, ""
        else:
            self.entries.append((get_local_name(entry), {"Key": key, **_convert_listing_entry_for_client(entry)}))
            self.last_key, self.last_id = key, identifier
        return True


class ListingHandler:
    """Serves ListObjects, ListObjectVersions and ListMultipartUploads. Owned by one event loop."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store

    async def list(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """List objects, versions or uploads."""
        kind, parameters = _LISTING_KINDS[request.parsed.operation.name], request.parsed.parameters
        page = _parse_page_request(kind, parameters)
        fill = _fill_page_with_multipart_uploads if kind is LIST_MULTIPART_UPLOADS_API else _fill_page
        await fill(page, ObjectStoreListing(self._store, request.parsed.target.bucket, kind))
        if kind is LIST_OBJECT_VERSIONS_API and self._store.product is ObjectStoreSoftware.SEAWEEDFS:
            _reorder_null_versions(page.entries)
        members = _render_page(page, kind, parameters, request.parsed.target.bucket)
        return build_xml_response(encode_document(kind.root_element, members))


async def _fill_page(page: ListingPage, listing: ObjectStoreListing) -> None:
    """Add entries from the object store's listing to ``page``, until it is full, late or complete."""
    name, identifier = page.find_start()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + MAX_PAGE_SECONDS
    prefix = encode_key_prefix(page.prefix)
    gains: list[int] = []
    is_unreliable = await listing.has_unreliable_page_ends()
    while listing.has_more:
        if page.last_key and loop.time() >= deadline:
            page.is_truncated = True
            return
        earlier_size = page.size
        if is_unreliable:
            entries = _read_folder_or_full_page(page, listing, prefix, name)
        else:
            entries = listing.read_page(prefix, name, identifier, page.choose_read_size(gains))
        async for stored, entry in entries:
            name, identifier = stored, get_child_text(entry, "VersionId")
            with suppress(FormatError):  # not written by the storage service
                if not page.add(entry, decode_object_key(name), identifier):
                    return
            if listing.name_resolver.is_near_request_limit and page.last_key:
                page.is_truncated = True
                return
        gains.append(page.size - earlier_size)
        name, identifier = page.skip_rest_of_folder(name, identifier)


async def _read_folder_or_full_page(
    page: ListingPage, listing: ObjectStoreListing, prefix: str, name: str
) -> AsyncIterator[tuple[str, Element]]:
    """Yield an entry for a small page that lies within one folder, where errors are harmless, or else a full page."""
    if page.delimiter:
        sample = [item async for item in listing.read_page(prefix, name, "", _STORED_ENTRIES_PER_ENTRY)]
        if len(sample) >= _STORED_ENTRIES_PER_ENTRY and page.has_one_folder_for([stored for stored, _ in sample]):
            yield sample[-1]
            return
    async for item in listing.read_page(prefix, name, ""):
        yield item


async def _fill_page_with_multipart_uploads(page: ListingPage, listing: ObjectStoreListing) -> None:
    """Read all multipart uploads, sort them by object key, and add them to ``page`` until it is full."""
    found: list[tuple[str, str, Element]] = []
    async for name, entry in listing.list_uploads(encode_key_prefix(page.prefix)):
        with suppress(FormatError):  # not written by the storage service
            found.append((decode_object_key(name), entry.findtext("{*}UploadId", ""), entry))
    for key, upload, entry in sorted(found, key=lambda item: item[:2]):
        is_listed = (
            key <= page.start_after
            if not page.start_after_id
            else (key, upload) <= (page.start_after, page.start_after_id)
        )
        if not is_listed and not page.add(entry, key, upload):
            return


def parse_page_size(parameters: Mapping[str, str], name: str, maximum: int) -> int:
    """Return the requested page size, capped at ``maximum``; raises ServiceError InvalidArgument."""
    text = parameters.get(name, str(maximum))
    if not (text.isascii() and text.isdecimal() and len(text) <= _MAX_PAGE_SIZE_DIGITS):
        raise ServiceError("InvalidArgument", f"Provided {name} not an integer or within integer range")
    return min(int(text), maximum)


def encode_continuation_token(last: str) -> str:
    """Return the token with which a client continues a listing after this name."""
    return b64encode(last.encode(), altchars=b"-_").decode()


def decode_continuation_token(parameters: Mapping[str, str]) -> str:
    """Return the object key or bucket name after which a listing continues; empty if there is no continuation token.

    Raises ServiceError InvalidArgument for a malformed token.
    """
    try:
        return b64decode(parameters.get("continuation-token", ""), altchars=b"-_", validate=True).decode()
    except ValueError:
        raise ServiceError("InvalidArgument", "The continuation token provided is incorrect") from None


def _parse_page_request(kind: ListingApi, parameters: Mapping[str, str]) -> ListingPage:
    """Return an empty ``ListingPage`` with the prefix, delimiter, size and starting point that the client requested.

    Raises ServiceError InvalidArgument for an invalid parameter.
    """
    max_entries = parse_page_size(parameters, kind.page_size_parameter, MAX_PAGE_SIZE)
    after = parameters.get(
        "marker" if kind is LIST_OBJECTS_API and "list-type" not in parameters else kind.marker_parameter, ""
    )
    after = decode_continuation_token(parameters) or after
    if parameters.get("encoding-type", "") not in ("", "url"):
        raise ServiceError("InvalidArgument", "Invalid Encoding Method specified in Request")
    if parameters.get("version-id-marker") and not after:
        raise ServiceError("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
    return ListingPage(
        parameters.get("prefix", ""),
        parameters.get("delimiter", ""),
        max_entries,
        after,
        parameters.get(kind.id_marker_parameter, ""),
    )


def _render_page(
    page: ListingPage, kind: ListingApi, parameters: Mapping[str, str], bucket: str
) -> Iterator[tuple[str, XmlContent]]:
    """Yield the XML elements of the response."""
    is_url = parameters.get("encoding-type") == "url"
    encode: Callable[[str], str] = (lambda value: quote(value, "/-_.~*")) if is_url else str

    yield ("Bucket" if kind is LIST_MULTIPART_UPLOADS_API else "Name"), bucket
    yield "Prefix", encode(page.prefix)
    yield kind.page_size_parameter.title().replace("-", ""), str(page.max_entries)
    yield "IsTruncated", "true" if page.is_truncated else "false"
    if page.delimiter:
        yield "Delimiter", encode(page.delimiter)
    if is_url:
        yield "EncodingType", "url"
    if kind is not LIST_OBJECTS_API:
        yield from _render_markers(page, _get_pagination_element_name(kind), encode)
    elif "list-type" in parameters:
        yield from _render_list_objects_v2_pagination(page, parameters, encode)
    else:
        yield "Marker", encode(page.start_after)
        if page.is_truncated:
            yield "NextMarker", encode(page.last_key)
    for name, entry in page.entries:
        yield name, entry | {"Key": encode(str(entry["Key"]))}
    for common in page.prefixes:
        yield "CommonPrefixes", {"Prefix": encode(common)}


def _render_markers(
    page: ListingPage, id_marker: str, encode: Callable[[str], str]
) -> Iterator[tuple[str, XmlContent]]:
    """Yield the markers at which this page and the next page of versions or uploads begin."""
    yield "KeyMarker", encode(page.start_after)
    yield id_marker, page.start_after_id
    if page.is_truncated:
        yield "NextKeyMarker", encode(page.last_key)
        yield f"Next{id_marker}", page.last_id


def _render_list_objects_v2_pagination(
    page: ListingPage, parameters: Mapping[str, str], encode: Callable[[str], str]
) -> Iterator[tuple[str, XmlContent]]:
    """Yield the key count and the pagination elements of ListObjectsV2."""
    yield "KeyCount", page.size
    if "continuation-token" in parameters:
        yield "ContinuationToken", parameters["continuation-token"]
    if "start-after" in parameters:
        yield "StartAfter", encode(parameters["start-after"])
    if page.is_truncated:
        yield "NextContinuationToken", encode_continuation_token(page.last_key)


def _reorder_null_versions(entries: list[tuple[str, dict[str, str | int]]]) -> None:
    """Move the version with the ID ``null`` to its place among an object's versions; SeaweedFS always lists it last.

    The other versions keep their order. Sorting them by timestamp would be wrong, because SeaweedFS updates a version's
    timestamp when its Object Lock settings change.
    """

    def is_newer(null: Mapping[str, str | int], other: Mapping[str, str | int]) -> bool:
        if null["Key"] != other["Key"] or other.get("IsLatest") == "true":
            return False
        times = [datetime.fromisoformat(str(members["LastModified"])) for members in (null, other)]
        return null.get("IsLatest") == "true" or times[0] > times[1]

    for start, (_, members) in enumerate(entries):
        if members.get("VersionId") == "null":
            index = start
            while index and is_newer(members, entries[index - 1][1]):
                index -= 1
            entries.insert(index, entries.pop(start))


def _get_pagination_element_name(kind: ListingApi) -> str:
    return "VersionIdMarker" if kind is LIST_OBJECT_VERSIONS_API else "UploadIdMarker"


def _convert_listing_entry_for_client(entry: Element) -> dict[str, str | int]:
    """Convert an entry of the object store's listing to the fields that the client sees, except Key and Owner.

    Size becomes the plaintext size, and the ETag is converted with ``convert_etag_for_client``.
    """
    members: dict[str, str | int] = {get_local_name(member): member.text or "" for member in entry if not len(member)}
    members.pop("Key", None)
    if "ETag" in members:
        members["ETag"] = convert_etag_for_client(str(members["ETag"]))
    if "Size" in members:
        stored = int(str(members["Size"]))
        size = layout.compute_plaintext_size(stored)
        members["Size"] = stored if size is None else size
    return members
