"""HTTP requests that the parser must reject."""

from keystead.transport.http.parsing import HttpLimits

LONG_TIMEOUT_LIMITS = HttpLimits(
    first_byte_timeout_seconds=60,
    head_timeout_seconds=60,
    body_timeout_seconds=60,
    idle_timeout_seconds=60,
    linger_seconds=0.05,
)
"""No case but those of time is decided by time."""
MAX_BODY_BYTES = LONG_TIMEOUT_LIMITS.max_body_bytes


def make_post_request(headers: str, body: bytes = b"", *, close: bool = True) -> bytes:
    """A request with these header lines."""
    ending = "Connection: close\r\n" if close else ""
    return f"POST / HTTP/1.1\r\nHost: localhost\r\n{ending}{headers}\r\n".encode() + body


REJECTED_REQUESTS: dict[str, tuple[bytes, int]] = {
    "header block of 100 KB": (make_post_request(f"X: {'a' * 100_000}\r\n"), 431),
    "header block of 2 MB": (make_post_request(f"X: {'a' * 2_000_000}\r\n"), 431),
    "header block of 2 MB that does not end": (b"POST / HTTP/1.1\r\nX: " + b"a" * 2_000_000, 431),
    "request line of 20 KB": (b"POST /" + b"a" * 20_000 + b" HTTP/1.1\r\nHost: localhost\r\n\r\n", 431),
    "header block one byte too large": (make_post_request(f"X: {'a' * (16 * 1024 - 41)}\r\n"), 431),
    "101 headers": (make_post_request("".join(f"X-{number}: a\r\n" for number in range(99))), 431),
    "10,000 headers": (make_post_request("".join(f"X-{number}: a\r\n" for number in range(10_000))), 431),
    "content length and transfer encoding": (
        make_post_request("Content-Length: 4\r\nTransfer-Encoding: chunked\r\n", b"0\r\n\r\n"),
        400,
    ),
    "the same content length twice": (make_post_request("Content-Length: 1\r\nContent-Length: 1\r\n", b"a"), 400),
    "two different content lengths": (make_post_request("Content-Length: 1\r\nContent-Length: 2\r\n", b"ab"), 400),
    "bare line feeds": (b"POST / HTTP/1.1\nHost: localhost\n\n", 400),
    "folded header": (make_post_request("X: a\r\n b\r\n"), 400),
    "space before the colon": (make_post_request("X : a\r\n"), 400),
    "NUL in a header": (make_post_request("X: a\0b\r\n"), 400),
    "NUL in a header's name": (make_post_request("X\0: a\r\n"), 400),
    "a chunk without a size": (make_post_request("Transfer-Encoding: chunked\r\n", b"zz\r\n\r\n"), 400),
    "a chunk longer than its size": (
        make_post_request("Transfer-Encoding: chunked\r\n", b"1\r\nabc\r\n0\r\n\r\n"),
        400,
    ),
    "unknown transfer encoding": (make_post_request("Transfer-Encoding: xchunked\r\n"), 400),
    "compressed, then chunked": (make_post_request("Transfer-Encoding: gzip, chunked\r\n", b"0\r\n\r\n"), 400),
    "the same in two headers": (
        make_post_request("Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n", b"0\r\n\r\n"),
        400,
    ),
    "chunks in HTTP/1.0": (b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
    "no host": (b"POST / HTTP/1.1\r\n\r\n", 400),
    "no host, to the path of health checks": (b"POST /healthz HTTP/1.1\r\n\r\n", 400),
    "no host, below the path of health checks": (b"GET /healthz/all HTTP/1.1\r\n\r\n", 400),
    "two hosts": (make_post_request("Host: localhost\r\n"), 400),
    "a health check with two hosts": (b"GET /healthz HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n", 400),
    "negative content length": (make_post_request("Content-Length: -1\r\n"), 400),
    "content length that is no number": (make_post_request("Content-Length: ten\r\n"), 400),
    "content length beyond all numbers": (make_post_request(f"Content-Length: {'9' * 30}\r\n"), 400),
    "a trailer after the body": (
        make_post_request("Transfer-Encoding: chunked\r\n", b"0\r\nX-Amz-Target: a\r\n\r\n"),
        400,
    ),
    "a tunnel": (b"CONNECT localhost:443 HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
    "no HTTP": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400),
    "HTTP/2 with prior knowledge": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    "another version": (b"POST / HTTP/3.7\r\nHost: localhost\r\n\r\n", 400),
    "HTTP/2 in the form of HTTP/1": (b"POST / HTTP/2.0\r\nHost: localhost\r\n\r\n", 400),
    "HTTP/0.9": (b"GET /\r\n\r\n", 400),
    "another method": (b"PAST / HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
    "a target that is none": (b"POST http://[ HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
    "declared body one byte too large": (make_post_request(f"Content-Length: {MAX_BODY_BYTES + 1}\r\n"), 413),
    "declared body too large, and sent": (
        make_post_request(f"Content-Length: {MAX_BODY_BYTES + 1}\r\n", bytes(MAX_BODY_BYTES + 1)),
        413,
    ),
    "chunked body one byte too large": (
        make_post_request(
            "Transfer-Encoding: chunked\r\n",
            b"%x\r\n%b\r\n0\r\n\r\n" % (MAX_BODY_BYTES + 1, bytes(MAX_BODY_BYTES + 1)),
        ),
        413,
    ),
    "chunked body without end": (
        make_post_request("Transfer-Encoding: chunked\r\n", b"fffffff\r\n" + bytes(4 * MAX_BODY_BYTES)),
        413,
    ),
    "the longest body in chunks of one byte": (
        make_post_request("Transfer-Encoding: chunked\r\n", b"1\r\na\r\n" * MAX_BODY_BYTES + b"0\r\n\r\n"),
        413,
    ),
    "a trailer without end": (make_post_request("Transfer-Encoding: chunked\r\n", b"0\r\nX: " + b"a" * 2_000_000), 413),
}
CODES = {
    400: b"MalformedHttpRequestException",
    408: b"RequestTimeoutException",
    413: b"RequestEntityTooLargeException",
    431: b"MalformedHttpRequestException",
}
