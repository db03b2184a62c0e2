"""Obtains the identity store and its key for a new host from the authentication services of other hosts."""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Final

from keystead.core.ports import Disk
from keystead.errors import PeerUnavailable, Refusal
from keystead.persistence.domain_directory import DomainDirectory
from keystead.persistence.sealed_file import key_files, sealed_file
from keystead.persistence.shared_register import CREDENTIALS
from keystead.services.authentication.sealed_register import open_store
from keystead.services.authentication.store_codec import StoreCodec
from keystead.transport.register_key_client import RegisterClient

LOOK: Final = 1.0


class RegisterClients:
    """Clients of the authentication services on other hosts."""

    def __init__(self, addresses: Callable[[], Collection[str]], client: Callable[[str], RegisterClient]) -> None:
        """``addresses`` returns the addresses of the currently configured peers, or raises OperatorError."""
        self._addresses = addresses
        self._client = client
        self._clients: dict[str, RegisterClient] = {}

    def present(self) -> Mapping[str, RegisterClient]:
        """Return a client for each configured peer, by address, and close the others; raises OperatorError."""
        addresses = self._addresses()
        for gone in self._clients.keys() - set(addresses):
            self._clients.pop(gone).close()
        for address in addresses:
            if address not in self._clients:
                self._clients[address] = self._client(address)
        return self._clients

    def close(self) -> None:
        """Close all connections."""
        while self._clients:
            self._clients.popitem()[1].close()


async def obtain_register(
    disk: Disk, others: RegisterClients, domain: DomainDirectory, report: Callable[..., object]
) -> None:
    """On a new host, wait until a peer supplies the identity store and its key; ``report`` logs each failure.

    The first host has no peers, and returns at once to create both itself.
    """
    while not has_register(disk):
        clients = others.present()
        if not clients:
            return
        with suppress(Refusal, OSError):
            domain.refresh()
        for address, client in clients.items():
            try:
                given = await client.ask(0, b"")
                if given is None or given.key is None:
                    raise PeerUnavailable("no host has shared its identity store yet")
                open_store(given.sealed, given.key, StoreCodec())  # once on disk, a bad one would fail every start
            except (PeerUnavailable, Refusal) as error:
                report("register_key_awaited", address=address, reason=str(error))
            else:
                # The store is written before its key, so that the service never starts without its users.
                disk.write(sealed_file(CREDENTIALS), given.sealed)
                disk.write(key_files(CREDENTIALS)[0], bytes(given.key.view))
                return
        await asyncio.sleep(LOOK)


def wait_for_register(disk: Disk) -> None:
    """Wait until another process on this host has obtained the identity store."""
    while not has_register(disk):
        time.sleep(LOOK)


def has_register(disk: Disk) -> bool:
    """Whether this host has the identity store, or at least its key."""
    return any(map(disk.read, key_files(CREDENTIALS)))
