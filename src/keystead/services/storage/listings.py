"""Lists objects, versions and uploads, with their decoded keys and plaintext sizes.

The object store lists encoded names (``core.objects.key_encoding``), so common prefixes are computed here. Object
stores disagree about the order of uploads and versions, so those are also sorted here.
"""

from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element

import msgspec
from aiohttp.web import BaseRequest, Response

from keystead.core.objects import layout
from keystead.core.objects.documents import Content, document, name_of
from keystead.core.objects.names import AFTER_ALL, key_of, stored_prefix
from keystead.errors import FormatError, ServiceError
from keystead.services.storage.answers import shown_etag, xml_answer
from keystead.services.storage.customers import Customers, ReceivedRequest
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.store_products import StoreProduct
from keystead.services.storage.stored_listings import MOST, OBJECTS, UPLOADS, VERSIONS, ListingKind, StoredListing

_DIGITS: Final = 10
"""As in Amazon S3."""
_KINDS: Final = {"ListObjects": OBJECTS, "ListObjectVersions": VERSIONS, "ListMultipartUploads": UPLOADS}


class Page(msgspec.Struct):
    """The parameters of a client's listing request, and the entries collected for it so far."""

    prefix: str
    delimiter: str
    most: int
    after: str
    """The key or common prefix after which the page begins."""
    after_id: str = ""
    """The version ID or upload ID, within that key, after which the page begins."""
    entries: list[tuple[str, dict[str, str | int]]] = []
    prefixes: list[str] = []
    last: str = ""
    """Key of the last entry, or the last common prefix."""
    last_id: str = ""
    is_truncated: bool = False

    def common_prefix(self, key: str) -> str:
        """Return the common prefix that a key is grouped under, or an empty string if the key itself is listed."""
        if not self.delimiter:
            return ""
        start, mark, _ = key[len(self.prefix) :].partition(self.delimiter)
        return f"{self.prefix}{start}{mark}" if mark else ""

    def add(self, entry: Element, key: str, identifier: str) -> bool:
        """Add an entry or its common prefix; return False if the page is full."""
        common = self.common_prefix(key)
        if common and common in (self.last, self.after):
            return True
        if len(self.entries) + len(self.prefixes) >= self.most:
            self.is_truncated = self.most > 0
            return False
        if common:
            self.prefixes.append(common)
            self.last, self.last_id = common, ""
        else:
            self.entries.append((name_of(entry), {"Key": key, **_members(entry)}))
            self.last, self.last_id = key, identifier
        return True


