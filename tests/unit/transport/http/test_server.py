"""The server around the application: how it ends, and TLS."""

import asyncio
import socket
import ssl
from pathlib import Path

import pytest

from keystead.host.system import HostClock
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import HttpServer
from tests.certificates import create_localhost_certificate

REQUEST = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"


def echo_scheme(request: HttpRequest, client: Responder) -> None:
    """Answer with the scheme that the connection had."""
    client.respond(HttpResponse(encode_response_head(200, {}), b"https" if request.secure else b"http"))


def _make_tls_context(certificate: tuple[Path, Path]) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)  # noqa: TID251
    context.load_cert_chain(*certificate)
    return context


def test_requests_in_flight_finish_before_shutdown() -> None:
    """After ``stop`` it accepts no connection, answers pending requests, and returns."""
    asked: asyncio.Queue[tuple[HttpRequest, Responder]] = asyncio.Queue()

    async def script() -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        server = HttpServer(lambda *request: asked.put_nowait(request), HostClock())
        running = asyncio.create_task(server.serve(listener))
        idle_reader, idle = await asyncio.open_connection("127.0.0.1", port)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(REQUEST)
        request = await asked.get()
        server.stop()
        assert await idle_reader.read() == b""
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", port)
        echo_scheme(*request)
        answer = await reader.read()
        assert answer.startswith(b"HTTP/1.1 200 ")
        assert b"Connection: close" in answer
        await running
        idle.close()
        writer.close()

    asyncio.run(script())


@pytest.mark.parametrize(("bound", "client"), [("::ffff:127.0.0.1", "127.0.0.1"), ("::1", "::1")])
def test_an_ipv6_socket_reports_a_client_as_it_connected(bound: str, client: str) -> None:
    def echo_source(request: HttpRequest, responder: Responder) -> None:
        responder.respond(HttpResponse(encode_response_head(200, {}), request.source.encode(), closes_connection=True))

    async def script() -> None:
        listener = socket.create_server((bound, 0), family=socket.AF_INET6, dualstack_ipv6=True)
        server = HttpServer(echo_source, HostClock())
        running = asyncio.create_task(server.serve(listener))
        reader, writer = await asyncio.open_connection(client, listener.getsockname()[1])
        writer.write(REQUEST)
        assert (await reader.read()).endswith(f"\r\n\r\n{client}".encode())
        writer.close()
        server.stop()
        await running

    asyncio.run(script())


def test_a_response_can_close_its_connection() -> None:
    async def script() -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        last = HttpResponse(encode_response_head(500, {}), b"", closes_connection=True)
        server = HttpServer(lambda _, client: client.respond(last), HostClock())
        running = asyncio.create_task(server.serve(listener))
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        writer.write(REQUEST)
        assert b"Connection: close" in await reader.readuntil(b"\r\n\r\n")
        assert await reader.read() == b""
        writer.close()
        server.stop()
        await running

    asyncio.run(script())


def test_no_response_is_written_while_the_application_works_on_its_batch() -> None:
    async def script() -> None:
        asked = asyncio.Queue()
        listener = socket.create_server(("127.0.0.1", 0))
        server = HttpServer(lambda *request: asked.put_nowait(request), HostClock())
        async with server.serve_in_background(listener):
            with socket.create_connection(listener.getsockname()) as client:
                client.sendall(REQUEST)
                client.setblocking(False)  # noqa: FBT003 - takes no keyword
                echo_scheme(*await asked.get())
                with pytest.raises(BlockingIOError):
                    client.recv(1)
                assert await asyncio.get_running_loop().sock_recv(client, 12) == b"HTTP/1.1 200"

    asyncio.run(script())


def test_shutdown_waits_for_a_body_in_transit() -> None:
    """The client has begun its request, and cannot know that it should not go on."""

    async def script() -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        server = HttpServer(echo_scheme, HostClock())
        running = asyncio.create_task(server.serve(listener))
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        writer.write(REQUEST.replace(b"Length: 0", b"Length: 1\r\nExpect: 100-continue"))
        await reader.readuntil(b"100 Continue\r\n\r\n")
        server.stop()
        writer.write(b"a")
        assert (await reader.read()).startswith(b"HTTP/1.1 200 ")
        writer.close()
        await running

    asyncio.run(script())


def test_a_client_without_a_tls_handshake_is_disconnected(tmp_path: Path) -> None:
    """He has as long as others have for the first byte of a request."""

    async def script() -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        server = HttpServer(
            echo_scheme,
            HostClock(),
            _make_tls_context(create_localhost_certificate(tmp_path)),
            HttpLimits(first_byte_timeout_seconds=0.05),
        )
        running = asyncio.create_task(server.serve(listener))
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        async with asyncio.timeout(10):
            assert await reader.read() == b""
        writer.close()
        server.stop()
        await running

    asyncio.run(script())


def test_a_request_over_tls_is_known_as_secure(tmp_path: Path) -> None:
    """The scheme that policies see is that of the connection."""
    certificate = create_localhost_certificate(tmp_path)
    context = _make_tls_context(certificate)

    async def script() -> None:
        listener = socket.create_server(("127.0.0.1", 0))
        server = HttpServer(echo_scheme, HostClock(), context)
        running = asyncio.create_task(server.serve(listener))
        trusting = ssl.create_default_context(cafile=certificate[0])  # noqa: TID251
        port = listener.getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting, server_hostname="localhost")
        writer.write(REQUEST.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"))
        assert (await reader.read()).endswith(b"\r\n\r\nhttps")
        writer.close()
        server.stop()
        await running

    asyncio.run(script())
