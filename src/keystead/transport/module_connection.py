"""One connection to a security module. It carries control calls and frames, each answered in order."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session import operator_connection
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import Answer, Greeting, Refused, Request
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.primitives.secret import wipe


class ConnectionOwner(Protocol):
    """Receives the events of a connection, on the event loop."""

    def responded(self, connection: "ModuleConnection", content: bytearray) -> None:
        """Handle the response to the oldest frame in flight, and remove that frame. The content is wiped afterwards.

        Raising a Refusal closes the connection.
        """

    def ended(self, connection: "ModuleConnection") -> None:
        """Handle the end of the connection; called once. The frames left in ``in_flight`` were not answered."""


class Frame(NamedTuple):
    """A frame in flight."""

    batch: list[Any]
    """The owner's items that the frame carries."""
    sent_at: float
    """In event loop time."""


class ModuleConnection(ChannelHandler):
    """Runs the session protocol over a channel. Owned by the event loop that created it."""

    def __init__(self, owner: ConnectionOwner) -> None:
        """Set up the connection; ``opened`` starts the protocol."""
        self.under_way: deque[Frame] = deque()
        """The frames in flight, oldest first."""
        self.greeting: asyncio.Future[Greeting] = asyncio.get_running_loop().create_future()
        self.why_ended: Refusal | PeerUnavailable = PeerUnavailable("the module closed the connection")
        self._owner = owner
        self._protocol = operator_connection.OperatorEnd()
        self._answers: deque[asyncio.Future[Answer]] = deque()
        self._channel: Channel | None = None
        self._draining = False

    @property
    def live(self) -> bool:
        """Whether control calls can be made."""
        return self._channel is not None and self._protocol.state not in {
            operator_connection.OperatorState.CONNECTING,
            operator_connection.OperatorState.CLOSED,
        }

    @property
    def attached(self) -> bool:
        """Whether the module has accepted the session."""
        return self._protocol.state is operator_connection.OperatorState.ATTACHED

    @property
    def open(self) -> bool:
        """Whether a frame may be sent now."""
        return not self._draining and self._protocol.state is operator_connection.OperatorState.ATTACHED

    @property
    def idle(self) -> bool:
        """Whether a frame may be sent, and none is in flight."""
        return not self.under_way and self.open

    async def call(self, request: Request) -> Answer:
        """Make a control call and return the response; raises the module's Refusal, or PeerUnavailable."""
        return await self._answer_to(lambda: self._protocol.call(request))

    async def attach(self, session: Session, client_nonce: bytes) -> None:
        """Use the session on this connection; raises the module's Refusal, or PeerUnavailable."""
        await self._answer_to(lambda: self._protocol.attach(session, client_nonce))

    def send_frame(self, batch: list[Any], content: Buffer, now: float) -> None:
        """Send ``content``, the encoded ``batch``, as a frame. Call this only while ``accepts_frames`` is true."""
        self.under_way.append(Frame(batch, now))
        try:
            frame = self._protocol.seal(content)
        except Refusal as refusal:
            self.close(refusal)
            return
        if self._channel is not None:
            self._channel.send(frame)

    def drain(self) -> None:
        """Close when all frames in flight are answered."""
        self._draining = True
        self._close_if_drained()

    def close(self, why: Refusal | PeerUnavailable | None = None) -> None:
        """Close now. The owner can retry the frames in flight."""
        channel, self._channel = self._channel, None
        if self._protocol.state is operator_connection.OperatorState.CLOSED:
            return
        self._protocol.end()
        if why is not None:
            self.why_ended = why
        _break(self.greeting, self.why_ended)
        for answer in self._answers:
            _break(answer, self.why_ended)
        self._answers.clear()
        if channel is not None:
            channel.close()
        self._owner.ended(self)

    def opened(self, channel: Channel) -> None:
        """Store the channel."""
        if self._protocol.state is operator_connection.OperatorState.CLOSED:
            channel.close()
        else:
            self._channel = channel

    def received(self, message: Buffer) -> None:
        """Handle a message; close the connection if it violates the protocol."""
        if self._channel is None:
            return
        try:
            self._process(message)
        except Refusal as refusal:
            self.close(refusal)

    def closed(self) -> None:
        """Handle the peer's disconnect like ``close``."""
        self.close()

    def _process(self, message: Buffer) -> None:
        event = self._protocol.receive(message)
        if isinstance(event, operator_connection.Greeted):
            if not self.greeting.done():  # it is cancelled if the caller stopped waiting
                self.greeting.set_result(event.greeting)
        elif isinstance(event, operator_connection.Answered):
            self._answered(event.answer)
        elif isinstance(event, operator_connection.FrameRefused):
            raise event.refusal.error()
        elif not self.under_way:
            raise FormatError("received a response, but no frame is in flight")
        else:
            try:
                self._owner.responded(self, event.content)
            finally:
                wipe(event.content)
        self._close_if_drained()

    def _answered(self, answer: Answer) -> None:
        waiting = self._answers.popleft()
        if waiting.done():
            return
        if isinstance(answer, Refused):
            waiting.set_exception(answer.error())
        else:
            waiting.set_result(answer)

    async def _answer_to(self, message_of: Callable[[], bytes]) -> Answer:
        if self._channel is None:
            raise PeerUnavailable("the connection to the module is closed")
        message = message_of()
        answer: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._answers.append(answer)
        self._channel.send(message)
        return await answer

    def _close_if_drained(self) -> None:
        if self._draining and not self.under_way and not self._answers:
            self.close()


def _break(waiting: asyncio.Future[Any], why: Exception) -> None:
    if not waiting.done():
        waiting.set_exception(why)
        waiting.exception()  # marks it as retrieved, in case nobody awaits it
