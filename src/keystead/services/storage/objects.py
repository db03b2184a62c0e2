"""Serves PutObject, GetObject, HeadObject, GetObjectAttributes and DeleteObject."""

import re
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from typing import Final, TypeVar

from aiohttp.web import BaseRequest, Response, StreamResponse
from multidict import CIMultiDict

from keystead.core.objects import layout
from keystead.core.objects.attributes import PARTS, attributes, wanted_attributes
from keystead.core.objects.data_keys import METADATA
from keystead.core.objects.descriptions import (
    description,
    own_description,
)
from keystead.core.objects.headers import BYPASS
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage import streams
from keystead.services.storage.answers import (
    damaged,
    encryption_headers,
    object_headers,
    shown_etag,
    xml_answer,
)
from keystead.services.storage.bodies import Body
from keystead.services.storage.customers import ReceivedRequest
from keystead.services.storage.deletions import Deletion, delete_one
from keystead.services.storage.object_handler import ObjectHandlerBase
from keystead.services.storage.object_store import StoreError
from keystead.services.storage.stored_objects import (
    Found,
    until_undisturbed,
)
from keystead.services.storage.transfers import Transfer
from keystead.services.storage.versions import explain_missing
from keystead.services.storage.writes import WRITE_CONDITIONS, write_object

T = TypeVar("T")
LARGEST_UPLOAD: Final = 5 * 1024**3
"""Maximum size of an object or part in a single request, as in Amazon S3."""
_READ_IF: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
_DIGITS: Final = re.compile(r"[0-9]{1,40}")
"""Bounded, because ``int`` fails on thousands of digits."""
_PART: Final = "partNumber"
_TAGS: Final = "x-amz-tagging-count"


