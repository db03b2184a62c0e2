"""The operator's end of a connection (``spec/module-session.md``, sections 2 and 4)."""

from collections import deque
from collections.abc import Mapping
from enum import Enum
from typing import Final

import msgspec

from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.frame import (
    ConnectionIdentity,
    FrameSenderAndReceiver,
    create_client_endpoint,
)
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import (
    FRAME_MESSAGE_TYPE,
    UNSOLICITED_CALL_NUMBER,
    Attach,
    AttachResponse,
    ErrorResponse,
    Greeting,
    Request,
    Response,
    decode_reply,
    encode_call,
    get_message_kind,
)
from keystead.errors import FormatError, NotAttached


class ClientConnectionState(Enum):
    """State of a connection at the operator."""

    CONNECTING = "connecting"
    GREETED = "greeted"
    ATTACHING = "attaching"
    ATTACHED = "attached"
    CLOSED = "closed"


class ClientStateChange(Enum):
    """An event that changes the state of a connection."""

    GREETING = "greeting"
    ATTACH = "attach"
    ATTACHED = "attached"
    FRAME = "frame"
    REFUSAL = "refusal of the attach"
    END = "end"


TRANSITIONS: Final[Mapping[tuple[ClientConnectionState, ClientStateChange], ClientConnectionState]] = {
    (ClientConnectionState.CONNECTING, ClientStateChange.GREETING): ClientConnectionState.GREETED,
    (ClientConnectionState.CONNECTING, ClientStateChange.END): ClientConnectionState.CLOSED,
    (ClientConnectionState.GREETED, ClientStateChange.ATTACH): ClientConnectionState.ATTACHING,
    (ClientConnectionState.GREETED, ClientStateChange.END): ClientConnectionState.CLOSED,
    (ClientConnectionState.ATTACHING, ClientStateChange.ATTACHED): ClientConnectionState.ATTACHED,
    (ClientConnectionState.ATTACHING, ClientStateChange.REFUSAL): ClientConnectionState.GREETED,
    (ClientConnectionState.ATTACHING, ClientStateChange.END): ClientConnectionState.CLOSED,
    (ClientConnectionState.ATTACHED, ClientStateChange.FRAME): ClientConnectionState.ATTACHED,
    (ClientConnectionState.ATTACHED, ClientStateChange.END): ClientConnectionState.CLOSED,
    (ClientConnectionState.CLOSED, ClientStateChange.END): ClientConnectionState.CLOSED,
}
"""Any other transition violates the protocol: close the connection and open a new one."""


class ModuleGreetingReceived(msgspec.Struct, frozen=True):
    """The module sent its greeting. Calls are possible now."""

    greeting: Greeting


class ControlReplyReceived(msgspec.Struct, frozen=True):
    """The response to the oldest pending call."""

    response: Response


class RequestRejectedByModule(msgspec.Struct, frozen=True):
    """The module has rejected a frame and is closing the connection.

    Like all control messages, this one is not authenticated, so it does not prove that a request failed.
    """

    refusal: ErrorResponse


class DecryptedResponse(msgspec.Struct, frozen=True):
    """The response to the oldest pending frame."""

    content: bytearray


ConnectionEvent = ModuleGreetingReceived | ControlReplyReceived | RequestRejectedByModule | DecryptedResponse


class OperatorSideConnection:
    """Encodes calls and frames, and verifies incoming messages. Holds the frame keys while attached.

    It performs no I/O. The caller passes every incoming message to ``receive``, and sends the bytes that the other
    methods return. It may use ``encode_call`` and ``attach_session`` after ModuleGreetingReceived, and ``seal_request``
    after the AttachResponse.
    """

    def __init__(self) -> None:
        self.state = ClientConnectionState.CONNECTING
        self.greeting: Greeting | None = None
        self._pending_calls: deque[tuple[int, Request]] = deque()
        self._last_call = UNSOLICITED_CALL_NUMBER
        self._frames: FrameSenderAndReceiver | None = None

    def encode_call(self, request: Request) -> bytes:
        """Return the message for a call. Responses arrive in the order of the calls."""
        self._last_call += 1
        self._pending_calls.append((self._last_call, request))
        return encode_call(self._last_call, request)

    def attach_session(self, session: Session, client_nonce: bytes) -> bytes:
        """Return the message that asks the module to use this session for the connection.

        ``client_nonce`` is 16 new random bytes. Raises FormatError if the module has not sent its first message (the
        greeting) yet, or if the connection already has a session.
        """
        if self.greeting is None:
            raise FormatError("the module has not sent its greeting")
        self._transition(ClientStateChange.ATTACH)
        self._frames = create_client_endpoint(
            session.key.view, ConnectionIdentity.from_greeting(self.greeting, client_nonce)
        )
        return self.encode_call(Attach(session.operator, session.operator_key_token, client_nonce))

    def seal_request(self, content: Buffer) -> bytes:
        """Encrypt a request for the security module, and return it as a frame.

        Raises NotAttached if the connection has no session yet, and SessionExpired.
        """
        if self._frames is None or self.state is not ClientConnectionState.ATTACHED:
            raise NotAttached("no session is attached to this connection")
        return self._frames.sender.seal(content)

    def receive(self, message: Buffer) -> ConnectionEvent:
        """Decode a message from the security module into a greeting, reply, response or rejection event.

        Raises a Refusal if the message violates the protocol. The caller must then disconnect.
        """
        if get_message_kind(message) == FRAME_MESSAGE_TYPE:
            if self._frames is None or self.state is not ClientConnectionState.ATTACHED:
                raise NotAttached("a frame came before a session was attached")
            return DecryptedResponse(self._frames.receiver.open(message))
        reply = decode_reply(message)
        if reply.number == UNSOLICITED_CALL_NUMBER:
            return self._handle_unsolicited_message(reply.response)
        if not self._pending_calls or reply.number != self._pending_calls[0][0]:
            raise FormatError("an answer to no call, or out of order")
        _, request = self._pending_calls.popleft()
        if isinstance(request, Attach):
            self._transition(
                ClientStateChange.ATTACHED if isinstance(reply.response, AttachResponse) else ClientStateChange.REFUSAL
            )
        return ControlReplyReceived(reply.response)

    def close(self) -> None:
        """Close the connection and discard its keys."""
        self._transition(ClientStateChange.END)
        self._frames = None

    def _handle_unsolicited_message(self, response: Response) -> ConnectionEvent:
        if isinstance(response, ErrorResponse):
            return RequestRejectedByModule(response)
        if not isinstance(response, Greeting):
            raise FormatError("an answer without a call")
        self._transition(ClientStateChange.GREETING)
        self.greeting = response
        return ModuleGreetingReceived(response)

    def _transition(self, event: ClientStateChange) -> None:
        after = TRANSITIONS.get((self.state, event))
        if after is None:
            raise FormatError(f"the connection is {self.state.value}: no place for {event.value}")
        self.state = after
