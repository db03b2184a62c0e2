"""Synchronizes this host's domain documents with those of other hosts, and detects forks of the domain."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, Literal, Protocol

from keystead.core.domain import promise
from keystead.core.domain.checkpoints import verify_later_token
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.promise import require_promises_to_install_domain_token
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import verify_next_domain_token
from keystead.core.ports import Buffer, Channel, ChannelHandler, SharedDisk
from keystead.core.protocols import links
from keystead.errors import Refusal, WrongPredecessor
from keystead.identifiers import DomainId, ModuleId
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles, delete_pruned_files
from keystead.services.link.hosts import KnownHosts

POLL_INTERVAL_SECONDS: Final = 1.0
"""How often to check the domain directory and announce its newest version to other hosts."""
MAX_SYNC_CONNECTIONS_PER_HOST: Final = 64
"""Limit on synchronization connections per host name. Several pods of one deployment share a name and a key."""


class EventLog(Protocol):
    """The log of the process."""

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""

    def log_throttled(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every attempt, with a rate limit."""


class DomainVersionSynchronizer:
    """Offers this host's domain documents to the other hosts' link services, and fetches missing versions from them."""

    def __init__(
        self,
        domain: DomainDirectory,
        disk: SharedDisk,
        on_change: Callable[[DomainState, DomainState | None], None],
        log: EventLog,
        hosts: KnownHosts,
    ) -> None:
        """``disk`` is the directory that ``domain`` reads.

        ``on_change`` is called with each new state, and with the state that is being installed, if any.
        """
        self.hosts = hosts
        self._domain = domain
        self._disk = disk
        self._documents = DomainTokenFiles(disk)
        self._on_change = on_change
        self._log = log
        self._exchanges: list[DomainSyncConnection] = []
        self._received: asyncio.Queue[tuple[DomainSyncConnection, links.DomainVersionResponse]] = asyncio.Queue(1)
        self._state = domain.state
        self._installing_token: bytes | None = None
        self.newest = links.LatestDomainVersionNotice(domain.state.version, domain.hash)
        """The newest version that this host has verified."""

    @property
    def domain(self) -> DomainId:
        """The id of the cryptographic domain (the group of security modules) that this host belongs to."""
        return self._state.domain_id

    async def run(self) -> None:
        """Watch for new domain versions on disk, and store those that arrive from other hosts, until cancelled."""
        while True:
            try:
                async with asyncio.timeout(POLL_INTERVAL_SECONDS):
                    exchange, received = await self._received.get()
            except TimeoutError:
                await self.refresh()
                self._send_status_to_all_hosts()
            else:
                await self._store_fetched_domain_version(exchange, received)

    async def refresh(self) -> None:
        """Verify any new documents in the directory, and announce them."""
        try:
            await asyncio.to_thread(self._domain.refresh)  # traffic goes on meanwhile
        except (Refusal, OSError) as error:
            self._log.log_throttled("error", "domain_directory_not_followed", reason=f"{type(error).__name__}: {error}")
        is_new = self._domain.state.version != self._state.version
        installing_token = self._documents.last_started_domain_token
        if is_new or installing_token != self._installing_token:
            self._state, self._installing_token = self._domain.state, installing_token
            self._on_change(
                self._state,
                None
                if installing_token is None
                else await asyncio.to_thread(self._verify_pending_domain_token, installing_token),
            )
        if is_new:
            self.newest = links.LatestDomainVersionNotice(self._state.version, self._domain.hash)
            self._send_status_to_all_hosts()
            await self._delete_pruned_files()

    async def _delete_pruned_files(self) -> None:
        try:
            await asyncio.to_thread(delete_pruned_files, self._disk, self._state)
        except OSError as error:
            self._log.log_throttled("error", "history_not_pruned", reason=error.strerror)

    def _verify_pending_domain_token(self, token: bytes) -> DomainState | None:
        """Verify an approved domain token that is not installed yet, and return the domain state in it.

        Returns None unless the token is a valid next version of the domain.
        """
        try:
            return verify_next_domain_token(self._domain.state, self._domain.hash, token, None).state
        except Refusal:
            return None

    def add_connection(self, exchange: DomainSyncConnection) -> None:
        """Start announcing new domain versions on a connection to another host.

        If there are too many connections with that host, the oldest connection is closed.
        """
        same_host = [other for other in self._exchanges if other.key == exchange.key]
        self._exchanges.append(exchange)
        if len(same_host) >= MAX_SYNC_CONNECTIONS_PER_HOST:
            self.remove_connection(same_host[0])
            same_host[0].close()
        exchange.send(self.newest)
        self._announce_hosts([exchange])

    def remove_connection(self, exchange: DomainSyncConnection) -> None:
        """Stop announcing new domain versions on a connection to another host."""
        if exchange in self._exchanges:
            self._exchanges.remove(exchange)

    def compare_versions(self, exchange: DomainSyncConnection, theirs: links.LatestDomainVersionNotice) -> None:
        """Fetch the next version of the domain configuration if the other host is ahead of this one.

        Logs an error if the two hosts have different contents for the same version number.
        """
        if theirs.version > self.newest.version:
            members = tuple(member.id for member in self._state.members)
            exchange.send(links.DomainVersionRequest(self.newest.version + 1, members))
        elif self._get_domain_token_hash(theirs.version) not in {None, theirs.hash}:
            self._log_diverged_domain_history(exchange)

    def send_domain_version(self, exchange: DomainSyncConnection, request: links.DomainVersionRequest) -> None:
        """Send another host the domain version that it requested, or the next checkpoint if that version is pruned.

        The response contains the domain token, and the security modules' signed promises to install it.
        """
        may_skip = self._state.parameters.has_bounded_history
        with suppress(Refusal):  # this host's own readers report a damaged file
            for stored in self._documents.iter_next_tokens(request.version - 1, may_skip=may_skip):
                promises = self._documents.read_promises_to_install_token(
                    stored.version, map(ModuleId, request.members)
                )
                fields = request.version, stored.token, tuple(promises.values())
                exchange.send(
                    links.CheckpointResponse(*fields, stored.base)
                    if stored.base
                    else links.DomainVersionResponse(*fields)
                )
                return

    def enqueue_domain_version(self, exchange: DomainSyncConnection, received: links.DomainVersionResponse) -> None:
        """Queue a domain version that another host has sent, so that ``run`` verifies and stores it.

        It is discarded if the queue is full, or if it does not directly follow this host's newest version.
        """
        if received.version == self.newest.version + 1 and not self._received.full():
            self._received.put_nowait((exchange, received))

    def _log_diverged_domain_history(self, exchange: DomainSyncConnection) -> None:
        # Logging a value that the other host chooses, such as its version, would let it flood the log.
        self._log.log_throttled("error", "domain_forked", host=exchange.host, newest=self.newest.version)

    def _send_status_to_all_hosts(self) -> None:
        for exchange in self._exchanges:
            exchange.send(self.newest)
        self._announce_hosts(self._exchanges)

    def _announce_hosts(self, exchanges: Iterable[DomainSyncConnection]) -> None:
        """Send the known host addresses to each host that does not have the current list yet."""
        announcement = self.hosts.list_addresses_for_peers()
        for exchange in exchanges:
            if exchange.announced_hosts != announcement:
                exchange.announced_hosts = announcement
                exchange.send(announcement)

    async def _store_fetched_domain_version(
        self, exchange: DomainSyncConnection, received: links.DomainVersionResponse
    ) -> None:
        """Verify a domain version that another host has sent, write it to disk, and request the following version."""
        await self.refresh()  # first, so that no valid local document is overwritten
        if received.version != self.newest.version + 1:
            return
        log_fields = {"host": exchange.host, "version": received.version}
        try:
            await asyncio.to_thread(self._verify_and_publish, received)
        except WrongPredecessor:
            self._log_diverged_domain_history(exchange)
        except Refusal as refusal:
            self._log.log_throttled("error", "documents_refused", reason=type(refusal).__name__, **log_fields)
        except OSError as error:
            self._log.log_throttled("error", "documents_not_written", reason=error.strerror, **log_fields)
        else:
            self._log.info("documents_fetched", **log_fields)
            await self.refresh()
            if exchange.newest is not None:
                self.compare_versions(exchange, exchange.newest)

    def _verify_and_publish(self, received: links.DomainVersionResponse) -> None:
        base = received.base if isinstance(received, links.CheckpointResponse) else b""
        predecessor, successor = verify_later_token(self._domain.state, self._domain.hash, received.token, base)
        require_promises_to_install_domain_token(predecessor, successor.body.predecessor, successor, received.promises)
        promises = {ModuleId(promise.PROMISE_CODEC.decode(encoded).member): encoded for encoded in received.promises}
        self._documents.write_installed_domain_token(successor.state.version, received.token, promises, base)

    def _get_domain_token_hash(self, version: int) -> bytes | None:
        """Return the hash of the domain token with this version number; None if this host lacks that token."""
        if version in {0, self.newest.version}:
            return self.newest.hash if version else self._state.domain
        token = self._documents.read_domain_token(version)
        return None if token is None else hash_token(token)


