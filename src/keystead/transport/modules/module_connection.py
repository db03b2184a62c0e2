"""One connection to a security module.

It carries *control calls* (administrative requests that need no session) and *frames* (batches of requests, encrypted
under the session key). The module answers each kind in order.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session import operator_connection
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import ErrorResponse, Greeting, Request, Response
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.primitives.secret import wipe


class ModuleConnectionListener(Protocol):
    """Receives the events of a connection, on the event loop."""

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Handle the module's response to the oldest unanswered batch of requests.

        The method must remove that batch from ``connection.in_flight``. ``content``, the decrypted response, is wiped
        after the call. To close the connection, raise an exception of type ``Refusal``.
        """

    def on_closed(self, connection: ModuleConnection) -> None:
        """Handle the end of the connection; called once. The frames left in ``in_flight`` were not answered."""


class Frame(msgspec.Struct, frozen=True):
    """A frame in flight."""

    batch: list[Any]
    """The requests in the frame, as the connection's owner passed them to ``send_frame``."""
    sent_at: float
    """In event loop time."""


class ModuleConnection(ChannelHandler):
    """Runs the session protocol over a channel. Owned by the event loop that created it."""

    def __init__(self, owner: ModuleConnectionListener) -> None:
        """Set up the connection; ``on_channel_open`` starts the protocol."""
        self.in_flight: deque[Frame] = deque()
        """The frames in flight, oldest first."""
        self.greeting: asyncio.Future[Greeting] = asyncio.get_running_loop().create_future()
        self.close_reason: Refusal | PeerUnavailable = PeerUnavailable("the module closed the connection")
        self._owner = owner
        self._protocol = operator_connection.OperatorSideConnection()
        self._pending_calls: deque[asyncio.Future[Response]] = deque()
        self._channel: Channel | None = None
        self._draining = False

    @property
    def is_live(self) -> bool:
        """Whether the connection is open and the module's greeting has arrived, so that admin requests can be sent."""
        return self._channel is not None and self._protocol.state not in {
            operator_connection.ClientConnectionState.CONNECTING,
            operator_connection.ClientConnectionState.CLOSED,
        }

    @property
    def has_session(self) -> bool:
        """Whether the module has accepted the session on this connection."""
        return self._protocol.state is operator_connection.ClientConnectionState.ATTACHED

    @property
    def accepts_frames(self) -> bool:
        """Whether a frame may be sent now."""
        return not self._draining and self._protocol.state is operator_connection.ClientConnectionState.ATTACHED

    @property
    def is_idle(self) -> bool:
        """Whether the connection is ready for a batch of requests and has no unanswered batches."""
        return not self.in_flight and self.accepts_frames

    async def call(self, request: Request) -> Response:
        """Send an administrative request and return the response; raises the module's Refusal, or PeerUnavailable."""
        return await self._send_call(lambda: self._protocol.encode_call(request))

    async def attach(self, session: Session, client_nonce: bytes) -> None:
        """Bind this connection to a previously negotiated session, whose key then encrypts the requests.

        Raises a Refusal if the module rejects the session, and PeerUnavailable if the connection closes.
        """
        await self._send_call(lambda: self._protocol.attach_session(session, client_nonce))

    def send_frame(self, batch: list[Any], content: Buffer, now: float) -> None:
        """Encrypt and send a batch of requests. Call this only while ``accepts_frames`` is true.

        ``content`` is the encoded form of ``batch``. The batch stays in ``in_flight`` until the module responds.
        """
        self.in_flight.append(Frame(batch, now))
        try:
            frame = self._protocol.seal_request(content)
        except Refusal as refusal:
            self.close(refusal)
            return
        if self._channel is not None:
            self._channel.send(frame)

    def drain(self) -> None:
        """Close when all frames in flight are answered."""
        self._draining = True
        self._close_if_drained()

    def close(self, reason: Refusal | PeerUnavailable | None = None) -> None:
        """Close the connection immediately, and notify its listener, which can retry the unanswered requests."""
        channel, self._channel = self._channel, None
        if self._protocol.state is operator_connection.ClientConnectionState.CLOSED:
            return
        self._protocol.close()
        if reason is not None:
            self.close_reason = reason
        _fail_future(self.greeting, self.close_reason)
        for response in self._pending_calls:
            _fail_future(response, self.close_reason)
        self._pending_calls.clear()
        if channel is not None:
            channel.close()
        self._owner.on_closed(self)

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        if self._protocol.state is operator_connection.ClientConnectionState.CLOSED:
            channel.close()
        else:
            self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Handle a message; close the connection if it violates the protocol."""
        if self._channel is None:
            return
        try:
            self._handle_message(message)
        except Refusal as refusal:
            self.close(refusal)

    def on_channel_close(self) -> None:
        """Handle the peer's disconnect like ``close``."""
        self.close()

    def _handle_message(self, message: Buffer) -> None:
        event = self._protocol.receive(message)
        if isinstance(event, operator_connection.ModuleGreetingReceived):
            if not self.greeting.done():  # it is cancelled if the caller stopped waiting
                self.greeting.set_result(event.greeting)
        elif isinstance(event, operator_connection.ControlReplyReceived):
            self._resolve_call(event.response)
        elif isinstance(event, operator_connection.RequestRejectedByModule):
            raise event.refusal.to_exception()
        elif not self.in_flight:
            raise FormatError("a response without a frame in flight")
        else:
            try:
                self._owner.on_response(self, event.content)
            finally:
                wipe(event.content)
        self._close_if_drained()

    def _resolve_call(self, response: Response) -> None:
        future = self._pending_calls.popleft()
        if future.done():
            return
        if isinstance(response, ErrorResponse):
            future.set_exception(response.to_exception())
        else:
            future.set_result(response)

    async def _send_call(self, encode_message: Callable[[], bytes]) -> Response:
        if self._channel is None:
            raise PeerUnavailable("the connection to the module is closed")
        message = encode_message()
        response: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self._pending_calls.append(response)
        self._channel.send(message)
        return await response

    def _close_if_drained(self) -> None:
        if self._draining and not self.in_flight and not self._pending_calls:
            self.close()


def _fail_future(future: asyncio.Future[Any], reason: Exception) -> None:
    if not future.done():
        future.set_exception(reason)
        future.exception()  # marks it as retrieved, in case nobody awaits it
