"""Client and server for requests between processes that use one connection per request.

Connecting is cheap compared to the work that these requests cause, and responses cannot get mixed up.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.errors import PeerUnavailable

RESPONSE_TIMEOUT_SECONDS: Final = 5.0


class NotSentError(PeerUnavailable):
    """The request was never sent, so the other process cannot have executed it."""


async def send_one_request(network: Network, address: str, request: bytes, peer: str) -> bytes:
    """Return the response; raises NotSentError or PeerUnavailable. ``peer`` names the other process in errors."""
    handler = _Exchange(request, peer)
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
            channel = await network.connect(address, handler)
            try:
                return await handler.response
            finally:
                channel.close()
    except (PeerUnavailable, TimeoutError) as error:
        reason = f"{peer} does not answer" if isinstance(error, TimeoutError) else str(error)
        raise (PeerUnavailable if handler.is_sent else NotSentError)(reason) from None


class _Exchange(ChannelHandler):
    """A connection for one request and its response."""

    def __init__(self, request: bytes, peer: str) -> None:
        self.response: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._request = request
        self._peer = peer
        self.is_sent = False
        """Whether the other process may have executed the request."""

    def on_channel_open(self, channel: Channel) -> None:
        """Send the request."""
        self.is_sent = True
        channel.send(self._request)

    def on_channel_message(self, message: Buffer) -> None:
        """Resolve the response future."""
        if not self.response.done():
            self.response.set_result(bytes(message))

    def on_channel_close(self) -> None:
        """Fail unless the response has arrived."""
        if not self.response.done():
            self.response.set_exception(PeerUnavailable(f"{self._peer} closed the connection without a response"))
            self.response.exception()  # marks it as retrieved: after a timeout nobody awaits it


class RequestConnection(ChannelHandler):
    """The server side of a connection that carries one request."""

    def __init__(self, handle: Callable[[bytes], Awaitable[bytes]], on_error: Callable[[Exception], object]) -> None:
        """``handle`` returns the response. If it raises, ``on_error`` gets the exception and the channel is closed."""
        self._handle = handle
        self._on_error = on_error
        self._channel: Channel | None = None
        self._response_task: asyncio.Task[None] | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Keep the client's connection, so that the response can be sent on it later."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Handle the request. A second request closes the channel."""
        if self._channel is None:
            return
        if self._response_task is None:
            self._response_task = asyncio.get_running_loop().create_task(self._respond(self._channel, bytes(message)))
        else:
            self._channel.close()

    def on_channel_close(self) -> None:
        """Drop the channel. The request still completes, because a later request may rely on its changes."""
        self._channel = None

    async def _respond(self, channel: Channel, request: bytes) -> None:
        try:
            channel.send(await self._handle(request))
        except Exception as error:  # noqa: BLE001 - whatever it is, the other process must not wait
            self._on_error(error)
            channel.close()
