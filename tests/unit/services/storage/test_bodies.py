"""Bodies of requests: chunks, trailers, checksums and signatures, in whatever pieces they arrive."""

import asyncio
from hashlib import sha256
from types import SimpleNamespace

import pytest
from aiohttp import StreamReader
from aiohttp.base_protocol import BaseProtocol

from keystead.core.protocols.sigv4.s3 import PAYLOAD_HASH_HEADER
from keystead.errors import ServiceError
from keystead.services.storage import bodies
from keystead.services.storage.bodies import RequestBody

CONTENT = b"some content of an object"
CRC32 = "rl17xw=="
UNSIGNED_STREAM_HEADERS = {
    PAYLOAD_HASH_HEADER: "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
    "x-amz-decoded-content-length": str(len(CONTENT)),
    "x-amz-trailer": "x-amz-checksum-crc32",
}
SIGNED_STREAM_HEADERS = {
    PAYLOAD_HASH_HEADER: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
    "x-amz-decoded-content-length": str(len(CONTENT)),
    "authorization": f"Signature={'0' * 64}",
}


def read(sent, headers, piece=1_000_000):
    """Return the decoded body, and the chunks whose signatures were verified."""

    async def received():
        content = StreamReader(BaseProtocol(asyncio.get_running_loop()), 2**16)
        for start in range(0, len(sent), piece):
            content.feed_data(sent[start : start + piece])
        content.feed_eof()
        verified = []

        async def verify(chunks):
            verified.append(chunks)

        body = RequestBody(SimpleNamespace(content=content, headers={}), headers, verify)
        return b"".join([part async for part in body]), verified

    return asyncio.run(received())


def encode_chunks(*parts, trailer=b"", signature=b""):
    """Return parts in the aws-chunked encoding."""
    return b"".join(b"%x%b\r\n%b\r\n" % (len(part), signature, part) for part in parts) + b"0%b\r\n%b\r\n" % (
        signature,
        trailer,
    )


@pytest.mark.parametrize("piece", [1, 7, 1_000])
def test_chunks_and_trailers_are_decoded(piece):
    """Wherever the network cuts them."""
    trailer = b"x-amz-checksum-crc32:%b\r\n" % CRC32.encode()
    sent = encode_chunks(CONTENT[:10], CONTENT[10:], trailer=trailer)
    assert read(sent, UNSIGNED_STREAM_HEADERS, piece)[0] == CONTENT


@pytest.mark.parametrize(
    ("sent", "headers", "code"),
    [
        (encode_chunks(CONTENT, trailer=b"x-amz-checksum-crc32:AAAAAA==\r\n"), UNSIGNED_STREAM_HEADERS, "BadDigest"),
        (encode_chunks(CONTENT), UNSIGNED_STREAM_HEADERS, "BadDigest"),
        (encode_chunks(CONTENT[1:]), UNSIGNED_STREAM_HEADERS, "IncompleteBody"),
        (encode_chunks(CONTENT, CONTENT), UNSIGNED_STREAM_HEADERS, "IncompleteBody"),
        (b"ff;chunk-signature=%b\r\n" % (b"0" * 64) + CONTENT, SIGNED_STREAM_HEADERS, "IncompleteBody"),
        (b"-5\r\nabc", UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (b"5\r\nabcdefg\r\n", UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (b"0x19\r\n%b\r\n0\r\n\r\n" % CONTENT, UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (b"1_9\r\n%b\r\n0\r\n\r\n" % CONTENT, UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (b" 19\r\n%b\r\n0\r\n\r\n" % CONTENT, UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (encode_chunks(CONTENT, trailer=b"a" * 20_000), UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (encode_chunks(CONTENT, trailer=b"a:b\r\n" * 10_000), UNSIGNED_STREAM_HEADERS, "InvalidChunkSizeError"),
        (
            CONTENT,
            {"content-length": str(len(CONTENT)), PAYLOAD_HASH_HEADER: sha256(b"").hexdigest()},
            "XAmzContentSHA256Mismatch",
        ),
        (CONTENT, {"content-length": str(len(CONTENT)), "x-amz-checksum-crc32": "AAAAAA=="}, "BadDigest"),
        (CONTENT, {"content-length": str(len(CONTENT) + 1)}, "IncompleteBody"),
        (CONTENT, {"content-length": "1", "x-amz-checksum-new": "x"}, "InvalidRequest"),
        (CONTENT, {"content-length": str(len(CONTENT)), "x-amz-checksum-crc32": "AAAA"}, "InvalidRequest"),
        (CONTENT, {"content-length": str(len(CONTENT)), "content-md5": "000"}, "InvalidDigest"),
        (CONTENT, {"content-length": "9" * 5_000}, "InvalidArgument"),
        (CONTENT, {"transfer-encoding": "chunked"}, "MissingContentLength"),
        (
            CONTENT,
            {"content-length": "1", PAYLOAD_HASH_HEADER: "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"},
            "NotImplemented",
        ),
    ],
)
def test_a_body_that_does_not_match_its_headers_is_rejected(sent, headers, code):
    """By its end, so that nothing of it is stored."""
    with pytest.raises(ServiceError) as refused:
        read(sent, headers)
    assert refused.value.code == code


def test_signatures_of_chunks_are_verified_in_order():
    """In groups, each continuing from the last signature of the one before."""
    signature = b"a" * 64
    parts = [bytes((byte,)) for byte in range(25)]
    sent = encode_chunks(*parts, signature=b";chunk-signature=" + signature)
    body, (chunks,) = read(sent, SIGNED_STREAM_HEADERS)
    assert body == bytes(range(25))
    assert (chunks.previous, chunks.signature) == ("0" * 64, signature.decode())
    assert chunks.digests == tuple(sha256(part).digest() for part in (*parts, b""))


def test_signed_trailers_are_a_chunk_of_their_own():
    """And unsigned ones are refused."""
    headers = (
        SIGNED_STREAM_HEADERS
        | UNSIGNED_STREAM_HEADERS
        | {PAYLOAD_HASH_HEADER: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"}
    )
    trailer = b"x-amz-checksum-crc32:%b\r\n" % CRC32.encode()
    for between in (b"", b"\r\n"):  # the latter from MinIO's client
        signed = trailer + between + b"x-amz-trailer-signature:%b\r\n" % (b"b" * 64)
        _, (_, last) = read(encode_chunks(CONTENT, trailer=signed, signature=b";chunk-signature=" + b"a" * 64), headers)
        assert (last.previous, last.signature, last.is_trailer) == ("a" * 64, "b" * 64, True)
        assert last.digests == (sha256(trailer.replace(b"\r", b"")).digest(),)
    with pytest.raises(ServiceError, match="SignatureDoesNotMatch"):
        read(encode_chunks(CONTENT, trailer=trailer), headers)


@pytest.mark.parametrize("headers", [{"content-length": "1"}, UNSIGNED_STREAM_HEADERS])
def test_a_client_that_stops_sending_times_out(headers, monkeypatch):
    """Others need the connection to the object store."""
    monkeypatch.setattr(bodies, "_READ_TIMEOUT_SECONDS", 0)

    async def stalled():
        connection = BaseProtocol(asyncio.get_running_loop())
        connection.connection_made(asyncio.Transport())
        content = StreamReader(connection, 2**16)
        return await RequestBody(SimpleNamespace(content=content, headers={}), headers).read(100)

    with pytest.raises(ServiceError, match="RequestTimeout"):
        asyncio.run(stalled())
