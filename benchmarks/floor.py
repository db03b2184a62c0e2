"""The floor: the least that Keystead's architecture can cost in Python.

Three processes are connected like the front end, the authentication service and a module, but only relay bytes. The
third process syncs one audit-sized block before it responds, however many requests have arrived together.
"""

import asyncio
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, cast

import psutil

from benchmarks.ports import find_free_port, wait_for_port
from keystead.bootstrap.runtime.process import request_long_scheduler_slices, run_event_loop
from keystead.host.listener import load_certificate
from keystead.host.system import HostLog

_READ_BUFFER: Final = memoryview(bytearray(64 * 1024))
_AUDIT_BLOCK: Final = b"a" * 400
_RESPONSE: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 300\r\n\r\n" + b"r" * 300


@contextmanager
def run_server(certificate: Sequence[Path] = ()) -> Iterator[tuple[int, list[psutil.Process]]]:
    """Run the three processes for the duration of the block; yield the port and the processes.

    ``certificate`` has the files of a TLS certificate and its key, and is empty for plain HTTP.
    """
    port = find_free_port()
    with TemporaryDirectory(prefix="floor-") as folder, ExitStack() as stack:

        def start(role: str, sockets: Sequence[socket.socket], *arguments: object) -> psutil.Process:
            descriptors = [end.fileno() for end in sockets]
            command = [sys.executable, "-m", "benchmarks.floor", role, *map(str, (*descriptors, *arguments))]
            process = stack.enter_context(subprocess.Popen(command, pass_fds=descriptors))
            stack.callback(process.kill)
            return psutil.Process(process.pid)

        to_authentication, authentication = map(stack.enter_context, socket.socketpair())
        to_module, module = map(stack.enter_context, socket.socketpair())
        processes = [
            start("authentication", [authentication]),
            start("module", [module], folder),
            start("front-end", [to_authentication, to_module], port, *certificate),
        ]
        wait_for_port(port)
        yield port, processes


class _Peer(asyncio.Protocol):
    """The front end's connection to a process that returns every byte."""

    def __init__(self) -> None:
        self._in_flight: deque[tuple[int, Callable[[], None]]] = deque()
        self._sent_bytes = self._returned_bytes = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def relay(self, request: bytes, on_return: Callable[[], None]) -> None:
        """Send a request. uvloop combines the writes of one event loop iteration, which makes a batch."""
        self._sent_bytes += len(request)
        self._in_flight.append((self._sent_bytes, on_return))
        self._transport.write(request)

    def data_received(self, data: bytes) -> None:
        self._returned_bytes += len(data)
        while self._in_flight and self._in_flight[0][0] <= self._returned_bytes:
            self._in_flight.popleft()[1]()


class _Client(asyncio.BufferedProtocol):
    """A client's connection. Each read counts as a request, because wrk sends a small request in one piece."""

    def __init__(self, authentication: _Peer, module: _Peer) -> None:
        self._authentication = authentication
        self._module = module

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def get_buffer(self, _size_hint: int) -> memoryview:
        return _READ_BUFFER

    def buffer_updated(self, size: int) -> None:
        request = bytes(_READ_BUFFER[:size])
        self._authentication.relay(request, lambda: self._module.relay(request, self._respond))

    def _respond(self) -> None:
        if not self._transport.is_closing():
            self._transport.write(_RESPONSE)


async def _serve_clients(descriptors: Sequence[str], port: int, certificate: Sequence[str]) -> None:
    loop = asyncio.get_running_loop()
    authentication, module = _Peer(), _Peer()
    for peer, descriptor in zip((authentication, module), descriptors, strict=True):
        await loop.create_unix_connection(lambda peer=peer: peer, sock=socket.socket(fileno=int(descriptor)))
    tls = load_certificate(*certificate).context if certificate else None
    server = await loop.create_server(lambda: _Client(authentication, module), "127.0.0.1", port, ssl=tls)
    await server.serve_forever()


def _return_bytes(descriptor: str, log: HostLog | None) -> None:
    """Return everything that arrives on a socket, after a synced write if there is a log."""
    with socket.socket(fileno=int(descriptor)) as front_end:
        while received := front_end.recv(len(_READ_BUFFER)):
            if log is not None:
                log.append(_AUDIT_BLOCK)
            front_end.sendall(received)


def main(role: str, *arguments: str) -> None:
    """Run one of the three processes."""
    request_long_scheduler_slices()
    if role == "front-end":
        run_event_loop(_serve_clients(arguments[:2], int(arguments[2]), arguments[3:]))
    elif role == "authentication":
        _return_bytes(arguments[0], None)
    else:
        log = HostLog(Path(arguments[1]))
        log.start_file(1, b"")
        _return_bytes(arguments[0], log)


if __name__ == "__main__":
    main(*sys.argv[1:])
