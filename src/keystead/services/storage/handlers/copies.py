"""Serves CopyObject.

The ciphertext passes through the service, from a GetObject into a PutObject. The object store's own CopyObject is not
used, because some stores copy the source's locks, ignore conditions, or choose the wrong version.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from http import HTTPStatus

import aiohttp
from aiohttp.web import BaseRequest, Response
from msgspec.structs import replace

from keystead.core.objects.amendments import Amendment
from keystead.core.objects.descriptions import (
    TAGGING_HEADER,
    format_tagging_header,
    is_persistent_header,
    merge_copied_object_headers,
    parse_object_metadata_headers,
    parse_tagging_header,
    select_persistent_headers,
)
from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import ENCRYPTION_HEADER, KMS_KEY_HEADER, STORAGE_CLASS_HEADER
from keystead.core.objects.key_requests import METADATA_DIRECTIVE_HEADER
from keystead.core.objects.requests import ObjectRequest
from keystead.errors import ServiceError
from keystead.services.storage.encryption import streams
from keystead.services.storage.handlers.object_handler import ObjectHandlerBase
from keystead.services.storage.handlers.objects import select_headers
from keystead.services.storage.lifecycle.lifecycle_tags import LifecycleConflict
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.responses import (
    build_encryption_headers,
    build_xml_response,
    convert_etag_for_client,
    extract_object_headers,
    to_xml_timestamp,
)
from keystead.services.storage.store.object_store import StoreError, build_store_unavailable_error
from keystead.services.storage.store.stored_objects import Replaced, StoredObject, build_object_path, retry_on_conflict
from keystead.services.storage.store.versions import NULL_VERSION, VERSION_HEADER, read_versioning
from keystead.services.storage.store.writes import CONDITIONAL_WRITE_HEADERS, supports_conditional_put, write_object


class _SourceIsKept(Exception):
    """An object is copied onto itself, and the source version must be kept instead of being changed in place."""


class CopyHandler(ObjectHandlerBase):
    """Serves CopyObject. Owned by one event loop."""

    async def copy(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Serve CopyObject.

        When an object is copied onto itself, this tries to update its metadata, tags and KMS key without rewriting its
        content.
        """
        if _is_unchanged_self_copy(request.parsed):
            raise ServiceError(
                "InvalidRequest",
                "This copy request is illegal because it is trying to copy an object to itself without changing the "
                "object's metadata, storage class, website redirect location or encryption attributes.",
            )
        replaces_source = await self._would_overwrite_source(request.parsed)
        # Only a write lets the store evaluate these headers: Ceph ignores If-None-Match: * in a HEAD request.
        needs_write = _select_lock_headers(request.parsed.headers) or "if-none-match" in request.parsed.headers
        if replaces_source and not needs_write and await self._amendments.is_enabled():
            # If the new tags matter to a lifecycle rule, make a real copy: the store applies its rules only to the tags
            # that an object was written with.
            with suppress(_SourceIsKept, LifecycleConflict):
                return await self._copy_in_place(request)
        return await retry_on_conflict(lambda: self._copy_content(request, http, replaces_source=replaces_source))

    async def _would_overwrite_source(self, request: ObjectRequest) -> bool:
        """Whether the copy would overwrite the source object instead of adding a new version."""
        source, target = request.source, request.target
        if source not in (target, replace(target, version=NULL_VERSION)):
            return False
        versioning = await read_versioning(self._store, target.bucket)
        if versioning != "Suspended" or source == target:
            return versioning != "Enabled"
        current, _ = await self._store.read("HEAD", build_object_path(target))
        return current.status == HTTPStatus.OK and _is_null_version(current)

    async def _copy_in_place(self, request: AuthorizedRequest) -> Response:
        """Apply the copy's metadata, tags and KMS key to the source object, without copying its content."""
        parsed = request.parsed
        latest_source: list[StoredObject] = []

        async def find() -> StoredObject:
            latest_source[:] = [
                await self._reader.find_copy_source(request, select_headers(parsed.headers, ("if-match",)))
            ]
            if not _is_null_version(latest_source[0].response):
                raise _SourceIsKept
            return latest_source[0]

        amended = await self._changes.update_metadata(
            parsed.target, find, lambda source_object: self._build_copy_metadata(request, source_object)
        )
        modified = latest_source[0].response.headers["Last-Modified"]
        return _build_copy_response(
            latest_source[0].etag, modified, build_encryption_headers(amended.data_keys[0].key_arn)
        )

    async def _copy_content(self, request: AuthorizedRequest, http: BaseRequest, *, replaces_source: bool) -> Response:
        """Store the ciphertext again, with the data key encrypted for the new object."""
        parsed = request.parsed
        source_object = await self._reader.find_copy_source(request)
        state = await self._build_copy_metadata(request, source_object)
        self._store.require_capacity(source_object.stored_size)
        conditions = select_headers(parsed.headers, CONDITIONAL_WRITE_HEADERS)
        # Without a condition, the copy would overwrite any write that finishes while it runs with the old content.
        is_guarded = replaces_source and not conditions and await supports_conditional_put(self._store, parsed.target)
        _, headers = await self._envelopes.build(state.data_keys[0], state.seal, _build_put_headers(state))
        headers |= _select_lock_headers(parsed.headers)
        headers["content-length"] = str(source_object.stored_size)
        headers |= {"if-match": source_object.etag} if is_guarded else conditions
        with self._transfers.track_transfer(http) as transfer:
            async with await self._reader.open_ciphertext(source_object) as source:
                try:
                    response = await write_object(
                        self._store, parsed.target, headers, transfer.track_stream(_stream_body(source))
                    )
                except StoreError as error:
                    if is_guarded and error.code in ("PreconditionFailed", "NoSuchKey"):
                        raise Replaced from None
                    raise
        response_headers = {
            **select_headers(extract_object_headers(response), (VERSION_HEADER,)),
            **build_encryption_headers(state.data_keys[0].key_arn),
        }
        if VERSION_HEADER in source_object.response.headers:
            response_headers["x-amz-copy-source-version-id"] = source_object.response.headers[VERSION_HEADER]
        return _build_copy_response(response.headers.get("ETag", ""), response.headers["Date"], response_headers)

    async def _build_copy_metadata(self, request: AuthorizedRequest, source_object: StoredObject) -> Amendment:
        """Return the data key, tags and metadata that the copy will have."""
        headers = request.parsed.headers
        keeps_tags = headers.get(f"{TAGGING_HEADER}-directive", "COPY").upper() != "REPLACE"
        keeps_metadata = headers.get(METADATA_DIRECTIVE_HEADER, "COPY").upper() != "REPLACE"
        new_description = {
            name: value.encode("latin-1").decode(errors="replace")
            for name, value in select_persistent_headers(parse_object_metadata_headers(headers)).items()
        }
        if keeps_metadata:
            new_description = merge_copied_object_headers(source_object.description, new_description)
        tags = source_object.state.tags if keeps_tags else parse_tagging_header(headers.get(TAGGING_HEADER, ""))
        data_key = await self._key_provider.reencrypt_data_key(
            request,
            source_object.data_keys,
            copies_tags=keeps_tags and bool(source_object.state.tags),
            needs_plaintext=bool(source_object.envelope.seal) and not keeps_metadata,
        )
        sealed = source_object.envelope.seal if source_object.state.description is None else source_object.state.seal
        with data_key.secret as key:
            if source_object.envelope.seal and not keeps_metadata:
                sealed = streams.authenticate_metadata_headers(new_description, key.view, self._randomness)
        return replace(
            source_object.state.with_data_key(data_key.stored), tags=tags, description=new_description, seal=sealed
        )


