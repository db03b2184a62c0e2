"""The storage service does not keep the connections of clients that never send a request."""

import asyncio
import logging
from functools import partial

import pytest
from aiohttp import web

from keystead.services.storage import connections
from keystead.transport.memory_budget import MIB, MemoryBudget

UPLOAD = b"PUT / HTTP/1.1\r\nHost: storage\r\nContent-Length: 2\r\n\r\nab"


async def respond(_http):
    return web.Response()


def test_only_a_connection_without_a_complete_request_is_closed(monkeypatch):
    monkeypatch.setattr(connections, "FIRST_REQUEST_TIMEOUT_SECONDS", 1)
    request = b"GET / HTTP/1.1\r\nHost: storage\r\n\r\n"

    async def main():
        server = web.Server(lambda http: connections.get_connection(http).serve(respond, http))
        accept = partial(connections.StorageConnection, server, MemoryBudget(stranger_bytes=MIB), logging.getLogger())
        async with await asyncio.get_running_loop().create_server(accept, "127.0.0.1", 0) as listener:
            responses, client = await asyncio.open_connection(*listener.sockets[0].getsockname())
            client.write(request)
            await responses.readuntil(b"\r\n\r\n")
            nothing, silent = await asyncio.open_connection(*listener.sockets[0].getsockname())
            silent.write(request[:10])
            assert await nothing.read() == b""
            client.write(request)
            assert (await responses.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
            client.close()
            silent.close()
            await server.shutdown()

    asyncio.run(asyncio.wait_for(main(), 20))


@pytest.mark.parametrize(
    ("sent", "responses"),
    [(b"", 0), (UPLOAD, 1), (UPLOAD * 3, 3), (UPLOAD[:-1], 0)],
    ids=["nothing", "one", "pipelined", "unfinished"],
)
def test_a_client_that_half_closes_gets_the_responses_to_complete_requests(sent, responses):
    async def main():
        has_ended = asyncio.Event()

        class Connection(connections.StorageConnection):
            def eof_received(self):
                has_ended.set()
                return super().eof_received()

        async def respond_late(http):
            await has_ended.wait()
            return web.Response()

        server = web.Server(lambda http: connections.get_connection(http).serve(respond_late, http))
        accept = partial(Connection, server, MemoryBudget(stranger_bytes=MIB), logging.getLogger())
        async with await asyncio.get_running_loop().create_server(accept, "127.0.0.1", 0) as listener:
            reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
            writer.write(sent)
            writer.write_eof()
            assert (await reader.read()).count(b"HTTP/1.1 200") == responses
            writer.close()
            await server.shutdown()

    asyncio.run(asyncio.wait_for(main(), 20))
