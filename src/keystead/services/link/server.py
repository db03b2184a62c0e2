"""Accepts connections from other hosts' links, and forwards them to the services that this host offers."""

import asyncio
import socket
from collections.abc import Mapping
from typing import Final

from keystead.core.protocols import links
from keystead.errors import Refusal
from keystead.services.link.documents import DocumentExchange, DomainDocuments, EventLog
from keystead.services.link.forwarding import End, end_with_silence
from keystead.services.link.readiness import Readiness
from keystead.services.link.trust import Trust
from keystead.transport.acceptor import Acceptor
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import socket_path

PATIENCE: Final = 5.0
"""Applies separately to the TLS handshake and to the first message."""
MOST_HANDSHAKES: Final = 512
_PREFIX: Final = 4


class LinkServer:
    """Serves the links that the domain lists."""

    def __init__(
        self,
        listener: socket.socket,
        trust: Trust,
        offers: Mapping[str, str],
        documents: DomainDocuments,
        readiness: Readiness,
        log: EventLog,
        patience: float = PATIENCE,
    ) -> None:
        """Start accepting; ``offers`` maps each offered service to its local address."""
        self._trust = trust
        self.offers = offers
        self._documents = documents
        self._readiness = readiness
        self._log = log
        self._patience = patience
        self._connecting: set[asyncio.Task[None]] = set()
        end_with_silence(listener)
        self._acceptor = Acceptor(
            listener,
            lambda: IncomingEnd(self, patience),
            lambda: False,
            trust.server,
            patience,
            MOST_HANDSHAKES,
        )

    async def close(self) -> None:
        """Accept no more connections."""
        await self._acceptor.close()
        for task in self._connecting:
            task.cancel()

    def admit(self, end: "IncomingEnd") -> str | None:
        """Return the name of the other host; close the connection and return None if it is not trusted."""
        try:
            return self._trust.admit(end)
        except Refusal as refusal:
            self._log.rarely("warning", "link_refused", reason=str(refusal))
            end.abort()
            return None

    def serve(self, end: "IncomingEnd", host: str, encoded: bytes) -> None:
        """Act on a connection's first message, or close the connection if that is not possible."""
        try:
            opening = links.OPENINGS.decode(encoded)
        except Refusal as refusal:
            self._log.rarely("warning", "link_refused", host=host, reason=str(refusal))
            end.abort()
            return
        if isinstance(opening, links.Exchange):
            if opening.domain == self._documents.domain:
                end.hand_over(DocumentExchange(self._documents, host, accepted=True))
            else:
                self._log.rarely("warning", "link_refused", host=host, reason="it belongs to another domain")
                end.abort()
        elif opening.service in self.offers:
            task = asyncio.get_running_loop().create_task(self._forward(end, opening.service))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)
        elif opening.service == links.CLOCK:
            end.hand_over(ReportSender(self._readiness.report))
        else:
            self._log.rarely("warning", "service_not_offered", host=host)  # service names could flood the log
            end.abort()

    async def _forward(self, end: End, service: str) -> None:
        local, path = End(), socket_path(self.offers[service])
        try:
            await asyncio.get_running_loop().create_unix_connection(lambda: local, str(path))
        except OSError as error:
            self._log.rarely("warning", "service_unavailable", service=service, reason=error.strerror)
            end.abort()
        else:
            end.join(local)


class IncomingEnd(End):
    """This host's end of a connection from another host. The first message states the connection's purpose."""

    def __init__(self, server: LinkServer, patience: float) -> None:
        """Close the connection if the first message takes longer than ``timeout_seconds``."""
        super().__init__()
        self._server = server
        self._patience = patience
        self._host: str | None = None
        """The other host's name; None once the first message has arrived."""
        self._timeout: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Authenticate the other host."""
        super().connection_made(transport)
        self._host = self._server.admit(self)
        self._timeout = asyncio.get_running_loop().call_later(self._patience, self.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the other end."""
        super().connection_lost(exc)
        if self._timeout is not None:
            self._timeout.cancel()

    def hold_back(self) -> None:
        """Handle the first message once it is complete, and buffer the rest until there is another end."""
        if self._host is None:
            super().hold_back()
            return
        size = _PREFIX + int.from_bytes(self.early[:_PREFIX], "big")
        if len(self.early) < _PREFIX:
            return
        if size > _PREFIX + links.LONGEST_OPENING:
            self.abort()
        elif len(self.early) >= size:
            host, self._host = self._host, None
            opening = bytes(self.early[_PREFIX:size])
            del self.early[:size]
            if self._timeout is not None:
                self._timeout.cancel()
            super().hold_back()
            self._server.serve(self, host, opening)
