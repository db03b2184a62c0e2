"""The client of one module: connects, attaches the current session, and reconnects when necessary."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Protocol

from keystead.core.backoff import Backoff
from keystead.core.format_level import FRESH, nonce_with_level
from keystead.core.ports import Network, Randomness
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import Answer, Greeting, Request
from keystead.errors import NotAMember, PeerUnavailable, Refusal, WrongDomain
from keystead.identifiers import DomainId
from keystead.transport.module_connection import ModuleConnection

CONNECT_TIMEOUT: Final = 1.0
"""Includes attaching the session."""
STABLE: Final = 1.0
"""A connection that lasts this long resets the backoff."""
CALL_DEADLINE: Final = 5.0


class ClientOwner(Protocol):
    """Sends frames over a module client's connections, and receives their events on the event loop."""

    @property
    def domain(self) -> DomainId:
        """The domain that the module must belong to."""

    @property
    def current_session(self) -> Session | None:
        """The session for new connections; None until there is one."""

    def usable(self) -> None:
        """Handle a new connection that is ready for frames."""

    def responded(self, connection: ModuleConnection, content: bytearray) -> None:
        """Handle a response frame. Raising a Refusal closes the connection."""

    def lost(self, connection: ModuleConnection) -> None:
        """Retry the frames in flight on a closed connection."""

    def session_refused(self, session: Session) -> None:
        """Handle a module's rejection of this session."""


class ModuleClient:
    """Keeps one module connected.

    Without an owner it has no session and can only make control calls, which also work on a module without a domain.
    """

    def __init__(
        self,
        network: Network,
        address: str,
        randomness: Randomness,
        owner: ClientOwner | None = None,
        *,
        deadline: float | None = CALL_DEADLINE,
    ) -> None:
        """Set up the client; ``run`` connects.

        ``timeout_seconds`` applies to each call; with None the caller must limit the time.
        """
        self.address = address
        self._network = network
        self._randomness = randomness
        self._owner = owner
        self._deadline = deadline
        self._backoff = Backoff(jitter=randomness)
        self._current: ModuleConnection | None = None
        self._wanted = asyncio.Event()
        self._connected = asyncio.Event()

    @property
    def connection(self) -> ModuleConnection | None:
        """The current connection, if any."""
        return self._current

    @property
    def greeting(self) -> Greeting | None:
        """The module's greeting on the current connection."""
        return None if self._current is None else self._current.greeting.result()

    async def run(self) -> None:
        """Stay connected until cancelled."""
        loop = asyncio.get_running_loop()
        self._wanted.set()
        try:
            while True:
                await self._wanted.wait()
                self._wanted.clear()
                begun = loop.time()
                if await self._renewed():
                    await self._wanted.wait()
                    if self._current is not None or loop.time() - begun >= STABLE:
                        self._backoff.reset()
                        continue
                self._wanted.set()
                await asyncio.sleep(self._backoff.next_delay())
        finally:
            if self._current is not None:
                self._current.close()

    def renew(self) -> None:
        """Replace the connection with one that uses the new session. The old one serves until then, and is drained."""
        self._wanted.set()

    def leave(self) -> None:
        """Close the connection once its frames in flight are answered. The caller must cancel ``run`` next."""
        old, self._current = self._current, None
        self._connected.clear()
        if old is not None:
            old.drain()

    async def control(self, request: Request) -> Answer:
        """Make a control call and return the module's response, first waiting for a connection if there is none.

        Raises the module's Refusal, or PeerUnavailable on a timeout, which also triggers a reconnect. A call is never
        retried, because the module may have executed it.
        """
        connection = None
        try:
            async with asyncio.timeout(self._deadline):
                while (connection := self._current) is None:
                    await self._connected.wait()
                return await connection.call(request)
        except TimeoutError:
            if connection is not None:  # a host that vanished does not close its connections
                connection.close(PeerUnavailable("the module did not answer in time"))
            raise PeerUnavailable(f"the module at {self.address} does not answer") from None

    def responded(self, connection: ModuleConnection, content: bytearray) -> None:
        """Pass a response frame to the owner."""
        if self._owner is not None:
            self._owner.responded(connection, content)

    def ended(self, connection: ModuleConnection) -> None:
        """Let the owner retry the frames in flight, and reconnect."""
        if connection is self._current:
            self._current = None
            self._connected.clear()
            self._wanted.set()
        if self._owner is not None:
            self._owner.lost(connection)

    async def _renewed(self) -> bool:
        """Try to replace the connection with a new one; return whether that succeeded."""
        fresh = ModuleConnection(self)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await self._network.connect(self.address, fresh)
                await self._prepared(fresh)
        except (PeerUnavailable, Refusal, TimeoutError):
            fresh.close()
            return False
        except BaseException:
            fresh.close()
            raise
        if not fresh.live:
            return False
        old, self._current = self._current, fresh
        self._connected.set()
        if old is not None:
            old.drain()
        if self._owner is not None:
            self._owner.usable()
        return True

    async def _prepared(self, connection: ModuleConnection) -> None:
        greeting = await connection.greeting
        if self._owner is None:
            return
        if greeting.domain != self._owner.domain:
            raise WrongDomain("the module is blank, or serves another domain")
        session = self._owner.current_session
        if session is None:
            return
        try:
            await connection.attach(session, nonce_with_level(self._randomness.token(FRESH)))
        except NotAMember:
            raise  # another session would not help
        except Refusal:
            self._owner.session_refused(session)
            raise


@asynccontextmanager
async def running(*clients: ModuleClient) -> AsyncIterator[None]:
    """Keep the clients connected within the block."""
    tasks = [asyncio.create_task(client.run()) for client in clients]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
