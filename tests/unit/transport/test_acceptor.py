"""Accepting connections with few file descriptors or none, on asyncio's event loop and on uvloop."""

import asyncio
import gc
import os
import resource
import socket
import ssl
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.host.system import HostClock
from keystead.transport.acceptor import RESERVED_FILE_DESCRIPTORS, Acceptor
from keystead.transport.http.messages import HttpRequest, HttpResponse, Responder, encode_response_head
from keystead.transport.http.server import HttpServer
from keystead.transport.memory_budget import MemoryBudget
from keystead.transport.tls_server import TlsServerProtocol
from keystead.transport.unix import UnixNetwork

SPARE_FILE_DESCRIPTORS = 40
"""File descriptors for connections. Each takes two, for its client is in the same process."""
EXCESSIVE_CONNECTION_COUNT = 70
"""Connections. If room were made for only some of them, even the spare descriptors would not do."""
ACCEPT_LOOP_ITERATIONS = 10
"""Turns of the event loop in which a listener sees who waits."""


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Callable[[Coroutine[Any, Any, None]], None]:
    """Run a coroutine on either loop."""

    def run(main: Coroutine[Any, Any, None]) -> None:
        with asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(main)

    return run


@contextmanager
def limit_file_descriptors() -> Iterator[None]:
    """Leave this process hardly any."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    # Earlier tests can leave gaps between the open descriptors. Fill them, so that the number of free ones is known.
    highest = max(int(path.name) for path in Path("/proc/self/fd").iterdir())
    fillers = [os.dup(0)]
    while fillers[-1] < highest:
        fillers.append(os.dup(0))
    end = fillers[-1] + 1
    resource.setrlimit(resource.RLIMIT_NOFILE, (end + RESERVED_FILE_DESCRIPTORS + SPARE_FILE_DESCRIPTORS, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
        for descriptor in fillers:
            os.close(descriptor)


class Echo(ChannelHandler):
    """Says what it hears."""

    def on_channel_open(self, channel: Channel) -> None:
        """Take the channel."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Say it again."""
        self.channel.send(message)

    def on_channel_close(self) -> None:
        """Be done."""


@asynccontextmanager
async def run_channel_listener(folder: Path) -> AsyncIterator[Any]:
    """Listen as roles do for each other; yield the address."""
    listener = await UnixNetwork().listen(f"unix:{folder}/a.sock", Echo)
    yield f"{folder}/a.sock"
    await listener.close()


@asynccontextmanager
async def run_http_listener(_: Path) -> AsyncIterator[Any]:
    """Listen as a front end does."""

    def answer(_: HttpRequest, client: Responder) -> None:
        client.respond(HttpResponse(encode_response_head(200, {}), b"ab"))

    listener = socket.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    server = HttpServer(answer, HostClock())
    serving = asyncio.create_task(server.serve(listener))
    yield address
    server.stop()
    await serving


def open_client_connection(address: Any) -> socket.socket:
    """Connect, whether or not anybody accepts."""
    client = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
    client.connect(address)
    client.settimeout(0)
    return client


async def is_answered(client: socket.socket) -> bool:
    """Ask what both kinds of listeners answer with "ab"; return whether the connection lasted."""
    loop = asyncio.get_running_loop()
    request = b"\0\0\0\2ab" if client.family == socket.AF_UNIX else b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
    received = b""
    with suppress(ConnectionError):
        await loop.sock_sendall(client, request)
        while not received.endswith(b"ab") and (piece := await loop.sock_recv(client, 1000)):
            received += piece
    return received.endswith(b"ab")


@pytest.mark.parametrize("listening", [run_channel_listener, run_http_listener])
def test_idle_connections_are_closed_to_admit_new_ones(run: Any, tmp_path: Path, listening: Any) -> None:
    """However many connect and say nothing, others are served, and those that have spoken go on."""

    async def main() -> None:
        async with listening(tmp_path) as address:
            with limit_file_descriptors():
                old = open_client_connection(address)
                assert await is_answered(old)
                silent = []
                for _ in range(EXCESSIVE_CONNECTION_COUNT):
                    silent.append(open_client_connection(address))
                    assert await is_answered(old)
                new = open_client_connection(address)
                assert await is_answered(new)
                assert await is_answered(old)
                assert silent[0].recv(1) == b""
                for client in (old, new, *silent):
                    client.close()

    run(main())


@pytest.mark.parametrize("listening", [run_channel_listener, run_http_listener])
def test_a_listener_survives_running_out_of_file_descriptors(run: Any, tmp_path: Path, listening: Any) -> None:
    """Pending connections are served as soon as a file descriptor is free."""

    async def main() -> None:
        async with listening(tmp_path) as address:
            with limit_file_descriptors(), open_client_connection(address) as before:
                assert await is_answered(before)
                client = socket.socket(before.family)
                taken = []
                with suppress(OSError):
                    while True:
                        taken.append(os.dup(0))
                client.connect(address)
                for _ in range(ACCEPT_LOOP_ITERATIONS):
                    await asyncio.sleep(0)
                for descriptor in taken:
                    os.close(descriptor)
                client.settimeout(0)
                assert await is_answered(client)
                client.close()

    run(main())


def test_no_handshake_begins_with_a_client_that_has_given_up(run: Any) -> None:
    """Those that wait behind it would give up meanwhile, too."""

    async def main() -> None:
        handshakes, begun = [], asyncio.Event()

        def protocol() -> asyncio.Protocol:
            handshakes.append(None)
            begun.set()
            return asyncio.Protocol()

        listener = socket.create_server(("127.0.0.1", 0))
        for _ in range(5):
            with socket.create_connection(listener.getsockname()) as impatient:
                impatient.sendall(b"\x16")
        with socket.create_connection(listener.getsockname()):
            acceptor = Acceptor(listener, protocol, lambda: False, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
            await begun.wait()
            for _ in range(ACCEPT_LOOP_ITERATIONS):
                await asyncio.sleep(0)
            assert len(handshakes) == 1
            await acceptor.close()

    run(main())


@pytest.mark.parametrize("iterations", range(5))
def test_a_handshake_that_is_cancelled_at_any_moment_leaves_nothing_open(run, iterations):
    async def main():
        server, client = socket.socketpair()
        with client:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            protocol = TlsServerProtocol(asyncio.Protocol(), context, None, 4096, MemoryBudget(stranger_bytes=1 << 20))
            decrypted = protocol._get_app_transport()  # noqa: SLF001 - only an open connection's handler gets it
            handshake = asyncio.create_task(protocol.accept(server))
            for _ in range(1 + iterations):
                await asyncio.sleep(0)
            handshake.cancel()
            for _ in range(ACCEPT_LOOP_ITERATIONS):
                await asyncio.sleep(0)
            assert client.recv(1, socket.MSG_DONTWAIT) == b""
            assert decrypted.is_closing()

    run(main())


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01", b"GET / HTTP/1.1\r\n\r\n"])
def test_a_failed_handshake_frees_its_memory_without_a_collection(run, sent):
    async def main():
        server, client = socket.socketpair()
        with client:
            client.sendall(sent)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        protocol = TlsServerProtocol(asyncio.Protocol(), context, None, 4096, MemoryBudget(stranger_bytes=1 << 20))
        remains = weakref.ref(protocol)
        assert isinstance(await protocol.accept(server), OSError)
        del protocol
        for _ in range(ACCEPT_LOOP_ITERATIONS):
            await asyncio.sleep(0)
        assert remains() is None

    gc.disable()
    try:
        run(main())
    finally:
        gc.enable()
