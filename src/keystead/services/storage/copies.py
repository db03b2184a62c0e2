"""Serves CopyObject.

The ciphertext passes through the service, from a GetObject into a PutObject. The stores' own CopyObject is not used,
because they copy the source's locks, ignore conditions, or choose the wrong version.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from http import HTTPStatus

import aiohttp
from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects.amendments import Amendment
from keystead.core.objects.data_keys import METADATA, Original
from keystead.core.objects.descriptions import (
    TAGGING,
    copied_description,
    description,
    empty_metadata,
    format_tagging,
    is_kept_by_stores,
    own_description,
    parse_tagging,
)
from keystead.core.objects.documents import document
from keystead.core.objects.headers import ENCRYPTION, KEY, STORAGE_CLASS
from keystead.core.objects.key_requests import DIRECTIVE
from keystead.core.objects.requests import ObjectRequest
from keystead.errors import ServiceError
from keystead.services.storage import streams
from keystead.services.storage.answers import encryption_headers, object_headers, shown_etag, shown_time, xml_answer
from keystead.services.storage.customers import ReceivedRequest
from keystead.services.storage.lifecycle_tags import LifecycleConflict
from keystead.services.storage.object_handler import ObjectHandlerBase
from keystead.services.storage.object_store import StoreError, unavailable
from keystead.services.storage.objects import selected
from keystead.services.storage.stored_objects import Found, Replaced, place, until_undisturbed
from keystead.services.storage.versions import NULL_VERSION, VERSION_HEADER, read_versioning
from keystead.services.storage.writes import WRITE_CONDITIONS, honours_conditions, write_object


class _SourceIsKept(Exception):
    """The source of a self-copy is a version that the copy retains instead of replacing."""


class Copies(ObjectHandlerBase):
    """Serves CopyObject. Owned by one event loop."""

    async def copy(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Copy an object. If the copy would replace its own source, write an amendment instead."""
        if _changes_nothing(received.parsed):
            raise ServiceError(
                "InvalidRequest",
                "This copy request is illegal because it is trying to copy an object to itself without changing the "
                "object's metadata, storage class, website redirect location or encryption attributes.",
            )
        replaces_source = await self._replaces_current_version(received.parsed)
        # Only a write lets the store evaluate these headers: Ceph ignores If-None-Match: * in a HEAD request.
        needs_write = _locks(received.parsed.headers) or "if-none-match" in received.parsed.headers
        if replaces_source and not needs_write and await self._amendments.are_permitted():
            # Lifecycle rules see new tags only on a new object.
            with suppress(_SourceIsKept, LifecycleConflict):
                return await self._amend(received)
        return await until_undisturbed(lambda: self._write(received, http, replaces_source=replaces_source))

    async def _replaces_current_version(self, request: ObjectRequest) -> bool:
        """Whether a copy reads the current version of its own key, in a bucket that adds no version for it."""
        source, target = request.source, request.target
        if source not in (target, replace(target, version=NULL_VERSION)):
            return False
        versioning = await read_versioning(self._store, target.bucket)
        if versioning != "Suspended" or source == target:
            return versioning != "Enabled"
        current, _ = await self._store.read("HEAD", place(target))
        return current.status == HTTPStatus.OK and _is_null_version(current)

    async def _amend(self, received: ReceivedRequest) -> Response:
        """Give the source the metadata, tags and KMS key that its copy would have."""
        parsed = received.parsed
        last: list[Found] = []

        async def find() -> Found:
            last[:] = [await self._stored.find_source(received, selected(parsed.headers, ("if-match",)))]
            if not _is_null_version(last[0].response):
                raise _SourceIsKept
            return last[0]

        amended = await self._changes.amend(parsed.target, find, lambda found: self._copy_state(received, found))
        modified = last[0].response.headers["Last-Modified"]
        return _copy_result(last[0].etag, modified, encryption_headers(amended.data_keys[0].key_arn))

    async def _write(self, received: ReceivedRequest, http: BaseRequest, *, replaces_source: bool) -> Response:
        """Store the ciphertext again, with the data key encrypted for the new object."""
        parsed = received.parsed
        found = await self._stored.find_source(received)
        state = await self._copy_state(received, found)
        self._store.require_room(found.stored_size)
        conditions = selected(parsed.headers, WRITE_CONDITIONS)
        # Without a condition, the old content would undo a write that ends while the copy runs.
        is_guarded = replaces_source and not conditions and await honours_conditions(self._store, parsed.target)
        headers = _stored_headers(state) | _locks(parsed.headers) | {"content-length": str(found.stored_size)}
        headers |= {"if-match": found.etag} if is_guarded else conditions
        with self._transfers.begin(http) as transfer:
            async with await self._stored.open_ciphertext(found) as source:
                try:
                    response = await write_object(self._store, parsed.target, headers, transfer.sent(_read(source)))
                except StoreError as error:
                    if is_guarded and error.code in ("PreconditionFailed", "NoSuchKey"):
                        raise Replaced from None
                    raise
        shown = {
            **selected(object_headers(response), (VERSION_HEADER,)),
            **encryption_headers(state.data_keys[0].key_arn),
        }
        if VERSION_HEADER in found.response.headers:
            shown["x-amz-copy-source-version-id"] = found.response.headers[VERSION_HEADER]
        return _copy_result(response.headers.get("ETag", ""), response.headers["Date"], shown)

    async def _copy_state(self, received: ReceivedRequest, found: Found) -> Amendment:
        """Return the data key, tags and metadata that the copy will have."""
        headers = received.parsed.headers
        keeps_tags = headers.get(f"{TAGGING}-directive", "COPY").upper() != "REPLACE"
        keeps = headers.get(DIRECTIVE, "COPY").upper() != "REPLACE"
        given = {
            name: value.encode("latin-1").decode(errors="replace")
            for name, value in own_description(description(headers)).items()
        }
        if keeps:
            given = copied_description(found.description, given)
        tags = found.state.tags if keeps_tags else parse_tagging(headers.get(TAGGING, ""))
        new = await self._customers.encrypted_again(
            received,
            found.data_keys,
            copies_tags=keeps_tags and bool(found.state.tags),
            opens=bool(found.original.seal) and not keeps,
        )
        sealed = found.original.seal if found.state.description is None else found.state.seal
        with new.secret as key:
            if found.original.seal and not keeps:
                sealed = streams.seal_description(given, key.view, self._randomness)
        return replace(found.state.rewrapped(new.stored), tags=tags, description=given, seal=sealed)


