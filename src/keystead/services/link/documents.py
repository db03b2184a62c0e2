"""Synchronizes this host's domain documents with those of other hosts, and detects forks of the domain."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, Literal, Protocol

from keystead.core.domain import promise
from keystead.core.domain.domain_token import token_hash
from keystead.core.domain.promise import require_promises
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import accept
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols import links
from keystead.errors import Refusal, WrongPredecessor
from keystead.identifiers import DomainId, ModuleId
from keystead.persistence.domain_directory import Documents, DomainDirectory
from keystead.services.link.hosts import KnownHosts

INTERVAL: Final = 1.0
"""How often to check the domain directory and announce its newest version to other links."""
MOST_EXCHANGES: Final = 64
"""Several links can have the same name, because the pods of a deployment share their key."""


class EventLog(Protocol):
    """The log of the process."""

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""

    def rarely(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every attempt, with a rate limit."""


class DomainDocuments:
    """Offers this host's domain documents to other links, and fetches missing versions from them."""

    def __init__(
        self,
        domain: DomainDirectory,
        documents: Documents,
        changed: Callable[[DomainState, DomainState | None], None],
        log: EventLog,
        hosts: KnownHosts,
    ) -> None:
        """``documents`` writes the directory that ``domain`` reads.

        ``on_change`` is called with each new state, and with the state that is being installed, if any.
        """
        self.hosts = hosts
        self._domain = domain
        self._documents = documents
        self._changed = changed
        self._log = log
        self._exchanges: list[DocumentExchange] = []
        self._received: asyncio.Queue[tuple[DocumentExchange, links.VersionDocuments]] = asyncio.Queue(1)
        self._state = domain.state
        self._begun: bytes | None = None
        self.newest = links.Newest(domain.state.version, domain.hash)
        """The newest version that this host has verified."""

    @property
    def domain(self) -> DomainId:
        """The domain's id."""
        return self._state.domain_id

    async def run(self) -> None:
        """Watch the directory and store fetched documents, until cancelled."""
        while True:
            try:
                async with asyncio.timeout(INTERVAL):
                    exchange, received = await self._received.get()
            except TimeoutError:
                await self.look()
                self._announce()
            else:
                await self._complete(exchange, received)

    async def look(self) -> None:
        """Verify any new documents in the directory, and announce them."""
        try:
            await asyncio.to_thread(self._domain.refresh)  # traffic goes on meanwhile
        except (Refusal, OSError) as error:
            self._log.rarely("error", "domain_directory_not_followed", reason=f"{type(error).__name__}: {error}")
        is_new = self._domain.state.version != self._state.version
        begun = self._documents.begun
        if is_new or begun != self._begun:
            self._state, self._begun = self._domain.state, begun
            self._changed(self._state, None if begun is None else await asyncio.to_thread(self._installing, begun))
        if is_new:
            self.newest = links.Newest(self._state.version, self._domain.hash)
            self._announce()

    def _installing(self, token: bytes) -> DomainState | None:
        """Return the state in a token that a quorum has approved; None if the token does not follow the newest one."""
        try:
            return accept(self._domain.state, self._domain.hash, token, None).state
        except Refusal:
            return None

    def join(self, exchange: "DocumentExchange") -> None:
        """Start announcing new versions to another link. If its host has too many exchanges, close the oldest."""
        same = [one for one in self._exchanges if one.key == exchange.key]
        self._exchanges.append(exchange)
        if len(same) >= MOST_EXCHANGES:
            self.leave(same[0])
            same[0].close()
        exchange.send(self.newest)
        self._tell_hosts([exchange])

    def leave(self, exchange: "DocumentExchange") -> None:
        """Stop announcing new versions on an exchange."""
        if exchange in self._exchanges:
            self._exchanges.remove(exchange)

    def compare(self, exchange: "DocumentExchange", theirs: links.Newest) -> None:
        """Fetch the next version if the other link has it; report a fork if its token for a version differs."""
        if theirs.version > self.newest.version:
            members = tuple(member.id for member in self._state.members)
            exchange.send(links.Fetch(self.newest.version + 1, members))
        elif self._hash_of(theirs.version) not in {None, theirs.hash}:
            self._report_fork(exchange)

    def answer(self, exchange: "DocumentExchange", request: links.Fetch) -> None:
        """Send the documents of the requested version, if this host has them."""
        token = self._documents.token(request.version)
        if token is not None:
            promises = self._documents.promises(request.version, map(ModuleId, request.members))
            exchange.send(links.VersionDocuments(request.version, token, tuple(promises.values())))

    def receive(self, exchange: "DocumentExchange", received: links.VersionDocuments) -> None:
        """Queue documents for ``run`` to verify, unless they are not the next version or others are already queued."""
        if received.version == self.newest.version + 1 and not self._received.full():
            self._received.put_nowait((exchange, received))

    def _report_fork(self, exchange: "DocumentExchange") -> None:
        # Logging a value that the other link chooses, such as its version, would let it flood the log.
        self._log.rarely("error", "domain_forked", host=exchange.host, newest=self.newest.version)

    def _announce(self) -> None:
        for one in self._exchanges:
            one.send(self.newest)
        self._tell_hosts(self._exchanges)

    def _tell_hosts(self, exchanges: Iterable["DocumentExchange"]) -> None:
        """Send the host addresses to links that lack them, once the format level allows that message."""
        if self._documents.format_level < links.HOSTS_LEVEL:
            return
        told = self.hosts.told()
        for one in exchanges:
            if one.told != told:
                one.told = told
                one.send(told)

    async def _complete(self, exchange: "DocumentExchange", received: links.VersionDocuments) -> None:
        """Verify documents, write them into the directory, and fetch the next ones."""
        await self.look()  # so that nothing valid is replaced
        if received.version != self.newest.version + 1:
            return
        told = {"host": exchange.host, "version": received.version}
        try:
            await asyncio.to_thread(self._write, received)
        except WrongPredecessor:
            self._report_fork(exchange)
        except Refusal as refusal:
            self._log.rarely("error", "documents_refused", reason=type(refusal).__name__, **told)
        except OSError as error:
            self._log.rarely("error", "documents_not_written", reason=error.strerror, **told)
        else:
            self._log.info("documents_fetched", **told)
            await self.look()
            if exchange.newest is not None:
                self.compare(exchange, exchange.newest)

    def _write(self, received: links.VersionDocuments) -> None:
        state, before = self._domain.state, self._domain.hash
        successor = accept(state, before, received.token, None)
        require_promises(state, before, successor, received.promises)
        promises = {ModuleId(promise.CODEC.decode(one).member): one for one in received.promises}
        self._documents.publish(received.version, received.token, promises)

    def _hash_of(self, version: int) -> bytes | None:
        """Return the hash of this host's token of a version; None if there is none."""
        if version in {0, self.newest.version}:
            return self.newest.hash if version else self._state.domain
        token = self._documents.token(version)
        return None if token is None else token_hash(token)


