"""The identity service's client of the authentication services.

It uses the first service that responds, normally the one on its own host. A request is never resent, because a service
that failed to respond may already have created a user or an access key.
"""

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.authentication import (
    AuthenticationRequest,
    Challenge,
    IdentityAnswer,
    IdentityRequest,
    Introduction,
    decode_at_identity_service,
    encode,
)
from keystead.errors import FormatError, PeerUnavailable
from keystead.primitives.labels import Label
from keystead.transport.session_keeper import OperatorIdentity

MOST_UNANSWERED: Final = 64
"""Further requests are queued."""
DEADLINE: Final = 15.0
"""Includes time in the queue. A change must wait for the identity store, which other hosts may be changing."""
_CONNECTING: Final = 1.0
"""Includes the wait for the service's challenge."""
_PAUSE: Final = 1.0
"""An unreachable service is skipped for this long."""


class IdentityClient:
    """Forwards AWS STS and IAM requests to an authentication service. Owned by one event loop."""

    def __init__(self, network: Network, identity: OperatorIdentity, address: str, remote: Sequence[str] = ()) -> None:
        """``remote`` has the addresses of services on other hosts."""
        self._network = network
        self._identity = identity
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        self._connections: dict[str, _Connection] = {}
        self._passed_over: dict[str, float] = {}
        """For each unreachable service, the event loop time at which it may be tried again."""
        self._connecting = asyncio.Lock()
        self._turns = asyncio.Semaphore(MOST_UNANSWERED)

    def use(self, address: str, remote: Sequence[str] = ()) -> None:
        """Replace the addresses. Requests in flight still get their responses."""
        self._addresses = tuple(dict.fromkeys((address, *remote)))

    async def ask(self, signed: AuthenticationRequest, body: bytes) -> IdentityAnswer:
        """Return the response for the client; raises PeerUnavailable if no service responds."""
        connection = None
        try:
            async with asyncio.timeout(DEADLINE), self._turns:
                connection = await self._connected()
                return await connection.ask(signed, body)
        except TimeoutError:
            if connection is not None:
                connection.close()
            raise PeerUnavailable("the authentication service does not answer") from None

    def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()

    async def _connected(self) -> "_Connection":
        """Return a connection to the first service that can be reached."""
        async with self._connecting:
            for address in self._addresses:
                connection = self._connections.get(address)
                if connection is not None and connection.is_open:
                    return connection
                if self._passed_over.get(address, 0.0) <= (now := asyncio.get_running_loop().time()):
                    try:
                        return await self._connect(address)
                    except (PeerUnavailable, TimeoutError):
                        self._passed_over[address] = now + _PAUSE
        raise PeerUnavailable("no authentication service can be reached")

    async def _connect(self, address: str) -> "_Connection":
        connection = self._connections[address] = _Connection(self._identity)
        async with asyncio.timeout(_CONNECTING):
            await self._network.connect(address, connection)
            await connection.introduced
        return connection


class _Connection(ChannelHandler):
    """One connection to an authentication service, which sends a challenge and then responses in any order."""

    def __init__(self, identity: OperatorIdentity) -> None:
        self._identity = identity
        self._channel: Channel | None = None
        self._number = 0
        self._unanswered: dict[int, asyncio.Future[IdentityAnswer]] = {}
        self.introduced: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def is_open(self) -> bool:
        return self._channel is not None and self.introduced.done()

    async def ask(self, signed: AuthenticationRequest, body: bytes) -> IdentityAnswer:
        if self._channel is None:
            raise PeerUnavailable("the authentication service closed the connection")
        self._number += 1
        number = self._number
        answer: asyncio.Future[IdentityAnswer] = asyncio.get_running_loop().create_future()
        self._unanswered[number] = answer
        try:
            self._channel.send(encode(IdentityRequest(number, signed, body)))
            return await answer
        finally:
            del self._unanswered[number]

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()

    def opened(self, channel: Channel) -> None:
        """Wait for the challenge."""
        self._channel = channel

    def received(self, message: Buffer) -> None:
        """Answer the challenge, or resolve a request; close the channel after anything else."""
        try:
            match decode_at_identity_service(message):
                case Challenge(nonce) if not self.introduced.done() and self._channel is not None:
                    signature = self._identity.key.sign_ed25519(Label.AUTHENTICATION_CHALLENGE, nonce)
                    self._channel.send(encode(Introduction(self._identity.operator, signature)))
                    self.introduced.set_result(None)
                case IdentityAnswer() as answer if answer.number in self._unanswered:
                    if not self._unanswered[answer.number].done():
                        self._unanswered[answer.number].set_result(answer)
                case IdentityAnswer(number=number) if number <= self._number:
                    pass  # the caller has stopped waiting
                case _:
                    self.close()
        except FormatError:
            self.close()

    def closed(self) -> None:
        """Fail all pending requests."""
        self._channel = None
        error = PeerUnavailable("the authentication service closed the connection")
        unresolved: list[asyncio.Future[Any]] = [self.introduced, *self._unanswered.values()]
        for waiting in unresolved:
            if not waiting.done():
                waiting.set_exception(error)
                waiting.exception()  # marks it as retrieved: after a timeout nobody awaits it
