"""The identity service's client of the authentication services.

It uses the first service that responds, normally the one on its own host. A request goes to the next service only if
the first has refused it for a full disk. One that failed to respond may already have created a user or an access key.
"""

import asyncio
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from keystead.core.failures import FailureCode, translate_sentence
from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.authentication import (
    AuthenticationRequest,
    Challenge,
    ChallengeResponse,
    IdentityRequest,
    IdentityResponse,
    decode_message_to_identity_service,
    encode,
)
from keystead.errors import FormatError, PeerUnavailable
from keystead.primitives.labels import DomainSeparationLabel
from keystead.transport.modules.session_keeper import OperatorIdentity

MAX_REQUESTS_IN_FLIGHT: Final = 64
"""Further requests are queued."""
REQUEST_TIMEOUT_SECONDS: Final = 15.0
"""Includes time in the queue. A write also waits for the identity store, which other hosts may be changing."""
_CONNECT_TIMEOUT_SECONDS: Final = 1.0
"""Includes the wait for the random challenge that the service sends, which the client signs to identify itself."""
_RECONNECT_DELAY_SECONDS: Final = 1.0
"""An unreachable service is skipped for this long."""


class IdentityClient:
    """Forwards AWS STS and IAM requests to an authentication service. Owned by one event loop."""

    def __init__(self, network: Network, identity: OperatorIdentity, address: str, remote: Sequence[str] = ()) -> None:
        """``remote`` has the addresses of services on other hosts."""
        self._network = network
        self._identity = identity
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        self._connections: dict[str, _Connection] = {}
        self._skip_until: dict[str, float] = {}
        """For each unreachable service, the event loop time at which it may be tried again."""
        self._connect_lock = asyncio.Lock()
        self._in_flight_slots = asyncio.Semaphore(MAX_REQUESTS_IN_FLIGHT)

    def set_addresses(self, address: str, remote: Sequence[str] = ()) -> None:
        """Replace the addresses of the authentication services. Requests in flight still get their responses."""
        self._addresses = tuple(dict.fromkeys((address, *remote)))

    async def send_request(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
        """Return the response for the client; raises PeerUnavailable if no service responds."""
        connection = None
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS), self._in_flight_slots:
                connection = await self._get_connection()
                response = await connection.send_request(signed, body)
                refusing: list[_Connection] = []
                while _is_trail_unwritable(response):
                    refusing.append(connection)
                    try:
                        connection = await self._get_connection(refusing)
                    except PeerUnavailable:
                        break
                    response = await connection.send_request(signed, body)
                return response
        except TimeoutError:
            if connection is not None:
                connection.close()
            raise PeerUnavailable("the authentication service did not respond in time") from None

    def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()

    async def _get_connection(self, excluded: "Sequence[_Connection]" = ()) -> "_Connection":
        """Return a connection to the first service that can be reached."""
        async with self._connect_lock:
            for address in self._addresses:
                connection = self._connections.get(address)
                if connection in excluded:
                    continue
                if connection is not None and connection.is_open:
                    return connection
                if self._skip_until.get(address, 0.0) <= (now := asyncio.get_running_loop().time()):
                    try:
                        return await self._connect(address)
                    except (PeerUnavailable, TimeoutError):
                        self._skip_until[address] = now + _RECONNECT_DELAY_SECONDS
        raise PeerUnavailable("no authentication service can be reached")

    async def _connect(self, address: str) -> "_Connection":
        connection = self._connections[address] = _Connection(self._identity)
        async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
            await self._network.connect(address, connection)
            await connection.introduced
        return connection


def _is_trail_unwritable(response: IdentityResponse) -> bool:
    if response.status != HTTPStatus.SERVICE_UNAVAILABLE:
        return False
    return FailureCode.TRAIL_UNWRITABLE in translate_sentence(response.body.decode(errors="replace"))


class _Connection(ChannelHandler):
    """One connection to an authentication service, which sends a challenge and then responses in any order."""

    def __init__(self, identity: OperatorIdentity) -> None:
        self._identity = identity
        self._channel: Channel | None = None
        self._request_number = 0
        self._unanswered: dict[int, asyncio.Future[IdentityResponse]] = {}
        self.introduced: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def is_open(self) -> bool:
        return self._channel is not None and self.introduced.done()

    async def send_request(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
        if self._channel is None:
            raise PeerUnavailable("the authentication service closed the connection")
        self._request_number += 1
        number = self._request_number
        response: asyncio.Future[IdentityResponse] = asyncio.get_running_loop().create_future()
        self._unanswered[number] = response
        try:
            self._channel.send(encode(IdentityRequest(number, signed, body)))
            return await response
        finally:
            del self._unanswered[number]

    def close(self) -> None:
        if self._channel is not None:
            self._channel.close()

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel. Nothing is sent until the authentication service has sent its challenge."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Sign the service's challenge, or deliver a response; close the channel after any other message."""
        try:
            match decode_message_to_identity_service(message):
                case Challenge(nonce) if not self.introduced.done() and self._channel is not None:
                    signature = self._identity.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, nonce)
                    self._channel.send(encode(ChallengeResponse(self._identity.operator, signature)))
                    self.introduced.set_result(None)
                case IdentityResponse() as response if response.number in self._unanswered:
                    if not self._unanswered[response.number].done():
                        self._unanswered[response.number].set_result(response)
                case IdentityResponse(number=number) if number <= self._request_number:
                    pass  # the caller has stopped waiting
                case _:
                    self.close()
        except FormatError:
            self.close()

    def on_channel_close(self) -> None:
        """Fail all pending requests."""
        self._channel = None
        error = PeerUnavailable("the authentication service closed the connection")
        unresolved: list[asyncio.Future[Any]] = [self.introduced, *self._unanswered.values()]
        for waiting in unresolved:
            if not waiting.done():
                waiting.set_exception(error)
                waiting.exception()  # marks it as retrieved: after a timeout nobody awaits it
