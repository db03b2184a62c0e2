"""Forwards bytes between two connections, with backpressure from the slower one."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final, cast

from keystead.core.ports import ChannelHandler
from keystead.transport.unix import UnixChannel

MAX_WRITE_BUFFER_BYTES: Final = 256 * 1024
"""When a connection has more unsent bytes than this, reading from the other connection pauses."""
FLUSH_ON_CLOSE_TIMEOUT_SECONDS: Final = 5.0
"""Time for a peer to read the remaining bytes after the other connection has closed."""
DEAD_PEER_TIMEOUT_SECONDS: Final = 2
"""The kernel closes a connection to another host after this long without a TCP acknowledgement."""


def enable_dead_peer_detection(connection: socket.socket) -> None:
    """Have the kernel close the connection when the other host vanishes. Accepted connections inherit this.

    The timeout is DEAD_PEER_TIMEOUT_SECONDS. It also applies if the other host stops reading data (tcp(7),
    TCP_USER_TIMEOUT).
    """
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_PEER_TIMEOUT_SECONDS * 1000)


class TunnelEndpoint(asyncio.Protocol):
    """One end of a connection that is forwarded between hosts. Data that arrives before ``pair_with`` is buffered."""

    def __init__(self, on_connected: Callable[[TunnelEndpoint], None] | None = None) -> None:
        """``on_connected`` is called when the connection is open."""
        self.on_closed: Callable[[TunnelEndpoint], None] | None = None
        """Called when the connection has closed."""
        self.other: TunnelEndpoint | None = None
        """The end that receives this end's data."""
        self.early_data = bytearray()
        """Data received before ``pair_with`` or ``switch_to_handler``."""
        self._on_connected = on_connected
        self._transport: asyncio.Transport | None = None
        self._linger_timer: asyncio.TimerHandle | None = None

    @property
    def transport(self) -> asyncio.Transport | None:
        """The open connection; None if it is not open, or is closing."""
        return None if self._transport is None or self._transport.is_closing() else self._transport

    def pair_with(self, other: TunnelEndpoint) -> None:
        """Start forwarding between both ends. When either closes, the other closes too."""
        self.other, other.other = other, self
        for end, opposite in ((self, other), (other, self)):
            if end.transport is None:
                opposite.close()
                return
            end.transport.resume_reading()
        for end, opposite in ((self, other), (other, self)):
            early, end.early_data = end.early_data, bytearray()
            opposite.write(early)

    def switch_to_handler(self, handler: ChannelHandler) -> None:
        """Pass messages to ``handler`` from now on, starting with the buffered data."""
        if self.transport is None:
            handler.on_channel_close()
            return
        channel = UnixChannel(handler, lambda _: self.connection_lost(None))
        self.transport.set_protocol(channel)
        channel.connection_made(self.transport)
        channel.data_received(bytes(self.early_data))
        self.transport.resume_reading()

    def write(self, data: bytes | bytearray) -> None:
        """Send data."""
        if self.transport is not None:
            self.transport.write(data)

    def close(self) -> None:
        """Close once all data is sent, or after FLUSH_ON_CLOSE_TIMEOUT_SECONDS."""
        if self.transport is not None:
            self._linger_timer = asyncio.get_running_loop().call_later(FLUSH_ON_CLOSE_TIMEOUT_SECONDS, self.abort)
            self.transport.close()

    def abort(self) -> None:
        """Close at once."""
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport, and call ``on_connected``."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        self._transport.set_write_buffer_limits(high=MAX_WRITE_BUFFER_BYTES)
        if self._on_connected is not None:
            self._on_connected(self)

    def data_received(self, data: bytes) -> None:
        """Forward the data, or buffer it until this connection is paired with another."""
        if self.other is not None:
            self.other.write(data)
            return
        self.early_data += data
        self.handle_early_data()

    def handle_early_data(self) -> None:
        """Pause reading until this connection is paired with the one that it forwards to."""
        if self.transport is not None:
            self.transport.pause_reading()

    def pause_writing(self) -> None:
        """Pause reading from the connection whose data is forwarded here, because the write buffer is full."""
        if self.other is not None and self.other.transport is not None:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume reading from the connection whose data is forwarded here, because the write buffer has drained."""
        if self.other is not None and self.other.transport is not None:
            self.other.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 -- asyncio names it
        """Close the connection that this one forwards to."""
        self._transport = None
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        other, self.other = self.other, None
        if other is not None:
            other.close()
        if self.on_closed is not None:
            self.on_closed(self)