class DocumentExchange(ChannelHandler):
    """The exchange of domain documents with one other link. Both ends run the same code."""

    def __init__(self, documents: DomainDocuments, host: str, *, accepted: bool) -> None:
        """``accepted`` is whether the other link opened the connection."""
        self.host = host
        self.key = (host, accepted)
        self.newest: links.Newest | None = None
        """The newest version that the other link has."""
        self.told: links.Hosts | None = None
        """The host addresses last sent to the other link."""
        self.begun = asyncio.Event()
        """Set when the other link has responded or closed the connection."""
        self.ended = asyncio.Event()
        self._documents = documents
        self._channel: Channel | None = None

    def send(self, message: links.Message) -> None:
        """Send a message."""
        if self._channel is not None:
            self._channel.send(links.MESSAGES.encode(message))

    def close(self) -> None:
        """Close the connection."""
        if self._channel is not None:
            self._channel.close()

    def opened(self, channel: Channel) -> None:
        """Start the exchange by announcing the newest version."""
        self._channel = channel
        self._documents.join(self)

    def received(self, message: Buffer) -> None:
        """Handle a message; close the connection if it is invalid."""
        try:
            decoded = links.MESSAGES.decode(message)
        except Refusal:
            self.close()
            return
        if isinstance(decoded, links.Newest):
            self.newest = decoded
            self.begun.set()
            self._documents.compare(self, decoded)
        elif isinstance(decoded, links.Fetch):
            self._documents.answer(self, decoded)
        elif isinstance(decoded, links.Hosts):
            self._documents.hosts.hear(self.host, decoded)
        else:
            self._documents.receive(self, decoded)

    def closed(self) -> None:
        """End the exchange."""
        self._channel = None
        self._documents.leave(self)
        self.begun.set()
        self.ended.set()
