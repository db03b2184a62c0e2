"""HTTP requests and responses, as the server and the application exchange them."""

from collections.abc import Callable, Mapping
from functools import lru_cache
from http import HTTPStatus
from typing import Final, Protocol, TypeAlias

import msgspec

from keystead.core.ports import Buffer

_HEADER_NAMES_CACHE_ENTRIES: Final = 64
"""Clients repeat the same list of header names. The cache is small because a list can be long."""

_UNREPEATABLE_HEADERS: Final = (b"content-length", b"host", b"transfer-encoding")
_FRAMING_HEADERS: Final = frozenset({b"connection", b"proxy-connection", b"transfer-encoding"})
"""Headers that need extra framing checks. llhttp treats Proxy-Connection like Connection."""


class HeaderNames(msgspec.Struct, frozen=True, gc=False):
    """The names of a request's headers, and the indexes of those that the front end reads.

    Each index refers to the last header with that name, and is None if the header is absent.
    """

    text: bytes
    """All names in lower case, joined by semicolons."""
    content_length: int | None
    content_type: int | None
    expect: int | None
    host: int | None
    origin: int | None
    target: int | None
    transfer_encoding: int | None
    are_ambiguous: bool
    """Whether Content-Length, Transfer-Encoding or Host is repeated."""
    are_plain: bool
    """Whether the request's length, host and keep-alive need no further checks."""


class HttpRequest(msgspec.Struct, frozen=True, gc=False):
    """A complete request within all limits."""

    method: bytes
    path: bytes
    query: bytes
    names: HeaderNames
    values: tuple[bytes, ...]
    """Header values, in the order of ``names``."""
    body: bytes
    source: str
    """The client's IP address; empty if unknown."""
    secure: bool
    """Whether the request arrived over TLS."""
    size: int
    """Approximate memory use in bytes."""

    def get_header(self, index: int | None) -> bytes:
        """Return a header's value, given its position, as in ``request.get_header(request.names.host)``.

        Returns empty bytes if the position is None, which means that the request has no such header.
        """
        return b"" if index is None else self.values[index]


class HttpResponse(msgspec.Struct, frozen=True, gc=False):
    """A response without the headers that depend on the connection."""

    head: bytes
    """Status line and headers, each with CRLF; the connection adds Content-Length, Date and Connection."""
    body: Buffer
    closes_connection: bool = False


class Responder(Protocol):
    """Sends the response to the client that made a request."""

    def reserve_memory(self, size: int) -> bool:
        """Charge an authenticated request until its response; return False if it must be throttled."""

    def respond(self, response: HttpResponse) -> None:
        """Send the response; call this once per request. Does nothing if the client has disconnected."""


HttpApplication: TypeAlias = Callable[[HttpRequest, Responder], None]
"""Responds to a request, immediately or later. Never raises."""


@lru_cache(_HEADER_NAMES_CACHE_ENTRIES)
def parse_header_names(text: bytes) -> HeaderNames:
    """Parse header names that are joined by semicolons, ignoring case."""
    text = text.lower()
    names = text.split(b";")
    indexes = {name: index for index, name in enumerate(names)}
    are_ambiguous = any(names.count(name) > 1 for name in _UNREPEATABLE_HEADERS)
    return HeaderNames(
        text,
        content_length=indexes.get(b"content-length"),
        content_type=indexes.get(b"content-type"),
        expect=indexes.get(b"expect"),
        host=indexes.get(b"host"),
        origin=indexes.get(b"origin"),
        target=indexes.get(b"x-amz-target"),
        transfer_encoding=indexes.get(b"transfer-encoding"),
        are_ambiguous=are_ambiguous,
        are_plain=b"host" in indexes and not are_ambiguous and _FRAMING_HEADERS.isdisjoint(indexes),
    )


def encode_response_head(status: int, headers: Mapping[str, str]) -> bytes:
    """Return the status line and headers as bytes."""
    lines = [f"{name}: {value}" for name, value in headers.items()]
    return "\r\n".join([f"HTTP/1.1 {status} {HTTPStatus(status).phrase}", *lines, ""]).encode("ascii")
