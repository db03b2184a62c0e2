"""Client of the coordinator: installs domain tokens, reads the status, and controls the rotation of domain keys."""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final, Self

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols import coordination
from keystead.errors import FormatError, PeerUnavailable, Refusal

RESPONSE_TIMEOUT_SECONDS: Final = 5.0
"""Does not apply to requests that wait for something, such as the end of an installation."""
MAX_SILENCE_SECONDS: Final = 60.0
"""Such a request fails if the coordinator does not even report its status for this long."""
_PROBE_INTERVAL_SECONDS: Final = 5.0
_CONNECT_RETRY_INTERVAL_SECONDS: Final = 0.02


async def install_domain_token(
    network: Network,
    address: str,
    request: coordination.InstallDomainTokenRequest,
    *,
    timeout_seconds: float | None = RESPONSE_TIMEOUT_SECONDS,
) -> coordination.InstalledDomainVersion:
    """Have the coordinator install a domain token, and return when every member module has it or a later one.

    Cancelling this call does not stop the installation. ``timeout_seconds`` applies separately to waiting for the
    coordinator to start and to waiting for it to accept the token. If it is None, the caller must set its own timeout.

    Raises Refusal if the coordinator rejects the token. After PeerUnavailable, the call can be retried.
    """
    async with _Connection() as connection:
        await connection.connect_with_retry(network, address, timeout_seconds)
        accepted = await connection.request(request, coordination.AcceptedResponse, timeout_seconds)
        waiting = coordination.WaitForDomainVersionRequest(accepted.version)
        installing = connection.request(waiting, coordination.InstalledDomainVersion, None)
        return await _wait_unless_coordinator_hangs(network, address, installing)


async def abandon_pending_domain_token(network: Network, address: str, approved: bytes) -> int:
    """Cancel the installation of a pending domain token, and return that token's version.

    Raises the coordinator's Refusal, or PeerUnavailable.
    """
    async with _Connection() as connection:
        await connection.connect(network, address)
        response = await connection.request(
            coordination.AbandonDomainTokenRequest(approved), coordination.AcceptedResponse, RESPONSE_TIMEOUT_SECONDS
        )
        return response.version


async def remove_damaged_key_data(network: Network, address: str, approved: bytes) -> None:
    """Have the coordinator discard the damaged stored data of the keys that a quorum-approved request names.

    Waits until that is done. Raises the coordinator's Refusal, or PeerUnavailable, after which the call can be retried.
    """
    async with _Connection() as connection:
        await connection.connect(network, address)
        discarding = connection.request(
            coordination.DiscardDamagedKeysRequest(approved), coordination.AcceptedResponse, None
        )
        await _wait_unless_coordinator_hangs(network, address, discarding)


async def undelete_keys(network: Network, address: str, approved: bytes) -> None:
    """Have the coordinator bring back the keys that a quorum-approved request names.

    Waits until that is done. Raises the coordinator's Refusal, or PeerUnavailable, after which the call can be retried.
    """
    async with _Connection() as connection:
        await connection.connect(network, address)
        undeleting = connection.request(coordination.UndeleteKeysRequest(approved), coordination.AcceptedResponse, None)
        await _wait_unless_coordinator_hangs(network, address, undeleting)


async def _wait_unless_coordinator_hangs[A](network: Network, address: str, response: Awaitable[A]) -> A:
    """Await a response that may take any time; raises PeerUnavailable if the coordinator stops answering meanwhile."""
    waiting = asyncio.ensure_future(response)
    try:
        while True:
            await asyncio.wait([waiting], timeout=_PROBE_INTERVAL_SECONDS)
            if waiting.done():
                return waiting.result()
            with suppress(Refusal):  # which is an answer too
                await fetch_status(network, address, MAX_SILENCE_SECONDS)
    finally:
        waiting.cancel()


async def fetch_status(
    network: Network, address: str, timeout_seconds: float = RESPONSE_TIMEOUT_SECONDS
) -> coordination.DomainStatus:
    """Return the status of the domain; raises PeerUnavailable."""
    async with _Connection() as connection:
        await connection.connect(network, address)
        return await connection.request(coordination.DomainStatusRequest(), coordination.DomainStatus, timeout_seconds)


