"""Sends signed requests concurrently and collects the responses."""

import asyncio
import ssl
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

CONNECTION_COUNT = 32


def send_requests(
    port: int,
    requests: Sequence[bytes],
    *,
    tls: bool = False,
    decode: Callable[[bytes], Any] = msgspec.json.decode,
    connections: int = CONNECTION_COUNT,
) -> list[Any]:
    """Return the decoded response to each request, in order; raises RuntimeError for an error response."""
    bodies = asyncio.run(_send_all(port, requests, make_unverified_tls_context() if tls else None, connections))
    return [decode(body) for body in bodies]


def make_unverified_tls_context() -> ssl.SSLContext:
    """Return a TLS context for the benchmark's own servers, whose certificates are self-signed."""
    return ssl._create_unverified_context()  # noqa: S323, SLF001


async def _send_all(port: int, requests: Sequence[bytes], tls: ssl.SSLContext | None, connections: int) -> list[Any]:
    collected: list[Any] = [None] * len(requests)
    waiting = iter(enumerate(requests))

    async def connection() -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
        for number, request in waiting:
            writer.write(request)
            collected[number], is_last = await read_response(reader)
            if is_last:  # a front end that is full sends its clients to others
                writer.close()
                reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
        writer.close()
        await writer.wait_closed()

    async with asyncio.TaskGroup() as tasks:
        for _ in range(connections):
            tasks.create_task(connection())
    return collected


async def read_response(reader: asyncio.StreamReader) -> tuple[bytes, bool]:
    """Return the content of a response, and whether the connection closes after it."""
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    if head.startswith(b"http/1.1 204 "):
        return b"", b"connection: close" in head
    length = int(head.partition(b"content-length:")[2].partition(b"\r\n")[0])
    body = await reader.readexactly(length)
    if not head.startswith(b"http/1.1 200 "):
        raise RuntimeError(f"request failed: {body!r}")
    return body, b"connection: close" in head
