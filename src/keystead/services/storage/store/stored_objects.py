"""Looks up stored objects and reads their content, while other requests may be replacing them."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from typing import Final

import aiohttp
import msgspec
from msgspec.structs import replace

from keystead.core.objects import layout
from keystead.core.objects.amendments import Amendment
from keystead.core.objects.data_keys import (
    DATA_KEY_TAG,
    ENVELOPE_HEADER,
    EnvelopeMetadata,
    StoredDataKey,
    decode_data_key,
    decode_envelope,
    parse_tagging_document,
)
from keystead.core.objects.descriptions import select_persistent_headers
from keystead.core.objects.headers import COPY_SOURCE_HEADER, STORAGE_CLASS_HEADER
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import ObjectName
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.encryption import streams
from keystead.services.storage.records.amendments import AmendmentStore, DamagedAmendment
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import build_damaged_object_error, extract_object_headers
from keystead.services.storage.store.downloads import RangeDownload
from keystead.services.storage.store.object_store import (
    ObjectStore,
    StoreError,
    build_store_unavailable_error,
    quote_name,
    read_body,
    require_success,
)
from keystead.services.storage.store.versions import build_invalid_version_error
from keystead.services.storage.workarounds.lost_content import send_read
from keystead.services.storage.workarounds.remnants import is_empty_object_left_by_ceph
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_TAG_COUNT_HEADER: Final = "x-amz-tagging-count"
_VERSION_ID_HEADER: Final = "x-amz-version-id"
_PRECONDITION_FAILED_MESSAGE: Final = "At least one of the pre-conditions you specified did not hold"
_MANIFEST_READ_BYTES: Final = 65_536
"""Reading this much from the end of an object nearly always gets its whole manifest."""
_MAX_CONFLICT_ATTEMPTS: Final = 32
_REPLACED_CONTENT_TYPE: Final = "application/octet-stream"
"""SeaweedFS replaces this content type with a guess from the stored name, for example if that ends with ``.123``."""


class Replaced(ServiceError):
    """Another request replaced or changed the object, so this request must be retried."""

    def __init__(self) -> None:
        super().__init__("OperationAborted", "Another request has replaced the object. Try again.")


class StoredObject(msgspec.Struct, frozen=True, gc=False):
    """An object in the object store, as its headers and the record of its later changes (amendment) describe it."""

    name: ObjectName
    response: aiohttp.ClientResponse
    envelope: EnvelopeMetadata
    """The encryption header that the object was stored with. It is unique to this stored object."""
    data_keys: tuple[StoredDataKey, ...]
    """The current encrypted data key, followed by earlier ones under other material of the same KMS key."""
    size: int
    """Size of the plaintext in bytes."""
    stored_size: int
    state: Amendment
    amendment_etag: str
    """Empty if the object has no amendment."""

    @property
    def data_key(self) -> StoredDataKey:
        """The current encrypted data key."""
        return self.data_keys[0]

    @property
    def description(self) -> Mapping[str, str]:
        """The object's current content headers and user metadata."""
        # The seal covers only the selected names, so the store must not be able to add others, such as Set-Cookie.
        if self.state.description is not None:
            return select_persistent_headers(self.state.description)
        if self.envelope.headers is not None:
            enclosed = select_persistent_headers(self.envelope.headers)
            if STORAGE_CLASS_HEADER in self.response.headers:
                enclosed[STORAGE_CLASS_HEADER] = self.response.headers[STORAGE_CLASS_HEADER]
            return enclosed
        stored = dict.fromkeys(self.envelope.empty_headers, "") | select_persistent_headers(
            extract_object_headers(self.response)
        )
        return {name: value.encode(errors="surrogateescape").decode(errors="replace") for name, value in stored.items()}

    def verify_metadata_headers(self, key: Secret) -> Mapping[str, str]:
        """Return the content headers and user metadata that match their authentication tag; raises ServiceError."""
        reported = self.description
        if not self.envelope.seal:
            return reported
        sealed = self.envelope.seal if self.state.description is None else self.state.seal
        # The second candidate gives the store no choice: only the one that the client sent can match the tag.
        for candidate in (reported, {**reported, "content-type": _REPLACED_CONTENT_TYPE}):
            with suppress(SealError):
                streams.verify_metadata_headers(candidate, sealed, key.view)
                return candidate
        raise build_damaged_object_error() if self.state.description is None else DamagedAmendment()

    @property
    def etag(self) -> str:
        """The ETag in the object store."""
        return self.response.headers.get("ETag", "")


