"""Reads the body of a client's request, and verifies its size, chunk signatures and checksums.

Clients send objects unencoded or in the ``aws-chunked`` encoding, which may end with a checksum in a trailer.
"""

import asyncio
import hashlib
import re
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from math import inf
from typing import Final, TypeAlias

from aiohttp import StreamReader
from aiohttp.http_exceptions import LineTooLong
from aiohttp.web import BaseRequest

from keystead.core.protocols.sigv4.authorization import SIGNATURE_HEX_DIGITS
from keystead.core.protocols.sigv4.s3 import MAX_CHUNKS_PER_BATCH, PAYLOAD_HASH_HEADER, UNSIGNED_PAYLOAD, SignedChunks
from keystead.errors import ServiceError
from keystead.services.storage.checksums import (
    CHECKSUM_HEADER_PREFIX,
    Digest,
    create_digest,
    extract_checksums,
    validate_checksum_format,
)

_UNSIGNED_CHUNKED_PAYLOAD: Final = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
_SIGNED_CHUNKED_PAYLOADS: Final = ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER")
_TRAILER_SIGNATURE_HEADER: Final = "x-amz-trailer-signature"
_MAX_LINE_BYTES: Final = 16_384
"""Limit for a chunk header, and for all trailers together."""
_MAX_DOCUMENT_CHUNKS: Final = 4_096
"""Amazon S3 requires chunks of 8 KB. A document in chunks of one byte would keep the service busy for many seconds."""
_CHUNK_SIZE_PATTERN: Final = re.compile(rb"[0-9A-Fa-f]{1,16}")
_HEX_BASE: Final = 16
_MAX_LENGTH_DIGITS: Final = 20
"""More digits than the size of any object has."""
_READ_TIMEOUT_SECONDS: Final = 30.0
"""A stalled client is disconnected, because it occupies a connection to the object store."""
VerifyChunks: TypeAlias = Callable[[SignedChunks], Awaitable[None]]
"""Verifies chunk signatures; raises ServiceError."""


class ChunkSignatureVerifier:
    """Verifies chunk signatures in batches."""

    def __init__(self, verify: VerifyChunks, request_signature: str) -> None:
        """``request_signature`` is the seed signature, which the first chunk's signature covers."""
        self._verify = verify
        self._previous_signature = request_signature
        self._digests: list[bytes] = []
        self._signature = ""

    async def add_chunk(self, digest: bytes, signature: str) -> None:
        """Queue a chunk, and verify the batch once it is full; raises ServiceError for a wrong signature."""
        self._digests.append(digest)
        self._signature = signature
        if len(self._digests) == MAX_CHUNKS_PER_BATCH:
            await self.flush()

    async def flush(self, *, is_trailer: bool = False) -> None:
        """Verify the queued chunks; raises ServiceError."""
        if self._digests:
            chunks = SignedChunks(self._previous_signature, tuple(self._digests), self._signature, is_trailer)
            await self._verify(chunks)
            self._previous_signature, self._digests = self._signature, []


