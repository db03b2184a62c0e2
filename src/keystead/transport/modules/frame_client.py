"""The coordinator's client of the security modules.

It has its own session, and at most one *frame* (an encrypted message with a batch of requests) in flight per module.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from keystead.core.ports import Clock, Network, Randomness
from keystead.errors import NotAMember, PeerUnavailable
from keystead.transport.modules.connected_modules import ConnectedModules
from keystead.transport.modules.module_client import ModuleClient
from keystead.transport.modules.module_connection import ModuleConnection
from keystead.transport.modules.session_keeper import OperatorIdentity, TrustedDomain

FRAME_TIMEOUT_SECONDS: Final = 5.0
"""A frame that is unanswered for this long is resent to another module."""
MAX_FRAME_ATTEMPTS: Final = 3
"""Limited so that a frame that crashes modules cannot crash all of them."""


class ModuleBatchClient(ConnectedModules):
    """Sends frames to the modules of one domain. Owned by the event loop that runs ``run``."""

    def __init__(
        self,
        network: Network,
        addresses: Sequence[str],
        identity: OperatorIdentity,
        view: TrustedDomain,
        clock: Clock,
        randomness: Randomness,
    ) -> None:
        """Set up the clients; ``run`` connects them."""
        super().__init__(network, addresses, identity, view, clock, randomness)
        self._round_robin_index = 0
        self._became_idle = asyncio.Event()

    @property
    def modules(self) -> Sequence[ModuleClient]:
        """A client for each configured security module, whether or not it is connected."""
        return self._modules.current

    async def send_to_any_module(self, content: bytes) -> bytes:
        """Send one encrypted message (a frame) to the next idle module, and return the content of its response.

        Raises the module's Refusal, or PeerUnavailable after MAX_FRAME_ATTEMPTS attempts.
        """
        failure: NotAMember | PeerUnavailable = PeerUnavailable("no module is connected")
        for _ in range(MAX_FRAME_ATTEMPTS):
            connection = await self._wait_for_idle_connection(lambda: self.modules)
            try:
                return await _exchange_frame(connection, content)
            except (NotAMember, PeerUnavailable) as error:
                failure = error
        raise failure

    async def send_to_module(self, module: ModuleClient, content: bytes) -> bytes:
        """Wait until this security module is idle, send it one encrypted message, and return the response's content.

        Raises the module's Refusal, PeerUnavailable, or TimeoutError if the module does not become idle in time.
        """
        if module.connection is None or not module.connection.has_session:
            raise PeerUnavailable("the module is not connected")
        async with asyncio.timeout(FRAME_TIMEOUT_SECONDS):
            connection = await self._wait_for_idle_connection(lambda: (module,))
        return await _exchange_frame(connection, content)

    def on_connected(self) -> None:
        """Wake the callers that are waiting for an idle module."""
        self._became_idle.set()

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Pass the module's response to the caller that is waiting for it."""
        (response,) = connection.in_flight.popleft().batch
        self._became_idle.set()
        if not response.done():
            response.set_result(bytes(content))

    def on_connection_lost(self, connection: ModuleConnection) -> None:
        """Fail the requests that were still waiting for a response on the closed connection."""
        while connection.in_flight:
            (response,) = connection.in_flight.popleft().batch
            if not response.done():
                response.set_exception(connection.close_reason)

    async def _wait_for_idle_connection(self, get_modules: Callable[[], Sequence[ModuleClient]]) -> ModuleConnection:
        """Return an idle connection, choosing modules round-robin and waiting if none is idle."""
        while True:
            modules = get_modules()
            for _ in modules:
                self._round_robin_index += 1
                connection = modules[self._round_robin_index % len(modules)].connection
                if connection is not None and connection.is_idle:
                    return connection
            self._became_idle.clear()
            await self._became_idle.wait()


async def _exchange_frame(connection: ModuleConnection, content: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    response: asyncio.Future[bytes] = loop.create_future()
    connection.send_frame([response], content, loop.time())
    try:
        async with asyncio.timeout(FRAME_TIMEOUT_SECONDS):
            return await response
    except TimeoutError:
        connection.close(PeerUnavailable("the module did not answer in time"))
        raise PeerUnavailable("the module did not answer in time") from None
