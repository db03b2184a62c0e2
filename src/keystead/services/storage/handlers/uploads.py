"""Serves multipart uploads: each part is encrypted on arrival, and an encrypted list of parts is appended at the end.

The upload's encrypted data key is stored in the service's own *system bucket*, so that any storage service can accept
any part. A part below the minimum size is also stored there: it can only be the last part, and the list of parts (the
*manifest*) must be appended to it.
"""

import re
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping
from functools import partial
from hashlib import md5
from http import HTTPStatus
from itertools import pairwise
from typing import Final

import msgspec
from aiohttp.web import BaseRequest, Response

from keystead.core.objects import layout
from keystead.core.objects.data_keys import EnvelopeMetadata, decode_envelope
from keystead.core.objects.descriptions import parse_object_metadata_headers
from keystead.core.objects.documents import encode_document, get_local_name, parse_document
from keystead.core.objects.headers import OBJECT_SIZE_HEADER
from keystead.core.objects.ranges import parse_copy_range
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.cache import Cache
from keystead.primitives.digest import sha256
from keystead.primitives.secret import Secret
from keystead.services.storage.bodies import RequestBody
from keystead.services.storage.checksums import PartChecksums, extract_checksums
from keystead.services.storage.connections import get_connection
from keystead.services.storage.encryption import streams
from keystead.services.storage.encryption.data_key_provider import DataKeyProvider
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.handlers.objects import MAX_UPLOAD_BYTES, select_headers
from keystead.services.storage.records.bucket_records import COMPLETED_UPLOADS_PREFIX
from keystead.services.storage.records.part_records import PartChecksumStore
from keystead.services.storage.records.upload_records import (
    build_upload_record_path,
    delete_upload_records,
    hash_upload_path_and_id,
)
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import (
    build_damaged_object_error,
    build_encryption_headers,
    build_xml_response,
    extract_object_headers,
    to_xml_timestamp,
)
from keystead.services.storage.slow_responses import keep_client_waiting
from keystead.services.storage.store.object_store import ObjectStore, quote_name, require_success
from keystead.services.storage.store.stored_objects import ObjectReader, build_object_path, retry_on_conflict
from keystead.services.storage.store.transfers import TransferLimiter
from keystead.services.storage.store.versions import VERSION_HEADER, build_source_version_header
from keystead.services.storage.store.writes import (
    check_new_upload,
    check_upload_completion_conditions,
    require_successful_write,
)
from keystead.services.storage.workarounds.completions import CompletionGuard

_CHECKSUMS_SUFFIX: Final = "-checksums"
"""Ends the name of the record that holds a part's checksums."""
_CHECKSUM_ELEMENT_PREFIX: Final = "Checksum"
_UPLOAD_ID_PATTERN: Final = re.compile(r"[A-Za-z0-9._~+/=-]{1,512}")
_PART_NUMBER_PATTERN: Final = re.compile(r"[0-9]{1,5}")
"""Bounded, because ``int`` fails on thousands of digits."""


class ListedPart(msgspec.Struct, frozen=True, gc=False):
    """A part as the client or the object store lists it."""

    number: int
    etag: str