class Objects(ObjectHandlerBase):
    """Serves requests on objects. Owned by one event loop."""

    async def put(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Store an object."""
        body = Body(http, received.parsed.headers, partial(self._customers.verify_chunks, received))
        if body.size > LARGEST_UPLOAD:
            raise ServiceError("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        described = description(received.parsed.headers)
        new = await self._customers.new_data_key(received, has_parts=False)
        size = layout.object_size(body.size)
        headers = described | selected(received.parsed.headers, WRITE_CONDITIONS)
        headers["content-length"] = str(size)
        with new.secret as key, self._transfers.begin(http) as transfer:
            self._store.require_room(size)
            original = await self._stored.original(new.stored, key, described)
            headers[METADATA] = original.encode()
            stream = streams.encrypted(
                transfer.sent(body), layout.Part(0, body.size), original.label, key.view, self._randomness
            )
            response = await write_object(self._store, received.parsed.target, headers, _padded(stream, size))
        return Response(headers={**object_headers(response), **encryption_headers(new.stored.key_arn)})

    async def head(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Return the headers of an object, or of a range or part of it."""
        await self._customers.permit(received)
        return await self._read(received, lambda: self._head(received))

    async def _head(self, received: ReceivedRequest) -> Response:
        found = await self._stored.find(received.parsed.target, selected(received.parsed.headers, _READ_IF))
        found.response.close()
        answer = Response(headers=_headers(found, received))
        start, end = await self._choose(received, found, answer, lambda: self._told_parts(received, found))
        answer.headers["Content-Length"] = str(end - start)
        return answer

    async def attributes(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Serve GetObjectAttributes."""
        await self._customers.permit(received)
        return await until_undisturbed(lambda: self._attributes(received))

    async def _attributes(self, received: ReceivedRequest) -> Response:
        wanted = wanted_attributes(received.parsed.headers)
        found = await self._stored.find(received.parsed.target, {})
        found.response.close()
        parts = await self._told_parts(received, found) if PARTS in wanted and found.data_key.has_parts else ()
        storage_class = found.response.headers.get("x-amz-storage-class", "STANDARD")
        told = attributes(received.parsed.headers, shown_etag(found.etag), storage_class, found.size, parts)
        return xml_answer(told, selected(object_headers(found.response), ("Last-Modified", "x-amz-version-id")))

    async def _told_parts(self, received: ReceivedRequest, found: Found) -> Sequence[layout.Part]:
        """Return an object's parts without reading its content.

        Their sizes are encrypted, so this needs the data key.
        """
        keys = await self._customers.data_keys(received, found.data_keys)
        if not keys:  # an authentication service of version 0.2.0 grants none
            raise ServiceError("NotImplemented", "The sizes of parts are encrypted. Read a part instead.")
        with keys[0] as key:
            return await self._parts(found, key)

    async def _parts(self, found: Found, key: Secret) -> Sequence[layout.Part]:
        try:
            return await self._stored.parts(found, key)
        except (SealError, FormatError):
            raise damaged() from None

    async def get(self, received: ReceivedRequest, http: BaseRequest) -> StreamResponse:
        """Send an object, or a range or part of it."""
        with self._transfers.begin(http) as transfer:
            return await self._read(received, lambda: self._get(received, http, transfer))

    async def _read(self, received: ReceivedRequest, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            return await until_undisturbed(attempt)
        except StoreError as error:
            raise await explain_missing(self._store, received.parsed.target, error) from None

    async def _get(self, received: ReceivedRequest, http: BaseRequest, transfer: Transfer) -> StreamResponse:
        headers = received.parsed.headers
        is_whole = "range" not in headers and _PART not in received.parsed.parameters
        found = await self._stored.find_permitted(
            received, received.parsed.target, selected(headers, _READ_IF), "GET" if is_whole else "HEAD"
        )
        async with found.response:
            (key,) = await self._customers.data_keys(received, found.data_keys)
            with key:
                found.verify_description(key)
                answer = StreamResponse(headers=_headers(found, received))
                start, end = await self._choose(received, found, answer, lambda: self._parts(found, key))
                answer.content_length = end - start
                whole = found.response if is_whole else None
                async with aclosing(self._stored.content(found, key, start, end, whole)) as content:
                    first = await anext(content, b"")  # verified before the client learns anything
                    await answer.prepare(http)
                    await answer.write(first)
                    async for piece in content:
                        await answer.write(piece)
                        transfer.passed(len(piece))
        await answer.write_eof()
        return answer

    async def _choose(
        self,
        received: ReceivedRequest,
        found: Found,
        answer: StreamResponse,
        read_parts: Callable[[], Awaitable[Sequence[layout.Part]]],
    ) -> tuple[int, int]:
        """Return the requested byte range with an exclusive end, and set the response's range headers."""
        number, headers = received.parsed.parameters.get(_PART), received.parsed.headers
        if number is None:
            wanted = byte_range(headers, found) if "range" in headers else None
        elif "range" in headers:
            raise ServiceError("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
        else:
            sizes = [found.size]
            if found.data_key.has_parts:
                sizes = [part.size for part in await read_parts()]
                answer.headers["x-amz-mp-parts-count"] = str(len(sizes))
            wanted = part_range(number, sizes)
        if wanted is None:
            return 0, found.size
        answer.set_status(HTTPStatus.PARTIAL_CONTENT)
        answer.headers["Content-Range"] = f"bytes {wanted[0]}-{wanted[1] - 1}/{found.size}"
        return wanted

    async def delete(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Delete an object, or put a delete marker in its place."""
        await self._customers.permit(received)
        target = received.parsed.target
        deletion = Deletion(target, received.parsed.headers.get("if-match", ""))
        headers = await delete_one(self._store, deletion, selected(received.parsed.headers, (BYPASS,)))
        await self._changes.clean_up(target)
        return Response(status=HTTPStatus.NO_CONTENT, headers=headers)


async def _padded(stream: AsyncIterable[bytes], size: int) -> AsyncIterator[bytes]:
    """Yield a stream, followed by zeros up to ``size`` bytes."""
    async for piece in stream:
        size -= len(piece)
        yield piece
    while size:
        piece = bytes(min(size, layout.SEGMENT))
        size -= len(piece)
        yield piece


def selected(headers: Mapping[str, str], names: Iterable[str]) -> dict[str, str]:
    """Return those of the headers that have one of these names."""
    return {name: headers[name] for name in names if name in headers}


def part_range(number: str, sizes: Sequence[int]) -> tuple[int, int] | None:
    """Return the byte range of a part, given the sizes of all parts; None if the object is empty.

    Raises ServiceError InvalidPartNumber if there is no such part.
    """
    if number not in map(str, range(1, len(sizes) + 1)):
        raise ServiceError("InvalidPartNumber", "The requested partnumber is not satisfiable")
    start = sum(sizes[: int(number) - 1])
    return (start, start + sizes[int(number) - 1]) if sum(sizes) else None


def byte_range(headers: Mapping[str, str], found: Found) -> tuple[int, int] | None:
    """Return the plaintext range that the Range header requests, with an exclusive end.

    Returns None for the whole object: if the header is malformed or has several ranges, or if ``If-Range`` does not
    match. Raises ServiceError InvalidRange if the range lies outside the object.
    """
    unit, _, text = headers["range"].partition("=")
    first, dash, last = text.strip().partition("-")
    unchanged = headers.get("if-range", found.etag) in (found.etag, found.response.headers.get("Last-Modified"))
    if unit.strip() != "bytes" or not dash or not _DIGITS.fullmatch(first + last) or not unchanged:
        return None
    if not first:
        start, end = max(0, found.size - int(last)), found.size if int(last) else 0
    else:
        start, end = int(first), min(int(last) + 1, found.size) if last else found.size
        if last and int(last) < start:
            return None
    if start >= end:
        raise ServiceError("InvalidRange", "The requested range is not satisfiable")
    return start, end


def _headers(found: Found, received: ReceivedRequest) -> CIMultiDict[str]:
    """Return the response headers of GetObject or HeadObject."""
    headers = object_headers(found.response)
    if found.state.description is not None:
        for name in own_description(headers):
            headers.popall(name)
        headers.update(found.state.description)
    else:
        headers.update(dict.fromkeys(found.original.empty, ""))
    headers.update({"Accept-Ranges": "bytes", **encryption_headers(found.data_key.key_arn), **received.sharing})
    headers.pop(_TAGS, None)
    if found.state.tags:
        headers[_TAGS] = str(len(found.state.tags))
    for name, value in received.parsed.parameters.items():
        if name.startswith("response-"):
            headers[name.removeprefix("response-")] = value
    return headers
