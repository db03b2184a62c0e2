"""Requests that have a connection of their own."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.errors import FormatError, PeerUnavailable
from keystead.transport.exchange import RequestConnection, send_one_request
from keystead.transport.unix import UnixNetwork


async def run_with_server(
    folder: Path,
    answer: Callable[[bytes], Awaitable[bytes]],
    script: Callable[[str], Awaitable[Any]],
    failures: list[str] | None = None,
) -> Any:
    """Return what the script returns, given the address at which requests are answered."""
    address = f"unix:{folder / 'socket'}"
    told = [] if failures is None else failures

    def failed(error: Exception) -> None:
        told.append(type(error).__name__)

    listener = await UnixNetwork().listen(address, lambda: RequestConnection(answer, failed))
    try:
        return await script(address)
    finally:
        await listener.close()


@pytest.mark.parametrize("error", [FormatError("not a request"), ZeroDivisionError()])
def test_a_failing_handler_closes_the_connection(tmp_path: Path, error: Exception) -> None:
    """At once, so that nobody waits for the deadline, and whatever the error is."""

    async def answer(_request: bytes) -> bytes:
        raise error

    async def script(address: str) -> None:
        with pytest.raises(PeerUnavailable, match="closed the connection without a response"):
            await send_one_request(UnixNetwork(), address, b"request", "the service")

    failures: list[str] = []
    asyncio.run(run_with_server(tmp_path, answer, script, failures))
    assert failures == [type(error).__name__]


class ImpatientClient(ChannelHandler):
    """Sends some requests on one connection, and may close it then."""

    def __init__(self, *requests: bytes, closes: bool = False) -> None:
        self.requests = requests
        self.closes = closes
        self.answers: list[bytes] = []
        self.ended = asyncio.get_running_loop().create_future()

    def on_channel_open(self, channel: Channel) -> None:
        """Send all requests."""
        for request in self.requests:
            channel.send(request)
        if self.closes:
            channel.close()

    def on_channel_message(self, message: Buffer) -> None:
        """Keep an answer."""
        self.answers.append(bytes(message))

    def on_channel_close(self) -> None:
        """Note the end."""
        self.ended.set_result(None)


def test_a_connection_carries_one_request(tmp_path: Path) -> None:
    """A second one closes it."""
    asked = []

    async def answer(request: bytes) -> bytes:
        asked.append(request)
        return await asyncio.get_running_loop().create_future()

    async def script(address: str) -> None:
        client = ImpatientClient(b"one", b"two")
        await UnixNetwork().connect(address, client)
        await client.ended
        assert client.answers == []

    asyncio.run(run_with_server(tmp_path, answer, script))
    assert asked == [b"one"]


def test_a_request_completes_without_its_client(tmp_path: Path) -> None:
    """A later one may rely on what it changes."""

    async def story() -> None:
        client_left, completed = asyncio.Event(), asyncio.Event()

        async def answer(request: bytes) -> bytes:
            await client_left.wait()
            completed.set()
            return request

        async def script(address: str) -> None:
            client = ImpatientClient(b"one", closes=True)
            await UnixNetwork().connect(address, client)
            await client.ended
            client_left.set()
            await completed.wait()

        await run_with_server(tmp_path, answer, script)

    asyncio.run(story())