class RequestBody:
    """The body of a request. It can be read only once."""

    def __init__(self, request: BaseRequest, headers: Mapping[str, str], verify: VerifyChunks | None = None) -> None:
        """``verify`` verifies the signatures of chunks.

        Raises ServiceError for a missing or invalid length, and an encoding or checksum that is not supported.
        """
        self._request = request
        self._remaining_chunks = inf
        self._payload = headers.get(PAYLOAD_HASH_HEADER, UNSIGNED_PAYLOAD)
        self._is_chunked = self._payload in (_UNSIGNED_CHUNKED_PAYLOAD, *_SIGNED_CHUNKED_PAYLOADS)
        self._signatures: ChunkSignatureVerifier | None = None
        if self._payload in _SIGNED_CHUNKED_PAYLOADS and verify is not None:
            self._signatures = ChunkSignatureVerifier(verify, headers.get("authorization", "")[-SIGNATURE_HEX_DIGITS:])
        elif self._payload.startswith("STREAMING-") and self._payload != _UNSIGNED_CHUNKED_PAYLOAD:
            raise ServiceError("NotImplemented", "The storage service does not support this payload signing method.")
        self.size = _parse_length(headers, "x-amz-decoded-content-length" if self._is_chunked else "content-length")
        """Size of the decoded body in bytes."""
        self._expected_checksums: dict[str, tuple[Digest, str]] = {}
        """By header name, a running digest and its expected value in Base64.

        Values from trailers are filled in later.
        """
        self._parse_checksum_headers(headers)

    def _parse_checksum_headers(self, headers: Mapping[str, str]) -> None:
        for algorithm, value in extract_checksums(headers).items():
            self._expected_checksums[f"{CHECKSUM_HEADER_PREFIX}{algorithm}"] = (create_digest(algorithm), value)
        if "content-md5" in headers:
            self._expected_checksums["content-md5"] = (hashlib.md5(usedforsecurity=False), headers["content-md5"])
        validate_checksum_format(self._expected_checksums)
        if not self._is_chunked and self._payload != UNSIGNED_PAYLOAD:
            try:
                self._expected_checksums[PAYLOAD_HASH_HEADER] = (
                    hashlib.sha256(),
                    b64encode(bytes.fromhex(self._payload)).decode(),
                )
            except ValueError:
                raise ServiceError(
                    "InvalidArgument", f"{PAYLOAD_HASH_HEADER} must be a SHA-256 digest in hexadecimal."
                ) from None
        for name in headers.get("x-amz-trailer", "").lower().split(",") if self._is_chunked else ():
            if name.strip():
                self._expected_checksums[name.strip()] = (
                    create_digest(name.strip().removeprefix(CHECKSUM_HEADER_PREFIX)),
                    "",
                )

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yield the decoded body. Raises ServiceError at its end if a checksum, signature or the size is wrong."""
        await self._send_continue()
        digests, remaining = [digest for digest, _ in self._expected_checksums.values()], self.size
        pieces = aiter(self._decode_chunks() if self._is_chunked else self._request.content.iter_any())
        while data := await _read_next_piece(pieces):
            remaining -= len(data)
            if remaining < 0:
                break
            for digest in digests:
                digest.update(data)
            yield data
        if remaining:
            raise _build_incomplete_body_error()
        for name, (digest, value) in self._expected_checksums.items():
            if b64encode(digest.digest()).decode() != value:
                code = "XAmzContentSHA256Mismatch" if name == PAYLOAD_HASH_HEADER else "BadDigest"
                raise ServiceError(code, f"The {name} you specified did not match the calculated checksum.")

    def get_checksums(self) -> dict[str, bytes]:
        """Return the checksums that the client sent, by algorithm. Call it after reading the body."""
        return {
            name.removeprefix(CHECKSUM_HEADER_PREFIX): digest.digest()
            for name, (digest, _) in self._expected_checksums.items()
            if name.startswith(CHECKSUM_HEADER_PREFIX)
        }

    async def read(self, max_bytes: int) -> bytes:
        """Return the whole body; raises ServiceError EntityTooLarge if it exceeds ``max_bytes``."""
        if self.size > max_bytes:
            raise ServiceError("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
        self._remaining_chunks = _MAX_DOCUMENT_CHUNKS
        body = bytearray()
        async for data in self:
            body += data
        return bytes(body)

    async def _send_continue(self) -> None:
        """Send ``100 Continue`` if the client is waiting for it.

        This is done only when the body is first read, so that a client whose request is rejected earlier never has to
        upload the body.
        """
        if self._request.headers.get("Expect", "").lower() == "100-continue":
            await self._request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._request.writer.output_size = 0

    async def _decode_chunks(self) -> AsyncIterator[bytes]:
        """Yield the content of the chunks, then read the trailers."""
        content, signatures = self._request.content, self._signatures
        size = -1
        while size:
            self._count_chunk()
            size, signature = _parse_chunk_header(await _read_line(content))
            remaining, digest = size, hashlib.sha256()
            while remaining:
                data = await content.read(remaining)
                if not data:
                    raise _build_incomplete_body_error()
                remaining -= len(data)
                if signatures is not None:
                    digest.update(data)
                yield data
            if signatures is not None:
                await signatures.add_chunk(digest.digest(), signature)
            if size and await _read_line(content):
                raise _build_malformed_chunk_error()
        if signatures is not None:
            await signatures.flush()
        await self._read_trailers()

    def _count_chunk(self) -> None:
        self._remaining_chunks -= 1
        if self._remaining_chunks < 0:
            raise ServiceError("InvalidChunkSizeError", "The body has too many chunks. Use chunks of 8 KB or more.")

    async def _read_trailer_line(self, earlier_trailers: bytes) -> bytes:
        """Return the next trailer line, or empty bytes at the end.

        MinIO's client sends an empty line before the signature.
        """
        line = await _read_line(self._request.content)
        return (
            line
            if line or not earlier_trailers or self._signatures is None
            else await _read_line(self._request.content)
        )

    async def _read_trailers(self) -> None:
        signed, size = b"", 0
        while line := await self._read_trailer_line(signed):
            size += len(line)
            if size > _MAX_LINE_BYTES:
                raise _build_malformed_chunk_error()
            name, _, value = (part.strip() for part in line.decode("latin-1").partition(":"))
            if name.lower() == _TRAILER_SIGNATURE_HEADER:
                if self._signatures is not None:
                    await self._signatures.add_chunk(hashlib.sha256(signed).digest(), value)
                    await self._signatures.flush(is_trailer=True)
                signed = b""
                continue
            signed += f"{name.lower()}:{value}\n".encode("latin-1")
            if name.lower() in self._expected_checksums:
                self._expected_checksums[name.lower()] = (self._expected_checksums[name.lower()][0], value)
        if signed and self._signatures is not None:
            raise ServiceError("SignatureDoesNotMatch", "The trailing headers are not signed.")


def _parse_length(headers: Mapping[str, str], name: str) -> int:
    """Return the value of a length header, or 0 for a request without a body."""
    text = headers.get(name)
    if text is None:
        if "transfer-encoding" in headers or name != "content-length":
            raise ServiceError("MissingContentLength", "You must provide the Content-Length HTTP header.")
        return 0
    if not (text.isascii() and text.isdecimal() and len(text) <= _MAX_LENGTH_DIGITS):
        raise ServiceError("InvalidArgument", f"{name} must be a non-negative integer.")
    return int(text)


async def _read_next_piece(pieces: AsyncIterator[bytes]) -> bytes:
    """Return the next piece of the request body, or empty bytes at its end.

    Raises ServiceError RequestTimeout if the client stops sending.
    """
    try:
        async with asyncio.timeout(_READ_TIMEOUT_SECONDS):
            return await anext(pieces, b"")
    except TimeoutError:
        raise ServiceError(
            "RequestTimeout",
            "Your socket connection to the server was not read from or written to within the timeout period.",
        ) from None


async def _read_line(content: StreamReader) -> bytes:
    """Return the next line without its line ending."""
    try:
        line = await content.readuntil(b"\n", max_size=_MAX_LINE_BYTES)
    except LineTooLong:
        raise _build_malformed_chunk_error() from None
    return line.removesuffix(b"\n").removesuffix(b"\r")


def _parse_chunk_header(line: bytes) -> tuple[int, str]:
    """Return the size of a chunk, and its signature if it has one."""
    size, _, extension = line.partition(b";")
    if _CHUNK_SIZE_PATTERN.fullmatch(size) is None:  # ``int`` takes signs, spaces and underscores too
        raise _build_malformed_chunk_error()
    return int(size, _HEX_BASE), extension.decode("latin-1").strip().removeprefix("chunk-signature=")


def _build_incomplete_body_error() -> ServiceError:
    return ServiceError(
        "IncompleteBody", "You did not provide the number of bytes specified by the Content-Length HTTP header"
    )


def _build_malformed_chunk_error() -> ServiceError:
    return ServiceError("InvalidChunkSizeError", "The body is not in the aws-chunked encoding.")
