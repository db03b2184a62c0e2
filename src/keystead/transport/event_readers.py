"""Queries the event readers of all hosts for the events that a module's permit covers."""

import asyncio
from collections.abc import Collection

from keystead.core.ports import Network
from keystead.core.protocols.event_lookup import ANSWERS, TrailEvents
from keystead.errors import FormatError, PeerUnavailable, ServiceError
from keystead.transport.exchange import exchange


class EventReaders:
    """Client of all event readers in one region."""

    def __init__(self, network: Network) -> None:
        """Start with no addresses."""
        self._network = network
        self._addresses: Collection[str] = ()

    def use(self, addresses: Collection[str]) -> None:
        """Replace the addresses of the readers. There is one for each host."""
        self._addresses = addresses

    async def ask(self, permit: bytes) -> list[TrailEvents]:
        """Send a module's permit to all readers, and return the events from those that respond.

        Raises PeerUnavailable if none responds, and ServiceError if the region has no event reader.
        """
        if not self._addresses:
            raise ServiceError("UnsupportedOperationException", "No event reader runs in this region.")
        answers = await asyncio.gather(*[self._ask(address, permit) for address in self._addresses])
        found = [answer for answer in answers if answer is not None]
        if not found:
            raise PeerUnavailable("no event reader answers")
        return [trail for answer in found for trail in answer]

    async def _ask(self, address: str, permit: bytes) -> tuple[TrailEvents, ...] | None:
        try:
            return ANSWERS.decode(await exchange(self._network, address, permit, "the event reader"))
        except (PeerUnavailable, FormatError):
            return None
