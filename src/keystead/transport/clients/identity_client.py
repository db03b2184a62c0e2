"""The identity service's client of the authentication services.

It uses the first service that responds, normally the one on its own host. A request goes to the next service only if
the first never got it, or has refused it for a fault of its own host. One that failed to respond may already have
created a user or an access key.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from keystead.core.backoff import GREETING_TIMEOUT_SECONDS
from keystead.core.failures import FailureCode, parse_code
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
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.transport.clients.failover import AddressFailover
from keystead.transport.modules.session_keeper import OperatorIdentity

MAX_REQUESTS_IN_FLIGHT: Final = 64
"""For each service. Further requests are queued."""
REQUEST_TIMEOUT_SECONDS: Final = 15.0
"""Includes time in the queue. A write also waits for the identity store, which other hosts may be changing."""
_FAILOVER_TIMEOUT_SECONDS: Final = 1.0
"""A service that leaves a connection or a request unanswered for this long is ranked last until it answers a probe."""
PROBE_BODY: Final = b"Action=GetCallerIdentity&Version=2011-06-15"
PROBE_REQUEST: Final = AuthenticationRequest(b"", b"", (), sha256(PROBE_BODY), "", secure=False)
"""It is unsigned, so a working service rejects it as a client error."""
_FAULTS_OF_ONE_HOST: Final = frozenset({FailureCode.TRAIL_UNWRITABLE, FailureCode.USERS_OUTDATED, FailureCode.CUT_OFF})
"""The reasons for which a service refuses a request without executing it, and which another service may not have."""
_REASON_PATTERN: Final = re.compile("<KeysteadReason>([^<]*)</KeysteadReason>")


class IdentityClient:
    """Forwards AWS STS and IAM requests to an authentication service. Owned by one event loop."""

    def __init__(self, network: Network, identity: OperatorIdentity, address: str, remote: Sequence[str] = ()) -> None:
        """``remote`` has the addresses of services on other hosts."""
        self._network = network
        self._identity = identity
        self._addresses = tuple(dict.fromkeys((address, *remote)))
        self._failover = AddressFailover(lambda: self._addresses, self._probe)
        self._connections: dict[str, _Connection] = {}
        self._connect_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def set_addresses(self, address: str, remote: Sequence[str] = ()) -> None:
        """Replace the addresses of the authentication services. Requests in flight still get their responses."""
        self._addresses = tuple(dict.fromkeys((address, *remote)))

    async def send_request(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
        """Return the response for the client; raises PeerUnavailable if no service responds."""
        refusal = None
        for address in self._failover.rank_addresses():
            if refusal is not None and self._failover.has_failed(address):
                continue  # a host that is cut off must not keep its clients waiting for the others
            try:
                connection = await self._get_connection(address, _FAILOVER_TIMEOUT_SECONDS)
            except PeerUnavailable:
                self._failover.report_failure(address)
                continue
            response = await self._send_once(address, connection, signed, body)
            if _FAULTS_OF_ONE_HOST.isdisjoint(list_refusal_codes(response)):
                return response
            refusal = response
        if refusal is None:
            raise PeerUnavailable("no authentication service can be reached")
        return refusal

    def close(self) -> None:
        """Close all connections."""
        self._failover.close()
        for connection in self._connections.values():
            connection.close()

    async def _send_once(
        self, address: str, connection: _Connection, signed: AuthenticationRequest, body: bytes
    ) -> IdentityResponse:
        # This request goes on waiting, because it may be a slow change. Later ones need not queue behind it.
        overdue = asyncio.get_running_loop().call_later(
            _FAILOVER_TIMEOUT_SECONDS, self._failover.report_failure, address
        )
        try:
            return await connection.send_request(signed, body)
        except PeerUnavailable:
            self._failover.report_failure(address)
            raise
        finally:
            overdue.cancel()

    async def _probe(self, address: str) -> None:
        connection = await self._get_connection(address, GREETING_TIMEOUT_SECONDS)
        await connection.send_request(PROBE_REQUEST, PROBE_BODY)

    async def _get_connection(self, address: str, timeout_seconds: float) -> _Connection:
        """Return a connection whose handshake is complete; raises PeerUnavailable."""
        try:
            async with asyncio.timeout(timeout_seconds), self._connect_locks[address]:
                if address not in self._connections or not self._connections[address].is_open:
                    self._connections[address] = await self._connect(address)
                return self._connections[address]
        except TimeoutError:
            raise PeerUnavailable("the authentication service does not answer") from None

    async def _connect(self, address: str) -> _Connection:
        connection = _Connection(self._identity)
        try:
            await self._network.connect(address, connection)
            await connection.introduced
        except BaseException:  # also the cancellation by a timeout
            connection.close()
            raise
        return connection


def list_refusal_codes(response: IdentityResponse) -> list[FailureCode]:
    """Return why an authentication service was unavailable for a request, as far as its response says."""
    if response.status != HTTPStatus.SERVICE_UNAVAILABLE:
        return []
    body = response.body.decode(errors="replace")
    return [parse_code(name) for name in _REASON_PATTERN.findall(body)]


class _Connection(ChannelHandler):
    """One connection to an authentication service, which sends a challenge and then responses in any order."""

    def __init__(self, identity: OperatorIdentity) -> None:
        self._identity = identity
        self._channel: Channel | None = None
        self._request_number = 0
        self._unanswered: dict[int, asyncio.Future[IdentityResponse]] = {}
        self._in_flight_slots = asyncio.Semaphore(MAX_REQUESTS_IN_FLIGHT)
        self.introduced: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def is_open(self) -> bool:
        return self._channel is not None

    async def send_request(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS), self._in_flight_slots:
                return await self._exchange(signed, body)
        except TimeoutError:
            self.close()  # a host that has vanished does not close its connections
            raise PeerUnavailable("the authentication service did not respond in time") from None

    async def _exchange(self, signed: AuthenticationRequest, body: bytes) -> IdentityResponse:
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
        channel, self._channel = self._channel, None
        if channel is not None:
            channel.close()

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
