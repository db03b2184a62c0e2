"""Serves CopyObject.

The service decrypts the source, and encrypts the copy under a new data key. With a shared data key, anyone who controls
the copy's KMS key could read and forge the source.
"""

from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Final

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
from keystead.core.objects.requests import ObjectRequest
from keystead.errors import ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.encryption import streams
from keystead.services.storage.encryption.data_key_provider import DataKey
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
from keystead.services.storage.slow_responses import keep_client_waiting
from keystead.services.storage.store.object_store import StoreError
from keystead.services.storage.store.stored_objects import Replaced, StoredObject, build_object_path, retry_on_conflict
from keystead.services.storage.store.versions import (
    NULL_VERSION,
    VERSION_HEADER,
    build_source_version_header,
    read_versioning,
)
from keystead.services.storage.store.writes import CONDITIONAL_WRITE_HEADERS, supports_conditional_put

_METADATA_DIRECTIVE_HEADER: Final = "x-amz-metadata-directive"
_TAGGING_DIRECTIVE_HEADER: Final = "x-amz-tagging-directive"
_HEADERS_THAT_NEED_A_WRITE: Final = (ENCRYPTION_HEADER, KMS_KEY_HEADER, "if-none-match", "x-amz-object-lock-")
"""The first two ask for a new data key. The store evaluates the others only in a write."""


class _NeedsNewObject(Exception):
    """An object is copied onto itself, but cannot be changed in place."""


class CopyHandler(ObjectHandlerBase):
    """Serves CopyObject. Owned by one event loop."""

    async def copy(self, request: AuthorizedRequest, http: BaseRequest) -> Response:
        """Serve CopyObject.

        When an object is copied onto itself only to change its metadata or tags, its content is not rewritten.
        """
        replaces_source = await self._would_overwrite_source(request.parsed)
        needs_write = any(name.startswith(_HEADERS_THAT_NEED_A_WRITE) for name in request.parsed.headers)
        if replaces_source and not needs_write:
            # If the new tags matter to a lifecycle rule, make a real copy: the store applies its rules only to the tags
            # that an object was written with.
            with suppress(_NeedsNewObject, LifecycleConflict):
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
        """Apply the copy's metadata and tags to the source object, without copying its content."""
        parsed = request.parsed
        latest_source: list[StoredObject] = []

        async def find() -> StoredObject:
            latest_source[:] = [
                await self._reader.find_copy_source(request, select_headers(parsed.headers, ("if-match",)))
            ]
            if not _is_null_version(latest_source[0].response):
                raise _NeedsNewObject
            return latest_source[0]

        await self._changes.update_metadata(parsed.target, find, lambda source: self._build_amendment(request, source))
        (source,) = latest_source
        modified = source.response.headers["Last-Modified"]
        return _build_copy_response(source.etag, modified, build_encryption_headers(source.data_key.key_arn))

    async def _build_amendment(self, request: AuthorizedRequest, source: StoredObject) -> Amendment:
        source_key, new_key = await self._obtain_keys(request, source)
        with source_key, new_key.secret:
            # The new data key shows which key material must protect the copy. No other may be able to decrypt it.
            data_keys = (new_key.stored, source.data_key, source.envelope.data_key)
            if len({(data_key.key_arn, data_key.material_version) for data_key in data_keys}) > 1:
                raise _NeedsNewObject
            description, tags = _describe_copy(request.parsed, source, source_key)
            seal = b""
            if source.envelope.seal:
                seal = streams.authenticate_metadata_headers(description, source_key.view, self._randomness)
        return replace(source.state, tags=tags, description=description, seal=seal)

    async def _copy_content(self, request: AuthorizedRequest, http: BaseRequest, *, replaces_source: bool) -> Response:
        """Store the source's content as a new object."""
        parsed, target = request.parsed, request.parsed.target
        source = await self._reader.find_copy_source(request)
        conditions = select_headers(parsed.headers, CONDITIONAL_WRITE_HEADERS)
        is_head_known = not conditions and not await read_versioning(self._store, target.bucket)
        # Without a condition, the copy would overwrite any write that finishes while it runs with the old content.
        is_guarded = replaces_source and not conditions and await supports_conditional_put(self._store, target)
        if is_guarded:
            conditions = {"if-match": source.etag}
        source_key, new_key = await self._obtain_keys(request, source)
        with source_key, new_key.secret, self._transfers.track_transfer(http) as transfer:
            description, tags = _describe_copy(parsed, source, source_key)
            described = _build_put_headers(description, tags) | _select_lock_headers(parsed.headers)
            headers = {**request.response_headers, **build_encryption_headers(new_key.stored.key_arn)}
            headers |= build_source_version_header(source.response.headers)
            async with await self._reader.open_ciphertext(source) as ciphertext:
                plaintext = self._reader.read_plaintext(source, source_key, 0, source.size, ciphertext)
                try:
                    with keep_client_waiting(http, headers, is_head_known=is_head_known):
                        response = await self._encrypt_and_write(
                            target, transfer.track_stream(plaintext), source.size, new_key, described, conditions
                        )
                except StoreError as error:
                    if is_guarded and error.code in ("PreconditionFailed", "NoSuchKey"):
                        raise Replaced from None
                    raise
        headers |= select_headers(extract_object_headers(response), (VERSION_HEADER,))
        return _build_copy_response(response.headers.get("ETag", ""), response.headers["Date"], headers)

    async def _obtain_keys(self, request: AuthorizedRequest, source: StoredObject) -> tuple[Secret, DataKey]:
        copies_tags = bool(source.state.tags) and not _is_replacing(request.parsed, _TAGGING_DIRECTIVE_HEADER)
        source_key, new_key = await self._key_provider.obtain_copy_keys(
            request, source.data_keys, copies_tags=copies_tags
        )
        # Only the new data key shows which key the bucket's default stands for, because that can be an alias.
        if _is_plain_self_copy(request.parsed) and new_key.stored.key_arn == source.data_key.key_arn:
            source_key.wipe()
            new_key.secret.wipe()
            raise ServiceError(
                "InvalidRequest",
                "This copy request is illegal because it is trying to copy an object to itself without changing the "
                "object's metadata, storage class, website redirect location or encryption attributes. "
                "It already has the bucket's default key. To copy it anyway, name that key in the request.",
            )
        return source_key, new_key


