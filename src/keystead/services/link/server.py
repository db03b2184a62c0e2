"""Accepts connections from other hosts' link services, and forwards them to the services that this host offers."""

import asyncio
import socket
from collections.abc import Mapping
from typing import Final

from keystead.core.protocols import links
from keystead.errors import Refusal
from keystead.services.link.documents import DomainSyncConnection, DomainVersionSynchronizer, EventLog
from keystead.services.link.forwarding import TunnelEndpoint, enable_dead_peer_detection
from keystead.services.link.readiness import ReadinessTracker
from keystead.services.link.trust import PeerHostAuthenticator
from keystead.transport.acceptor import Acceptor
from keystead.transport.monitoring import ReadReport, ReportSender
from keystead.transport.unix import parse_socket_path

HANDSHAKE_TIMEOUT_SECONDS: Final = 5.0
"""Applies separately to the TLS handshake and to the first message."""
MAX_CONCURRENT_HANDSHAKES: Final = 512
_LENGTH_PREFIX_BYTES: Final = 4


class LinkServer:
    """Accepts connections from the link services that are operators of the domain."""

    def __init__(
        self,
        listener: socket.socket,
        trust: PeerHostAuthenticator,
        offers: Mapping[str, str],
        documents: DomainVersionSynchronizer,
        readiness: ReadinessTracker,
        log: EventLog,
        timeout_seconds: float = HANDSHAKE_TIMEOUT_SECONDS,
    ) -> None:
        """Start accepting; ``offers`` maps each offered service to its local address."""
        self._trust = trust
        self.offers = offers
        self._documents = documents
        self.reports: dict[str, ReadReport] = {links.CLOCK_SERVICE_NAME: readiness.build_report}
        """The built-in services, each of which sends one report."""
        self._log = log
        self._timeout_seconds = timeout_seconds
        self._connecting: set[asyncio.Task[None]] = set()
        enable_dead_peer_detection(listener)
        self._acceptor = Acceptor(
            listener,
            lambda: IncomingConnectionProtocol(self, timeout_seconds),
            lambda: False,
            trust.server_context,
            timeout_seconds,
            MAX_CONCURRENT_HANDSHAKES,
        )

    async def close(self) -> None:
        """Accept no more connections."""
        await self._acceptor.close()
        for task in self._connecting:
            task.cancel()

    def authenticate_remote_host(self, end: IncomingConnectionProtocol) -> str | None:
        """Return the name of the other host; close the connection and return None if it is not trusted."""
        try:
            return self._trust.authenticate_connection(end)
        except Refusal as refusal:
            self._log.log_throttled("warning", "link_refused", reason=str(refusal))
            end.abort()
            return None

    def serve(self, end: IncomingConnectionProtocol, host: str, encoded: bytes) -> None:
        """Forward a connection to a local service or handle it in this process, depending on its first message.

        Closes the connection if the message is invalid or cannot be served.
        """
        try:
            opening = links.OPENING_MESSAGE_CODEC.decode(encoded)
        except Refusal as refusal:
            self._log.log_throttled("warning", "link_refused", host=host, reason=str(refusal))
            end.abort()
            return
        if isinstance(opening, links.StartDomainSyncRequest):
            if opening.domain == self._documents.domain:
                end.switch_to_handler(DomainSyncConnection(self._documents, host, accepted=True))
            else:
                self._log.log_throttled("warning", "link_refused", host=host, reason="it belongs to another domain")
                end.abort()
        elif opening.service in self.offers:
            task = asyncio.get_running_loop().create_task(self._forward(end, opening.service))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)
        elif opening.service in self.reports:
            end.switch_to_handler(ReportSender(self.reports[opening.service]))
        else:
            self._log.log_throttled("warning", "service_not_offered", host=host)  # service names could flood the log
            end.abort()

    async def _forward(self, end: TunnelEndpoint, service: str) -> None:
        local, path = TunnelEndpoint(), parse_socket_path(self.offers[service])
        try:
            await asyncio.get_running_loop().create_unix_connection(lambda: local, str(path))
        except OSError as error:
            self._log.log_throttled("warning", "service_unavailable", service=service, reason=error.strerror)
            end.abort()
        else:
            end.pair_with(local)


class IncomingConnectionProtocol(TunnelEndpoint):
    """This host's end of a connection from another host. The first message states the connection's purpose."""

    def __init__(self, server: LinkServer, timeout_seconds: float) -> None:
        """Close the connection if the first message takes longer than ``timeout_seconds``."""
        super().__init__()
        self._server = server
        self._timeout_seconds = timeout_seconds
        self._host: str | None = None
        """The other host's name; None once the first message has arrived."""
        self._timeout: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Authenticate the other host."""
        super().connection_made(transport)
        self._host = self._server.authenticate_remote_host(self)
        self._timeout = asyncio.get_running_loop().call_later(self._timeout_seconds, self.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the connection to the local service, if there is one, and cancel the timeout for the first message."""
        super().connection_lost(exc)
        if self._timeout is not None:
            self._timeout.cancel()

    def handle_early_data(self) -> None:
        """Handle the first message once it is complete, and buffer later data until forwarding starts."""
        if self._host is None:
            super().handle_early_data()
            return
        size = _LENGTH_PREFIX_BYTES + int.from_bytes(self.early_data[:_LENGTH_PREFIX_BYTES], "big")
        if len(self.early_data) < _LENGTH_PREFIX_BYTES:
            return
        if size > _LENGTH_PREFIX_BYTES + links.MAX_OPENING_MESSAGE_BYTES:
            self.abort()
        elif len(self.early_data) >= size:
            host, self._host = self._host, None
            opening = bytes(self.early_data[_LENGTH_PREFIX_BYTES:size])
            del self.early_data[:size]
            if self._timeout is not None:
                self._timeout.cancel()
            super().handle_early_data()
            self._server.serve(self, host, opening)
