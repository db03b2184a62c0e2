"""A connection to an authentication service that carries one request at a time."""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.domain.state import DomainState, Permission
from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols import authentication
from keystead.errors import FormatError, NotPermitted, PeerUnavailable
from keystead.identifiers import OperatorId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import verify_ed25519

RESPONSE_TIMEOUT_SECONDS: Final = 5.0


def verify_response(
    state: DomainState, responder: OperatorId, label: DomainSeparationLabel, signed: bytes, signature: bytes
) -> None:
    """Raise a Refusal unless ``signed`` was signed by one of the domain's authentication services."""
    operator = state.find_operator(responder)
    if operator is None or Permission.VOUCH not in operator.permissions:
        raise NotPermitted("the response is not from an authentication service of the domain")
    verify_ed25519(operator.public_key.ed25519, label, signed, signature)


class AuthenticationConnection(ChannelHandler):
    """One connection. It cannot be used again after an error."""

    def __init__(self, decode: Callable[[bytes], object]) -> None:
        """``decode`` parses a message from the service, or raises FormatError."""
        self._decode = decode
        self._channel: Channel | None = None
        self._messages: asyncio.Queue[bytes] = asyncio.Queue()
        """Received messages. An empty message marks the end of the connection."""

    async def connect(self, network: Network, address: str) -> bytes:
        """Connect, and return the nonce of the service's challenge; raises PeerUnavailable, FormatError."""
        await network.connect(address, self)
        return (await self._receive(authentication.Challenge)).nonce

    def send(self, message: authentication.ToService) -> None:
        """Send a message that needs no response."""
        if self._channel is not None:
            self._channel.send(authentication.encode(message))

    async def send_request[T](self, request: authentication.ToService, response_type: type[T]) -> T:
        """Return the response; raises PeerUnavailable, or FormatError if it is not of the expected type."""
        self.send(request)
        return await self._receive(response_type)

    def close(self) -> None:
        """Close the connection."""
        if self._channel is not None:
            self._channel.close()

    async def _receive[T](self, response_type: type[T]) -> T:
        message = await self._messages.get()
        if not message:
            raise PeerUnavailable("the authentication service closed the connection: is this host approved?")
        decoded = self._decode(message)
        if not isinstance(decoded, response_type):
            raise FormatError(f"unexpected response from the authentication service: {type(decoded).__name__}")
        return decoded

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Queue a message. An unsolicited message closes the connection."""
        if self._messages.empty():
            self._messages.put_nowait(bytes(message))
        else:
            self.close()

    def on_channel_close(self) -> None:
        """Fail the pending request."""
        self._channel = None
        self._messages.put_nowait(b"")
