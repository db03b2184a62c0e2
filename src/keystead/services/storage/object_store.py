"""Client of the S3-compatible object store that keeps the encrypted objects."""

import re
from collections.abc import AsyncIterable, Callable, Mapping
from typing import Final
from urllib.parse import quote
from xml.sax.saxutils import unescape

import aiohttp
from yarl import URL

from keystead.core.objects.documents import document, parse_document
from keystead.core.ports import Clock
from keystead.core.protocols.sigv4.any_request import UNSIGNED, Signer
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from keystead.services.storage.store_products import StoreProduct, recognize_product

_SILENCE: Final = 30.0
"""Seconds in which the object store must go on sending or reading."""
_CONNECTIONS: Final = 512
"""Requests at the same time that last no longer than the object store takes."""
_BUFFER: Final = 128 * 1024
"""Bytes from which on the object store has to wait for a slow client; there may be twice as many."""
_READING: Final = ("GET", "HEAD")
_SAFE: Final = "/-_.~"
_MISSING: Final = 404
_CONFLICT: Final = 409
_FAILED_CONDITION: Final = 412
_REFUSED: Final = 300
"""Redirections and errors."""
_FAILED: Final = 500
_NOT_IMPLEMENTED: Final = 501
"""The only failure that lasts, so that clients must not try again."""
_FIRST_REGION: Final = "us-east-1"
"""Where Amazon S3 makes buckets whose request names no location."""
_OWN_BUCKET: Final = "BucketAlreadyOwnedByYou"
_ELEMENT: Final = {name: re.compile(rb"<%b>([^<]{1,500})</" % name.encode()) for name in ("Code", "Message")}
_CODES: Final = {
    304: "NotModified",
    403: "AccessDenied",
    404: "NoSuchKey",
    405: "MethodNotAllowed",
    409: "OperationAborted",
    412: "PreconditionFailed",
    501: "NotImplemented",
}
"""Codes of errors without a body, or with a code that is none of Amazon S3."""
_LISTED: Final = """
AccessDenied AccessForbidden BadDigest BadRequest BucketAlreadyExists BucketAlreadyOwnedByYou BucketNotEmpty
ConditionalRequestConflict EntityTooLarge EntityTooSmall ExpiredToken IllegalVersioningConfigurationException
IncompleteBody InvalidAccessKeyId InvalidArgument InvalidBucketName InvalidBucketState InvalidDigest
InvalidObjectState InvalidPart InvalidPartNumber InvalidPartOrder InvalidRange InvalidRequest InvalidRetentionPeriod
InvalidStorageClass InvalidTag KeyTooLongError MalformedXML MetadataTooLarge MethodNotAllowed MissingContentLength
NoSuchBucket NoSuchCORSConfiguration NoSuchKey NoSuchLifecycleConfiguration NoSuchObjectLegalHold
NoSuchObjectLockConfiguration NoSuchTagSet NoSuchUpload NoSuchVersion NotImplemented NotModified
ObjectLockConfigurationNotFoundError OperationAborted PreconditionFailed QuotaExceeded RequestTimeTooSkewed
RequestTimeout SignatureDoesNotMatch TooManyBuckets
"""
_KNOWN: Final = frozenset(_LISTED.split())
"""Codes that clients get. The metrics count each of them, so the object store must not make up others."""
_OF_SERVICE: Final = frozenset(("ExpiredToken", "InvalidAccessKeyId", "RequestTimeTooSkewed", "SignatureDoesNotMatch"))
"""Codes of errors about the storage service's own credentials and clock."""
MAX_DOCUMENT: Final = 16 * 1024 * 1024
"""Bytes of the longest answer that is read whole: a listing."""


