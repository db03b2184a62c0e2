"""Hosts of one domain, whose links run in this process and speak real TLS over loopback."""

import asyncio
import socket
from collections.abc import Callable, Coroutine, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Self

import uvloop

from keystead.core.domain.change_request import DomainChange
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import Permission
from keystead.core.protocols import links
from keystead.persistence.domain.domain_directory import DomainDirectory, publish_genesis_document
from keystead.primitives.openssh import OperatorKey
from keystead.services.link.documents import DomainVersionSynchronizer
from keystead.services.link.hosts import KnownHosts
from keystead.services.link.peers import Peer, PeerAddress, RemoteService
from keystead.services.link.readiness import ReadinessTracker
from keystead.services.link.server import HANDSHAKE_TIMEOUT_SECONDS, LinkServer
from keystead.services.link.trust import PeerHostAuthenticator
from keystead.transport.unix import BoundSocket
from tests.simulators.modules import publish
from tests.simulators.parties import Parties, make_person, make_quorum_rule
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness, SettableClock

ADA = make_person("ada")
NAMES = ("host-a", "host-b", "host-c")
LINKS = {name: make_person(name, Permission.LINK) for name in NAMES}
FRONT_END = make_person("front-end", Permission.SERVE)


@cache
def make_domain_with_operators(seed: int) -> Parties:
    """Return a domain with all of these operators."""
    return Parties([ADA, FRONT_END, *LINKS.values()], ["module-1"], QuorumRules(make_quorum_rule(1, ADA)), seed)


def run_on_uvloop(main: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine on the event loop that services use."""
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main)


class Events:
    """A log that tests read."""

    def __init__(self) -> None:
        self.events: list[tuple[str, dict[str, object]]] = []
        self._written = asyncio.Event()

    def info(self, event: str, **fields: object) -> None:
        """Record an event."""
        self.events.append((event, fields))
        self._written.set()

    def log_throttled(self, _level: str, event: str, /, **fields: object) -> None:
        """Record an event."""
        self.info(event, **fields)

    async def wait_for_event(self, event: str, **expected: object) -> dict[str, object]:
        """Wait for an event with these fields, and return all its fields."""
        while True:
            for name, fields in self.events:
                if name == event and expected.items() <= fields.items():
                    return fields
            self._written.clear()
            await self._written.wait()


class Domain:
    """A domain that changes while links run."""

    def __init__(self, seed: int = 0) -> None:
        self.parties = make_domain_with_operators(seed).copy()
        self.versions: list[tuple[bytes, tuple[bytes, ...]]] = []

    def change(self, change: DomainChange) -> None:
        """Make the next version."""
        token = self.parties.approve_and_issue_token(self.parties.make_change_request(change), ADA)
        self.parties.advance_to(token)
        self.versions.append((token, self.parties.promises))

    def publish(self, disk: MemoryDisk) -> None:
        """Write all versions as a coordinator does."""
        for number, (token, promises) in enumerate(self.versions, 1):
            publish(disk, number, token, promises)


class Host:
    """A host with its domain directory and its link."""

    def __init__(
        self,
        domain: Domain,
        name: str,
        folder: Path,
        offers: Mapping[str, str] | None = None,
        key: OperatorKey | None = None,
        patience: float = HANDSHAKE_TIMEOUT_SECONDS,
    ) -> None:
        self.name = name
        self.folder = folder
        self.log = Events()
        self.disk = MemoryDisk(SeededRandomness(1, name))
        publish_genesis_document(self.disk, domain.parties.genesis)
        domain.publish(self.disk)
        directory = DomainDirectory(self.disk, domain.parties.state.domain_id)
        self.trust = PeerHostAuthenticator(key or LINKS[name].key, directory.state)
        self.documents = DomainVersionSynchronizer(
            directory, self.disk, self.trust.set_domain_state, self.log, KnownHosts({})
        )
        self.listen(socket.create_server(("127.0.0.1", 0)), offers or {}, patience)
        self.services: list[RemoteService] = []
        self.tasks = [asyncio.create_task(self.documents.run())]

    def listen(
        self, listener: socket.socket, offers: Mapping[str, str], patience: float = HANDSHAKE_TIMEOUT_SECONDS
    ) -> None:
        """Serve other links."""
        self.listener = listener
        self.address = listener.getsockname()
        self.clock = SettableClock()
        self.readiness = ReadinessTracker(self.clock)
        self.server = LinkServer(listener, self.trust, offers, self.documents, self.readiness, self.log, patience)

    def get_peer(self, other: Host, name: str = "") -> Peer:
        """Return the link of another host."""
        return Peer(PeerAddress(name or other.name, *other.address), self.trust, self.log)

    def forward_service(self, other: Host, service: str) -> str:
        """Listen for a service of another host, and return the path of the socket."""
        path = self.folder / f"{self.name}-{other.name}-{service}"
        bound = BoundSocket(f"unix:{path}", group_may_connect=False)
        self.services.append(RemoteService(self.get_peer(other), service, bound, self.log))
        return str(path)

    def exchange_documents(self, other: Host) -> None:
        """Exchange documents with another host until the end."""
        randomness = SeededRandomness(1, "backoff")
        self.tasks.append(asyncio.create_task(self.get_peer(other).exchange_documents(self.documents, randomness)))

    async def close(self) -> None:
        """Stop as the process does."""
        for task in self.tasks:
            task.cancel()
        await self.server.close()
        for service in self.services:
            await service.close()
        self.trust.close()
        await asyncio.gather(*self.tasks, return_exceptions=True)


class Service:
    """A local service, which counts its connections."""

    def __init__(self, path: Path, serve: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Any]) -> None:
        self.address = f"unix:{path}"
        self.connections = 0
        self._path = path
        self._serve = serve

    async def __aenter__(self) -> Self:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.connections += 1
            await self._serve(reader, writer)
            writer.close()

        self._server = await asyncio.start_unix_server(accept, self._path)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Send back everything that is received."""
    while piece := await reader.read(1 << 16):
        writer.write(piece)
        await writer.drain()


def encode_opening(message: links.Opening) -> bytes:
    """Return the first message of a connection."""
    encoded = links.OPENING_MESSAGE_CODEC.encode(message)
    return len(encoded).to_bytes(4, "big") + encoded
