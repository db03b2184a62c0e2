"""Looks up stored objects and reads their content, while other requests may be replacing them."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Final, TypeVar

import aiohttp
import msgspec

from keystead.core.objects import layout
from keystead.core.objects.amendments import Amendment
from keystead.core.objects.data_keys import (
    METADATA,
    TAG,
    Original,
    StoredDataKey,
    decode_data_key,
    decode_original,
    read_tagging,
)
from keystead.core.objects.descriptions import empty_metadata, own_description
from keystead.core.objects.headers import COPY_SOURCE
from keystead.core.objects.names import stored_name
from keystead.core.objects.requests import ObjectName
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError, ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage import streams
from keystead.services.storage.amendments import Amendments, DamagedAmendment
from keystead.services.storage.answers import damaged, object_headers
from keystead.services.storage.customers import Customers, ReceivedRequest
from keystead.services.storage.object_store import (
    ObjectStore,
    StoreError,
    quoted,
    read_whole,
    require_success,
)

T = TypeVar("T")
_TAGS: Final = "x-amz-tagging-count"
_VERSION: Final = "x-amz-version-id"
_NO_COPY: Final = "At least one of the pre-conditions you specified did not hold"
_MANIFEST: Final = 65_536
"""Reading this much from the end of an object nearly always gets its whole manifest."""
_ATTEMPTS: Final = 32


class Replaced(ServiceError):
    """Another request replaced or changed the object, so this request must be retried."""

    def __init__(self) -> None:
        super().__init__("OperationAborted", "Another request has replaced the object. Try again.")


class Found(msgspec.Struct, frozen=True, gc=False):
    """An object in the object store, as its headers and its amendment describe it."""

    name: ObjectName
    response: aiohttp.ClientResponse
    original: Original
    """The envelope metadata that the object was stored with. It is unique to this stored object."""
    data_keys: tuple[StoredDataKey, ...]
    """The current encrypted data key, followed by earlier ones under other material of the same KMS key."""
    size: int
    """Size of the plaintext in bytes."""
    stored_size: int
    state: Amendment
    revision: str
    """Empty if the object has no amendment."""

    @property
    def data_key(self) -> StoredDataKey:
        """The current encrypted data key."""
        return self.data_keys[0]

    @property
    def description(self) -> Mapping[str, str]:
        """The object's current content headers and user metadata."""
        if self.state.description is not None:
            return self.state.description
        stored = dict.fromkeys(self.original.empty, "") | own_description(object_headers(self.response))
        return {name: value.encode(errors="surrogateescape").decode(errors="replace") for name, value in stored.items()}

    def verify_description(self, key: Secret) -> None:
        """Raise ServiceError unless the content headers and user metadata match their seal."""
        if self.original.seal:
            sealed = self.original.seal if self.state.description is None else self.state.seal
            try:
                streams.verify_description(self.description, sealed, key.view)
            except SealError:
                raise (damaged() if self.state.description is None else DamagedAmendment()) from None

    @property
    def etag(self) -> str:
        """The ETag in the object store."""
        return self.response.headers.get("ETag", "")


async def until_undisturbed(attempt: Callable[[], Awaitable[T]]) -> T:
    """Retry ``attempt`` while concurrent writes replace the object; raise SlowDown after too many tries."""
    for _ in range(_ATTEMPTS):
        with suppress(Replaced):
            return await attempt()
    raise ServiceError("SlowDown", "Please reduce your request rate.")


