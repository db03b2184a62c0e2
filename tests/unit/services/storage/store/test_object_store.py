"""An object store that is away, broken or full is told as unavailable, and clients try again."""

import asyncio
import socket

import pytest
from aiohttp import TCPConnector, web
from aiohttp.test_utils import RawTestServer

from keystead.core.protocols.sigv4.s3 import Signer
from keystead.errors import ServiceError
from keystead.host.system import HostClock
from keystead.primitives.tls import create_client_context
from keystead.services.storage.store.object_store import ObjectStore, StoreError
from tests.simulators.simulated_host import SettableClock

HEAD = b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n"


def request_from_scripted_store(answer, heard=None, **headers):
    """Return what a request gives if the object store answers like this, and then closes the connection."""

    async def request():
        async def answered(reader, writer):
            request = await reader.readuntil(b"\r\n\r\n")
            if heard is not None:
                heard.append(request)
            writer.write(answer)
            writer.close()

        server = await asyncio.start_server(answered, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        if answer is None:
            server.close()
            await server.wait_closed()
        store = ObjectStore(f"http://127.0.0.1:{port}", Signer("key", "secret", "us-east-1"), HostClock())
        await store.start()
        try:
            return await (store.read("GET", "bucket/key", "", headers) if headers else store.get("bucket/key"))
        finally:
            await store.close()
            server.close()

    return asyncio.run(request())


WRONG_KEY = b"<Error><Code>InvalidAccessKeyId</Code></Error>"


@pytest.mark.parametrize(
    "answer",
    [
        None,
        b"",
        b"no HTTP\r\n\r\n",
        HEAD % (b"200 OK", 100) + b"half",
        HEAD % (b"507 Insufficient Storage", 0),
        HEAD % (b"403 Forbidden", len(WRONG_KEY)) + WRONG_KEY,
    ],
    ids=["away", "closed", "nonsense", "cut off", "full", "other credentials"],
)
def test_a_store_failure_is_not_reported_as_a_client_error(answer):
    """Nothing is told of the store itself."""
    with pytest.raises(ServiceError, match="ServiceUnavailable"):
        request_from_scripted_store(answer)


def test_refusals_are_passed_on():
    """With the code and the words of the object store."""
    body = b"<Error><Code>QuotaExceeded</Code><Message>a &lt; b</Message></Error>"
    with pytest.raises(StoreError, match="QuotaExceeded: a < b") as refused:
        request_from_scripted_store(HEAD % (b"403 Forbidden", len(body)) + body)
    assert refused.value.status == 403
    assert request_from_scripted_store(HEAD % (b"404 Not Found", 0)) == (b"", "")


def test_the_store_cannot_invent_error_codes():
    """Each code has a counter of its own in the metrics."""
    body = b"<Error><Code>A%d</Code><Message>a</Message></Error>"
    for number in range(3):
        with pytest.raises(StoreError, match="InvalidRequest: a"):
            request_from_scripted_store(HEAD % (b"400 Bad Request", len(body % number)) + body % number)


def test_headers_reach_the_store_as_clients_sent_them():
    """Byte by byte; the signature is over the same ones."""
    heard = []
    request_from_scripted_store(HEAD % (b"200 OK", 0), heard, expires="voilà".encode().decode("latin-1"))
    assert "\r\nexpires: voilà\r\n".encode() in heard[0]
    with pytest.raises(ServiceError, match="InvalidArgument"):
        request_from_scripted_store(HEAD % (b"200 OK", 0), expires="voil\xe0")


@pytest.mark.parametrize(("scheme", "context_count"), [("http", 0), ("https", 1)])
def test_certificate_authorities_are_loaded_once_and_only_for_https(monkeypatch, scheme, context_count):
    contexts, used = [], []

    def create_context():
        contexts.append(create_client_context())
        return contexts[-1]

    def create_connector(**options):
        used.append(options["ssl"])
        return TCPConnector(**options)

    async def start_and_close():
        store = ObjectStore(f"{scheme}://127.0.0.1:1", Signer("key", "secret", "us-east-1"), HostClock())
        await store.start()
        await store.close()

    monkeypatch.setattr("keystead.services.storage.store.object_store.create_client_context", create_context)
    monkeypatch.setattr("aiohttp.TCPConnector", create_connector)
    asyncio.run(start_and_close())
    assert len(contexts) == context_count
    assert used == 3 * (contexts or [True])


def test_an_upload_does_not_use_the_connection_of_a_download():
    """It could inherit a running read timeout."""
    peers = set()

    async def respond(request):
        peers.add(request.transport.get_extra_info("peername"))
        return web.Response(body=await request.read())

    async def stream():
        yield b"x"

    async def main():
        async with RawTestServer(respond) as server:
            store = ObjectStore(str(server.make_url("")), Signer("key", "secret", "us-east-1"), SettableClock())
            await store.start()
            async with await store.send("GET", "bucket/a") as download:
                await download.read()
            await store.read("PUT", "bucket/b", "", {"content-length": "1"}, stream())
            await store.close()

    asyncio.run(main())
    assert len(peers) == 2


def test_an_upload_fails_if_the_store_stops_reading(monkeypatch):
    monkeypatch.setattr("keystead.services.storage.store.object_store._WRITE_TIMEOUT_MS", 200)
    content = bytes(16 * 1024 * 1024)

    async def stream():
        yield content

    async def upload(port):
        store = ObjectStore(f"http://127.0.0.1:{port}", Signer("key", "secret", "us-east-1"), SettableClock())
        await store.start()
        try:
            async with asyncio.timeout(20):
                await store.read("PUT", "bucket/key", "", {"content-length": str(len(content))}, stream())
        finally:
            await store.close()

    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(ServiceError, match="ServiceUnavailable"):
        asyncio.run(upload(silent.getsockname()[1]))
