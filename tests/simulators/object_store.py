"""An in-memory object store that behaves like SeaweedFS, for the storage service in virtual time.

Replacing an object is atomic, including the check of its preconditions. But a change of tags or metadata reads the
whole entry and writes it back later, so it can undo a concurrent write. A request that was sent completes even if its
sender is killed.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextvars import copy_context
from hashlib import md5
from random import Random
from typing import Any, Self
from urllib.parse import parse_qsl, unquote

import msgspec
from multidict import CIMultiDict

from keystead.core.objects.data_keys import parse_tagging_document, render_tagging_document
from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.protocols.sigv4.s3 import Signer
from keystead.services.storage.store.object_store import ObjectStore
from tests.simulators.simulated_host import SettableClock

COPY_HEADER = "x-amz-copy-source"
_DATE = "Tue, 22 Dec 2026 04:05:06 GMT"


class Entry(msgspec.Struct, frozen=True):
    """A stored object."""

    content: bytes
    headers: dict[str, str]
    tags: dict[str, str]

    @property
    def etag(self) -> str:
        """The ETag."""
        return f'"{md5(self.content, usedforsecurity=False).hexdigest()}"'


class StoredContent:
    """The body of a response."""

    def __init__(self, content: bytes) -> None:
        self._left = content

    async def readexactly(self, size: int) -> bytes:
        """Return this many bytes."""
        if len(self._left) < size:
            raise asyncio.IncompleteReadError(self._left, size)
        piece, self._left = self._left[:size], self._left[size:]
        return piece

    async def iter_any(self) -> AsyncIterator[bytes]:
        """Yield what is left."""
        piece, self._left = self._left, b""
        yield piece


class StoreResponse:
    """A response of the object store."""

    def __init__(self, status: int, headers: Mapping[str, str] | None = None, content: bytes = b"") -> None:
        self.status = status
        self.headers = CIMultiDict(headers or {})
        self.content = StoredContent(content)

    def close(self) -> None:
        """Do nothing: there is no connection."""

    release = close

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class SimObjectStore(ObjectStore):
    """The object store shared by all storage services of a simulation. Buckets exist on first use."""

    def __init__(self, dice: Random) -> None:
        self.entries: dict[str, Entry] = {}
        self.requests: list[tuple[str, str]] = []
        """The method and name of each request that has arrived completely."""
        self.cors_rules = b""
        self._short_pool = self._streaming_pool = self._upload_pool = self._get_free_bytes = None
        self.clock = SettableClock()
        self._signer = Signer("key", "secret", "us-east-1")
        self._rng = dice
        self._context = copy_context()

    async def _send(  # type: ignore[override]
        self, _pool: None, method: str, name: str, query: str, headers: Mapping[str, str] | None, body: Any
    ) -> StoreResponse:
        """Respond after a delay; the request completes even if its sender is cancelled."""
        content = body if isinstance(body, bytes) else b"".join([piece async for piece in body])
        self.requests.append((method, name))
        answer = self._handle_request(method, name, query, dict(headers or {}), content)
        return await asyncio.shield(asyncio.get_running_loop().create_task(answer, context=self._context))

    async def _handle_request(
        self, method: str, name: str, query: str, headers: dict[str, str], body: bytes
    ) -> StoreResponse:
        await self._delay()
        parameters = dict(parse_qsl(query, keep_blank_values=True))
        if "cors" in parameters and method != "GET":
            self.cors_rules = body
        if "delete" in parameters:
            answer = self._delete_objects(name, body)
        elif method == "GET" and ("retention" in parameters or "legal-hold" in parameters):
            answer = self._read_lock(name)
        elif "/" not in name:
            answer = self._handle_bucket_request(method, name, parameters)
        elif "tagging" in parameters:
            answer = await self._handle_tagging(method, name, body)
        elif method == "PUT":
            answer = await (self._copy(name, headers) if COPY_HEADER in headers else self._write(name, headers, body))
        elif method == "DELETE":
            answer = self._delete(name, parameters)
        else:
            answer = self._read(method, name, headers)
        await self._delay()
        return answer

    async def _delay(self) -> None:
        await asyncio.sleep(self._rng.expovariate(1000))

    def _handle_bucket_request(self, method: str, name: str, parameters: Mapping[str, str]) -> StoreResponse:
        if method != "GET":
            return StoreResponse(200)
        if "cors" in parameters:
            return StoreResponse(200 if self.cors_rules else 404, content=self.cors_rules)
        prefix = f"{name}/{parameters.get('prefix', '')}"
        found = [
            ("Contents", {"Key": path[len(name) + 1 :]}) for path in sorted(self.entries) if path.startswith(prefix)
        ]
        return StoreResponse(200, content=encode_document("Answer", [] if "versioning" in parameters else found))

    def _delete(self, name: str, parameters: Mapping[str, str]) -> StoreResponse:
        if "uploadId" not in parameters:
            self.entries.pop(name, None)
        return StoreResponse(204)

    def _delete_objects(self, bucket: str, body: bytes) -> StoreResponse:
        keys = [key.text or "" for key in parse_document(body).iterfind("{*}Object/{*}Key")]
        for key in keys:
            self.entries.pop(f"{bucket}/{key}", None)
        return StoreResponse(200, content=encode_document("DeleteResult", [("Deleted", {"Key": key}) for key in keys]))

    def _read_lock(self, name: str) -> StoreResponse:
        if name not in self.entries:
            return StoreResponse(404)
        settings = {header: value for header, value in self.entries[name].headers.items() if "object-lock" in header}
        return StoreResponse(200, content=encode_document("Answer", settings))

    async def _handle_tagging(self, method: str, name: str, body: bytes) -> StoreResponse:
        entry = self.entries.get(name)
        if entry is None:
            return StoreResponse(404)
        if method == "GET":
            return StoreResponse(200, content=render_tagging_document(entry.tags))
        await self._delay()  # without a lock
        self.entries[name] = msgspec.structs.replace(entry, tags=parse_tagging_document(body))
        return StoreResponse(200)

    async def _write(self, name: str, headers: dict[str, str], body: bytes) -> StoreResponse:
        if not self._may_write(name, headers):
            return StoreResponse(412)
        entry = Entry(body, _select_stored_headers(headers), dict(parse_qsl(headers.get("x-amz-tagging", ""))))
        self.entries[name] = entry
        return StoreResponse(200, {"ETag": entry.etag, "Date": _DATE})

    def _may_write(self, name: str, headers: Mapping[str, str]) -> bool:
        present = self.entries.get(name)
        if "if-none-match" in headers:
            return present is None
        return "if-match" not in headers or (present is not None and present.etag == headers["if-match"])

    async def _copy(self, name: str, headers: dict[str, str]) -> StoreResponse:
        source = unquote(headers[COPY_HEADER]).lstrip("/")
        entry = self.entries.get(source)
        if entry is None:
            return StoreResponse(404)
        if headers.get(f"{COPY_HEADER}-if-match", entry.etag) != entry.etag:
            return StoreResponse(412)
        await self._delay()
        if source == name:  # only the metadata is written, to whatever is there now
            entry = self.entries.get(name, entry)
        elif not self._may_write(name, headers):
            return StoreResponse(412)
        tags = dict(parse_qsl(headers.get("x-amz-tagging", "")))
        self.entries[name] = Entry(entry.content, _select_stored_headers(headers), tags)
        return StoreResponse(200, content=encode_document("CopyObjectResult", {"ETag": entry.etag}))

    def _read(self, method: str, name: str, headers: Mapping[str, str]) -> StoreResponse:
        entry = self.entries.get(name)
        if entry is None:
            return StoreResponse(404)
        if headers.get("if-match", entry.etag) != entry.etag:
            return StoreResponse(412)
        count = {"x-amz-tagging-count": str(len(entry.tags))} if entry.tags else {}
        response_headers = {
            **entry.headers,
            **count,
            "ETag": entry.etag,
            "Last-Modified": _DATE,
            "Content-Length": str(len(entry.content)),
        }
        if method == "HEAD":
            return StoreResponse(200, response_headers)
        if "range" in headers:
            first, last = headers["range"].removeprefix("bytes=").split("-")
            return StoreResponse(206, response_headers, entry.content[int(first) : int(last) + 1])
        return StoreResponse(200, response_headers, entry.content)


def _select_stored_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value
        for name, value in headers.items()
        if value and name.startswith(("content-", "x-amz-meta-", "x-amz-object-lock-")) and name != "content-length"
    }
