"""A client that closes its side of a connection still gets its responses, with and without TLS."""

import asyncio
import socket
import ssl
from contextlib import suppress

import pytest
import uvloop

from keystead.host.listener import load_tls_context
from keystead.host.system import HostClock
from keystead.primitives.tls import create_client_context
from keystead.transport.http.messages import HttpResponse, encode_response_head
from keystead.transport.http.server import HttpServer
from tests.certificates import create_localhost_certificate

REQUEST = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nab"
TIMEOUT_SECONDS = 30


def receive_all(connection):
    return b"".join(iter(lambda: connection.recv(1 << 20), b""))


def exchange_plainly(connection, data):
    connection.sendall(data)
    connection.shutdown(socket.SHUT_WR)
    return receive_all(connection)


def exchange_over_tls(connection, data, context, *, sends_close_notify):
    """Return the responses; raises SSLError unless they end with close_notify."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    while tls.version() is None:
        try:
            tls.do_handshake()
        except ssl.SSLWantReadError:
            connection.sendall(outgoing.read())
            incoming.write(connection.recv(1 << 16))
    if data:
        tls.write(data)
    if sends_close_notify:
        with suppress(ssl.SSLWantReadError):
            tls.unwrap()
    connection.sendall(outgoing.read())
    if not sends_close_notify:
        connection.shutdown(socket.SHUT_WR)
    incoming.write(receive_all(connection))
    records = []
    with suppress(ssl.SSLZeroReturnError):
        records.extend(iter(lambda: tls.read(1 << 16), b""))
    return b"".join(records)


@pytest.fixture(params=["TCP", "TLS and FIN", "TLS and close_notify"])
def send(request, tmp_path):
    """Return a function that sends bytes to a new server, closes that direction, and returns all that came back."""
    certificate, key = map(str, create_localhost_certificate(tmp_path))
    tls = None if request.param == "TCP" else load_tls_context(certificate, key)

    def act_as_client(address, data):
        with socket.create_connection(address, TIMEOUT_SECONDS) as connection:
            if tls is None:
                return exchange_plainly(connection, data)
            context = create_client_context(cafile=certificate)
            return exchange_over_tls(connection, data, context, sends_close_notify="close_notify" in request.param)

    async def serve(data, body):
        def respond_late(_request, client):
            response = HttpResponse(encode_response_head(200, {}), body)
            asyncio.get_running_loop().call_later(0.02, client.respond, response)

        listener = socket.create_server(("127.0.0.1", 0))
        async with HttpServer(respond_late, HostClock(), tls).serve_in_background(listener):
            return await asyncio.to_thread(act_as_client, listener.getsockname(), data)

    return lambda data, body=b"": uvloop.run(serve(data, body))


@pytest.mark.parametrize(
    ("data", "statuses"),
    [
        (b"", []),
        (REQUEST, [b"200"]),
        (REQUEST * 3, [b"200"] * 3),
        (REQUEST + REQUEST[:-1], [b"200"]),
        (REQUEST + b"no HTTP\r\n", [b"200", b"400"]),
    ],
    ids=["nothing", "one", "pipelined", "unfinished", "malformed"],
)
def test_each_complete_request_is_answered_and_the_connection_closed(send, data, statuses):
    assert [response[:3] for response in send(data).split(b"HTTP/1.1 ")[1:]] == statuses


def test_responses_that_fill_the_buffers_arrive_whole(send):
    body = b"#" * 3_000_000
    assert send(REQUEST * 3, body).count(b"#") == 3 * len(body)
