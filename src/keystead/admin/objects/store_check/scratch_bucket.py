"""A temporary bucket in the object store, and the requests that checks send to it."""

from base64 import b64encode
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from hashlib import md5
from http import HTTPStatus
from typing import Final

import msgspec

from keystead.core.objects.documents import XmlContent, encode_document, get_local_name, parse_document
from keystead.core.objects.headers import BYPASS_GOVERNANCE_HEADER
from keystead.errors import ServiceError
from keystead.services.storage.store.object_store import ObjectStore, quote_name, require_success

VERSION_ID_HEADER: Final = "x-amz-version-id"


class CheckFailed(Exception):
    """The object store behaved differently from Amazon S3; the message says how."""


class StoreResponse(msgspec.Struct, frozen=True):
    """A complete response."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def etag(self) -> str:
        """The ETag of the object or part."""
        return self.headers.get("ETag", "")

    @property
    def version_id_query_string(self) -> str:
        """The query parameters that select the object version in this response."""
        return f"versionId={quote_name(self.headers.get(VERSION_ID_HEADER, 'null'))}"


def fail_check_unless(condition: object, problem: str) -> None:
    """Raise CheckFailed unless the condition is true."""
    if not condition:
        raise CheckFailed(problem)


async def _stream_content(content: bytes) -> AsyncIterator[bytes]:
    """Yield content as a stream, so that it is sent without a signed payload hash, as the storage service sends it."""
    yield content


class ScratchBucket:
    """A bucket that exists only for checks. Keys are passed to the object store without further encoding."""

    def __init__(self, store: ObjectStore, name: str) -> None:
        self.store = store
        self.name = name

    async def request(
        self,
        method: str,
        key: str,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterator[bytes] = b"",
        tolerated: tuple[int, ...] = (),
    ) -> StoreResponse:
        """Send an S3 request for an object, or for the bucket itself if ``key`` is empty.

        Raises ServiceError for an error response, unless its HTTP status is in ``tolerated``.
        """
        path = f"{self.name}/{key}" if key else self.name
        response, content = await self.store.read(method, path, query, headers, body)
        if response.status not in tolerated:
            require_success(response, content)
        return StoreResponse(response.status, response.headers, content)

    async def put(self, key: str, body: bytes, headers: Mapping[str, str] | None = None) -> StoreResponse:
        """Store an object."""
        return await self.request("PUT", key, "", headers, body)

    async def read(self, key: str, query: str = "") -> bytes | None:
        """Return the content of an object; None if there is none."""
        response = await self.request("GET", key, query, tolerated=(HTTPStatus.NOT_FOUND,))
        return None if response.status == HTTPStatus.NOT_FOUND else response.body

    async def put_subresource(self, key: str, query: str, root: str, content: XmlContent) -> None:
        """Put an XML document as a subresource of a key or of the bucket."""
        body = encode_document(root, content)
        digest = b64encode(md5(body, usedforsecurity=False).digest()).decode()
        await self.request("PUT", key, query, {"content-md5": digest}, body)

    async def set_versioning(self, status: str) -> None:
        """Enable or suspend versioning."""
        await self.put_subresource("", "versioning", "VersioningConfiguration", {"Status": status})

    async def set_legal_hold(self, key: str, version_query: str, status: str) -> None:
        """Turn the legal hold of a version on or off."""
        await self.put_subresource(key, f"legal-hold&{version_query}", "LegalHold", {"Status": status})

    async def begin_upload(self, key: str, headers: Mapping[str, str] | None = None) -> str:
        """Start a multipart upload, and return the query parameters that identify it."""
        response = await self.request("POST", key, "uploads", headers)
        return f"uploadId={quote_name(parse_document(response.body).findtext('{*}UploadId', ''))}"

    async def upload_parts(self, key: str, upload_query: str, *parts: bytes) -> bytes:
        """Upload parts, and return the body of the request that completes the upload."""
        listed = []
        for number, part in enumerate(parts, 1):
            size = {"content-length": str(len(part))}
            response = await self.request(
                "PUT", key, f"partNumber={number}&{upload_query}", size, _stream_content(part)
            )
            listed.append(("Part", {"PartNumber": number, "ETag": response.etag}))
        return encode_document("CompleteMultipartUpload", listed)

    async def list_versions(self) -> list[tuple[str, str]]:
        """Return the key and identifying query parameters of each version and delete marker.

        Only the first page is read, because no check creates more.
        """
        response = await self.request("GET", "", "versions")
        return [
            (entry.findtext("{*}Key", ""), f"versionId={quote_name(entry.findtext('{*}VersionId') or 'null')}")
            for entry in parse_document(response.body)
            if get_local_name(entry) in ("Version", "DeleteMarker")
        ]

    async def list_uploads(self) -> list[tuple[str, str]]:
        """Return the key and identifying query parameters of each unfinished multipart upload."""
        response = await self.request("GET", "", "uploads")
        return [
            (entry.findtext("{*}Key", ""), f"uploadId={quote_name(entry.findtext('{*}UploadId', ''))}")
            for entry in parse_document(response.body).iterfind("{*}Upload")
        ]

    async def list_keys(self, prefix: str = "") -> list[str]:
        """Return the keys of current objects."""
        response = await self.request("GET", "", f"list-type=2&prefix={quote_name(prefix)}")
        return [key.text or "" for key in parse_document(response.body).iterfind("{*}Contents/{*}Key")]

    async def delete(self, *, has_versions: bool, has_locks: bool) -> None:
        """Delete the bucket with everything in it; raises ServiceError."""
        entries = await self.list_versions() if has_versions else [(key, "") for key in await self.list_keys()]
        for key, query in [*await self.list_uploads(), *entries]:
            if has_locks:
                with suppress(ServiceError):  # a delete marker has no legal hold
                    await self.set_legal_hold(key, query, "OFF")
            headers = {BYPASS_GOVERNANCE_HEADER: "true"} if has_locks else {}
            await self.request("DELETE", key, query, headers, tolerated=(HTTPStatus.NOT_FOUND,))
        await self.request("DELETE", "")