class MultipartUploadHandler:
    """Serves requests on multipart uploads. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        key_provider: DataKeyProvider,
        reader: ObjectReader,
        envelopes: EnvelopeBuilder,
        transfers: TransferLimiter,
        randomness: Randomness,
    ) -> None:
        self._store = store
        self._key_provider = key_provider
        self._reader = reader
        self._envelopes = envelopes
        self._transfers = transfers
        self._randomness = randomness
        self._part_checksums = PartChecksumStore(store, randomness)
        self._envelope_cache: Cache[str, EnvelopeMetadata] = Cache("uploads")
        """The encryption headers, with the encrypted data keys, of recent uploads."""

    async def create(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Begin an upload."""
        target = request.parsed.target
        described = parse_object_metadata_headers(request.parsed.headers)
        data_key = await self._key_provider.generate_data_key(request, has_parts=True)
        with data_key.secret as key:
            seal = self._envelopes.seal_headers(described, key)
        envelope, headers = self._envelopes.build(data_key.stored, seal, described)
        await check_new_upload(self._store, target.bucket, headers)
        response, response_body = await self._store.read("POST", build_object_path(target), "uploads", headers)
        require_success(response, response_body)
        upload = parse_document(response_body).findtext("{*}UploadId") or ""
        await self._store.put(build_upload_record_path(target, upload), envelope.encode().encode())
        result = encode_document(
            "InitiateMultipartUploadResult", {"Bucket": target.bucket, "Key": target.key, "UploadId": upload}
        )
        return build_xml_response(result, build_encryption_headers(data_key.stored.key_arn))

    async def put_part(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Store a part from the request's body."""
        body = RequestBody(http, request.parsed.headers, partial(self._key_provider.verify_chunk_signatures, request))
        number = _require_part_number(request)
        if body.size > MAX_UPLOAD_BYTES:
            raise ServiceError("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        envelope = await self._read_envelope(request.parsed.target, _require_upload_id(request))
        (key,) = await self._key_provider.decrypt_data_keys(request, (envelope.data_key,))
        with key, self._transfers.track_transfer(http) as transfer:
            part = layout.Part(number, body.size)
            etag, _ = await self._store_part(
                request, http, envelope, part, key, transfer.track_stream(body), body.get_checksums
            )
        return Response(headers={"ETag": etag, **build_encryption_headers(envelope.data_key.key_arn)})

    async def copy_part(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Store a part from another object, decrypting it and encrypting it under the upload's data key."""
        return await retry_on_conflict(lambda: self._copy_part(request, http))

    async def _copy_part(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        number = _require_part_number(request)
        envelope = await self._read_envelope(request.parsed.target, _require_upload_id(request))
        found = await self._reader.find_copy_source(request)
        requested_range = request.parsed.headers.get("x-amz-copy-source-range")
        start, end = (0, found.size) if requested_range is None else parse_copy_range(requested_range, found.size)
        part = layout.Part(number, end - start)
        if part.size < layout.MIN_PART_BYTES:  # held in memory, in pieces and joined
            get_connection(http).reserve_memory(2 * part.size)
        headers = {**request.response_headers, **build_encryption_headers(envelope.data_key.key_arn)}
        headers |= build_source_version_header(found.response.headers)
        source_key, key = await self._key_provider.decrypt_data_keys(request, found.data_keys, (envelope.data_key,))
        with source_key, key, self._transfers.track_transfer(http) as transfer:
            content = transfer.track_stream(self._reader.read_plaintext(found, source_key, start, end))
            with keep_client_waiting(http, headers, is_head_known=True):
                etag, http_date = await self._store_part(request, http, envelope, part, key, content)
        result = encode_document("CopyPartResult", {"ETag": etag, "LastModified": to_xml_timestamp(http_date)})
        return build_xml_response(result, headers)

    async def _store_part(
        self,
        request: AuthorizedRequest,
        http: BaseRequest,
        envelope: EnvelopeMetadata,
        part: layout.Part,
        key: Secret,
        content: AsyncIterable[bytes],
        get_client_checksums: Callable[[], Mapping[str, bytes]] = dict,
    ) -> tuple[str, str]:
        """Store a part; return its ETag and the Date header of the object store's response.

        ``get_client_checksums`` returns the checksums that the client sent, by algorithm, once the content has been
        read.
        """
        self._store.require_capacity(part.size)
        target, upload, checksums = request.parsed.target, _require_upload_id(request), PartChecksums()
        stream = streams.encrypt_stream(
            checksums.update_from_stream(content), part, envelope.label, key.view, self._randomness
        )
        body: AsyncIterator[bytes] | bytes = stream
        if part.size < layout.MIN_PART_BYTES:
            body = await get_connection(http).receive_document(_join_stream(stream))
        headers = {"content-length": str(layout.compute_encrypted_stream_size(part.size))}
        query = f"partNumber={part.number}&uploadId={quote_name(upload)}"
        response, response_body = await self._store.read("PUT", build_object_path(target), query, headers, body)
        require_success(response, response_body)
        etag = _quote_etag(response.headers.get("ETag", ""))
        if isinstance(body, bytes):
            await self._store.put(_build_part_record_path(target, upload, ListedPart(part.number, etag)), body)
        if envelope.seal:
            name = _build_part_record_path(target, upload, ListedPart(part.number, etag), _CHECKSUMS_SUFFIX)
            await self._part_checksums.save(name, key, {**checksums.get_checksums(), **get_client_checksums()})
        return etag, response.headers.get("Date", "")

    async def complete(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Assemble the parts that the client lists into an object, with a manifest of those parts."""
        with keep_client_waiting(http, request.response_headers, is_head_known=False):
            return await self._complete(request, http)

    async def _complete(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        upload, target = _require_upload_id(request), request.parsed.target
        body = request.document
        listed, checksums = parse_listed_parts(body), _parse_listed_checksums(body)
        etag, _ = await self._store.get(_build_completion_record_path(target, upload))
        if etag:  # a retry after a lost response
            return _build_completion_response(http, target, etag.decode(), {})
        envelope = await self._read_envelope(target, upload)
        (key,) = await self._key_provider.decrypt_data_keys(request, (envelope.data_key,))
        try:
            with key:
                object_etag, store_headers = await self._complete_in_store(request, envelope, listed, checksums, key)
        except ServiceError:
            # This request or an earlier one may have taken effect, although its response never arrived.
            current = await CompletionGuard(self._store, target, upload, envelope.encode()).recover(
                _format_part_list(listed)
            )
            if "ETag" not in current:
                raise
            object_etag, store_headers = current["ETag"], select_headers(current, (VERSION_HEADER,))
        await self._store.put(_build_completion_record_path(target, upload), object_etag.encode())
        await self._delete_records(target, upload)
        return _build_completion_response(
            http, target, object_etag, {**store_headers, **build_encryption_headers(envelope.data_key.key_arn)}
        )

    async def _complete_in_store(
        self,
        request: AuthorizedRequest,
        envelope: EnvelopeMetadata,
        listed: list[ListedPart],
        checksums: list[dict[str, str]],
        key: Secret,
    ) -> tuple[str, Mapping[str, str]]:
        """Complete the upload in the object store; return the object's ETag and the response headers."""
        target, upload = request.parsed.target, _require_upload_id(request)
        check_upload_completion_conditions(self._store, request.parsed.headers)
        sizes = await self._list_part_sizes(target, upload)
        guard = CompletionGuard(self._store, target, upload, envelope.encode())
        await guard.require_first_attempt(has_unlisted_parts=bool(sizes.keys() - set(listed)))
        short_part, _ = await self._store.get(_build_part_record_path(target, upload, listed[-1]))
        if short_part:
            sizes[listed[-1]] = len(short_part)
        parts = _validate_listed_parts(listed, sizes)
        if request.parsed.headers.get(OBJECT_SIZE_HEADER, "") not in ("", str(sum(part.size for part in parts))):
            raise ServiceError("InvalidRequest", f"The total size of the parts does not match {OBJECT_SIZE_HEADER}.")
        if envelope.seal:
            names = [_build_part_record_path(target, upload, part, _CHECKSUMS_SUFFIX) for part in listed]
            checksum_records = [(name, part.size) for name, part in zip(names, parts, strict=True)]
            try:
                await self._part_checksums.verify(
                    key, checksum_records, checksums, extract_checksums(request.parsed.headers)
                )
            except SealError, FormatError:
                raise build_damaged_object_error() from None
        manifest = streams.seal_manifest(layout.encode_manifest(parts), key.view, self._randomness)
        last = ListedPart(parts[-1].number + (0 if short_part else 1), "")
        query = f"partNumber={last.number}&uploadId={quote_name(upload)}"
        response, response_body = await self._store.read(
            "PUT", build_object_path(target), query, {}, short_part + layout.build_trailer(parts, manifest)
        )
        require_success(response, response_body)
        last = ListedPart(last.number, _quote_etag(response.headers.get("ETag", "")))
        stored_parts = [*(listed[:-1] if short_part else listed), last]
        complete = _format_part_list(stored_parts)
        conditions = select_headers(request.parsed.headers, ("if-match", "if-none-match"))
        await guard.record_attempt(_format_part_list(listed))
        response, response_body = await self._store.read(
            "POST", build_object_path(target), f"uploadId={quote_name(upload)}", conditions, complete
        )
        await guard.forget_rejected_attempt(response.status)
        await require_successful_write(self._store, target, conditions, response, response_body)
        etag = parse_document(response_body).findtext("{*}ETag")
        if etag is None:  # a failure after the headers were sent
            raise ServiceError("InternalError", "The object store did not complete the upload. Try again.")
        return etag or _compute_etag(stored_parts), extract_object_headers(response)

    async def abort(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """Delete an upload with its parts; raises ServiceError NoSuchUpload if there is none."""
        upload = _require_upload_id(request)
        state, _ = await self._store.get(build_upload_record_path(request.parsed.target, upload))
        await CompletionGuard(self._store, request.parsed.target, upload, state.decode("latin-1")).require_safe_abort()
        query = f"uploadId={quote_name(upload)}"
        response, response_body = await self._store.read("DELETE", build_object_path(request.parsed.target), query)
        # A lifecycle rule, or an earlier attempt, may have ended the upload in the object store and left our records.
        if response.status in (HTTPStatus.NO_CONTENT, HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            await self._delete_records(request.parsed.target, upload)
        require_success(response, response_body)
        if not state:
            raise _build_no_such_upload_error()
        return Response(status=HTTPStatus.NO_CONTENT)

    async def list_parts(self, request: AuthorizedRequest, _http: BaseRequest) -> Response:
        """List the parts of an upload, with the sizes of their plaintext."""
        target, parameters = request.parsed.target, request.parsed.parameters
        envelope = await self._read_envelope(target, _require_upload_id(request))
        for key in await self._key_provider.decrypt_data_keys(request, (envelope.data_key,)):
            key.wipe()  # only the permission is needed, as in Amazon S3
        query = "&".join(f"{name}={quote_name(value)}" for name, value in sorted(parameters.items()))
        response_body = await self._send_list_parts(target, query)
        result = [
            (element.tag.rpartition("}")[2], element.text or "")
            for element in parse_document(response_body)
            if not len(element) and not element.tag.endswith("}Key")
        ]
        parts = [
            (
                "Part",
                {
                    "PartNumber": str(part.number),
                    "LastModified": modified,
                    "ETag": part.etag,
                    "Size": layout.compute_stream_plaintext_size(size),
                },
            )
            for part, size, modified in _parse_list_parts_response(response_body)
        ]
        return build_xml_response(encode_document("ListPartsResult", [("Key", target.key), *result, *parts]))

    async def _send_list_parts(self, target: ObjectName, query: str) -> bytes:
        """Return the body of the object store's ListParts response; raises ServiceError."""
        response, body = await self._store.read("GET", build_object_path(target), query)
        if response.status == HTTPStatus.NOT_FOUND:  # Ceph reports a missing upload as NoSuchKey
            raise _build_no_such_upload_error()
        require_success(response, body)
        return body

    async def _read_envelope(self, target: ObjectName, upload: str) -> EnvelopeMetadata:
        """Return the encryption header that an upload was created with; raises ServiceError NoSuchUpload."""
        envelope = await self.find_envelope(target, upload)
        if envelope is None:
            raise _build_no_such_upload_error()
        return envelope

    async def find_envelope(self, target: ObjectName, upload: str) -> EnvelopeMetadata | None:
        """Return the encryption header of an upload, or None if there is no such upload; raises FormatError."""
        name = build_upload_record_path(target, upload)
        found = self._envelope_cache.get(name)
        if found is not None:
            return found
        state, _ = await self._store.get(name)
        if not state:
            return None
        return self._envelope_cache.put(name, decode_envelope(state), 1_000 + 32 * len(state))

    async def _list_part_sizes(self, target: ObjectName, upload: str) -> dict[ListedPart, int]:
        """Return the stored sizes of the parts that the object store has."""
        sizes: dict[ListedPart, int] = {}
        marker: str | None = "0"
        while marker is not None:
            query = f"part-number-marker={marker}&uploadId={quote_name(upload)}"
            response_body = await self._send_list_parts(target, query)
            sizes |= {part: size for part, size, _ in _parse_list_parts_response(response_body)}
            root = parse_document(response_body)
            marker = root.findtext("{*}NextPartNumberMarker") if root.findtext("{*}IsTruncated") == "true" else None
        return sizes

    async def _delete_records(self, target: ObjectName, upload: str) -> None:
        """Delete the service's records of an upload."""
        self._envelope_cache.discard(build_upload_record_path(target, upload))
        await delete_upload_records(self._store, hash_upload_path_and_id(build_object_path(target), upload))


async def _join_stream(stream: AsyncIterable[bytes]) -> bytes:
    return b"".join([piece async for piece in stream])


def _build_completion_record_path(target: ObjectName, upload: str) -> str:
    """Return the path at which the ETag of a completed upload is saved. The saved ETag expires after a day."""
    return f"{SYSTEM_BUCKET}/{COMPLETED_UPLOADS_PREFIX}{hash_upload_path_and_id(build_object_path(target), upload)}"


def _build_completion_response(
    http: BaseRequest, target: ObjectName, etag: str, headers: Mapping[str, str]
) -> Response:
    location = f"{http.scheme}://{http.host}{http.path}"
    members = {"Location": location, "Bucket": target.bucket, "Key": target.key, "ETag": etag}
    return build_xml_response(encode_document("CompleteMultipartUploadResult", members), headers)


def _build_part_record_path(target: ObjectName, upload: str, part: ListedPart, suffix: str = "") -> str:
    """Return the path of a record about one part of a multipart upload.

    If ``suffix`` is empty, the record is a copy of a part that is below the minimum size. If it is
    ``_CHECKSUMS_SUFFIX``, the record holds the part's checksums.
    """
    etag_hash = sha256(part.etag.encode()).hex()[:32]
    return f"{build_upload_record_path(target, upload)}-{part.number}-{etag_hash}{suffix}"


def _require_upload_id(request: AuthorizedRequest) -> str:
    upload = request.parsed.parameters["uploadId"]
    if _UPLOAD_ID_PATTERN.fullmatch(upload) is None:
        raise _build_no_such_upload_error()
    return upload


def _build_no_such_upload_error() -> ServiceError:
    return ServiceError("NoSuchUpload", "The specified upload does not exist.")


def _require_part_number(request: AuthorizedRequest) -> int:
    number = _parse_part_number(request.parsed.parameters.get("partNumber", ""))
    if not number:
        raise ServiceError("InvalidArgument", f"Part number must be an integer between 1 and {layout.MAX_PARTS}")
    return number


def _parse_part_number(text: str) -> int:
    """Convert a string to a part number; return 0 if it is not a valid one."""
    number = int(text) if _PART_NUMBER_PATTERN.fullmatch(text) else 0
    return number if number <= layout.MAX_PARTS else 0


def _quote_etag(text: str) -> str:
    """Return the ETag in double quotes. Clients and some object stores omit them."""
    return f'"{text.strip().strip(chr(34))}"'


def parse_listed_parts(body: bytes) -> list[ListedPart]:
    """Return the parts that a client lists; raises ServiceError MalformedXML."""
    parts = [
        ListedPart(
            _parse_part_number(part.findtext("{*}PartNumber", "").strip()), _quote_etag(part.findtext("{*}ETag") or "")
        )
        for part in parse_document(body).iterfind("{*}Part")
    ]
    if not parts or not all(part.number for part in parts):
        raise ServiceError("MalformedXML", "The request must list at least one part, each with a valid part number.")
    return parts


def _parse_listed_checksums(body: bytes) -> list[dict[str, str]]:
    """Return the checksums that a client lists for each part, by algorithm."""
    return [
        {
            get_local_name(element).removeprefix(_CHECKSUM_ELEMENT_PREFIX).lower(): (element.text or "").strip()
            for element in part
            if get_local_name(element).startswith(_CHECKSUM_ELEMENT_PREFIX)
        }
        for part in parse_document(body).iterfind("{*}Part")
    ]


def _parse_list_parts_response(response_body: bytes) -> list[tuple[ListedPart, int, str]]:
    """Return the parts in the object store's ListParts response, with their stored sizes and timestamps."""
    return [
        (
            ListedPart(int(part.findtext("{*}PartNumber", "0")), _quote_etag(part.findtext("{*}ETag", ""))),
            int(part.findtext("{*}Size", "0")),
            part.findtext("{*}LastModified", ""),
        )
        for part in parse_document(response_body).iterfind("{*}Part")
    ]


def _compute_etag(parts: list[ListedPart]) -> str:
    """Compute a multipart object's ETag from its parts. This is needed because Ceph 16 returns an empty ETag."""
    digests = b"".join(bytes.fromhex(part.etag.strip('"')) for part in parts)
    return f'"{md5(digests, usedforsecurity=False).hexdigest()}-{len(parts)}"'


def _format_part_list(parts: list[ListedPart]) -> bytes:
    listed = [("Part", {"PartNumber": str(part.number), "ETag": part.etag}) for part in parts]
    return encode_document("CompleteMultipartUpload", listed)


def _validate_listed_parts(listed: list[ListedPart], sizes: Mapping[ListedPart, int]) -> list[layout.Part]:
    """Return the listed parts with their plaintext sizes.

    Raises ServiceError: InvalidPartOrder, InvalidPart for a part that was not uploaded, EntityTooSmall.
    """
    if any(previous.number >= following.number for previous, following in pairwise(listed)):
        raise ServiceError("InvalidPartOrder", "The list of parts was not in ascending order.")
    if any(part not in sizes for part in listed):
        raise ServiceError("InvalidPart", "One or more of the specified parts could not be found.")
    try:
        parts = [layout.Part(part.number, layout.compute_stream_plaintext_size(sizes[part])) for part in listed]
    except FormatError:
        raise build_damaged_object_error() from None
    if any(part.size < layout.MIN_PART_BYTES for part in parts[:-1]):
        raise ServiceError("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size")
    return parts