def _build_put_headers(state: Amendment) -> dict[str, str]:
    """Return the PutObject headers for a copy, given its tags and metadata.

    Raises ServiceError for a header that the object store may drop, because the copy would then fail authentication.
    """
    described = state.description or {}
    for name in described:
        if not is_persistent_header(name):
            raise ServiceError(
                "InvalidRequest",
                f"The header {name} of the source object cannot be copied. Use the metadata directive REPLACE.",
            )
    headers = {name: value.encode().decode("latin-1") for name, value in described.items()}
    return headers | ({TAGGING_HEADER: format_tagging_header(state.tags)} if state.tags else {})


async def _stream_body(source: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    try:
        async for chunk in source.content.iter_any():
            yield chunk
    except (aiohttp.ClientError, TimeoutError, OSError):
        raise build_store_unavailable_error() from None


def _is_null_version(response: aiohttp.ClientResponse) -> bool:
    return response.headers.get(VERSION_HEADER, NULL_VERSION) == NULL_VERSION


def _build_copy_response(etag: str, http_date: str, headers: Mapping[str, str]) -> Response:
    members = {"ETag": convert_etag_for_client(etag), "LastModified": to_xml_timestamp(http_date)}
    return build_xml_response(encode_document("CopyObjectResult", members), headers)


def _select_lock_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name.startswith("x-amz-object-lock-")}


def _is_unchanged_self_copy(request: ObjectRequest) -> bool:
    """Whether a request copies an object onto itself without changing anything."""
    headers = request.headers
    return (
        request.source == request.target
        and "REPLACE"
        not in (
            headers.get(METADATA_DIRECTIVE_HEADER, "").upper(),
            headers.get(f"{TAGGING_HEADER}-directive", "").upper(),
        )
        and not {ENCRYPTION_HEADER, KMS_KEY_HEADER, STORAGE_CLASS_HEADER, *_select_lock_headers(headers)}
        & headers.keys()
    )
