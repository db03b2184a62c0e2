"""The client for outgoing HTTP requests: the standard library's, with limits on each response.

``http.client`` alone limits neither the total time nor the size of a response: each byte may take as long as the
timeout, and 6 MB of headers keep it busy for ten seconds. This client never follows redirects, which could send
credentials to any host. All calls block.
"""

import io
import socket
import ssl
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection, IncompleteRead
from typing import Any, Final, cast
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

import msgspec

from keystead.primitives.tls import create_client_context

DEFAULT_MAX_RESPONSE_BYTES: Final = 32 * 1024
_READ_BUFFER_BYTES: Final = 8 * 1024
"""Python's default exceeds the limit above, which a body that nobody reads would then break."""
REQUEST_ERRORS: Final = (OSError, HTTPException)
"""Raised when sending a request or reading its response fails. A malformed URL or header raises ValueError."""


class HttpClient(msgspec.Struct, frozen=True):
    """One caller's settings for HTTP requests. It holds no connection, so threads can share it."""

    timeout_seconds: float
    """Timeout of each connect, send and receive."""
    max_response_bytes: int = DEFAULT_MAX_RESPONSE_BYTES
    """Includes the headers."""
    tls: ssl.SSLContext | None = None
    """By default, certificates are verified against the system's certificate authorities."""
    deadline_clock: Callable[[], float] | None = None
    """A monotonic clock in seconds. If it is set, the whole response must also arrive within ``timeout_seconds``."""
    uses_proxy: bool = False
    """Whether ``request`` honors the environment variables ``https_proxy``, ``http_proxy`` and ``no_proxy``."""

    @contextmanager
    def request(self, method: str, url: str, body: bytes | None, headers: Mapping[str, str]) -> Iterator[HTTPResponse]:
        """Send a request on a new connection, and yield the response, whatever its status, with the body unread."""
        parts = urlsplit(url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        proxy = _find_proxy(parts) if self.uses_proxy else None
        if proxy is not None:
            _check_proxy_scheme(proxy, parts.scheme)
        if proxy is None:
            connection = self.create_connection(parts.scheme, parts.netloc)
        elif parts.scheme == "https":
            connection = self.create_connection("https", proxy.address)
            connection.set_tunnel(parts.netloc, headers=proxy.headers)
        else:
            connection = self.create_connection(proxy.scheme, proxy.address)
            target, headers = f"http://{parts.netloc}{target}", {**headers, **proxy.headers}
        with closing(connection), self.send(connection, method, target, body, headers) as response:
            yield response

    def create_connection(self, scheme: str, host: str, port: int | None = None) -> HTTPConnection:
        """Return a direct connection, which opens on first use. ``host`` may end in ``:PORT`` if ``port`` is None."""
        if scheme == "https":
            return HTTPSConnection(
                host, port, timeout=self.timeout_seconds, context=self.tls or create_client_context()
            )
        return HTTPConnection(host, port, timeout=self.timeout_seconds)

    def send(
        self, connection: HTTPConnection, method: str, target: str, body: bytes | None, headers: Mapping[str, str]
    ) -> HTTPResponse:
        """Send a request on the caller's connection, and return the response with the body unread."""
        # http.client only calls this attribute, so it need not be a class. It also reads a proxy's response to CONNECT
        # with it, which happens while the request is sent.
        connection.response_class = cast(type[HTTPResponse], partial(_BoundedResponse, client=self))
        connection.request(method, target, body, headers)
        return connection.getresponse()


class _Proxy(msgspec.Struct, frozen=True):
    scheme: str
    address: str
    headers: dict[str, str]


def describe_proxy(url: str) -> str:
    """Return a phrase such as `` through the proxy HOST:PORT`` for error messages; empty if the URL has no proxy."""
    proxy = _find_proxy(urlsplit(url))
    return "" if proxy is None else f" through the proxy {proxy.address}"


def _find_proxy(url: SplitResult) -> _Proxy | None:
    """Return the proxy that the environment sets for a URL, in the format ``[SCHEME://][USER:PASSWORD@]HOST:PORT``."""
    setting = getproxies().get(url.scheme)
    if not setting or proxy_bypass(url.netloc):
        return None
    scheme, _, authority = setting.rpartition("://")
    credentials, _, address = authority.rpartition("@")
    headers = {"Proxy-Authorization": f"Basic {b64encode(unquote(credentials).encode()).decode()}"}
    return _Proxy(scheme.lower(), address.partition("/")[0], headers if ":" in credentials else {})


def _check_proxy_scheme(proxy: _Proxy, url_scheme: str) -> None:
    """Raise ConnectionError unless this client can speak to the proxy in the way that the setting asks for.

    The standard library always sends CONNECT as plain HTTP, which would expose the password of any other kind of proxy.
    """
    if proxy.scheme not in {"", "http"} and (url_scheme, proxy.scheme) != ("http", "https"):
        raise ConnectionError(
            f"{url_scheme.upper()}_PROXY begins with {proxy.scheme}://, which is not supported, so nothing was sent to "
            "the proxy. Use an http:// proxy, which gets its password unencrypted, or exempt the host with NO_PROXY"
        )


class _BoundedResponse(HTTPResponse):
    def __init__(self, sock: socket.socket, *, client: HttpClient, method: str | None = None) -> None:
        super().__init__(sock, method=method)
        self.fp = io.BufferedReader(_BoundedReader(self.fp.detach(), client), _READ_BUFFER_BYTES)
        self._max_bytes = client.max_response_bytes

    def read(self, amt: int | None = None) -> bytes:
        """Read the body, or ``amt`` bytes of it; raises HTTPException if it is too long or cut off."""
        if amt is not None:
            return super().read(amt)
        # Without an amount, http.client allocates whatever length the server declares.
        body = super().read(self._max_bytes)
        if self.length:
            raise IncompleteRead(body, self.length)
        return body


class _BoundedReader(io.RawIOBase):
    """Reads one response from a socket, and enforces the client's size limit and deadline."""

    def __init__(self, source: io.RawIOBase, client: HttpClient) -> None:
        self._source = source
        self._clock = client.deadline_clock
        self._deadline = self._clock() + client.timeout_seconds if self._clock else 0.0
        self._remaining_bytes = client.max_response_bytes

    def readable(self) -> bool:
        """Report that this stream supports reading, as ``io.BufferedReader`` requires."""
        return True

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401, any buffer
        """Receive into ``buffer``; raises TimeoutError after the deadline, HTTPException over the size limit."""
        if self._clock and self._clock() >= self._deadline:
            raise TimeoutError
        size = cast(io.FileIO, self._source).readinto(buffer)
        self._remaining_bytes -= size or 0
        if self._remaining_bytes < 0:
            raise HTTPException("the response is too long")
        return size

    def close(self) -> None:
        """Close the socket."""
        self._source.close()
        super().close()
