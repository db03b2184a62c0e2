"""A network path to a real PostgreSQL server, on which one connection dies without a word."""

import asyncio
import ctypes
import socket
import struct
from contextlib import asynccontextmanager, suppress

SO_ATTACH_FILTER = 26
DROP_EVERY_PACKET = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))


class DatabaseRelay:
    """Acknowledges the fatal message, and ends the server's session, as a partition of 15 seconds does."""

    def __init__(self, server, is_fatal, *, answers_keepalives):
        self._path = server.directory / ".s.PGSQL.5432"
        self._is_fatal = is_fatal
        self._answers_keepalives = answers_keepalives
        self._writers = []
        self._tasks = []
        self.has_cut = False

    @asynccontextmanager
    async def listen(self, database):
        """Yield the URL of a database behind the relay."""
        listener = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        try:
            yield f"postgresql://keystead@127.0.0.1:{listener.sockets[0].getsockname()[1]}/{database}?sslmode=disable"
        finally:
            listener.close()
            for writer in self._writers:
                writer.transport.abort()
            await asyncio.gather(*self._tasks)

    async def _serve(self, requests, client):
        self._tasks.append(asyncio.current_task())
        self._writers.append(client)
        responses, server = await asyncio.open_unix_connection(self._path)
        responding = asyncio.create_task(forward(responses, client))
        with suppress(ConnectionError):
            while message := await requests.read(65536):
                if not self.has_cut and self._is_fatal(message):
                    self._cut(client.get_extra_info("socket"))
                    break
                server.write(message)
        responding.cancel()
        server.close()

    def _cut(self, client):
        self.has_cut = True
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        if not self._answers_keepalives:
            program = struct.pack("HP", 1, ctypes.addressof(DROP_EVERY_PACKET))
            client.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


async def forward(reader, writer):
    with suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)
    writer.close()
