"""The ``aws-chunked`` encoding of Amazon S3: chunks, their signatures, and trailers."""

import asyncio
import re
from types import SimpleNamespace

from aiohttp import StreamReader
from aiohttp.base_protocol import BaseProtocol

from keystead.core.protocols.sigv4.s3 import PAYLOAD_HASH_HEADER
from keystead.errors import ServiceError
from keystead.services.storage.bodies import RequestBody

_LOOP = asyncio.new_event_loop()
_CONTENT = b"some content"
_CHUNK_SIGNATURE = b";chunk-signature=" + b"a" * 64
_TRAILER = b"x-amz-checksum-crc32:OV4l6g==\r\n"
_HEADERS = {
    "x-amz-decoded-content-length": str(len(_CONTENT)),
    "authorization": f"Signature={'0' * 64}",
}
_PAYLOAD_HEADERS = (
    {PAYLOAD_HASH_HEADER: "STREAMING-UNSIGNED-PAYLOAD-TRAILER"},
    {PAYLOAD_HASH_HEADER: "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "x-amz-trailer": "x-amz-checksum-crc32"},
    {PAYLOAD_HASH_HEADER: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"},
    {PAYLOAD_HASH_HEADER: "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", "x-amz-trailer": "x-amz-checksum-crc32"},
)
SEEDS = (
    b"\0\0c\r\nsome content\r\n0\r\n\r\n",
    b"\1\0c\r\nsome content\r\n0\r\n" + _TRAILER + b"\r\n",
    b"\2\0c%b\r\nsome content\r\n0%b\r\n\r\n" % (_CHUNK_SIGNATURE, _CHUNK_SIGNATURE),
    b"\3\0c%b\r\nsome content\r\n0%b\r\n%bx-amz-trailer-signature:%b\r\n\r\n"
    % (_CHUNK_SIGNATURE, _CHUNK_SIGNATURE, _TRAILER, b"b" * 64),
    b"\0\0004\r\nsome\r\n8\r\n content\r\n0\r\n\r\n",
)
_CHUNK = re.compile(rb"([0-9a-fA-F]{1,16})(?:;[^\n]*)?(?:\r?\n|\r?\Z)")


def check(data):
    """Check one input, whose first two bytes choose how the body is signed and where the network splits it."""
    kind, offset, sent = int.from_bytes(data[:1]), int.from_bytes(data[1:2]), data[2:]
    headers, middle = _HEADERS | _PAYLOAD_HEADERS[kind % len(_PAYLOAD_HEADERS)], len(sent) * offset // 255
    whole = _LOOP.run_until_complete(_read(headers, sent))
    assert _LOOP.run_until_complete(_read(headers, sent[:middle], sent[middle:])) == whole
    if isinstance(whole, tuple):
        assert whole[0] == _decode_by_grammar(sent)


async def _read(headers, *pieces):
    """Return the body and the signed chunks, or the code of the error."""
    content = StreamReader(BaseProtocol(_LOOP), 2**16)
    for piece in pieces:
        if piece:
            content.feed_data(piece)
    content.feed_eof()
    verified = []

    async def verify(chunks):
        verified.append(chunks)

    try:
        body = RequestBody(SimpleNamespace(content=content, headers={}), headers, verify)
        return b"".join([part async for part in body]), verified
    except ServiceError as error:
        return error.code


def _decode_by_grammar(sent):
    """Return the content of the chunks, read by the grammar alone."""
    content, offset, size = b"", 0, 1
    while size:
        head = _CHUNK.match(sent, offset)
        assert head is not None
        size, offset = int(head[1], 16), head.end()
        content += sent[offset : offset + size]
        offset = sent.find(b"\n", offset + size) + 1 or len(sent)
    return content