class ObjectStore:
    """Sends signed requests. Owned by one event loop."""

    product = StoreProduct.OTHER
    """Known after the first response, and so once a request was authorized: that reads the record of its bucket."""

    def __init__(self, url: str, signer: Signer, clock: Clock, room: Callable[[], int] | None = None) -> None:
        """``start`` in the loop before the first request. ``room`` tells the bytes that are left, if anybody knows."""
        self._room = room
        self._url = url.rstrip("/")
        self._host = URL(url).authority
        self._signer = signer
        self._clock = clock
        self._brief: aiohttp.ClientSession | None = None
        """For requests that wait for nobody else."""
        self._lasting: aiohttp.ClientSession | None = None
        """For those that go on as fast as a client sends or reads; ``Transfers`` limits their number."""

    async def start(self) -> None:
        """Open the pools of connections."""
        self._brief, self._lasting = self._open_pool(_CONNECTIONS), self._open_pool(0)

    def _open_pool(self, most: int) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=most),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=5.0, sock_read=_SILENCE),
            auto_decompress=False,
            skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
            read_bufsize=_BUFFER,
            max_line_size=65_536,
            max_field_size=65_536,
        )

    async def close(self) -> None:
        """Close all connections."""
        for pool in (self._brief, self._lasting):
            if pool is not None:
                await pool.close()

    def require_room(self, size: int) -> None:
        """Raise ServiceError QuotaExceeded unless so many bytes of a client's object can be stored."""
        if self._room is not None and size > self._room():
            raise ServiceError("QuotaExceeded", "The disk of the object store is full. Delete objects, or enlarge it.")

    async def send(
        self,
        method: str,
        name: str,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterable[bytes] = b"",
    ) -> aiohttp.ClientResponse:
        """Return the response, whose body the caller reads or closes.

        ``name`` is the bucket, or bucket and object: ``BUCKET/KEY``. The characters of headers are bytes (Latin-1).
        A body in pieces needs a content-length. Raises ServiceError: ServiceUnavailable if the object store does not
        answer, InvalidArgument for headers that are not in UTF-8.
        """
        return await self._send(self._brief if method == "HEAD" else self._lasting, method, name, query, headers, body)

    async def _send(
        self,
        pool: aiohttp.ClientSession | None,
        method: str,
        name: str,
        query: str,
        headers: Mapping[str, str] | None,
        body: bytes | AsyncIterable[bytes],
    ) -> aiohttp.ClientResponse:
        if pool is None:
            raise ServiceError("ServiceUnavailable", "Please reduce your request rate.")
        path = f"/{quoted(name)}"
        is_whole = isinstance(body, bytes)
        given = {"host": self._host, **(headers or {})}
        if is_whole and (body or method in ("PUT", "POST")):
            given["content-length"] = str(len(body))  # type: ignore[arg-type]
        payload = sha256(body).hex() if isinstance(body, bytes) else UNSIGNED
        if "if-match" in given and method not in _READING:
            given["if-match"] = given["if-match"].replace('"', "")  # some versions of Ceph know it only like this
        signed = self._signer.signed(method, path.encode(), query.encode(), given, self._clock.now(), payload)
        try:
            signed = {name: value.encode("latin-1").decode() for name, value in signed.items()}
        except UnicodeDecodeError:
            raise ServiceError("InvalidArgument", "Headers have to be in UTF-8.") from None
        url = URL(f"{self._url}{path}{'?' if query else ''}{query}", encoded=True)
        try:
            response = await pool.request(method, url, headers=signed, data=body or None, allow_redirects=False)
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            if isinstance(error.__cause__, ServiceError):  # of the body, which is the client's
                raise error.__cause__ from None
            raise unavailable() from None
        if self.product is StoreProduct.OTHER:
            self.product = recognize_product(response.headers)
        return response

    async def read(
        self,
        method: str,
        name: str,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterable[bytes] = b"",
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        """Return the response and its whole body, whatever the status; raises as ``send`` does."""
        pool = self._brief if isinstance(body, bytes) else self._lasting
        async with await self._send(pool, method, name, query, headers, body) as response:
            return response, await read_whole(response)

    async def get(self, name: str) -> tuple[bytes, str]:
        """Return the content and the ETag of an object, both empty if there is none; raises as ``send`` does."""
        response, content = await self.read("GET", name)
        if response.status == _MISSING:
            return b"", ""
        require_success(response, content)
        return content, response.headers.get("ETag", "")

    async def put(self, name: str, content: bytes, condition: Mapping[str, str] | None = None) -> bool:
        """Store an object; return False if the condition, ``if-match`` or ``if-none-match``, does not hold."""
        response, answer = await self.read("PUT", name, headers=condition, body=content)
        if response.status in (_CONFLICT, _FAILED_CONDITION):
            return False
        require_success(response, answer)
        return True

    async def make_bucket(self, name: str, headers: Mapping[str, str] | None = None) -> bool:
        """Make a bucket; return False if the service has it already.

        Raises ServiceError BucketAlreadyExists if it is somebody else's: a store like Amazon S3 has one name only once,
        and its owner could read or replace whatever is stored there.
        """
        located = self._signer.region != _FIRST_REGION
        where = document("CreateBucketConfiguration", {"LocationConstraint": self._signer.region}) if located else b""
        response, answer = await self.read("PUT", name, "", headers, where)
        if response.status != _CONFLICT:
            require_success(response, answer)
            return True
        refused = StoreError(response.status, answer)
        if refused.code == "OperationAborted":
            raise refused
        if refused.code != _OWN_BUCKET and not await self._owns(name):
            raise ServiceError("BucketAlreadyExists", "The requested bucket name is not available.")
        return False

    async def _owns(self, bucket: str) -> bool:
        """Whether a bucket is among those of the service's user. Not every store says so when it refuses the name."""
        token = ""
        while True:
            response, answer = await self.read("GET", "", f"prefix={quoted(bucket)}{token}")
            require_success(response, answer)
            page = parse_document(answer)
            if bucket in [name.text for name in page.iterfind("{*}Buckets/{*}Bucket/{*}Name")]:
                return True
            following = page.findtext("{*}ContinuationToken")
            if not following:
                return False
            token = f"&continuation-token={quoted(following)}"

    async def require_written(
        self, name: str, condition: Mapping[str, str], response: aiohttp.ClientResponse, answer: bytes
    ) -> None:
        """Raise as ``require_success`` does; NoSuchKey if there is no object that the condition could be about."""
        if response.status == _FAILED_CONDITION and "if-match" in condition:
            now = await self.send("HEAD", name)
            now.close()
            if now.status == _MISSING:
                raise StoreError(_MISSING, b"")
        require_success(response, answer)


def quoted(name: str) -> str:
    """Return a name as it is written in URLs."""
    return quote(name, _SAFE)


async def read_whole(response: aiohttp.ClientResponse) -> bytes:
    """Return the body of a response; raises ServiceError ServiceUnavailable if it does not end."""
    body = bytearray()
    try:
        async for chunk in response.content.iter_any():
            body += chunk
            if len(body) > MAX_DOCUMENT:
                raise unavailable()
    except (aiohttp.ClientError, TimeoutError, OSError):
        raise unavailable() from None
    return bytes(body)


def unavailable() -> ServiceError:
    """Return the error for an object store that is away, slow or broken. Clients try again."""
    return ServiceError("ServiceUnavailable", "The object store does not answer. Try again.")


class StoreError(ServiceError):
    """An error of the object store that is about the client's request, so that the client gets it."""

    def __init__(self, status: int, body: bytes, headers: Mapping[str, str] | None = None) -> None:
        found, message = (_ELEMENT[name].search(body) for name in ("Code", "Message"))
        code = "" if found is None else found[1].decode(errors="replace")
        super().__init__(
            code if code in _KNOWN else _CODES.get(status, "InvalidRequest"),
            None if message is None else unescape(message[1].decode(errors="replace")),
        )
        self.status = status
        self.headers = headers or {}


def require_success(response: aiohttp.ClientResponse, body: bytes = b"") -> None:
    """Raise StoreError, or ServiceError for a failure of the store itself, unless the request succeeded."""
    if response.status >= _FAILED and response.status != _NOT_IMPLEMENTED:
        raise unavailable()
    if response.status >= _REFUSED:
        error = StoreError(response.status, body, response.headers)
        raise unavailable() if error.code in _OF_SERVICE else error
