"""Delivers the security modules' requests for custom key stores to the key store service.

One instance of the service is active at a time, on any of the configured hosts. A request fails over to the next
address only if the previous one cannot have executed it, or if executing it twice is harmless.
"""

from collections.abc import Sequence

from keystead.core.ports import Network
from keystead.core.protocols.key_store_requests import is_idempotent
from keystead.errors import PeerUnavailable
from keystead.transport.exchange import NotSentError, send_one_request


class KeyStoreClient:
    """Client of a region's key store service. The service times out on a key store before this client times out."""

    def __init__(self, network: Network, address: str, remote: Sequence[str] = ()) -> None:
        """``address`` is empty if this host has no key store service; ``remote`` lists addresses on other hosts."""
        self._network = network
        self._addresses = [candidate for candidate in dict.fromkeys((address, *remote)) if candidate]
        """The address that responded most recently comes first, and the one that failed most recently last."""

    async def send_request(self, request: bytes) -> bytes:
        """Send a request to the key store service, and return its response.

        Raises PeerUnavailable if no instance of the service responds.
        """
        failure = PeerUnavailable("no key store service is configured")
        for address in list(self._addresses):
            try:
                response = await send_one_request(self._network, address, request, "the key store service")
            except PeerUnavailable as error:
                failure = error
                self._addresses.sort(key=address.__eq__)
                if not (isinstance(error, NotSentError) or is_idempotent(request)):
                    break
            else:
                self._addresses.sort(key=address.__ne__)
                return response
        raise failure
