"""The module's end of a connection (``spec/module-session.md``, sections 2 and 4).

It decrypts a message (frame) only if the session has not expired and the installed domain token still lists its
operator.
"""

from collections.abc import Container, Mapping
from enum import StrEnum
from typing import Final

import msgspec

from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.frame import (
    ConnectionIdentity,
    FrameSenderAndReceiver,
    create_server_endpoint,
)
from keystead.core.protocols.module_session.messages import Attach, AttachResponse, Greeting
from keystead.errors import AlreadyAttached, NotAttached, SessionExpired, UnknownOperator, WrongOperator
from keystead.identifiers import OperatorId


class ConnectionState(StrEnum):
    """State of a connection at the module."""

    GREETED = "greeted"
    ATTACHED = "attached"
    CLOSED = "closed"


class ConnectionStateChange(StrEnum):
    """An event that changes the state of a connection."""

    ATTACH = "attach"
    FRAME = "frame"
    REFUSAL = "refusal of a frame"
    END = "end"


TRANSITIONS: Final[Mapping[tuple[ConnectionState, ConnectionStateChange], ConnectionState]] = {
    (ConnectionState.GREETED, ConnectionStateChange.ATTACH): ConnectionState.ATTACHED,
    (ConnectionState.GREETED, ConnectionStateChange.REFUSAL): ConnectionState.CLOSED,
    (ConnectionState.GREETED, ConnectionStateChange.END): ConnectionState.CLOSED,
    (ConnectionState.ATTACHED, ConnectionStateChange.FRAME): ConnectionState.ATTACHED,
    (ConnectionState.ATTACHED, ConnectionStateChange.REFUSAL): ConnectionState.CLOSED,
    (ConnectionState.ATTACHED, ConnectionStateChange.END): ConnectionState.CLOSED,
    (ConnectionState.CLOSED, ConnectionStateChange.REFUSAL): ConnectionState.CLOSED,
    (ConnectionState.CLOSED, ConnectionStateChange.END): ConnectionState.CLOSED,
}
"""Any other transition is rejected, such as a second attach, or a frame before the attach."""


class SessionOperatorAndExpiry(msgspec.Struct, frozen=True, kw_only=True):
    """The operator of a session and its expiry, read from the encrypted token that contains the session key."""

    operator: OperatorId
    expires: int


class ModuleSideConnection:
    """Verifies the frames that arrive on a connection. Holds the frame keys while attached, never the session key.

    It performs no I/O. The caller sends the greeting and calls ``attach_session`` for the operator's first message. It
    then calls ``open_request`` for each request frame and ``seal_response`` for each response, in the same order, and
    ``close`` when the channel closes.
    """

    def __init__(self, greeting: Greeting) -> None:
        """Start with the greeting that was sent."""
        self.greeting = greeting
        self.state = ConnectionState.GREETED
        self._owner: SessionOperatorAndExpiry | None = None
        self._frames: FrameSenderAndReceiver | None = None

    def attach_session(
        self, attach: Attach, owner: SessionOperatorAndExpiry, session_key: Buffer, now: int
    ) -> AttachResponse:
        """Attach a session to the connection.

        Raises AlreadyAttached if the connection has a session or is closed. Raises WrongOperator if the session belongs
        to another operator, and SessionExpired if it has expired.
        """
        after = TRANSITIONS.get((self.state, ConnectionStateChange.ATTACH))
        # A second attach would restart the sequence numbers, which would allow replays and repeat nonces.
        if after is None:
            raise AlreadyAttached("the connection is attached to a session already, or closed")
        if attach.operator != owner.operator:
            raise WrongOperator("the session belongs to another operator")
        _check_expiry(owner, now)
        # An eavesdropper could replay the attach message, so it authenticates nobody. The first frame does, because
        # only the holder of the session key can make one.
        self._frames = create_server_endpoint(
            session_key, ConnectionIdentity.from_greeting(self.greeting, attach.client_nonce)
        )
        self._owner = owner
        self.state = after
        return AttachResponse(owner.expires)

    def open_request(self, frame: Buffer, operators: Container[OperatorId], now: int) -> tuple[OperatorId, bytearray]:
        """Decrypt a request frame, and return the sender's id and the plaintext. The caller must wipe the plaintext.

        ``operators`` are the operators that the domain currently lists. Raises NotAttached if the connection has no
        session, SessionExpired, UnknownOperator, and the errors of ``FrameReceiver.open``. Any error closes the
        connection permanently.
        """
        try:
            owner, frames = self._require_attached_session()
            _check_expiry(owner, now)
            # Checked for every frame, so that a removed operator is locked out before its session expires.
            if owner.operator not in operators:
                raise UnknownOperator("the operator is no longer installed")
            content = frames.receiver.open(frame)
        except BaseException:
            self._discard_session(ConnectionStateChange.REFUSAL)
            raise
        return owner.operator, content

    def seal_response(self, content: Buffer) -> bytes:
        """Encrypt the response to the oldest pending request, and return it as a frame.

        Raises NotAttached if the connection has no session.
        """
        _, frames = self._require_attached_session()
        return frames.sender.seal(content)

    def close(self) -> None:
        """Close the connection and discard its keys."""
        self._discard_session(ConnectionStateChange.END)

    def _require_attached_session(self) -> tuple[SessionOperatorAndExpiry, FrameSenderAndReceiver]:
        if (self.state, ConnectionStateChange.FRAME) not in TRANSITIONS or self._owner is None or self._frames is None:
            raise NotAttached("no session is attached to this connection")
        return self._owner, self._frames

    def _discard_session(self, event: ConnectionStateChange) -> None:
        self.state = TRANSITIONS[self.state, event]
        self._owner = self._frames = None


def _check_expiry(owner: SessionOperatorAndExpiry, now: int) -> None:
    if owner.expires <= now:
        raise SessionExpired("the session has expired")