class DomainSyncConnection(ChannelHandler):
    """A connection that synchronizes domain documents with one other host. Both ends run the same code."""

    def __init__(self, documents: DomainVersionSynchronizer, host: str, *, accepted: bool) -> None:
        """``accepted`` is whether the other host opened the connection."""
        self.host = host
        self.key = (host, accepted)
        self.newest: links.LatestDomainVersionNotice | None = None
        """The newest domain version that the other host has."""
        self.announced_hosts: links.HostList | None = None
        """The host addresses last sent to the other host."""
        self.started = asyncio.Event()
        """Set when the other host has responded or closed the connection."""
        self.ended = asyncio.Event()
        self._documents = documents
        self._channel: Channel | None = None

    def send(self, message: links.Message) -> None:
        """Send a message."""
        if self._channel is not None:
            self._channel.send(links.MESSAGE_CODEC.encode(message))

    def close(self) -> None:
        """Close the connection."""
        if self._channel is not None:
            self._channel.close()

    def on_channel_open(self, channel: Channel) -> None:
        """Send the other host the newest domain version number that this host has, which starts the synchronization."""
        self._channel = channel
        self._documents.add_connection(self)

    def on_channel_message(self, message: Buffer) -> None:
        """Handle a message; close the connection if it is invalid."""
        try:
            decoded = links.MESSAGE_CODEC.decode(message)
        except Refusal:
            self.close()
            return
        if isinstance(decoded, links.LatestDomainVersionNotice):
            self.newest = decoded
            self.started.set()
            self._documents.compare_versions(self, decoded)
        elif isinstance(decoded, links.DomainVersionRequest):
            self._documents.send_domain_version(self, decoded)
        elif isinstance(decoded, links.HostList):
            self._documents.hosts.merge_addresses_from_peer(self.host, decoded)
        else:
            self._documents.enqueue_domain_version(self, decoded)

    def on_channel_close(self) -> None:
        """End the exchange."""
        self._channel = None
        self._documents.remove_connection(self)
        self.started.set()
        self.ended.set()