async def retry_on_conflict[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Retry ``attempt`` while concurrent writes replace the object; raise SlowDown after too many tries."""
    for _ in range(_MAX_CONFLICT_ATTEMPTS):
        with suppress(Replaced):
            return await attempt()
    raise ServiceError("SlowDown", "Please reduce your request rate.")


class ObjectReader:
    """Finds and reads the objects in the object store. Owned by one event loop."""

    def __init__(self, store: ObjectStore, amendments: AmendmentStore) -> None:
        self._store = store
        self._amendments = amendments

    async def find(self, name: ObjectName, conditions: Mapping[str, str], method: str = "HEAD") -> StoredObject:
        """Look up an object, subject to HTTP conditions such as If-Match.

        Raises StoreError if the object does not exist or does not meet the conditions. Raises ServiceError if the
        object exists but is not in Keystead's encrypted format.
        """
        return await retry_on_conflict(lambda: self._find(name, conditions, method))

    async def _find(self, name: ObjectName, conditions: Mapping[str, str], method: str) -> StoredObject:
        response = await self._send_get_or_head_request(name, conditions, method)
        try:
            return await self._build_stored_object(name, response)
        except FormatError:
            response.close()
            raise build_damaged_object_error() from None
        except BaseException:
            response.close()
            raise

    async def _send_get_or_head_request(
        self, name: ObjectName, conditions: Mapping[str, str], method: str
    ) -> aiohttp.ClientResponse:
        """Request an object from the object store, and return the response with its body unread.

        Raises StoreError if the object does not exist or does not meet the conditions, and ServiceError for other
        failures.
        """
        for _ in range(_MAX_CONFLICT_ATTEMPTS):
            response = await send_read(
                self._store, method, build_object_path(name), build_query_string_for_object(name), conditions
            )
            if response.status != HTTPStatus.OK:
                require_success(response, await read_body(response))
                raise build_damaged_object_error()
            if not is_empty_object_left_by_ceph(self._store, response):
                return response
            # Look again, because an older version may be about to take the place of the deleted one.
            response.close()
        raise StoreError(HTTPStatus.NOT_FOUND, b"")

    async def _build_stored_object(self, name: ObjectName, response: aiohttp.ClientResponse) -> StoredObject:
        """Build a ``StoredObject`` from an object's response headers and any later updates to its metadata.

        Raises FormatError if the object is not in Keystead's encrypted format.
        """
        is_version_ignored = name.version not in ("", "null") and _VERSION_ID_HEADER not in response.headers
        if is_version_ignored and self._store.product is ObjectStoreSoftware.SEAWEEDFS:  # in a bucket without versions
            raise build_invalid_version_error()
        stored_size, text = int(response.headers.get("Content-Length", "0")), response.headers.get(ENVELOPE_HEADER, "")
        size, original = layout.compute_plaintext_size(stored_size), decode_envelope(text)
        original_key = original.data_key
        if size is None:
            raise FormatError("the stored size is not valid for an encrypted object")
        state, revision = await self._amendments.read(name, text)
        if state is None:
            state = await self._read_metadata_from_object_tags(name, response)
        data_keys = state.data_keys or (original_key,)
        if original_key.key_arn == data_keys[0].key_arn and original_key not in data_keys:
            data_keys = (*data_keys, original_key)
        return StoredObject(name, response, original, data_keys, size, stored_size, state, revision)

    async def _read_metadata_from_object_tags(self, name: ObjectName, response: aiohttp.ClientResponse) -> Amendment:
        """Return the tags and data key of an object that has no metadata update record.

        These are its original tags, and the re-encrypted data key that version 0.2.0 may have stored in a tag.
        """
        if response.headers.get(_TAG_COUNT_HEADER, "0") == "0":
            return Amendment(tags={})
        tags = await self._read_original_tags(name, response)
        newer = tags.pop(DATA_KEY_TAG, None)
        return Amendment(tags=tags, data_keys=() if newer is None else (decode_data_key(newer),))

    async def _read_original_tags(self, name: ObjectName, response: aiohttp.ClientResponse) -> dict[str, str]:
        """Return the tags that the object store holds for the object version in ``response``.

        Raises the exception ``Replaced`` if another request has deleted or overwritten that version.
        """
        version = response.headers.get(_VERSION_ID_HEADER, "null")
        if version != "null":  # a version with an ID is never replaced
            name = ObjectName(name.bucket, name.key, version)
        tagging_response, tagging = await self._store.read(
            "GET", build_object_path(name), build_query_string_for_object(name, "tagging")
        )
        if tagging_response.status == HTTPStatus.NOT_FOUND:
            raise Replaced
        require_success(tagging_response, tagging)
        if version == "null":
            await self._require_unchanged(name, response)
        return parse_tagging_document(tagging)

    async def _require_unchanged(self, name: ObjectName, response: aiohttp.ClientResponse) -> None:
        """Raise ``Replaced`` if the object has been overwritten or deleted since ``response`` was received."""
        current = await self._store.send("HEAD", build_object_path(name), build_query_string_for_object(name))
        current.close()
        if current.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise build_store_unavailable_error()
        if current.headers.get(ENVELOPE_HEADER) != response.headers[ENVELOPE_HEADER]:
            raise Replaced

    async def read_plaintext(
        self,
        stored_object: StoredObject,
        key: Secret,
        start: int,
        end: int,
        full_response: aiohttp.ClientResponse | None = None,
    ) -> AsyncGenerator[bytes]:
        """Yield the plaintext from ``start`` up to ``end``, reusing ``full_response`` if the object is already open.

        Raises ServiceError before yielding any byte that fails authentication. If another request has overwritten or
        deleted the object, this may raise the exception ``Replaced``, but only before the first byte is yielded.
        """
        try:
            parts = (
                await self.read_parts(stored_object, key)
                if stored_object.data_key.has_parts
                else (layout.Part(0, stored_object.size),)
            )
            plan, header = layout.plan_read(parts, start, end), b""
            if plan.header_offset is not None:
                header = await self._read_range(
                    stored_object, plan.header_offset, plan.header_offset + layout.STREAM_HEADER_BYTES
                )
            label = stored_object.envelope.label
            response = full_response or await self._open_range(stored_object, plan.start, plan.end)
            resume = partial(self._reopen_range, stored_object, end=plan.end)
            with closing(RangeDownload(response, plan.start, resume)) as download:
                async for piece in streams.decrypt_stream(download, plan, label, key.view, header):
                    yield piece
        except SealError, FormatError:
            raise build_damaged_object_error() from None

    async def _reopen_range(self, stored_object: StoredObject, start: int, end: int) -> aiohttp.ClientResponse:
        """Continue a download with the same version of the object, even if that is no longer the current one."""
        version = stored_object.response.headers.get(_VERSION_ID_HEADER, stored_object.name.version)
        name = replace(stored_object.name, version=version)
        try:
            return await self._open_range(replace(stored_object, name=name), start, end)
        except Replaced:
            # Callers start over after Replaced, which would append the new object to a part of the old one.
            raise ServiceError("ServiceUnavailable", "The object was replaced while it was read. Try again.") from None

    async def read_parts(self, stored_object: StoredObject, key: Secret) -> tuple[layout.Part, ...]:
        """Return the parts in the manifest at the end of an object; raises SealError, FormatError, Replaced."""
        end = stored_object.stored_size - layout.MANIFEST_LENGTH_FIELD.size
        tail = await self._read_range(
            stored_object, max(0, stored_object.stored_size - _MANIFEST_READ_BYTES), stored_object.stored_size
        )
        (length,) = layout.MANIFEST_LENGTH_FIELD.unpack(tail[-layout.MANIFEST_LENGTH_FIELD.size :])
        if length > end:
            raise FormatError("the multipart object is damaged: its list of parts claims to be longer than the object")
        sealed = tail[: -layout.MANIFEST_LENGTH_FIELD.size][-length:]
        if len(sealed) < length:
            sealed = await self._read_range(stored_object, end - length, end)
        return layout.decode_manifest(streams.open_manifest(sealed, key.view), stored_object.size)

    async def open_ciphertext(self, stored_object: StoredObject) -> aiohttp.ClientResponse:
        """Start downloading an object's encrypted content.

        Raises the exception ``Replaced`` if the object has been overwritten or deleted since it was looked up.
        """
        return await self._open_range(stored_object, 0, stored_object.stored_size)

    async def _open_range(self, stored_object: StoredObject, start: int, end: int) -> aiohttp.ClientResponse:
        """Start downloading a byte range of an object's encrypted content.

        Raises the exception ``Replaced`` if the object has been overwritten or deleted since it was looked up.
        """
        headers = {"range": f"bytes={start}-{end - 1}"}
        # A version with an ID is never replaced, and SeaweedFS 4.18 would test the condition on the current version.
        if stored_object.name.version in ("", "null"):
            headers["if-match"] = stored_object.etag
        response = await send_read(
            self._store,
            "GET",
            build_object_path(stored_object.name),
            build_query_string_for_object(stored_object.name),
            headers,
        )
        if response.status != HTTPStatus.PARTIAL_CONTENT:
            body = await read_body(response)
            if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.PRECONDITION_FAILED):
                raise Replaced
            if response.status == HTTPStatus.INTERNAL_SERVER_ERROR:  # Ceph's response if a write ends during the read
                await self._require_unchanged(stored_object.name, stored_object.response)
            require_success(response, body)
            raise build_damaged_object_error()
        # SeaweedFS can test If-Match on one version and then send the next, which would look like damage.
        envelope = stored_object.response.headers[ENVELOPE_HEADER]
        if response.headers.get(ENVELOPE_HEADER, envelope) != envelope:
            response.close()
            raise Replaced
        return response

    async def _read_range(self, stored_object: StoredObject, start: int, end: int) -> bytes:
        async with await self._open_range(stored_object, start, end) as response:
            return await read_body(response)

    async def find_copy_source(
        self, request: AuthorizedRequest, extra_conditions: Mapping[str, str] | None = None
    ) -> StoredObject:
        """Return the source of a copy, if it meets the request's conditions and any extra ones.

        Raises the same errors as ``find``.
        """
        source, headers = request.parsed.source, request.parsed.headers
        if source is None:
            raise ServiceError("InvalidRequest", "The request does not name a copy source.")
        conditions = {
            name.removeprefix(f"{COPY_SOURCE_HEADER}-"): value
            for name, value in headers.items()
            if name.startswith(f"{COPY_SOURCE_HEADER}-if-")
        }
        extra = extra_conditions or {}
        if any(conditions.get(name, value) != value for name, value in extra.items()):
            raise ServiceError("PreconditionFailed", _PRECONDITION_FAILED_MESSAGE)
        try:
            stored_object = await self.find(source, {**conditions, **extra})
        except StoreError as error:
            if error.status == HTTPStatus.NOT_MODIFIED:  # only GetObject and HeadObject may return 304
                raise ServiceError("PreconditionFailed", _PRECONDITION_FAILED_MESSAGE) from None
            raise
        stored_object.response.close()
        return stored_object


def build_object_path(name: ObjectName) -> str:
    """Return an object's path in the object store: ``BUCKET/ENCODED_KEY``."""
    return f"{name.bucket}/{encode_object_key(name.key)}"


def build_query_string_for_object(name: ObjectName, subresource: str = "") -> str:
    """Return the URL query string that selects an object's version and subresource (such as ``tagging``), if any."""
    version = f"versionId={quote_name(name.version)}" if name.version else ""
    return "&".join(part for part in (subresource, version) if part)
