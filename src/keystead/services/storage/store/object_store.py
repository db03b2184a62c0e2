"""Client of the S3-compatible object store that holds the encrypted objects."""

import re
import socket
import ssl
from collections.abc import AsyncIterable, Callable, Mapping
from http import HTTPStatus
from typing import Final
from urllib.parse import quote
from xml.sax.saxutils import unescape

import aiohttp
from yarl import URL

from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.ports import Clock
from keystead.core.protocols.sigv4.s3 import UNSIGNED_PAYLOAD, Signer
from keystead.errors import ServiceError
from keystead.primitives.digest import sha256
from keystead.primitives.tls import create_client_context
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware, detect_object_store_product

_READ_TIMEOUT_SECONDS: Final = 30.0
_WRITE_TIMEOUT_MS: Final = 30_000
_MAX_CONCURRENT_SHORT_REQUESTS: Final = 512
"""Limit on concurrent requests whose duration depends only on the object store."""
_READ_BUFFER_BYTES: Final = 128 * 1024
"""Above this size, a slow client causes backpressure on the object store. The buffer can reach twice the size."""
_READ_METHODS: Final = ("GET", "HEAD")
_URL_SAFE_CHARACTERS: Final = "/-_.~"
_DEFAULT_REGION: Final = "us-east-1"
"""The region in which Amazon S3 creates a bucket if the request has no location constraint."""
_ALREADY_OWNED_CODE: Final = "BucketAlreadyOwnedByYou"
_ERROR_ELEMENT_PATTERNS: Final = {
    name: re.compile(rb"<%b>([^<]{1,500})</" % name.encode()) for name in ("Code", "Message")
}
_ERROR_CODE_BY_STATUS: Final[Mapping[int, str]] = {
    HTTPStatus.NOT_MODIFIED: "NotModified",
    HTTPStatus.FORBIDDEN: "AccessDenied",
    HTTPStatus.NOT_FOUND: "NoSuchKey",
    HTTPStatus.METHOD_NOT_ALLOWED: "MethodNotAllowed",
    HTTPStatus.CONFLICT: "OperationAborted",
    HTTPStatus.PRECONDITION_FAILED: "PreconditionFailed",
    HTTPStatus.NOT_IMPLEMENTED: "NotImplemented",
}
"""Fallback codes for errors that have no body, or a code that Amazon S3 does not use."""
_SPACE_SEPARATED_S3_ERROR_CODES: Final = """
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
_S3_ERROR_CODES: Final = frozenset(_SPACE_SEPARATED_S3_ERROR_CODES.split())
"""The codes that are passed on to clients. Each becomes a metric label, so the object store must not add others."""
_CREDENTIAL_ERROR_CODES: Final = frozenset(
    ("ExpiredToken", "InvalidAccessKeyId", "RequestTimeTooSkewed", "SignatureDoesNotMatch")
)
"""Errors caused by the storage service's own credentials or clock."""
MAX_RESPONSE_BYTES: Final = 16 * 1024 * 1024
"""Limit for a response that is read into memory. The largest ones are listings."""


_EXPLANATION_BY_CODE: Final[Mapping[str, str]] = {
    "AccessDenied": "If the bucket has Object Lock, a retention period or legal hold may protect this version.",
    "InvalidBucketState": "A bucket can have Object Lock only while its versioning is enabled.",
}
"""Stores give no reason for these errors."""