class ObjectReader:
    """Finds and reads the objects in the object store. Owned by one event loop."""

    def __init__(self, store: ObjectStore, amendments: Amendments) -> None:
        self._store = store
        self._amendments = amendments

    async def find(self, name: ObjectName, given: Mapping[str, str], method: str = "HEAD") -> Found:
        """Return an object that meets the given HTTP conditions.

        Raises StoreError if there is none, and ServiceError if the storage service did not store it.
        """
        return await until_undisturbed(lambda: self._find(name, given, method))

    async def _find(self, name: ObjectName, given: Mapping[str, str], method: str) -> Found:
        response = await self._store.send(method, place(name), version_query(name), given)
        if response.status != HTTPStatus.OK:
            require_success(response, await read_whole(response))
            raise damaged()
        try:
            return await self._described(name, response)
        except FormatError:
            response.close()
            raise damaged() from None
        except BaseException:
            response.close()
            raise

    async def _described(self, name: ObjectName, response: aiohttp.ClientResponse) -> Found:
        """Combine a response's headers with the amendment; raises FormatError if this service did not store it."""
        stored_size, text = int(response.headers.get("Content-Length", "0")), response.headers.get(METADATA, "")
        size, original = layout.plain_size(stored_size), decode_original(text)
        first = original.data_key
        if size is None:
            raise FormatError("the stored size is not valid for an encrypted object")
        state, revision = await self._amendments.read(name, text)
        if state is None:
            state = await self._unamended(name, response)
        data_keys = state.data_keys or (first,)
        if first.key_arn == data_keys[0].key_arn and first not in data_keys:
            data_keys = (*data_keys, first)
        return Found(name, response, original, data_keys, size, stored_size, state, revision)

    async def _unamended(self, name: ObjectName, response: aiohttp.ClientResponse) -> Amendment:
        """Return the state of an object without an amendment: its original tags, and any rewrap by version 0.2.0."""
        if response.headers.get(_TAGS, "0") == "0":
            return Amendment(tags={})
        tags = await self._first_tags(name, response)
        newer = tags.pop(TAG, None)
        return Amendment(tags=tags, data_keys=() if newer is None else (decode_data_key(newer),))

    async def _first_tags(self, name: ObjectName, response: aiohttp.ClientResponse) -> dict[str, str]:
        """Return the tags that the object store has for exactly this object; raises Replaced if it is gone."""
        version = response.headers.get(_VERSION, "null")
        if version != "null":  # a version with an ID is never replaced
            name = ObjectName(name.bucket, name.key, version)
        answer, tagging = await self._store.read("GET", place(name), version_query(name, "tagging"))
        if answer.status == HTTPStatus.NOT_FOUND:
            raise Replaced
        require_success(answer, tagging)
        if version == "null":
            now = await self._store.send("HEAD", place(name), version_query(name))
            now.close()
            if now.headers.get(METADATA) != response.headers[METADATA]:
                raise Replaced
        return read_tagging(tagging)

    async def content(
        self, found: Found, key: Secret, start: int, end: int, whole: aiohttp.ClientResponse | None = None
    ) -> AsyncGenerator[bytes, None]:
        """Yield the plaintext from ``start`` up to ``end``, reusing ``full_response`` if the object is already open.

        Raises ServiceError before yielding any byte that fails authentication. Raises Replaced only before the first
        byte.
        """
        try:
            parts = await self.parts(found, key) if found.data_key.has_parts else (layout.Part(0, found.size),)
            plan, header = layout.plan(parts, start, end), b""
            if plan.header_at is not None:
                header = await self._read(found, plan.header_at, plan.header_at + layout.HEADER)
            async with whole or await self._open(found, plan.start, plan.end) as response:
                async for piece in streams.decrypted(response.content, plan, found.original.label, key.view, header):
                    yield piece
        except (SealError, FormatError):
            raise damaged() from None

    async def parts(self, found: Found, key: Secret) -> tuple[layout.Part, ...]:
        """Return the parts in the manifest at the end of an object; raises SealError, FormatError, Replaced."""
        end = found.stored_size - layout.LENGTH.size
        tail = await self._read(found, max(0, found.stored_size - _MANIFEST), found.stored_size)
        (length,) = layout.LENGTH.unpack(tail[-layout.LENGTH.size :])
        if length > end:
            raise FormatError("the manifest is longer than the object")
        sealed = tail[: -layout.LENGTH.size][-length:]
        if len(sealed) < length:
            sealed = await self._read(found, end - length, end)
        return layout.decode_manifest(streams.open_manifest(sealed, key.view), found.size)

    async def open_ciphertext(self, found: Found) -> aiohttp.ClientResponse:
        """Open the whole ciphertext of exactly this stored object; raises Replaced if it is gone."""
        return await self._open(found, 0, found.stored_size)

    async def _open(self, found: Found, start: int, end: int) -> aiohttp.ClientResponse:
        """Open a ciphertext range of exactly this stored object; raises Replaced if it is gone."""
        given = {"range": f"bytes={start}-{end - 1}"}
        # A version with an ID is never replaced, and SeaweedFS 4.18 would test the condition on the current version.
        if found.name.version in ("", "null"):
            given["if-match"] = found.etag
        response = await self._store.send("GET", place(found.name), version_query(found.name), given)
        if response.status != HTTPStatus.PARTIAL_CONTENT:
            answer = await read_whole(response)
            if response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.PRECONDITION_FAILED):
                raise Replaced
            require_success(response, answer)
            raise damaged()
        return response

    async def _read(self, found: Found, start: int, end: int) -> bytes:
        async with await self._open(found, start, end) as response:
            return await read_whole(response)


