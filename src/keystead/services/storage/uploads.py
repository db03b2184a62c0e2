"""Serves multipart uploads: each part is encrypted on arrival, and a sealed manifest completes the object.

The upload's encrypted data key is stored in the system bucket, so that any storage service can accept any part. A part
below the minimum size is also stored there: it can only be the last part, and the manifest must be appended to it.
"""

import re
from collections import OrderedDict
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping
from functools import partial
from hashlib import md5
from http import HTTPStatus
from itertools import pairwise
from typing import Final

import msgspec
from aiohttp.web import BaseRequest, Response

from keystead.core.objects import layout
from keystead.core.objects.data_keys import METADATA, Original, decode_original
from keystead.core.objects.descriptions import description
from keystead.core.objects.documents import document, name_of, parse_document
from keystead.core.objects.headers import WHOLE_SIZE
from keystead.core.objects.ranges import copied_range
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Secret
from keystead.services.storage import streams
from keystead.services.storage.answers import (
    damaged,
    encryption_headers,
    object_headers,
    shown_time,
    xml_answer,
)
from keystead.services.storage.bodies import Body
from keystead.services.storage.checksums import CHECKSUM, PartChecksums, given_checksums
from keystead.services.storage.customers import Customers, ReceivedRequest
from keystead.services.storage.object_store import ObjectStore, quoted, require_success
from keystead.services.storage.objects import LARGEST_UPLOAD, selected
from keystead.services.storage.part_records import PartRecords
from keystead.services.storage.records import COMPLETED
from keystead.services.storage.stored_objects import StoredObjects, place, until_undisturbed
from keystead.services.storage.transfers import Transfers
from keystead.services.storage.upload_records import UPLOADS_PREFIX, delete_upload_records, hash_upload
from keystead.services.storage.writes import check_completion, check_new_upload, require_stored

_CACHED: Final = 1_024
_CHECKSUMS: Final = "-checksums"
"""Ends the name of the record that holds a part's checksums."""
_CHECKSUM_ELEMENT: Final = "Checksum"
_UPLOAD_ID: Final = re.compile(r"[A-Za-z0-9._~+/=-]{1,512}")
_NUMBER: Final = re.compile(r"[0-9]{1,5}")
"""Bounded, because ``int`` fails on thousands of digits."""
_DOCUMENT: Final = 2 * 1024 * 1024
"""Maximum size of the body of CompleteMultipartUpload."""


class ListedPart(msgspec.Struct, frozen=True, gc=False):
    """A part as the client or the object store lists it."""

    number: int
    etag: str


