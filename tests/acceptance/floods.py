"""Opens many connections to one of the test's own services, and measures that service's memory."""

import re
import resource
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

MIB = 1024 * 1024
UNFINISHED_CLIENT_HELLO = b"\x16\3\1\x40\0\1\1\xff\xff" + bytes(0x3FFC) + (b"\x16\3\1\x40\0" + bytes(0x4000)) * 6
"""Announces 128 KiB, and sends most of them."""


def read_peak_mib(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) // 1024


@contextmanager
def flood(port: int, count: int, *parts: bytes, tls: ssl.SSLContext | None = None) -> Iterator[list[socket.socket]]:
    """Send the first part on each of many connections, then the next part, and read nothing."""
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    with ExitStack() as stack:
        connections = []
        for _ in range(count):
            with suppress(ConnectionError, ssl.SSLEOFError):  # evicted
                connection = stack.enter_context(socket.socket())
                connection.settimeout(60)
                # With loopback's large segments, the kernel would buffer megabytes in place of the service.
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
                for buffer in (socket.SO_SNDBUF, socket.SO_RCVBUF):
                    connection.setsockopt(socket.SOL_SOCKET, buffer, 32 * 1024)
                connection.connect(("127.0.0.1", port))
                if tls is not None:
                    connection = stack.enter_context(tls.wrap_socket(connection, server_hostname="localhost"))
                connection.sendall(parts[0])
                connections.append(connection)
        for part in parts[1:]:
            for connection in connections:
                with suppress(OSError):
                    connection.sendall(part)
        yield connections


def read_answers(connections: list[socket.socket]) -> list[bytes]:
    """Return the start of the response on each connection that has not been reset."""
    answers = []
    for connection in connections:
        with suppress(ConnectionError, ssl.SSLError):
            answers.append(connection.recv(1024))
    return answers
