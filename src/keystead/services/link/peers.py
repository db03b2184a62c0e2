"""Connections to other hosts' link services, and the local sockets that forward to those hosts' services."""

import asyncio
import ssl
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from keystead.core.backoff import Backoff
from keystead.core.ports import Randomness
from keystead.core.protocols import links
from keystead.errors import PeerUnavailable, Refusal
from keystead.services.link.documents import DomainSyncConnection, DomainVersionSynchronizer, EventLog
from keystead.services.link.forwarding import TunnelEndpoint, enable_dead_peer_detection
from keystead.services.link.handshakes import HandshakeLimiter
from keystead.services.link.trust import PeerHostAuthenticator
from keystead.transport.acceptor import Acceptor
from keystead.transport.unix import BoundSocket

CONNECT_TIMEOUT_SECONDS: Final = 2.0
"""Includes the TLS handshake, and the wait for it."""
STABLE_CONNECTION_SECONDS: Final = 1.0
"""A connection that lasts this long resets the backoff."""


class PeerAddress(NamedTuple):
    """Where the link service of another host listens."""

    name: str
    """The link service's operator name in the domain."""
    host: str
    port: int


class Peer:
    """The link service of another host."""

    def __init__(self, address: PeerAddress, trust: PeerHostAuthenticator, log: EventLog) -> None:
        """Connections are opened on demand."""
        self.name = address.name
        self.is_connected = False
        """Whether a connection that synchronizes domain documents with this host is open."""
        self._address = address
        self._handshakes = HandshakeLimiter()
        self._trust = trust
        self._log = log

    async def connect(self, opening: links.Opening) -> TunnelEndpoint:
        """Open a new connection and send ``opening`` as its first message; raises PeerUnavailable."""
        end = TunnelEndpoint()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS), self._handshakes.take_turn():
                await asyncio.get_running_loop().create_connection(
                    lambda: end,
                    self._address.host,
                    self._address.port,
                    ssl=self._trust.get_client_context(self.name),
                    server_hostname="",
                )
            self._trust.authenticate_connection(end, self.name)
        except (OSError, UnicodeError) as error:  # a host name can be invalid
            reason = getattr(error, "strerror", None) or str(error) or "it does not answer"
            raise PeerUnavailable(f"host {self.name} cannot be reached: {reason}") from None
        except Refusal as refusal:
            end.abort()
            raise PeerUnavailable(str(refusal)) from None
        if end.transport is not None:
            enable_dead_peer_detection(end.transport.get_extra_info("socket"))
        message = links.OPENING_MESSAGE_CODEC.encode(opening)
        end.write(len(message).to_bytes(4, "big") + message)
        return end

    async def exchange_documents(self, documents: DomainVersionSynchronizer, randomness: Randomness) -> None:
        """Keep a connection open that synchronizes domain documents with the other host, until cancelled."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(jitter=randomness)
        while True:
            started = loop.time()
            try:
                end = await self.connect(links.StartDomainSyncRequest(documents.domain))
            except PeerUnavailable as error:
                self._log.log_throttled("warning", "host_unreachable", host=self.name, reason=str(error))
            else:
                tls_fields = _describe_tls(end)
                exchange = DomainSyncConnection(documents, self.name, accepted=False)
                end.switch_to_handler(exchange)
                await exchange.started.wait()
                if exchange.newest is None:  # in TLS 1.3, a client learns of its rejection only after the handshake
                    self._log.log_throttled("warning", "host_refused", host=self.name)
                else:
                    self.is_connected = True
                    self._log.info("host_connected", host=self.name, **tls_fields)
                try:
                    await exchange.ended.wait()
                finally:
                    exchange.close()
                    self.is_connected = False
                if loop.time() - started >= STABLE_CONNECTION_SECONDS:
                    backoff.reset()
            await asyncio.sleep(backoff.next_delay())


class RemoteService:
    """A local socket that forwards connections to a service on another host."""

    def __init__(self, peer: Peer, service: str, bound: BoundSocket, log: EventLog) -> None:
        """Accept connections on the bound socket."""
        self._peer = peer
        self._opening = links.ForwardConnectionRequest(service)
        self._bound = bound
        self._log = log
        self._connecting: set[asyncio.Task[None]] = set()
        self._acceptor = Acceptor(bound.socket, lambda: TunnelEndpoint(self._start_forwarding), lambda: False)

    async def close(self) -> None:
        """Accept no more connections, and release the address. Open connections stay."""
        await self._acceptor.close()
        for task in self._connecting:
            task.cancel()
        self._bound.release()

    def _start_forwarding(self, local: TunnelEndpoint) -> None:
        task = asyncio.get_running_loop().create_task(self._forward(local))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    async def _forward(self, local: TunnelEndpoint) -> None:
        try:
            local.pair_with(await self._peer.connect(self._opening))
        except PeerUnavailable as error:
            self._log.log_throttled("warning", "host_unreachable", host=self._peer.name, reason=str(error))
            local.abort()


class PeerRegistry:
    """The other hosts that this host is linked to. The set can change while the process runs."""

    def __init__(
        self,
        trust: PeerHostAuthenticator,
        documents: DomainVersionSynchronizer,
        bind: Callable[[str, str], BoundSocket],
        randomness: Randomness,
        log: EventLog,
    ) -> None:
        """``bind`` takes a host name and a service name, and returns the local socket for that service."""
        self._trust = trust
        self._documents = documents
        self._bind = bind
        self._randomness = randomness
        self._log = log
        self._exchanges: dict[PeerAddress, tuple[Peer, asyncio.Task[None]]] = {}
        self._services: dict[tuple[PeerAddress, str], RemoteService] = {}

    def get_connection_states(self) -> dict[str, bool]:
        """Return whether each of the other hosts is connected, by host name.

        Only the connection that synchronizes domain documents counts.
        """
        return {peer.name: peer.is_connected for peer, _ in self._exchanges.values()}

    async def set_peers(self, wanted: Mapping[PeerAddress, Collection[str]], tasks: asyncio.TaskGroup) -> None:
        """Connect to the hosts in ``wanted``, and disconnect from all others.

        ``wanted`` also lists the services to reach on each host. Each of these services gets a local socket that
        forwards connections to it. Raises OperatorError if a local socket cannot be used; the call can be retried.
        """
        services = {(address, service) for address, names in wanted.items() for service in names}
        for address in self._exchanges.keys() - wanted.keys():
            self._exchanges.pop(address)[1].cancel()
        for gone in self._services.keys() - services:
            await self._services.pop(gone).close()
        for address in wanted.keys() - self._exchanges.keys():
            peer = Peer(address, self._trust, self._log)
            exchanging = tasks.create_task(peer.exchange_documents(self._documents, self._randomness))
            self._exchanges[address] = peer, exchanging
        for address, service in services - self._services.keys():
            bound = self._bind(address.name, service)
            peer, _ = self._exchanges[address]
            self._services[address, service] = RemoteService(peer, service, bound, self._log)


def _describe_tls(end: TunnelEndpoint) -> dict[str, Any]:
    """Return a connection's cipher and, from Python 3.15, its key exchange group, as log fields."""
    tls: ssl.SSLObject | None = None if end.transport is None else end.transport.get_extra_info("ssl_object")
    if tls is None:
        return {}
    group = getattr(tls, "group", None)
    cipher = tls.cipher()
    return {"cipher": cipher and cipher[0]} | ({} if group is None else {"group": group()})
