"""Serves PutObject, GetObject, HeadObject, GetObjectAttributes and DeleteObject."""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from typing import Final

from aiohttp.web import BaseRequest, Response, StreamResponse
from multidict import CIMultiDict

from keystead.core.objects import layout
from keystead.core.objects.access import PROTECTED_RESPONSE_HEADERS
from keystead.core.objects.attributes import PARTS_ATTRIBUTE, parse_requested_attributes, render_attributes
from keystead.core.objects.descriptions import parse_object_metadata_headers, select_persistent_headers
from keystead.core.objects.headers import BYPASS_GOVERNANCE_HEADER
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.bodies import RequestBody
from keystead.services.storage.handlers.deletions import Deletion, delete_object, find_protected_objects
from keystead.services.storage.handlers.object_handler import ObjectHandlerBase
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import (
    build_damaged_object_error,
    build_encryption_headers,
    build_xml_response,
    convert_etag_for_client,
    extract_object_headers,
)
from keystead.services.storage.store.object_store import StoreError
from keystead.services.storage.store.stored_objects import StoredObject, retry_on_conflict
from keystead.services.storage.store.transfers import TransferProgress
from keystead.services.storage.store.versions import translate_not_found_error
from keystead.services.storage.store.writes import CONDITIONAL_WRITE_HEADERS

MAX_UPLOAD_BYTES: Final = 5 * 1024**3
"""Maximum size of an object or part in a single request, as in Amazon S3."""
_READ_CONDITION_HEADERS: Final = ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since")
_RANGE_DIGITS_PATTERN: Final = re.compile(r"[0-9]{1,40}")
"""Bounded, because ``int`` fails on thousands of digits."""
_PART_NUMBER_PARAMETER: Final = "partNumber"
_PART_NUMBER_PATTERN: Final = re.compile(r"[1-9][0-9]{0,3}|10000")
_TAG_COUNT_HEADER: Final = "x-amz-tagging-count"