class Listings:
    """Serves ListObjects, ListObjectVersions and ListMultipartUploads. Owned by one event loop."""

    def __init__(self, store: ObjectStore, customers: Customers) -> None:
        self._store = store
        self._customers = customers

    async def list(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """List objects, versions or uploads."""
        await self._customers.permit(received)
        kind, asked = _KINDS[received.parsed.operation.name], received.parsed.parameters
        page = _page(kind, asked)
        fill = _fill_with_uploads if kind is UPLOADS else _fill
        await fill(page, StoredListing(self._store, received.parsed.target.bucket, kind))
        if kind is VERSIONS and self._store.product is StoreProduct.SEAWEEDFS:
            _move_null_versions(page.entries)
        members = _shown(page, kind, asked, received.parsed.target.bucket)
        return xml_answer(document(kind.root, members))


async def _fill(page: Page, listing: StoredListing) -> None:
    """Read pages of the object store until the client's page is full, or nothing is left."""
    name, identifier = stored_prefix(page.after), page.after_id
    if page.after and page.common_prefix(page.after) == page.after:
        name, identifier = name + AFTER_ALL, ""
    while listing.has_more:
        async for stored, entry in listing.page(stored_prefix(page.prefix), name, identifier):
            name, identifier = stored, entry.findtext("{*}VersionId", "")
            with suppress(FormatError):  # not written by the storage service
                if not page.add(entry, key_of(name), identifier):
                    return
            if listing.names.should_pause and page.last:
                page.is_truncated = True
                return
        if page.last in page.prefixes[-1:]:
            name, identifier = stored_prefix(page.last) + AFTER_ALL, ""


async def _fill_with_uploads(page: Page, listing: StoredListing) -> None:
    """Read all uploads, and fill the client's page in the order of their keys."""
    found: list[tuple[str, str, Element]] = []
    async for name, entry in listing.uploads(stored_prefix(page.prefix)):
        with suppress(FormatError):  # not written by the storage service
            found.append((key_of(name), entry.findtext("{*}UploadId", ""), entry))
    for key, upload, entry in sorted(found, key=lambda one: one[:2]):
        is_listed = key <= page.after if not page.after_id else (key, upload) <= (page.after, page.after_id)
        if not is_listed and not page.add(entry, key, upload):
            return


def page_size(asked: Mapping[str, str], name: str, most: int) -> int:
    """Return the requested page size, capped at ``maximum``; raises ServiceError InvalidArgument."""
    text = asked.get(name, str(most))
    if not (text.isascii() and text.isdecimal() and len(text) <= _DIGITS):
        raise ServiceError("InvalidArgument", f"Provided {name} not an integer or within integer range")
    return min(int(text), most)


def encode_token(last: str) -> str:
    """Return the token with which a client continues a listing after this name."""
    return b64encode(last.encode(), altchars=b"-_").decode()


def decode_token(asked: Mapping[str, str]) -> str:
    """Return the name in a request's continuation token, or an empty string if it has no token.

    Raises ServiceError InvalidArgument.
    """
    try:
        return b64decode(asked.get("continuation-token", ""), altchars=b"-_", validate=True).decode()
    except ValueError:
        raise ServiceError("InvalidArgument", "The continuation token provided is incorrect") from None


def _page(kind: ListingKind, asked: Mapping[str, str]) -> Page:
    """Return an empty page with the parameters of a request; raises ServiceError InvalidArgument."""
    most = page_size(asked, kind.most, MOST)
    after = asked.get("marker" if kind is OBJECTS and "list-type" not in asked else kind.marker, "")
    after = decode_token(asked) or after
    return Page(asked.get("prefix", ""), asked.get("delimiter", ""), most, after, asked.get(kind.second, ""))


def _shown(page: Page, kind: ListingKind, asked: Mapping[str, str], bucket: str) -> Iterator[tuple[str, Content]]:
    """Yield the XML elements of the response."""
    is_url = asked.get("encoding-type") == "url"
    text: Callable[[str], str] = (lambda value: quote(value, "/-_.~*")) if is_url else str

    yield ("Bucket" if kind is UPLOADS else "Name"), bucket
    yield "Prefix", text(page.prefix)
    yield kind.most.title().replace("-", ""), str(page.most)
    yield "IsTruncated", "true" if page.is_truncated else "false"
    if page.delimiter:
        yield "Delimiter", text(page.delimiter)
    if is_url:
        yield "EncodingType", "url"
    if kind is not OBJECTS:
        yield from _markers(page, _marker_name(kind), text)
    elif "list-type" in asked:
        yield from _tokens(page, asked, text)
    else:
        yield "Marker", text(page.after)
        if page.is_truncated:
            yield "NextMarker", text(page.last)
    for name, entry in page.entries:
        yield name, entry | {"Key": text(str(entry["Key"]))}
    for common in page.prefixes:
        yield "CommonPrefixes", {"Prefix": text(common)}


def _markers(page: Page, second: str, text: Callable[[str], str]) -> Iterator[tuple[str, Content]]:
    """Yield the markers at which this page and the next page of versions or uploads begin."""
    yield "KeyMarker", text(page.after)
    yield second, page.after_id
    if page.is_truncated:
        yield "NextKeyMarker", text(page.last)
        yield f"Next{second}", page.last_id


def _tokens(page: Page, asked: Mapping[str, str], text: Callable[[str], str]) -> Iterator[tuple[str, Content]]:
    """Yield the key count and the pagination elements of ListObjectsV2."""
    yield "KeyCount", len(page.entries) + len(page.prefixes)
    if "continuation-token" in asked:
        yield "ContinuationToken", asked["continuation-token"]
    if "start-after" in asked:
        yield "StartAfter", text(asked["start-after"])
    if page.is_truncated:
        yield "NextContinuationToken", encode_token(page.last)


def _move_null_versions(entries: list[tuple[str, dict[str, str | int]]]) -> None:
    """Move each version ``null`` in front of the older versions of its key, because SeaweedFS lists it last.

    Other versions keep their order. Their timestamps are unreliable, because SeaweedFS updates them when a lock
    changes.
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


def _marker_name(kind: ListingKind) -> str:
    return "VersionIdMarker" if kind is VERSIONS else "UploadIdMarker"


def _members(entry: Element) -> dict[str, str | int]:
    """Return an entry's fields except key and owner, with the client's ETag and the plaintext size."""
    members: dict[str, str | int] = {name_of(member): member.text or "" for member in entry if not len(member)}
    members.pop("Key", None)
    if "ETag" in members:
        members["ETag"] = shown_etag(str(members["ETag"]))
    if "Size" in members:
        stored = int(str(members["Size"]))
        size = layout.plain_size(stored)
        members["Size"] = stored if size is None else size
    return members