async def fetch_format_levels(
    network: Network, address: str, raise_to: int | None = None
) -> coordination.FormatLevelStatus:
    """Return the data format level in use, and the levels that the security modules support.

    If ``raise_to`` is given, the coordinator first increases the level to that number. If some process does not support
    it, this raises ProcessesTooOld.

    Raises PeerUnavailable if the coordinator does not respond.
    """
    request = (
        coordination.GetFormatLevelRequest() if raise_to is None else coordination.RaiseFormatLevelRequest(raise_to)
    )
    async with _Connection() as connection:
        await connection.connect(network, address)
        return await connection.request(request, coordination.FormatLevelStatus, RESPONSE_TIMEOUT_SECONDS)


async def fetch_rotation_status(network: Network, address: str) -> coordination.RotationStatus:
    """Return the status of the latest domain key rotation; raises PeerUnavailable, RotationDenied."""
    return await _send_rotation_request(network, address, coordination.RotationStatusRequest())


async def fetch_rotation_schedule(network: Network, address: str) -> coordination.RotationSchedule:
    """Return the state of automatic rotation; raises Refusal or PeerUnavailable."""
    async with _Connection() as connection:
        await connection.connect(network, address)
        request = coordination.RotationScheduleRequest()
        return await connection.request(request, coordination.RotationSchedule, RESPONSE_TIMEOUT_SECONDS)


async def send_rotation_command(
    network: Network, address: str, command: coordination.SignedRotationCommand
) -> coordination.RotationStatus:
    """Send a rotation command and return the resulting status; raises the coordinator's Refusal, or PeerUnavailable.

    After PeerUnavailable the command may still have been executed; check the status.
    """
    return await _send_rotation_request(network, address, command)


async def _send_rotation_request(
    network: Network, address: str, request: coordination.SignedRotationCommand | coordination.RotationStatusRequest
) -> coordination.RotationStatus:
    async with _Connection() as connection:
        await connection.connect_with_retry(network, address)
        return await connection.request(request, coordination.RotationStatus, RESPONSE_TIMEOUT_SECONDS)


class _Connection(ChannelHandler):
    """One connection, with one request at a time."""

    def __init__(self) -> None:
        self._channel: Channel | None = None
        self._response: asyncio.Future[coordination.Response] = asyncio.get_running_loop().create_future()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._channel is not None:
            self._channel.close()
        self._response.cancel()

    async def connect(self, network: Network, address: str) -> None:
        """Connect to the coordinator; raises PeerUnavailable if it cannot be reached."""
        await network.connect(address, self)

    async def connect_with_retry(
        self, network: Network, address: str, timeout_seconds: float | None = RESPONSE_TIMEOUT_SECONDS
    ) -> None:
        """Retry connecting until the timeout, if there is one, and then raise PeerUnavailable."""
        loop = asyncio.get_running_loop()
        started = loop.time()
        while True:
            try:
                return await self.connect(network, address)
            except PeerUnavailable:
                if timeout_seconds is not None and loop.time() - started > timeout_seconds:
                    raise
            await asyncio.sleep(_CONNECT_RETRY_INTERVAL_SECONDS)

    async def request[A](self, request: coordination.Request, kind: type[A], timeout_seconds: float | None) -> A:
        """Return the response, of type ``kind``; raises the coordinator's Refusal, PeerUnavailable, or FormatError."""
        if self._channel is None:
            raise PeerUnavailable("the coordinator closed the connection")
        self._response = asyncio.get_running_loop().create_future()
        self._channel.send(coordination.REQUEST_CODEC.encode(request))
        try:
            async with asyncio.timeout(timeout_seconds):
                response = await self._response
        except TimeoutError:
            raise PeerUnavailable("the coordinator does not answer") from None
        if isinstance(response, coordination.ErrorResponse):
            raise response.to_exception()
        if not isinstance(response, kind):
            raise FormatError(
                f"unexpected response from the coordinator: expected {kind.__name__}, got {type(response).__name__}"
            )
        return response

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Pass the response to the caller of ``request``."""
        if self._response.done():
            return
        try:
            self._response.set_result(coordination.RESPONSE_CODEC.decode(message))
        except Refusal as refusal:
            self._response.set_exception(refusal)

    def on_channel_close(self) -> None:
        """Fail the pending request."""
        self._channel = None
        if not self._response.done():
            self._response.set_exception(PeerUnavailable("the coordinator closed the connection"))
            self._response.exception()  # marks it as retrieved, in case nobody awaits it
