"""Parses the requests of one connection, and rejects malformed or oversized ones (``spec/http.md``).

llhttp parses strictly; this module adds limits and the checks that llhttp omits. The result depends only on the bytes,
not on how the network splits them. The *head* of a request is its request line and headers.
"""

import re
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum, auto
from http import HTTPStatus
from types import MappingProxyType
from typing import Final, cast

import httptools
import msgspec

from keystead.core.protocols.aws_json.constraints import MAX_REQUEST_BODY_BYTES
from keystead.core.protocols.aws_json.rendering import CONTENT_TYPE, encode_error_body
from keystead.transport.http import health
from keystead.transport.http.messages import HeaderNames, HttpRequest, encode_response_head, parse_header_names
from keystead.transport.memory_budget import MIB

_HEADER_DELIMITER_BYTES: Final = 4
"""Colon, space and CRLF."""
_HEADER_MEMORY_OVERHEAD_BYTES: Final = 64
"""Memory that a header uses besides its text. The request itself uses twice this much."""
_REQUEST_HEAD_OVERHEAD_BYTES: Final = 64
"""Allowance for the method, version and final line endings, which do not count toward the header size limit."""
_LINE_ENDS: Final = b"\r\n"
_WHITESPACE: Final = b" \t"
_EMPTY_LINES_PATTERN: Final = re.compile(rb"[\r\n]*")
_SECTION_END_PATTERN: Final = re.compile(rb"\r\n\r\n(?<![\r\n]\r\n\r\n)")
"""The first empty line after some text. It ends the headers of every request, and every chunked body."""
_MAX_PARTIAL_END_BYTES: Final = 3
"""How much of the end of a section can precede its last byte."""
_HTTP_VERSIONS: Final = frozenset({"1.0", "1.1"})


class HttpLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Size limits and timeouts, per connection and for the whole server."""

    max_connections: int = 8192
    """Further connections are rejected with status 503."""
    max_head_bytes: int = 16 * 1024
    max_headers: int = 100
    max_body_bytes: int = MAX_REQUEST_BODY_BYTES
    """Each operation has its own limit too."""
    max_stranger_bytes: int = 96 * MIB
    """Memory for all connections on which no request has been authenticated yet."""
    max_caller_bytes: int = 160 * MIB
    """Memory for all other connections, and for their requests."""
    first_byte_timeout_seconds: float = 10.0
    """From accepting the connection to the first byte of its first request."""
    head_timeout_seconds: float = 10.0
    """From the first byte of a request to the end of its headers."""
    body_timeout_seconds: float = 10.0
    """From the end of the headers to the end of the body."""
    idle_timeout_seconds: float = 100.0
    """From a response to the first byte of the next request.

    Longer than clients keep idle connections (the AWS SDKs for Go and Rust: 90 seconds), so that no request is lost to
    a closing connection.
    """
    linger_seconds: float = 2.0
    """From rejecting or closing a connection until it is aborted, even if the client has not read everything."""


class Rejection(Enum):
    """The reason for rejecting a request at the HTTP level."""

    MALFORMED = auto()
    HEAD_TOO_LARGE = auto()
    BODY_TOO_LARGE = auto()
    TOO_SLOW = auto()
    TOO_BUSY = auto()


_REJECTION_ERRORS: Final = MappingProxyType(
    {
        Rejection.MALFORMED: (
            HTTPStatus.BAD_REQUEST,
            "MalformedHttpRequestException",
            "The request is not well-formed HTTP.",
        ),
        Rejection.HEAD_TOO_LARGE: (
            HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE,
            "MalformedHttpRequestException",
            "The request's header is too large.",
        ),
        Rejection.BODY_TOO_LARGE: (
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
            "RequestEntityTooLargeException",
            "The request's body is too large.",
        ),
        Rejection.TOO_SLOW: (
            HTTPStatus.REQUEST_TIMEOUT,
            "RequestTimeoutException",
            "The request did not arrive in time.",
        ),
        Rejection.TOO_BUSY: (HTTPStatus.SERVICE_UNAVAILABLE, "ServiceUnavailableException", "The service is too busy."),
    }
)
"""The HTTP status, error code and message of each rejection."""


def build_rejection_responses(
    content_type: str, encode_error: Callable[[str, str], bytes]
) -> Mapping[Rejection, bytes]:
    """Return a complete HTTP response for each reason to reject a request, such as a malformed or oversized one.

    Every response has ``Connection: close``. ``encode_error`` returns the body for an error code and message.
    """
    responses = {}
    for reason, (status, code, message) in _REJECTION_ERRORS.items():
        body = encode_error(code, message)
        headers = {"Content-Type": content_type, "Content-Length": str(len(body)), "Connection": "close"}
        responses[reason] = encode_response_head(status, headers) + b"\r\n" + body
    return MappingProxyType(responses)


REJECTION_RESPONSES: Final = build_rejection_responses(CONTENT_TYPE, encode_error_body)
"""The rejection responses in the AWS JSON protocol."""


class RequestRejected(Exception):
    """The request was rejected, and the connection reads no further requests."""

    def __init__(self, reason: Rejection) -> None:
        """Store the reason."""
        super().__init__(reason)
        self.reason = reason


class RequestReader:
    """Parses the requests of one connection.

    The server passes all received data to ``feed``, and takes complete requests from ``requests``. The reader does no
    I/O and has no clock: the server sets a new deadline whenever ``steps`` changes.
    """

    def __init__(self, limits: HttpLimits, source: str, *, secure: bool) -> None:
        """``source`` is the client's IP address."""
        self.requests: deque[HttpRequest] = deque()
        """Complete requests that the server has not taken yet."""
        self.is_in_request = False
        """Whether part of a request has arrived."""
        self.is_in_head = True
        """False while a body is being received."""
        self.awaits_continue = False
        """Whether the client waits for ``100 Continue`` before it sends the body."""
        self.has_last_request = False
        """Whether the connection's final request has arrived. Any data after it is ignored."""
        self.steps = 0
        """Incremented when the headers or the body begin or end, so that the server can start the next timeout."""
        self._limits = limits
        self._head_limit = limits.max_head_bytes + _REQUEST_HEAD_OVERHEAD_BYTES
        self._unchecked_chunk_bytes = limits.max_head_bytes // 2
        self._started_count = 0
        """Number of requests that began in the most recent chunk of data."""
        self.buffered_bytes = 0
        """Memory of the complete heads and of the bodies. The server subtracts each request that it has answered."""
        self._source = source
        self._secure = secure
        self._parser = httptools.HttpRequestParser(self)
        self._rejection: Rejection | None = None
        self._is_http_1_0 = False
        """Whether the request is HTTP/1.0."""
        self._closes_connection = False
        """Whether the current request is the connection's last."""
        self._url = b""
        self._header_names: list[bytes] = []
        self._values: list[bytes] = []
        self._names: HeaderNames
        """The header names of the request whose body is being received."""
        self._body = b""
        self._body_rest = bytearray()
        """The fragments of the body after the first. Appending to bytes would copy the whole body for each one."""
        self._head_size = 0
        """Memory used by the parsed head, in bytes."""
        self._received_bytes = 0
        """Bytes received so far of the incomplete request."""
        self._content_length: int | None = None
        self._is_at_line_end = False
        """Whether the last byte received belongs to a line end, so that the next one may end the head or body."""

    def feed(self, data: bytes) -> None:
        """Parse a chunk of data; raises RequestRejected, after which it must not be called again."""
        if self.has_last_request or not data:
            return
        if self.is_in_request or len(data) > self._unchecked_chunk_bytes or data[0] in _LINE_ENDS:
            self._parse_with_limits(data)
            return
        # A chunk this small cannot exceed a limit, so llhttp can parse it in one call.
        self._received_bytes = len(data)
        self._started_count = 0
        self._parse(data)
        if self.is_in_request:
            self._is_at_line_end = data[-1] in _LINE_ENDS
            if self._started_count > 1:
                self._received_bytes = self._count_bytes_of_incomplete_request(data)

    def _count_bytes_of_incomplete_request(self, data: bytes) -> int:
        """Return how many bytes at the end of a chunk belong to an incomplete request."""
        reader = RequestReader(self._limits, self._source, secure=self._secure)
        reader._parse_with_limits(data)
        received = reader._received_bytes
        reader.close()
        return received

    def _parse_with_limits(self, data: bytes) -> None:
        """Parse one head or body at a time, counting its bytes against the limits."""
        start, size = 0, len(data)
        while start < size and not self.has_last_request:
            if not self.is_in_request and data[start] in _LINE_ENDS:
                start = cast(re.Match[bytes], _EMPTY_LINES_PATTERN.match(data, start)).end()
                continue
            end = self._find_section_end(data, start)
            self._received_bytes += end - start
            if self._received_bytes > self._head_limit:
                self._check_size(data, start, end)
            self._parse(data[start:end])
            if self.is_in_request:
                self._is_at_line_end = data[end - 1] in _LINE_ENDS
            start = end

    def _check_size(self, data: bytes, start: int, end: int) -> None:
        """Reject the request if the new bytes, ``data[start:end]``, take it over its size limit.

        The bytes within the limit are parsed first, so that a syntax error in them is reported instead.
        """
        max_bytes = self._head_limit + (0 if self.is_in_head else self._limits.max_body_bytes)
        if self._received_bytes > max_bytes:
            reason = Rejection.HEAD_TOO_LARGE if self.is_in_head else Rejection.BODY_TOO_LARGE
            self._parse(data[start : end - self._received_bytes + max_bytes])
            raise RequestRejected(reason)

    def _find_section_end(self, data: bytes, start: int) -> int:
        """Return the first offset after ``start`` where the current head or body may end, or the end of the data."""
        if self._content_length is not None:
            return min(start + self._content_length - len(self._body) - len(self._body_rest), len(data))
        if self.is_in_request and self._is_at_line_end:
            if start < _MAX_PARTIAL_END_BYTES:  # the end may have begun in earlier data
                return start + 1
            start -= _MAX_PARTIAL_END_BYTES
        end = _SECTION_END_PATTERN.search(data, start)
        return len(data) if end is None else end.end()

    @property
    def memory_bytes(self) -> int:
        """The memory of all unanswered requests, including a head that is still incomplete."""
        if self.is_in_request and self.is_in_head:
            return self.buffered_bytes + self._received_bytes + 2 * len(self._values) * _HEADER_MEMORY_OVERHEAD_BYTES
        return self.buffered_bytes

    def close(self) -> None:
        """Discard everything that is buffered. Nothing may be fed afterwards."""
        self.buffered_bytes = self._received_bytes = 0
        self._url = self._body = b""
        self._body_rest, self._header_names, self._values = bytearray(), [], []
        self.requests.clear()
        with suppress(AttributeError):  # closed before
            del self._parser  # it refers to this object: both would stay in memory until the garbage collector runs

    def on_message_begin(self) -> None:
        """Start parsing a new request, unless the connection's final request has already arrived."""
        if self.has_last_request:
            self._reject(Rejection.MALFORMED)
        self._started_count += 1
        self.steps += 1
        self.is_in_request = self.is_in_head = True

    def on_url(self, url: bytes) -> None:
        """Append a fragment of the request target."""
        self._url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        """Add a header. Reject trailers: no signature covers them."""
        if not self.is_in_head:
            self._reject(Rejection.MALFORMED)
        self._header_names.append(name)
        self._values.append(value.rstrip(_WHITESPACE))  # llhttp strips only leading whitespace

    def on_headers_complete(self) -> None:
        """Validate the request line and headers, and prepare to receive the body."""
        limits, values = self._limits, self._values
        if len(values) > limits.max_headers or (
            self._received_bytes > self._unchecked_chunk_bytes and self._is_head_too_large()
        ):
            self._reject(Rejection.HEAD_TOO_LARGE)
        if self._parser.should_upgrade():
            if self._parser.get_method() == b"CONNECT":
                self._reject(Rejection.MALFORMED)
            return  # ``_parse`` parses this head again
        self._names = names = parse_header_names(b";".join(self._header_names))
        self._is_http_1_0 = False
        keeps_alive = self._parser.should_keep_alive()
        if not names.are_plain or not keeps_alive:
            self._check_framing(names)
        # HTTP/1.0 connections are always closed, because keeping one open would require ``Connection: keep-alive`` in
        # the response.
        self._closes_connection = self._is_http_1_0 or not keeps_alive
        if names.content_length is not None:
            self._content_length = int(values[names.content_length])
            if self._content_length > limits.max_body_bytes:
                self._reject(Rejection.BODY_TOO_LARGE)
        if names.expect is not None and values[names.expect].lower() == b"100-continue":
            self.awaits_continue = not self._is_http_1_0
        self._head_size = (
            len(self._url) + len(names.text) + sum(map(len, values)) + (2 + len(values)) * _HEADER_MEMORY_OVERHEAD_BYTES
        )
        self.buffered_bytes += self._head_size
        self.steps += 1
        self.is_in_head = False

    def on_body(self, body: bytes) -> None:
        """Append a fragment of the body."""
        size = total = len(body)
        if self._body:
            self._body_rest += body
            total = len(self._body) + len(self._body_rest)
        else:
            self._body = body
        if total > self._limits.max_body_bytes:
            self._reject(Rejection.BODY_TOO_LARGE)
        self.buffered_bytes += size

    def on_message_complete(self) -> None:
        """Add the complete request to ``requests``."""
        if self.is_in_head:
            return  # ``_parse`` parses this head again
        if self._body_rest:
            self._body += self._body_rest
            self._body_rest = bytearray()  # clearing it would leave a remnant that fragments the heap
        url = self._url
        self.steps += 1
        self.is_in_request = self.awaits_continue = False
        self.is_in_head = True
        self._received_bytes = 0
        self._content_length = None
        self.has_last_request = self._closes_connection
        path, query = (url, b"") if url == b"/" else _split_target(url)
        self.requests.append(
            HttpRequest(
                self._parser.get_method(),
                path,
                query,
                self._names,
                tuple(self._values),
                self._body,
                self._source,
                self._secure,
                self._head_size + len(self._body),
            )
        )
        # An idle connection must not hold memory that is no longer counted.
        self._url = self._body = b""
        self._header_names = []
        self._values = []

    def _check_framing(self, names: HeaderNames) -> None:
        """Reject a request with an ambiguous length or host, which a proxy might read differently (RFC 9112)."""
        version = self._parser.get_http_version()
        self._is_http_1_0 = version == "1.0"
        coding = names.transfer_encoding
        if (
            names.are_ambiguous
            or version not in _HTTP_VERSIONS
            or (names.host is None and not self._is_http_1_0 and not self._is_health_check())
            or (coding is not None and (self._is_http_1_0 or self._values[coding].strip().lower() != b"chunked"))
        ):
            self._reject(Rejection.MALFORMED)

    def _is_health_check(self) -> bool:
        """Return whether this is a health check, which load balancers send over HTTP/1.1 without ``Host``."""
        return (
            self._parser.get_method() in health.HEALTH_CHECK_METHODS
            and self._url.partition(b"?")[0] in health.HEALTH_CHECK_PATHS
        )

    def _parse(self, data: bytes) -> None:
        """Parse the data with llhttp, ignoring requests to upgrade to another protocol.

        llhttp stops after a head with ``Upgrade``. A new parser then parses the head again without that header,
        followed by the remaining data.
        """
        try:
            while data:
                try:
                    self._parser.feed_data(data)
                except httptools.HttpParserUpgrade as upgrade:
                    data = data[upgrade.args[0] :]
                    head = self._rebuild_head_without_upgrade()
                    self._url, self._header_names, self._values = b"", [], []
                    self._parser = httptools.HttpRequestParser(self)
                    self._parser.feed_data(head)
                else:
                    if self.is_in_request:  # one header too many is enough to reject the head when it ends
                        del self._header_names[self._limits.max_headers + 1 :]
                        del self._values[self._limits.max_headers + 1 :]
                    return
        except httptools.HttpParserError:
            if not self.has_last_request:  # otherwise the error is only about data after the last request
                raise RequestRejected(self._rejection or Rejection.MALFORMED) from None

    def _rebuild_head_without_upgrade(self) -> bytes:
        """Return the request line and headers that were just parsed, without ``Upgrade`` (RFC 9110, section 7.8)."""
        parser = self._parser
        first = b"%b %b HTTP/%b\r\n" % (parser.get_method(), self._url, parser.get_http_version().encode())
        headers = zip(self._header_names, self._values, strict=True)
        lines = [b"%b: %b\r\n" % (name, value) for name, value in headers if name.lower() != b"upgrade"]
        return b"".join((first, *lines, b"\r\n"))

    def _reject(self, reason: Rejection) -> None:
        """Raise RequestRejected from an llhttp callback. The reason is stored first, because llhttp discards it."""
        self._rejection = reason
        raise RequestRejected(reason)

    def _is_head_too_large(self) -> bool:
        """Return whether the request target and headers together exceed the limit."""
        texts = (self._url, *self._header_names, *self._values)
        return sum(map(len, texts)) + len(self._values) * _HEADER_DELIMITER_BYTES > self._limits.max_head_bytes


def _split_target(url: bytes) -> tuple[bytes, bytes]:
    """Return the path and query of a request target in any of its forms (RFC 9112, section 3.2)."""
    parsed = httptools.parse_url(url)
    return parsed.path or b"/", parsed.query or b""
