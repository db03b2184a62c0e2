"""Which requests share a TLS connection."""

import asyncio
import socket
import ssl
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from keystead.errors import PeerUnavailable
from keystead.primitives import pinned_certificates
from keystead.services.database.json_client import LOOPBACK, JsonClient


class CountingHandler(BaseHTTPRequestHandler):
    """Responds with the number of connections so far. It keeps them open like etcd, or closes them like Patroni."""

    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.server.connections.append(self.connection)

    def do_GET(self):
        if self.path == "/malformed":
            self.wfile.write(b"not HTTP\r\n")
            return
        self.send_response_only(HTTPStatus.OK)
        self.send_header("Connection", self.path.removeprefix("/"))
        self.send_header("Content-Length", "1")
        self.end_headers()
        self.wfile.write(b"%d" % len(self.server.connections))


@pytest.fixture
def credentials(tmp_path):
    path = tmp_path / "server.pem"
    path.write_bytes(b"".join(pinned_certificates.generate("organization", "user", [LOOPBACK, "localhost"])))
    return path


@pytest.fixture
def server(credentials):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(credentials)
    with ThreadingHTTPServer((LOOPBACK, 0), CountingHandler) as server:
        server.socket, server.connections = context.wrap_socket(server.socket, server_side=True), []
        Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def create_getter(server, credentials, host=LOOPBACK):
    client = JsonClient(host, server.server_port, credentials.read_bytes(), str(credentials), str(credentials))
    return lambda path: asyncio.run(client.request_json("GET", path, int))


def test_a_local_connection_is_reused_while_the_server_allows_it(server, credentials):
    get = create_getter(server, credentials)
    assert [get("/keep-alive"), get("/keep-alive"), get("/close"), get("/close")] == [1, 1, 1, 2]


def test_a_named_host_must_accept_a_new_connection_each_time(server, credentials):
    get = create_getter(server, credentials, "localhost")
    assert [get("/keep-alive"), get("/keep-alive")] == [1, 2]


def test_no_request_is_lost_on_a_connection_that_the_server_has_closed(server, credentials):
    get = create_getter(server, credentials)
    get("/keep-alive")
    server.connections[0].shutdown(socket.SHUT_RDWR)
    assert get("/close") == 2


def test_a_connection_is_not_reused_after_a_failure(server, credentials):
    get = create_getter(server, credentials)
    with pytest.raises(PeerUnavailable):
        get("/malformed")
    assert get("/close") == 2