class Uploads:
    """Serves requests on multipart uploads. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        customers: Customers,
        stored: StoredObjects,
        transfers: Transfers,
        randomness: Randomness,
    ) -> None:
        self._store = store
        self._customers = customers
        self._stored = stored
        self._transfers = transfers
        self._randomness = randomness
        self._records = PartRecords(store, randomness)
        self._originals: OrderedDict[str, Original] = OrderedDict()
        """The envelope metadata of recent uploads."""

    async def create(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Begin an upload."""
        target = received.parsed.target
        described = description(received.parsed.headers)
        new = await self._customers.new_data_key(received, has_parts=True)
        with new.secret as key:
            original = await self._stored.original(new.stored, key, described)
        headers = {**described, METADATA: original.encode()}
        check_new_upload(self._store, headers)
        response, answer = await self._store.read("POST", place(target), "uploads", headers)
        require_success(response, answer)
        upload = parse_document(answer).findtext("{*}UploadId") or ""
        await self._store.put(_state(target, upload), original.encode().encode())
        shown = document(
            "InitiateMultipartUploadResult", {"Bucket": target.bucket, "Key": target.key, "UploadId": upload}
        )
        return xml_answer(shown, encryption_headers(new.stored.key_arn))

    async def put_part(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Store a part from the request's body."""
        body = Body(http, received.parsed.headers, partial(self._customers.verify_chunks, received))
        number = _number_of(received)
        if body.size > LARGEST_UPLOAD:
            raise ServiceError("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        stored = await self._original(received.parsed.target, _upload_of(received))
        (key,) = await self._customers.data_keys(received, (stored.data_key,))
        with key, self._transfers.begin(http) as transfer:
            part = layout.Part(number, body.size)
            etag, _ = await self._store_part(received, stored, part, key, transfer.sent(body), body.checksums)
        return Response(headers={"ETag": etag, **encryption_headers(stored.data_key.key_arn)})

    async def copy_part(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Store a part from another object, decrypting it and encrypting it under the upload's data key."""
        return await until_undisturbed(lambda: self._copy_part(received))

    async def _copy_part(self, received: ReceivedRequest) -> Response:
        number = _number_of(received)
        stored = await self._original(received.parsed.target, _upload_of(received))
        found = await self._stored.find_source(received)
        wanted = received.parsed.headers.get("x-amz-copy-source-range")
        start, end = (0, found.size) if wanted is None else copied_range(wanted, found.size)
        source_key, key = await self._customers.data_keys(received, found.data_keys, (stored.data_key,))
        with source_key, key:
            content = self._stored.content(found, source_key, start, end)
            part = layout.Part(number, end - start)
            etag, answered = await self._store_part(received, stored, part, key, content)
        shown = document("CopyPartResult", {"ETag": etag, "LastModified": shown_time(answered)})
        return xml_answer(shown, encryption_headers(stored.data_key.key_arn))

    async def _store_part(
        self,
        received: ReceivedRequest,
        stored: Original,
        part: layout.Part,
        key: Secret,
        content: AsyncIterable[bytes],
        given: Callable[[], Mapping[str, bytes]] = dict,
    ) -> tuple[str, str]:
        """Store a part; return its ETag and the Date header of the object store's response.

        ``get_client_checksums`` returns the checksums that the client sent, by algorithm, once the content has been
        read.
        """
        self._store.require_room(part.size)
        target, upload, checksums = received.parsed.target, _upload_of(received), PartChecksums()
        stream = streams.encrypted(checksums.passing(content), part, stored.label, key.view, self._randomness)
        body: AsyncIterator[bytes] | bytes = stream
        if part.size < layout.SMALLEST_PART:
            body = b"".join([piece async for piece in stream])
        headers = {"content-length": str(layout.stream_size(part.size))}
        query = f"partNumber={part.number}&uploadId={quoted(upload)}"
        response, answer = await self._store.read("PUT", place(target), query, headers, body)
        require_success(response, answer)
        etag = _quoted_etag(response.headers.get("ETag", ""))
        if isinstance(body, bytes):
            await self._store.put(_kept_part(target, upload, ListedPart(part.number, etag)), body)
        if stored.seal:
            name = _kept_part(target, upload, ListedPart(part.number, etag), _CHECKSUMS)
            await self._records.keep(name, key, {**checksums.computed(), **given()})
        return etag, response.headers.get("Date", "")

    async def complete(self, received: ReceivedRequest, http: BaseRequest) -> Response:
        """Assemble the parts that the client lists into an object, with a manifest of those parts."""
        upload, target = _upload_of(received), received.parsed.target
        # The checksum headers describe the object, not the body of this request.
        headers = {name: value for name, value in received.parsed.headers.items() if not name.startswith(CHECKSUM)}
        body = await Body(http, headers).read(_DOCUMENT)
        listed, checksums = listed_parts(body), _listed_checksums(body)
        etag, _ = await self._store.get(_completed(target, upload))
        if etag:  # a retry after a lost response
            await self._customers.permit(received)
            return _completion(http, target, etag.decode(), {})
        stored = await self._original(target, upload)
        (key,) = await self._customers.data_keys(received, (stored.data_key,))
        try:
            with key:
                made, answered = await self._make(received, stored, listed, checksums, key)
        except ServiceError:
            made, answered = await self._made(target, stored), {}
            if not made:
                raise
        await self._store.put(_completed(target, upload), made.encode())
        await self._forget(target, upload)
        return _completion(http, target, made, {**answered, **encryption_headers(stored.data_key.key_arn)})

    async def _made(self, target: ObjectName, stored: Original) -> str:
        """Return the object's ETag if this upload created the object, or else an empty string.

        That happens when an earlier attempt completed the upload and was killed before it could record that.
        """
        response = await self._store.send("HEAD", place(target))
        response.close()
        is_same = response.headers.get(METADATA) == stored.encode()
        return response.headers.get("ETag", "") if is_same else ""

    async def _make(
        self,
        received: ReceivedRequest,
        stored: Original,
        listed: list[ListedPart],
        checksums: list[dict[str, str]],
        key: Secret,
    ) -> tuple[str, Mapping[str, str]]:
        """Complete the upload in the object store; return the object's ETag and the response headers."""
        target, upload = received.parsed.target, _upload_of(received)
        check_completion(self._store, received.parsed.headers)
        sizes = await self._sizes(target, upload)
        short, _ = await self._store.get(_kept_part(target, upload, listed[-1]))
        if short:
            sizes[listed[-1]] = len(short)
        parts = _chosen(listed, sizes)
        if received.parsed.headers.get(WHOLE_SIZE, "") not in ("", str(sum(part.size for part in parts))):
            raise ServiceError("InvalidRequest", f"The total size of the parts does not match {WHOLE_SIZE}.")
        if stored.seal:
            names = [_kept_part(target, upload, part, _CHECKSUMS) for part in listed]
            kept = [(name, part.size) for name, part in zip(names, parts, strict=True)]
            try:
                await self._records.verify(key, kept, checksums, given_checksums(received.parsed.headers))
            except (SealError, FormatError):
                raise damaged() from None
        manifest = streams.seal_manifest(layout.encode_manifest(parts), key.view, self._randomness)
        last = ListedPart(parts[-1].number + (0 if short else 1), "")
        query = f"partNumber={last.number}&uploadId={quoted(upload)}"
        response, answer = await self._store.read(
            "PUT", place(target), query, {}, short + layout.trailer(parts, manifest)
        )
        require_success(response, answer)
        last = ListedPart(last.number, _quoted_etag(response.headers.get("ETag", "")))
        stored_parts = [*(listed[:-1] if short else listed), last]
        complete = _list_of(stored_parts)
        given = selected(received.parsed.headers, ("if-match", "if-none-match"))
        response, answer = await self._store.read("POST", place(target), f"uploadId={quoted(upload)}", given, complete)
        await require_stored(self._store, target, given, response, answer)
        made = parse_document(answer).findtext("{*}ETag")
        if made is None:  # a failure after the headers were sent
            raise ServiceError("InternalError", "The object store did not complete the upload. Try again.")
        return made or _compute_etag(stored_parts), object_headers(response)

    async def abort(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """Delete an upload with its parts; raises ServiceError NoSuchUpload if there is none."""
        await self._customers.permit(received)
        upload = _upload_of(received)
        state, _ = await self._store.get(_state(received.parsed.target, upload))
        query = f"uploadId={quoted(upload)}"
        response, answer = await self._store.read("DELETE", place(received.parsed.target), query)
        # A lifecycle rule, or an earlier attempt, may have ended the upload in the object store and left our records.
        if response.status in (HTTPStatus.NO_CONTENT, HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            await self._forget(received.parsed.target, upload)
        require_success(response, answer)
        if not state:
            raise _no_upload()
        return Response(status=HTTPStatus.NO_CONTENT)

    async def list_parts(self, received: ReceivedRequest, _http: BaseRequest) -> Response:
        """List the parts of an upload, with the sizes of their plaintext."""
        await self._customers.permit(received)
        target, asked = received.parsed.target, received.parsed.parameters
        query = "&".join(f"{name}={quoted(value)}" for name, value in sorted(asked.items()) if name != "x-id")
        answer = await self._send_list_parts(target, query)
        shown = [
            (element.tag.rpartition("}")[2], element.text or "")
            for element in parse_document(answer)
            if not len(element) and not element.tag.endswith("}Key")
        ]
        parts = [
            (
                "Part",
                {
                    "PartNumber": str(part.number),
                    "LastModified": modified,
                    "ETag": part.etag,
                    "Size": layout.plain_size_of_stream(size),
                },
            )
            for part, size, modified in _parts_in(answer)
        ]
        return xml_answer(document("ListPartsResult", [("Key", target.key), *shown, *parts]))

    async def _send_list_parts(self, target: ObjectName, query: str) -> bytes:
        """Return the body of the object store's ListParts response; raises ServiceError."""
        response, body = await self._store.read("GET", place(target), query)
        if response.status == HTTPStatus.NOT_FOUND:  # Ceph reports a missing upload as NoSuchKey
            raise _no_upload()
        require_success(response, body)
        return body

    async def _original(self, target: ObjectName, upload: str) -> Original:
        """Return the envelope metadata that an upload was created with; raises ServiceError NoSuchUpload."""
        name = _state(target, upload)
        found = self._originals.get(name)
        if found is not None:
            return found
        state, _ = await self._store.get(name)
        if not state:
            raise _no_upload()
        found = self._originals[name] = decode_original(state)
        if len(self._originals) > _CACHED:
            self._originals.popitem(last=False)
        return found

    async def _sizes(self, target: ObjectName, upload: str) -> dict[ListedPart, int]:
        """Return the stored sizes of the parts that the object store has."""
        sizes: dict[ListedPart, int] = {}
        marker: str | None = "0"
        while marker is not None:
            query = f"part-number-marker={marker}&uploadId={quoted(upload)}"
            answer = await self._send_list_parts(target, query)
            sizes |= {part: size for part, size, _ in _parts_in(answer)}
            root = parse_document(answer)
            marker = root.findtext("{*}NextPartNumberMarker") if root.findtext("{*}IsTruncated") == "true" else None
        return sizes

    async def _forget(self, target: ObjectName, upload: str) -> None:
        """Delete the service's records of an upload."""
        self._originals.pop(_state(target, upload), None)
        await delete_upload_records(self._store, hash_upload(place(target), upload))


def _state(target: ObjectName, upload: str) -> str:
    """Return the path of the record that holds an upload's encrypted data key."""
    return f"{SYSTEM_BUCKET}/{UPLOADS_PREFIX}{hash_upload(place(target), upload)}"


def _completed(target: ObjectName, upload: str) -> str:
    """Return the path of the record with a completed upload's ETag. The object store deletes it after a day."""
    return f"{SYSTEM_BUCKET}/{COMPLETED}{hash_upload(place(target), upload)}"


def _completion(http: BaseRequest, target: ObjectName, etag: str, headers: Mapping[str, str]) -> Response:
    location = f"{http.scheme}://{http.host}{http.path}"
    members = {"Location": location, "Bucket": target.bucket, "Key": target.key, "ETag": etag}
    return xml_answer(document("CompleteMultipartUploadResult", members), headers)


def _kept_part(target: ObjectName, upload: str, part: ListedPart, what: str = "") -> str:
    """Return the path of the record that holds a short part or, with a suffix, other data about a part."""
    return f"{_state(target, upload)}-{part.number}-{sha256(part.etag.encode()).hex()[:32]}{what}"


def _upload_of(received: ReceivedRequest) -> str:
    upload = received.parsed.parameters["uploadId"]
    if _UPLOAD_ID.fullmatch(upload) is None:
        raise _no_upload()
    return upload


def _no_upload() -> ServiceError:
    return ServiceError("NoSuchUpload", "The specified upload does not exist.")


def _number_of(received: ReceivedRequest) -> int:
    number = _part_number(received.parsed.parameters.get("partNumber", ""))
    if not number:
        raise ServiceError("InvalidArgument", f"Part number must be an integer between 1 and {layout.MOST_PARTS}")
    return number


def _part_number(text: str) -> int:
    """Return the part number in a string, or 0 if it is not valid."""
    number = int(text) if _NUMBER.fullmatch(text) else 0
    return number if number <= layout.MOST_PARTS else 0


def _quoted_etag(text: str) -> str:
    """Return an ETag with quotes, which clients and some object stores leave out."""
    return f'"{text.strip().strip(chr(34))}"'


def listed_parts(body: bytes) -> list[ListedPart]:
    """Return the parts that a client lists; raises ServiceError MalformedXML."""
    parts = [
        ListedPart(
            _part_number(part.findtext("{*}PartNumber", "").strip()), _quoted_etag(part.findtext("{*}ETag") or "")
        )
        for part in parse_document(body).iterfind("{*}Part")
    ]
    if not parts or not all(part.number for part in parts):
        raise ServiceError("MalformedXML", "The request must list at least one part, each with a valid part number.")
    return parts


def _listed_checksums(body: bytes) -> list[dict[str, str]]:
    """Return the checksums that a client lists for each part, by algorithm."""
    return [
        {
            name_of(element).removeprefix(_CHECKSUM_ELEMENT).lower(): (element.text or "").strip()
            for element in part
            if name_of(element).startswith(_CHECKSUM_ELEMENT)
        }
        for part in parse_document(body).iterfind("{*}Part")
    ]


def _parts_in(answer: bytes) -> list[tuple[ListedPart, int, str]]:
    """Return the parts in the object store's ListParts response, with their stored sizes and timestamps."""
    return [
        (
            ListedPart(int(part.findtext("{*}PartNumber", "0")), _quoted_etag(part.findtext("{*}ETag", ""))),
            int(part.findtext("{*}Size", "0")),
            part.findtext("{*}LastModified", ""),
        )
        for part in parse_document(answer).iterfind("{*}Part")
    ]


def _compute_etag(parts: list[ListedPart]) -> str:
    """Return the ETag of an object with these parts, which Ceph 16 leaves empty in its response."""
    digests = b"".join(bytes.fromhex(part.etag.strip('"')) for part in parts)
    return f'"{md5(digests, usedforsecurity=False).hexdigest()}-{len(parts)}"'


def _list_of(parts: list[ListedPart]) -> bytes:
    listed = [("Part", {"PartNumber": str(part.number), "ETag": part.etag}) for part in parts]
    return document("CompleteMultipartUpload", listed)


def _chosen(listed: list[ListedPart], sizes: Mapping[ListedPart, int]) -> list[layout.Part]:
    """Return the listed parts with their plaintext sizes.

    Raises ServiceError: InvalidPartOrder, InvalidPart for a part that was not uploaded, EntityTooSmall.
    """
    if any(one.number >= following.number for one, following in pairwise(listed)):
        raise ServiceError("InvalidPartOrder", "The list of parts was not in ascending order.")
    if any(part not in sizes for part in listed):
        raise ServiceError("InvalidPart", "One or more of the specified parts could not be found.")
    try:
        parts = [layout.Part(part.number, layout.plain_size_of_stream(sizes[part])) for part in listed]
    except FormatError:
        raise damaged() from None
    if any(part.size < layout.SMALLEST_PART for part in parts[:-1]):
        raise ServiceError("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
    return parts
