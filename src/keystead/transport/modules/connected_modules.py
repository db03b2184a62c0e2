"""Connections to the security modules of a domain. Modules can be added and removed at any time."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.ports import Clock, Network, Randomness
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.module_session.messages import ChangeResultResponse, ReportChangeResult
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.identifiers import DomainId
from keystead.transport.modules.module_client import ModuleClient, ModuleClientListener
from keystead.transport.modules.module_connection import ModuleConnection
from keystead.transport.modules.session_keeper import OperatorIdentity, SessionRenewer, TrustedDomain

_REPORT_TIMEOUT_SECONDS: Final = 1.0


class ConnectedModules(ModuleClientListener):
    """Base class for clients of all of a domain's modules. Owned by the event loop that runs ``run``."""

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
        self._modules = ModuleClients(lambda address: ModuleClient(network, address, randomness, self), addresses)
        self._view = view
        self._session_keeper = SessionRenewer(identity, view, clock, randomness, self._renew_connections)

    @property
    def domain(self) -> DomainId:
        """The ID of the cryptographic domain that the security modules must belong to."""
        return self._view.domain

    @property
    def current_session(self) -> Session | None:
        """The current session, if any."""
        return self._session_keeper.session

    @property
    def live_count(self) -> int:
        """Number of modules that currently accept requests."""
        return sum(module.connection is not None and module.connection.has_session for module in self._modules)

    def collect_samples(self, region: str) -> Iterator[Sample]:
        """Return the metric samples about the region's modules."""
        yield metrics.CONNECTED_MODULES_METRIC.sample(self.live_count, region)

    async def run(self) -> None:
        """Maintain the connections and the session until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._modules.run())
            tasks.create_task(self._session_keeper.run(self._modules))

    def set_addresses(self, addresses: Sequence[str], remote: Sequence[str] = ()) -> None:
        """Replace the addresses of the security modules. Requests in flight still complete.

        ``addresses`` lists the modules on this host, and ``remote`` those on other hosts.
        """
        self._modules.set_addresses((*addresses, *remote))

    def on_session_rejected(self, session: Session) -> None:
        """Handle a security module's rejection of the session by negotiating a new session.

        A recently negotiated session is kept if other modules accept it, because the rejecting module may just be
        lagging behind.
        """
        self._session_keeper.handle_rejected_session(session, in_use=self.live_count > 0)

    async def report_change_result(self, ticket: str, code: str) -> None:
        """Report the result of a change to all modules, and wait briefly for the one that made the change."""
        report = ReportChangeResult(ticket, code)
        calls = [
            asyncio.ensure_future(_send_report(module.connection, report))
            for module in self._modules
            if module.connection is not None and module.connection.has_session
        ]
        try:
            with suppress(TimeoutError):
                for is_recorded in asyncio.as_completed(calls, timeout=_REPORT_TIMEOUT_SECONDS):
                    if await is_recorded:
                        return
        finally:
            for call in calls:
                call.cancel()

    def _renew_connections(self) -> None:
        for module in self._modules:
            module.renew_connection()


async def _send_report(connection: ModuleConnection, report: ReportChangeResult) -> bool:
    try:
        return await connection.call(report) == ChangeResultResponse(is_recorded=True)
    except PeerUnavailable, Refusal:
        return False


class ControlOnlyModuleSession(ConnectedModules):
    """A session with the modules for a service that sends them no KMS requests, such as the authentication service."""

    def on_connected(self) -> None:
        """Do nothing, because nothing waits for a connection."""
        return

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Reject the response as unexpected, because this class sends no requests in the session."""
        del connection, content
        raise FormatError("the module sent an unexpected response")

    def on_connection_lost(self, connection: ModuleConnection) -> None:
        """Do nothing, because this class sends no requests that would need a retry."""
        del connection


class ModuleClients:
    """One client for each module address. Owned by the event loop that runs ``run``."""

    def __init__(self, create_client: Callable[[str], ModuleClient], addresses: Sequence[str]) -> None:
        """``create_client`` returns the client for a module's address; ``run`` connects the clients."""
        self.current: tuple[ModuleClient, ...] = ()
        self._create_client = create_client
        self._tasks: asyncio.TaskGroup | None = None
        self._running: dict[ModuleClient, asyncio.Task[None]] = {}
        self.set_addresses(addresses)

    def __iter__(self) -> Iterator[ModuleClient]:
        """Iterate over a snapshot of the clients, connected ones first, so that callers do not wait for a dead host."""
        return iter(sorted(self.current, key=lambda client: client.connection is None))

    async def run(self) -> None:
        """Keep the clients connected until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                self._tasks = tasks
                for client in self.current:
                    self._running[client] = tasks.create_task(client.run())
                await asyncio.Event().wait()
        finally:
            self._tasks = None
            self._running.clear()

    def set_addresses(self, addresses: Sequence[str]) -> None:
        """Replace the module addresses. Requests in flight to removed modules still complete."""
        previous = {client.address: client for client in self.current}
        wanted = dict.fromkeys(addresses)
        self.current = tuple(
            [
                previous[new_address] if new_address in previous else self._start_client(new_address)
                for new_address in wanted
            ]
        )
        for address in previous.keys() - wanted.keys():
            client = previous[address]
            client.drain()
            if (running := self._running.pop(client, None)) is not None:
                running.cancel()

    def _start_client(self, address: str) -> ModuleClient:
        client = self._create_client(address)
        if self._tasks is not None:
            self._running[client] = self._tasks.create_task(client.run())
        return client
