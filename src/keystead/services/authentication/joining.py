"""Obtains the identity store and its key for a new host from the authentication services of other hosts."""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Final

from keystead.core.ports import Disk
from keystead.errors import PeerUnavailable, Refusal
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.stores.sealed_file import format_sealed_file_name, list_key_file_names
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.services.authentication.store_codec import StoreCodec
from keystead.services.authentication.store_file import open_store
from keystead.transport.clients.identity_store_client import IdentityStoreClient

POLL_INTERVAL_SECONDS: Final = 1.0


class ConnectionsToOtherHosts:
    """Clients of the authentication services on other hosts."""

    def __init__(self, addresses: Callable[[], Collection[str]], client: Callable[[str], IdentityStoreClient]) -> None:
        """``addresses`` returns the addresses of the currently configured peers, or raises OperatorError."""
        self._addresses = addresses
        self._client = client
        self._clients: dict[str, IdentityStoreClient] = {}

    def get_clients_for_configured_peers(self) -> Mapping[str, IdentityStoreClient]:
        """Return a client for each configured peer, by address, and close the others; raises OperatorError."""
        addresses = self._addresses()
        for removed in self._clients.keys() - set(addresses):
            self._clients.pop(removed).close()
        for address in addresses:
            if address not in self._clients:
                self._clients[address] = self._client(address)
        return self._clients

    def close(self) -> None:
        """Close all connections."""
        while self._clients:
            self._clients.popitem()[1].close()


async def obtain_identity_store(
    disk: Disk, peers: ConnectionsToOtherHosts, domain: DomainDirectory, report: Callable[..., object]
) -> None:
    """On a new host, wait until another host supplies the identity store and its key.

    Returns immediately if no other hosts are configured, because the first host creates its own store and key.
    ``report`` logs each failure.
    """
    while not has_identity_store(disk):
        clients = peers.get_clients_for_configured_peers()
        if not clients:
            return
        with suppress(Refusal, OSError):
            domain.refresh()
        for address, client in clients.items():
            try:
                received = await client.fetch_identity_store_if_newer(0, b"")
                if received is None or received.key is None:
                    raise PeerUnavailable("no host has shared its identity store yet")
                # Once on disk, a store that does not open would fail every start.
                open_store(received.sealed, received.key, StoreCodec())
            except (PeerUnavailable, Refusal) as error:
                report("register_key_awaited", address=address, reason=str(error))
            else:
                # Write the store before its key. The key file signals that the host is ready, so the service never
                # starts without its users.
                disk.write(format_sealed_file_name(IDENTITY_STORE_NAME), received.sealed)
                disk.write(list_key_file_names(IDENTITY_STORE_NAME)[0], bytes(received.key.view))
                return
        await asyncio.sleep(POLL_INTERVAL_SECONDS)


def wait_for_identity_store(disk: Disk) -> None:
    """Wait until another process on this host has obtained the identity store."""
    while not has_identity_store(disk):
        time.sleep(POLL_INTERVAL_SECONDS)


def has_identity_store(disk: Disk) -> bool:
    """Whether this host has the identity store, or at least its key."""
    return any(map(disk.read, list_key_file_names(IDENTITY_STORE_NAME)))
