"""The client of one security module: connects, binds the connection to the current session, and reconnects."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Protocol

from keystead.core.backoff import GREETING_TIMEOUT_SECONDS, Backoff
from keystead.core.format_level import RANDOM_BYTES_IN_CONNECTION_NONCE, build_nonce_with_format_level
from keystead.core.ports import Network, Randomness
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import Greeting, Request, Response
from keystead.errors import NotAMember, PeerUnavailable, Refusal, WrongDomain
from keystead.identifiers import DomainId
from keystead.transport.modules.module_connection import ModuleConnection

MIN_UPTIME_TO_RESET_BACKOFF_SECONDS: Final = 1.0
"""A connection that lasts this long resets the backoff."""
CALL_TIMEOUT_SECONDS: Final = 5.0


class ModuleClientListener(Protocol):
    """The owner of a module client: sends request batches (frames) over its connections, and receives their events."""

    @property
    def domain(self) -> DomainId:
        """The domain that the module must belong to."""

    @property
    def current_session(self) -> Session | None:
        """The session for new connections; None until there is one."""

    def on_connected(self) -> None:
        """Handle a new connection that is ready for frames."""

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Handle a response frame. Raising a Refusal closes the connection."""

    def on_connection_lost(self, connection: ModuleConnection) -> None:
        """Retry the frames in flight on a closed connection."""

    def on_session_rejected(self, session: Session) -> None:
        """Handle a module's rejection of this session."""


class ModuleClient:
    """Keeps one module connected.

    Without an ``owner`` it has no session, so it cannot send KMS requests. It can still make *control calls*
    (administrative requests that need no session), even to a module that has not joined a domain.
    """

    def __init__(
        self,
        network: Network,
        address: str,
        randomness: Randomness,
        owner: ModuleClientListener | None = None,
        *,
        timeout_seconds: float | None = CALL_TIMEOUT_SECONDS,
    ) -> None:
        """Set up the client; ``run`` connects.

        ``timeout_seconds`` applies to each call; with None the caller must limit the time.
        """
        self.address = address
        self._network = network
        self._randomness = randomness
        self._owner = owner
        self._timeout_seconds = timeout_seconds
        self._backoff = Backoff(jitter=randomness)
        self._current: ModuleConnection | None = None
        self._reconnect_requested = asyncio.Event()
        self._connected = asyncio.Event()

    @property
    def connection(self) -> ModuleConnection | None:
        """The current connection, if any."""
        return self._current

    @property
    def greeting(self) -> Greeting | None:
        """The first message that the module sent on the current connection, with its ID and its domain."""
        return None if self._current is None else self._current.greeting.result()

    async def run(self) -> None:
        """Stay connected until cancelled."""
        loop = asyncio.get_running_loop()
        self._reconnect_requested.set()
        try:
            while True:
                await self._reconnect_requested.wait()
                self._reconnect_requested.clear()
                started = loop.time()
                if await self._try_reconnect():
                    await self._reconnect_requested.wait()
                    if self._current is not None or loop.time() - started >= MIN_UPTIME_TO_RESET_BACKOFF_SECONDS:
                        self._backoff.reset()
                        continue
                self._reconnect_requested.set()
                await asyncio.sleep(self._backoff.next_delay())
        finally:
            if self._current is not None:
                self._current.close()

    def renew_connection(self) -> None:
        """Reconnect in order to use the new session.

        The old connection stays in use until the new one is ready, and closes once its pending requests are answered.
        """
        self._reconnect_requested.set()

    def drain(self) -> None:
        """Close the connection once its frames in flight are answered. The caller must cancel ``run`` next."""
        old, self._current = self._current, None
        self._connected.clear()
        if old is not None:
            old.drain()

    async def send_admin_request(self, request: Request) -> Response:
        """Send an administrative request and return the module's response, after waiting for a connection.

        Raises the module's Refusal, or PeerUnavailable on a timeout, which also triggers a reconnect. A call is never
        retried, because the module may have executed it.
        """
        connection = None
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while (connection := self._current) is None:
                    await self._connected.wait()
                return await connection.call(request)
        except TimeoutError:
            if connection is not None:  # a host that vanished does not close its connections
                connection.close(PeerUnavailable("the module did not answer in time"))
            raise PeerUnavailable(f"the module at {self.address} does not answer") from None

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Pass the security module's response to the ``ModuleClientListener``, if there is one."""
        if self._owner is not None:
            self._owner.on_response(connection, content)

    def on_closed(self, connection: ModuleConnection) -> None:
        """Schedule a reconnect, and notify the ``ModuleClientListener`` so that it can retry unanswered requests."""
        if connection is self._current:
            self._current = None
            self._connected.clear()
            self._reconnect_requested.set()
        if self._owner is not None:
            self._owner.on_connection_lost(connection)

    async def _try_reconnect(self) -> bool:
        """Try to replace the connection with a new one; return whether that succeeded."""
        fresh = ModuleConnection(self)
        try:
            async with asyncio.timeout(GREETING_TIMEOUT_SECONDS):
                await self._network.connect(self.address, fresh)
                await self._attach_session(fresh)
        except PeerUnavailable, Refusal, TimeoutError:
            fresh.close()
            return False
        except BaseException:
            fresh.close()
            raise
        if not fresh.is_live:
            return False
        old, self._current = self._current, fresh
        self._connected.set()
        if old is not None:
            old.drain()
        if self._owner is not None:
            self._owner.on_connected()
        return True

    async def _attach_session(self, connection: ModuleConnection) -> None:
        greeting = await connection.greeting
        if self._owner is None:
            return
        if greeting.domain != self._owner.domain:
            raise WrongDomain("the security module has not joined a domain yet, or belongs to another domain")
        session = self._owner.current_session
        if session is None:
            return
        try:
            await connection.attach(
                session,
                build_nonce_with_format_level(self._randomness.generate_bytes(RANDOM_BYTES_IN_CONNECTION_NONCE)),
            )
        except NotAMember:
            raise  # another session would not help
        except Refusal:
            self._owner.on_session_rejected(session)
            raise


@asynccontextmanager
async def keep_connected(*clients: ModuleClient) -> AsyncIterator[None]:
    """Keep the clients connected for the duration of an ``async with`` block."""
    tasks = [asyncio.create_task(client.run()) for client in clients]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