def _stored_headers(state: Amendment) -> dict[str, str]:
    """Return the headers that store a new object with this state.

    Raises ServiceError if one of them would make the object unreadable.
    """
    described = state.description or {}
    for name in described:
        if not is_kept_by_stores(name):
            raise ServiceError(
                "InvalidRequest", f"The source has the header {name}, which a copy cannot keep. Replace its metadata."
            )
    headers = {name: value.encode().decode("latin-1") for name, value in described.items()}
    headers[METADATA] = Original(state.data_keys[0], state.seal, empty_metadata(described)).encode()
    return headers | ({TAGGING: format_tagging(state.tags)} if state.tags else {})


async def _read(source: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    try:
        async for chunk in source.content.iter_any():
            yield chunk
    except (aiohttp.ClientError, TimeoutError, OSError):
        raise unavailable() from None


def _is_null_version(response: aiohttp.ClientResponse) -> bool:
    return response.headers.get(VERSION_HEADER, NULL_VERSION) == NULL_VERSION


def _copy_result(etag: str, http_date: str, headers: Mapping[str, str]) -> Response:
    members = {"ETag": shown_etag(etag), "LastModified": shown_time(http_date)}
    return xml_answer(document("CopyObjectResult", members), headers)


def _locks(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name.startswith("x-amz-object-lock-")}


def _changes_nothing(request: ObjectRequest) -> bool:
    """Whether a request copies an object onto itself without changing anything."""
    headers = request.headers
    return (
        request.source == request.target
        and "REPLACE" not in (headers.get(DIRECTIVE, "").upper(), headers.get(f"{TAGGING}-directive", "").upper())
        and not {ENCRYPTION, KEY, STORAGE_CLASS, *_locks(headers)} & headers.keys()
    )