class StoredObjects(ObjectReader):
    """Finds objects on behalf of clients, and builds the envelopes of new ones. Owned by one event loop."""

    def __init__(
        self, store: ObjectStore, customers: Customers, amendments: Amendments, randomness: Randomness
    ) -> None:
        super().__init__(store, amendments)
        self._customers = customers
        self._randomness = randomness

    async def original(self, new: StoredDataKey, key: Secret, described: Mapping[str, str]) -> Original:
        """Return the envelope metadata to store with a new object."""
        if not await self._amendments.are_permitted():
            return Original(new)
        seal = streams.seal_description(described, key.view, self._randomness)
        return Original(new, seal, empty_metadata(described))

    async def find_permitted(
        self, received: ReceivedRequest, name: ObjectName, given: Mapping[str, str], method: str = "HEAD"
    ) -> Found:
        """Return an object as ``find`` does, but hide from an unauthorized caller whether it exists."""
        try:
            return await self.find(name, given, method)
        except ServiceError:
            await self._customers.permit(received)
            raise

    async def find_source(self, received: ReceivedRequest, given: Mapping[str, str] | None = None) -> Found:
        """Return the source of a copy, if it meets the request's conditions and any extra ones.

        Raises as ``find_for_request`` does.
        """
        source, headers = received.parsed.source, received.parsed.headers
        if source is None:
            raise ServiceError("InvalidRequest", "The request does not name a copy source.")
        conditions = {
            name.removeprefix(f"{COPY_SOURCE}-"): value
            for name, value in headers.items()
            if name.startswith(f"{COPY_SOURCE}-if-")
        }
        also = given or {}
        if any(conditions.get(name, value) != value for name, value in also.items()):
            raise ServiceError("PreconditionFailed", _NO_COPY)
        try:
            found = await self.find_permitted(received, source, {**conditions, **also})
        except StoreError as error:
            if error.status == HTTPStatus.NOT_MODIFIED:  # only GetObject and HeadObject may return 304
                raise ServiceError("PreconditionFailed", _NO_COPY) from None
            raise
        found.response.close()
        return found


def place(name: ObjectName) -> str:
    """Return an object's path in the object store: ``BUCKET/ENCODED_KEY``."""
    return f"{name.bucket}/{stored_name(name.key)}"


def version_query(name: ObjectName, subresource: str = "") -> str:
    """Return the query for a subresource of an object or of a version."""
    version = f"versionId={quoted(name.version)}" if name.version else ""
    return "&".join(part for part in (subresource, version) if part)
