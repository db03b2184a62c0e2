"""The coordinator's client of the security modules. It has its own session, and one frame in flight per module."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from keystead.core.ports import Clock, Network, Randomness
from keystead.errors import NotAMember, PeerUnavailable
from keystead.transport.connected_modules import ConnectedModules
from keystead.transport.module_client import ModuleClient
from keystead.transport.module_connection import ModuleConnection
from keystead.transport.session_keeper import DomainView, OperatorIdentity

UNANSWERED: Final = 5.0
"""A frame that is unanswered for this long is resent to another module."""
ATTEMPTS: Final = 3
"""Limited so that a frame that crashes modules cannot crash all of them."""


class FrameClient(ConnectedModules):
    """Sends frames to the modules of one domain. Owned by the event loop that runs ``run``."""

    def __init__(
        self,
        network: Network,
        addresses: Sequence[str],
        identity: OperatorIdentity,
        view: DomainView,
        clock: Clock,
        randomness: Randomness,
    ) -> None:
        """Set up the clients; ``run`` connects them."""
        super().__init__(network, addresses, identity, view, clock, randomness)
        self._turn = 0
        self._freed = asyncio.Event()

    @property
    def modules(self) -> Sequence[ModuleClient]:
        """The current modules."""
        return self._modules.now

    async def exchange(self, content: bytes) -> bytes:
        """Send a frame to the next idle module, and return the content of its response.

        Raises the module's Refusal, or PeerUnavailable after MAX_FRAME_ATTEMPTS attempts.
        """
        failure: NotAMember | PeerUnavailable = PeerUnavailable("no module is connected")
        for _ in range(ATTEMPTS):
            connection = await self._idle(lambda: self.modules)
            try:
                return await _response(connection, content)
            except (NotAMember, PeerUnavailable) as error:
                failure = error
        raise failure

    async def exchange_with(self, module: ModuleClient, content: bytes) -> bytes:
        """Send a frame to a specific module as soon as it is idle; returns and raises like ``exchange``."""
        if module.connection is None or not module.connection.attached:
            raise PeerUnavailable("the module is not connected")
        async with asyncio.timeout(UNANSWERED):
            connection = await self._idle(lambda: (module,))
        return await _response(connection, content)

    def usable(self) -> None:
        """Wake the callers that are waiting for an idle module."""
        self._freed.set()

    def responded(self, connection: ModuleConnection, content: bytearray) -> None:
        """Pass the response to the caller of ``exchange``."""
        (answer,) = connection.under_way.popleft().batch
        self._freed.set()
        if not answer.done():
            answer.set_result(bytes(content))

    def lost(self, connection: ModuleConnection) -> None:
        """Fail the exchanges on a closed connection."""
        while connection.under_way:
            (answer,) = connection.under_way.popleft().batch
            if not answer.done():
                answer.set_exception(connection.why_ended)

    async def _idle(self, modules_now: Callable[[], Sequence[ModuleClient]]) -> ModuleConnection:
        """Return an idle connection, choosing modules round-robin and waiting if none is idle."""
        while True:
            modules = modules_now()
            for _ in modules:
                self._turn += 1
                connection = modules[self._turn % len(modules)].connection
                if connection is not None and connection.idle:
                    return connection
            self._freed.clear()
            await self._freed.wait()


async def _response(connection: ModuleConnection, content: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[bytes] = loop.create_future()
    connection.send_frame([answer], content, loop.time())
    try:
        async with asyncio.timeout(UNANSWERED):
            return await answer
    except TimeoutError:
        connection.close(PeerUnavailable("the module did not answer in time"))
        raise PeerUnavailable("the module did not answer in time") from None