def _describe_copy(
    request: ObjectRequest, source: StoredObject, source_key: Secret
) -> tuple[Mapping[str, str], Mapping[str, str]]:
    """Return the metadata and the tags that the copy will have."""
    description = {
        name: value.encode("latin-1").decode(errors="replace")
        for name, value in select_persistent_headers(parse_object_metadata_headers(request.headers)).items()
    }
    if not _is_replacing(request, _METADATA_DIRECTIVE_HEADER):
        # Without this check, the copy would authenticate whatever the object store has changed.
        verified = source.verify_metadata_headers(source_key)
        description = merge_copied_object_headers(verified, description)
    if _is_replacing(request, _TAGGING_DIRECTIVE_HEADER):
        return description, parse_tagging_header(request.headers.get(TAGGING_HEADER, ""))
    return description, source.state.tags


def _is_replacing(request: ObjectRequest, directive_header: str) -> bool:
    return request.headers.get(directive_header, "").upper() == "REPLACE"


def _build_put_headers(described: Mapping[str, str], tags: Mapping[str, str]) -> dict[str, str]:
    """Return the PutObject headers for a copy, given its tags and metadata.

    Raises ServiceError for a header that the object store may drop, because the copy would then fail authentication.
    """
    for name in described:
        if not is_persistent_header(name):
            raise ServiceError(
                "InvalidRequest",
                f"The header {name} of the source object cannot be copied. Use the metadata directive REPLACE.",
            )
    headers = {name: value.encode().decode("latin-1") for name, value in described.items()}
    return headers | ({TAGGING_HEADER: format_tagging_header(tags)} if tags else {})


def _is_null_version(response: aiohttp.ClientResponse) -> bool:
    return response.headers.get(VERSION_HEADER, NULL_VERSION) == NULL_VERSION


def _build_copy_response(etag: str, http_date: str, headers: Mapping[str, str]) -> Response:
    members = {"ETag": convert_etag_for_client(etag), "LastModified": to_xml_timestamp(http_date)}
    return build_xml_response(encode_document("CopyObjectResult", members), headers)


def _select_lock_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name.startswith("x-amz-object-lock-")}


def _is_plain_self_copy(request: ObjectRequest) -> bool:
    """Whether a request copies an object onto itself without asking for any change."""
    headers = request.headers
    return (
        request.source == request.target
        and not _is_replacing(request, _METADATA_DIRECTIVE_HEADER)
        and not _is_replacing(request, _TAGGING_DIRECTIVE_HEADER)
        and not {ENCRYPTION_HEADER, KMS_KEY_HEADER, STORAGE_CLASS_HEADER, *_select_lock_headers(headers)}
        & headers.keys()
    )
