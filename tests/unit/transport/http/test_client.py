"""The client for outgoing HTTP requests: limits on responses, redirects, and proxies."""

import os
import socket
import threading
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count

import pytest

from keystead.transport.http.client import DEFAULT_MAX_RESPONSE_BYTES, HttpClient

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
LONG_CONTINUE = b"HTTP/1.1 100 Continue\r\nPadding: %b\r\n\r\n" % (b"a" * 1_000)
"""Fewer than 100 of these reach the size limit. Newer Pythons reject more than 100 interim responses themselves."""
PROXY_AUTHORIZATION = "Basic YW5uOnBAc3M="
"""For the user ann with the password p@ss."""


@pytest.fixture
def connection_pair() -> Iterator[tuple[HTTPConnection, socket.socket]]:
    """Return a client's connection, and the server's socket at its other end."""
    client_socket, server_socket = socket.socketpair()
    connection = HTTPConnection("localhost")
    connection.sock = client_socket
    with client_socket, server_socket:
        yield connection, server_socket


def test_a_connection_can_be_reused_and_each_response_has_its_own_limit(
    connection_pair: tuple[HTTPConnection, socket.socket],
) -> None:
    connection, server = connection_pair
    for body in (b"one", b"two"):
        server.sendall(CONTINUE + b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n" + body)
        response = HttpClient(3, 100, deadline_clock=lambda: 0.0).send(connection, "GET", "/", None, {})
        assert (response.status, response.read()) == (200, body)


def test_the_deadline_applies_to_the_whole_response(connection_pair: tuple[HTTPConnection, socket.socket]) -> None:
    """No single read is slow, but the clock advances by a second with each."""
    connection, server = connection_pair
    server.sendall(LONG_CONTINUE * (DEFAULT_MAX_RESPONSE_BYTES // len(LONG_CONTINUE)))
    with pytest.raises(TimeoutError):
        HttpClient(3, deadline_clock=count().__next__).send(connection, "GET", "/", None, {})


@pytest.mark.parametrize(
    "sent", [LONG_CONTINUE, b"HTTP/1.1 200 OK\r\n" + b"a:\r" * 10_000 + b"\n"], ids=["100", "headers"]
)
def test_the_size_limit_includes_headers(connection_pair: tuple[HTTPConnection, socket.socket], sent: bytes) -> None:
    """Parsing many headers takes a hundred times longer than sending them."""
    connection, server = connection_pair
    server.sendall(sent * (1 + DEFAULT_MAX_RESPONSE_BYTES // len(sent)))
    with pytest.raises(HTTPException, match="too long"):
        HttpClient(3).send(connection, "GET", "/", None, {})


class RedirectingHandler(BaseHTTPRequestHandler):
    """Records each request and responds with a redirect, as a web server or as a proxy."""

    def do_GET(self) -> None:
        self.server.requests.append((self.command, self.path, self.headers["Proxy-Authorization"]))
        self.send_response_only(302)
        self.send_header("Location", "/elsewhere")
        self.end_headers()

    do_CONNECT = do_GET  # noqa: N815 - the library's name


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[HTTPServer]:
    """Return a server on the loopback interface that the environment also names as the proxy."""
    with HTTPServer(("127.0.0.1", 0), RedirectingHandler) as server:
        server.requests, server.address = [], f"127.0.0.1:{server.server_port}"
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("http_proxy", f"http://ann:p%40ss@{server.address}/")
        monkeypatch.setenv("https_proxy", f"ann:p%40ss@{server.address}")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def test_by_default_neither_proxies_nor_redirects_are_followed(server: HTTPServer) -> None:
    with HttpClient(30).request("GET", f"http://{server.address}?a=b", None, {}) as response:
        assert response.status == 302
    assert server.requests == [("GET", "/?a=b", None)]


def test_a_proxy_forwards_http_and_tunnels_https(server: HTTPServer) -> None:
    client, host = HttpClient(30, uses_proxy=True), f"localhost:{server.server_port}"
    with client.request("GET", f"http://{host}/path", None, {}):
        pass
    with pytest.raises(OSError, match="Tunnel"), client.request("GET", f"https://{host}/path", None, {}):
        pass
    assert server.requests == [
        ("GET", f"http://{host}/path", PROXY_AUTHORIZATION),
        ("CONNECT", host, PROXY_AUTHORIZATION),
    ]


def test_the_limits_apply_to_the_response_of_a_proxy(server: HTTPServer) -> None:
    client = HttpClient(30, max_response_bytes=10, uses_proxy=True)
    with pytest.raises(HTTPException, match="too long"), client.request("GET", f"https://{server.address}", None, {}):
        pass


def test_hosts_in_no_proxy_are_contacted_directly(server: HTTPServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with HttpClient(30, uses_proxy=True).request("GET", f"http://{server.address}/path", None, {}):
        pass
    assert server.requests == [("GET", "/path", None)]