class ObjectHandler(ObjectHandlerBase):
    """Serves requests on objects. Owned by one event loop."""

    async def put(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Store an object."""
        body = RequestBody(http, request.parsed.headers, partial(self._key_provider.verify_chunk_signatures, request))
        if body.size > MAX_UPLOAD_BYTES:
            raise ServiceError("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        described = parse_object_metadata_headers(request.parsed.headers)
        data_key = await self._key_provider.generate_data_key(request, has_parts=False)
        conditions = select_headers(request.parsed.headers, CONDITIONAL_WRITE_HEADERS)
        with data_key.secret, self._transfers.track_transfer(http) as transfer:
            response = await self._encrypt_and_write(
                request.parsed.target, transfer.track_stream(body), body.size, data_key, described, conditions
            )
        return Response(
            headers={**extract_object_headers(response), **build_encryption_headers(data_key.stored.key_arn)}
        )

    async def head(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Return the headers of an object, or of a range or part of it."""
        return await self._read_with_retries(request, lambda: self._head(request))

    async def _head(self, request: AuthorizedRequest) -> Response:
        stored_object = await self._reader.find(
            request.parsed.target, select_headers(request.parsed.headers, _READ_CONDITION_HEADERS)
        )
        stored_object.response.close()
        response = Response(headers=await self._build_headers(request, stored_object, stored_object.description))
        start, end = await self._select_range(
            request, stored_object, response, lambda: self._decrypt_part_sizes(request, stored_object)
        )
        response.headers["Content-Length"] = str(end - start)
        return response

    async def _build_headers(
        self, request: AuthorizedRequest, stored_object: StoredObject, description: Mapping[str, str]
    ) -> CIMultiDict[str]:
        """Return the response headers of GetObject or HeadObject, without those that the caller may not read."""
        headers = _build_response_headers(stored_object, description, request)
        if any(name in headers for name in PROTECTED_RESPONSE_HEADERS):
            for name in await self._key_provider.find_denied_permissions(request):
                headers.popall(name, None)
        return headers

    async def get_attributes(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Serve GetObjectAttributes."""
        return await retry_on_conflict(lambda: self._get_attributes(request))

    async def _get_attributes(self, request: AuthorizedRequest) -> Response:
        requested = parse_requested_attributes(request.parsed.headers)
        stored_object = await self._reader.find(request.parsed.target, {})
        stored_object.response.close()
        parts = (
            await self._decrypt_part_sizes(request, stored_object)
            if PARTS_ATTRIBUTE in requested and stored_object.data_key.has_parts
            else ()
        )
        storage_class = stored_object.response.headers.get("x-amz-storage-class", "STANDARD")
        body = render_attributes(
            request.parsed.headers,
            convert_etag_for_client(stored_object.etag),
            storage_class,
            stored_object.size,
            parts,
        )
        return build_xml_response(
            body, select_headers(extract_object_headers(stored_object.response), ("Last-Modified", "x-amz-version-id"))
        )

    async def _decrypt_part_sizes(
        self, request: AuthorizedRequest, stored_object: StoredObject
    ) -> Sequence[layout.Part]:
        """Return an object's parts without reading its content.

        Their sizes are encrypted, so this needs the data key.
        """
        (key,) = await self._key_provider.decrypt_data_keys(request, stored_object.data_keys)
        with key:
            return await self._read_parts(stored_object, key)

    async def _read_parts(self, stored_object: StoredObject, key: Secret) -> Sequence[layout.Part]:
        try:
            return await self._reader.read_parts(stored_object, key)
        except SealError, FormatError:
            raise build_damaged_object_error() from None

    async def get(self, request: AuthorizedRequest, http: BaseRequest) -> StreamResponse:
        """Send an object, or a range or part of it."""
        with self._transfers.track_transfer(http) as transfer:
            return await self._read_with_retries(request, lambda: self._get(request, http, transfer))

    async def _read_with_retries[T](self, request: AuthorizedRequest, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            return await retry_on_conflict(attempt)
        except StoreError as error:
            if error.status == HTTPStatus.NOT_MODIFIED:
                await self._add_caching_headers(request, error)
            raise await translate_not_found_error(self._store, request.parsed.target, error) from None

    async def _add_caching_headers(self, request: AuthorizedRequest, not_modified: StoreError) -> None:
        """Add the headers from which a client refreshes its cached copy, because the store does not know them."""
        current = await self._reader.find(request.parsed.target, {})
        current.response.close()
        headers = CIMultiDict(not_modified.headers)
        if headers.get("ETag", current.etag) == current.etag:
            headers.update(select_headers(current.description, ("cache-control", "expires")))
        not_modified.headers = headers

    async def _get(self, request: AuthorizedRequest, http: BaseRequest, transfer: TransferProgress) -> StreamResponse:
        headers = request.parsed.headers
        is_whole = "range" not in headers and _PART_NUMBER_PARAMETER not in request.parsed.parameters
        stored_object = await self._reader.find(
            request.parsed.target,
            select_headers(headers, _READ_CONDITION_HEADERS),
            "GET" if is_whole else "HEAD",
        )
        async with stored_object.response:
            (key,) = await self._key_provider.decrypt_data_keys(request, stored_object.data_keys)
            with key:
                description = stored_object.verify_metadata_headers(key)
                response = StreamResponse(headers=await self._build_headers(request, stored_object, description))
                start, end = await self._select_range(
                    request, stored_object, response, lambda: self._read_parts(stored_object, key)
                )
                response.content_length = end - start
                whole = stored_object.response if is_whole else None
                async with aclosing(self._reader.read_plaintext(stored_object, key, start, end, whole)) as content:
                    first = await anext(content, b"")  # verified before the client learns anything
                    await response.prepare(http)
                    await response.write(first)
                    async for piece in content:
                        await response.write(piece)
                        transfer.add_bytes(len(piece))
        await response.write_eof()
        return response

    async def _select_range(
        self,
        request: AuthorizedRequest,
        stored_object: StoredObject,
        response: StreamResponse,
        read_parts: Callable[[], Awaitable[Sequence[layout.Part]]],
    ) -> tuple[int, int]:
        """Return the requested byte range with an exclusive end, and set the response's range headers."""
        number, headers = request.parsed.parameters.get(_PART_NUMBER_PARAMETER), request.parsed.headers
        if number is None:
            requested = parse_byte_range(headers, stored_object) if "range" in headers else None
        elif "range" in headers:
            raise ServiceError("InvalidRequest", "Cannot specify both Range header and partNumber query parameter")
        else:
            sizes = [stored_object.size]
            if stored_object.data_key.has_parts:
                sizes = [part.size for part in await read_parts()]
                response.headers["x-amz-mp-parts-count"] = str(len(sizes))
            requested = find_part_range(number, sizes)
        if requested is None:
            return 0, stored_object.size
        response.set_status(HTTPStatus.PARTIAL_CONTENT)
        response.headers["Content-Range"] = f"bytes {requested[0]}-{requested[1] - 1}/{stored_object.size}"
        return requested

    async def delete(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Delete an object, or put a delete marker in its place."""
        target = request.parsed.target
        deletion = Deletion(target, request.parsed.headers.get("if-match", ""))
        if await find_protected_objects(self._store, self._key_provider, request, [deletion]):
            raise ServiceError(
                "AccessDenied",
                "Access Denied. A Deny of s3:DeleteObject or s3:DeleteObjectVersion protects this unversioned object.",
            )
        headers = await delete_object(
            self._store, deletion, select_headers(request.parsed.headers, (BYPASS_GOVERNANCE_HEADER,))
        )
        await self._changes.delete_orphans(target)
        return Response(status=HTTPStatus.NO_CONTENT, headers=headers)


def select_headers(headers: Mapping[str, str], names: Iterable[str]) -> dict[str, str]:
    """Return the entries of ``headers`` whose name is in ``names``."""
    return {name: headers[name] for name in names if name in headers}


def find_part_range(number: str, sizes: Sequence[int]) -> tuple[int, int] | None:
    """Return the byte range of a part, given the sizes of all parts; None if the object is empty.

    Raises ServiceError InvalidArgument for a number that no part can have, InvalidPartNumber if there is no such part.
    """
    if _PART_NUMBER_PATTERN.fullmatch(number) is None:
        raise ServiceError("InvalidArgument", "Part number must be an integer between 1 and 10000, inclusive")
    if number not in map(str, range(1, len(sizes) + 1)):
        raise ServiceError("InvalidPartNumber", "The requested partnumber is not satisfiable")
    start = sum(sizes[: int(number) - 1])
    return (start, start + sizes[int(number) - 1]) if sum(sizes) else None


def parse_byte_range(headers: Mapping[str, str], stored_object: StoredObject) -> tuple[int, int] | None:
    """Return the plaintext range that the Range header requests, with an exclusive end.

    Returns None for the whole object: if the header is malformed or has several ranges, or if ``If-Range`` does not
    match. Raises ServiceError InvalidRange if the range lies outside the object.
    """
    unit, _, text = headers["range"].partition("=")
    first, dash, last = text.strip().partition("-")
    unchanged = headers.get("if-range", stored_object.etag) in (
        stored_object.etag,
        stored_object.response.headers.get("Last-Modified"),
    )
    if unit.strip() != "bytes" or not dash or not _RANGE_DIGITS_PATTERN.fullmatch(first + last) or not unchanged:
        return None
    if not first:
        start, end = max(0, stored_object.size - int(last)), stored_object.size if int(last) else 0
    else:
        start, end = int(first), min(int(last) + 1, stored_object.size) if last else stored_object.size
        if last and int(last) < start:
            return None
    if start >= end:
        raise ServiceError("InvalidRange", "The requested range is not satisfiable")
    return start, end


def _build_response_headers(
    stored_object: StoredObject, description: Mapping[str, str], request: AuthorizedRequest
) -> CIMultiDict[str]:
    """Return the response headers of GetObject or HeadObject."""
    headers = extract_object_headers(stored_object.response)
    for name in select_persistent_headers(headers):
        headers.popall(name)
    headers.update(description)
    headers.update(
        {
            "Accept-Ranges": "bytes",
            **build_encryption_headers(stored_object.data_key.key_arn),
            **request.response_headers,
        }
    )
    headers.pop(_TAG_COUNT_HEADER, None)
    if stored_object.state.tags:
        headers[_TAG_COUNT_HEADER] = str(len(stored_object.state.tags))
    for name, value in request.parsed.parameters.items():
        if name.startswith("response-"):
            headers[name.removeprefix("response-")] = value
    return headers