class ObjectStore:
    """Sends signed requests to the object store. Owned by one event loop."""

    product = ObjectStoreSoftware.OTHER
    """The software that the object store runs. It is detected from the first response.

    It is therefore known once any request is authorized, because authorization reads a bucket record from the store.
    """

    def __init__(self, url: str, signer: Signer, clock: Clock, get_free_bytes: Callable[[], int] | None = None) -> None:
        """Call ``start`` in the event loop before the first request.

        ``get_free_bytes`` returns the store's remaining capacity, if that is known.
        """
        self._get_free_bytes = get_free_bytes
        self._url = url.rstrip("/")
        self._host = URL(url).authority
        self._signer = signer
        self.clock = clock
        self._short_pool: aiohttp.ClientSession | None = None
        """The connection pool for requests that never wait for a client."""
        self._streaming_pool: aiohttp.ClientSession | None = None
        """The connection pool for requests that run at a client's speed; ``TransferLimiter`` limits their number."""
        self._upload_pool: aiohttp.ClientSession | None = None
        """Uploads have their own, because aiohttp 3.14 can leave the read timeout of a finished download running. It
        would abort a long upload on the same connection.
        """

    async def start(self) -> None:
        """Open the connection pools."""
        # Loading the system's certificate authorities takes a tenth of a second. True is aiohttp's default.
        tls = True if URL(self._url).scheme == "http" else create_client_context()
        self._short_pool = self._open_pool(_MAX_CONCURRENT_SHORT_REQUESTS, tls=tls)
        self._streaming_pool = self._open_pool(0, tls=tls)
        self._upload_pool = self._open_pool(0, tls=tls)

    def _open_pool(self, max_connections: int, *, tls: ssl.SSLContext | bool) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=max_connections, ssl=tls, socket_factory=_create_socket),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=5.0, sock_read=_READ_TIMEOUT_SECONDS),
            auto_decompress=False,
            skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
            read_bufsize=_READ_BUFFER_BYTES,
            max_line_size=65_536,
            max_field_size=65_536,
        )

    async def close(self) -> None:
        """Close all connections."""
        for pool in (self._short_pool, self._streaming_pool, self._upload_pool):
            if pool is not None:
                await pool.close()

    def require_capacity(self, size: int) -> None:
        """Raise ServiceError QuotaExceeded unless the store has space for this many bytes."""
        if self._get_free_bytes is not None and size > self._get_free_bytes():
            raise ServiceError(
                "QuotaExceeded", "The disk of the object store is full. Delete objects or enlarge the disk."
            )

    async def send(
        self,
        method: str,
        name: str,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterable[bytes] = b"",
    ) -> aiohttp.ClientResponse:
        """Send a request and return the response, whose body the caller reads or closes.

        ``name`` is ``BUCKET`` or ``BUCKET/KEY``. Header values are bytes, decoded as Latin-1. A streamed body needs a
        content-length header. Raises ServiceError: ServiceUnavailable if the object store does not respond,
        InvalidArgument for headers that are not UTF-8.
        """
        return await self._send(
            self._short_pool if method == "HEAD" else self._streaming_pool, method, name, query, headers, body
        )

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
        path = f"/{quote_name(name)}"
        is_buffered = isinstance(body, bytes)
        request_headers = {"host": self._host, **(headers or {})}
        if is_buffered and (body or method in ("PUT", "POST")):
            request_headers["content-length"] = str(len(body))  # type: ignore[arg-type]
        payload = sha256(body).hex() if isinstance(body, bytes) else UNSIGNED_PAYLOAD
        if "if-match" in request_headers and method not in _READ_METHODS:
            # Some versions of Ceph reject the quotes.
            request_headers["if-match"] = request_headers["if-match"].replace('"', "")
        signed = self._signer.sign_headers(
            method, path.encode(), query.encode(), request_headers, self.clock.now(), payload
        )
        try:
            signed = {name: value.encode("latin-1").decode() for name, value in signed.items()}
        except UnicodeDecodeError:
            raise ServiceError("InvalidArgument", "Header values must be UTF-8.") from None
        url = URL(f"{self._url}{path}{'?' if query else ''}{query}", encoded=True)
        try:
            response = await pool.request(method, url, headers=signed, data=body or None, allow_redirects=False)
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            if isinstance(error.__cause__, ServiceError):  # raised while reading the client's body
                raise error.__cause__ from None
            raise build_store_unavailable_error() from None
        if self.product is ObjectStoreSoftware.OTHER:
            self.product = detect_object_store_product(response.headers)
        return response

    async def read(
        self,
        method: str,
        name: str,
        query: str = "",
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterable[bytes] = b"",
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        """Send a request, and return the response and its whole body, even for an error status.

        Raises the same errors as ``send``.
        """
        pool = self._short_pool if isinstance(body, bytes) else self._upload_pool
        async with await self._send(pool, method, name, query, headers, body) as response:
            return response, await read_body(response)

    async def get(self, name: str) -> tuple[bytes, str]:
        """Return an object's content and ETag, or empty values if the object does not exist.

        Raises ServiceError if the request fails.
        """
        response, content = await self.read("GET", name)
        if response.status == HTTPStatus.NOT_FOUND:
            return b"", ""
        require_success(response, content)
        return content, response.headers.get("ETag", "")

    async def put(self, name: str, content: bytes, condition: Mapping[str, str] | None = None) -> bool:
        """Store an object; return False if the condition, ``if-match`` or ``if-none-match``, does not hold."""
        response, response_body = await self.read("PUT", name, headers=condition, body=content)
        if response.status in (HTTPStatus.CONFLICT, HTTPStatus.PRECONDITION_FAILED):
            return False
        require_success(response, response_body)
        return True

    async def delete(self, name: str) -> None:
        """Delete an object, if it exists; raises ServiceError."""
        response, body = await self.read("DELETE", name)
        if response.status != HTTPStatus.NOT_FOUND:
            require_success(response, body)

    async def make_bucket(self, name: str, headers: Mapping[str, str] | None = None) -> bool:
        """Create a bucket; return False if the storage service already owns it.

        Raises ServiceError BucketAlreadyExists if someone else owns it. In a store like Amazon S3, bucket names are
        global, and that owner could read or replace anything stored there.
        """
        needs_location = self._signer.region != _DEFAULT_REGION
        configuration = (
            encode_document("CreateBucketConfiguration", {"LocationConstraint": self._signer.region})
            if needs_location
            else b""
        )
        response, response_body = await self.read("PUT", name, "", headers, configuration)
        if response.status != HTTPStatus.CONFLICT:
            require_success(response, response_body)
            return True
        error = StoreError(response.status, response_body)
        if error.code == "OperationAborted":
            raise error
        if error.code != _ALREADY_OWNED_CODE and not await self._owns_bucket(name):
            raise ServiceError("BucketAlreadyExists", "The requested bucket name is not available.")
        return False

    async def _owns_bucket(self, bucket: str) -> bool:
        """Whether the service's user owns a bucket. Some stores' CreateBucket errors do not say who owns the name."""
        token = ""
        while True:
            response, response_body = await self.read("GET", "", f"prefix={quote_name(bucket)}{token}")
            require_success(response, response_body)
            page = parse_document(response_body)
            if bucket in [name.text for name in page.iterfind("{*}Buckets/{*}Bucket/{*}Name")]:
                return True
            next_token = page.findtext("{*}ContinuationToken")
            if not next_token:
                return False
            token = f"&continuation-token={quote_name(next_token)}"

    async def require_upload_success(
        self, name: str, condition: Mapping[str, str], response: aiohttp.ClientResponse, response_body: bytes
    ) -> None:
        """Raise as ``require_success`` does, but NoSuchKey if ``If-Match`` failed because the object is missing."""
        if response.status == HTTPStatus.PRECONDITION_FAILED and "if-match" in condition:
            current = await self.send("HEAD", name)
            current.close()
            if current.status == HTTPStatus.NOT_FOUND:
                raise StoreError(HTTPStatus.NOT_FOUND, b"")
        require_success(response, response_body)


def _create_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Return a socket that fails once the store stops accepting data. aiohttp has no timeout for sending a body."""
    family, kind, protocol, _, _ = address
    channel = socket.socket(family, kind, protocol)
    channel.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _WRITE_TIMEOUT_MS)
    return channel


def quote_name(name: str) -> str:
    """URL-encode a name, leaving slashes as they are."""
    return quote(name, _URL_SAFE_CHARACTERS)


async def read_body(response: aiohttp.ClientResponse) -> bytes:
    """Return the body of a response; raises ServiceError ServiceUnavailable if it is too large or truncated."""
    body = bytearray()
    try:
        async for chunk in response.content.iter_any():
            body += chunk
            if len(body) > MAX_RESPONSE_BYTES:
                raise build_store_unavailable_error()
    except aiohttp.ClientError, TimeoutError, OSError:
        raise build_store_unavailable_error() from None
    return bytes(body)


def build_store_unavailable_error() -> ServiceError:
    """Return the error for an object store that is unreachable, slow or broken. Clients retry it."""
    return ServiceError("ServiceUnavailable", "The object store is unavailable. Try again.")


class StoreError(ServiceError):
    """An error of the object store that the client's request caused, and that is passed on to the client."""

    def __init__(self, status: int, body: bytes, headers: Mapping[str, str] | None = None) -> None:
        found, message = (_ERROR_ELEMENT_PATTERNS[name].search(body) for name in ("Code", "Message"))
        code = "" if found is None else found[1].decode(errors="replace")
        text = None if message is None else unescape(message[1].decode(errors="replace"))
        if code in _EXPLANATION_BY_CODE:
            text = f"{(text or code).rstrip('.')}. {_EXPLANATION_BY_CODE[code]}"
        super().__init__(code if code in _S3_ERROR_CODES else _ERROR_CODE_BY_STATUS.get(status, "InvalidRequest"), text)
        self.status = status
        self.headers = headers or {}


def require_success(response: aiohttp.ClientResponse, body: bytes = b"") -> None:
    """Raise an error unless the object store's response has a 2xx status.

    If the client's request was at fault, the error is a StoreError, which is passed on to the client. If the object
    store failed or rejected Keystead's credentials, it is ServiceError ServiceUnavailable.
    """
    # NotImplemented is the only permanent server error, so clients must not be told to retry it.
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR and response.status != HTTPStatus.NOT_IMPLEMENTED:
        raise build_store_unavailable_error()
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        error = StoreError(response.status, body, response.headers)
        raise build_store_unavailable_error() if error.code in _CREDENTIAL_ERROR_CODES else error
