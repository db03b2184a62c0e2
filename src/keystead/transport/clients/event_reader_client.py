"""Fetches audit events or their counts from the event readers of all hosts.

Each query is a *permit*: a security module's signed statement of which events the caller may read.
"""

import asyncio
from collections.abc import Collection

from keystead.core.encoding import StrictCodec
from keystead.core.ports import Network
from keystead.core.protocols.event_counts import AUDIT_EVENT_COUNTS_CODEC, AuditTrailCounts
from keystead.core.protocols.event_lookup import RESPONSE_CODEC, AuditTrailEvents
from keystead.errors import FormatError, PeerUnavailable, ServiceError
from keystead.transport.exchange import send_one_request


class EventReaderClient:
    """Client of all event readers in one region."""

    def __init__(self, network: Network) -> None:
        """Start with no addresses."""
        self._network = network
        self._addresses: Collection[str] = ()

    def set_addresses(self, addresses: Collection[str]) -> None:
        """Replace the addresses of the readers. There is one for each host."""
        self._addresses = addresses

    async def fetch_events(self, permit: bytes) -> list[AuditTrailEvents]:
        """Query all event readers for audit events, and return the events from those that respond.

        ``permit`` is a security module's signed authorization to read these events. Raises PeerUnavailable if no reader
        responds, and ServiceError if the region has no event reader.
        """
        return [trail for response in await self._query_readers(permit, RESPONSE_CODEC) for trail in response]

    async def fetch_counts(self, permit: bytes) -> list[tuple[AuditTrailCounts, ...]]:
        """Return the counts of audit events from each event reader; otherwise like ``fetch_events``."""
        return await self._query_readers(permit, AUDIT_EVENT_COUNTS_CODEC)

    async def _query_readers[T](self, permit: bytes, codec: StrictCodec[tuple[T, ...]]) -> list[tuple[T, ...]]:
        if not self._addresses:
            raise ServiceError(
                "UnsupportedOperationException",
                "No event reader runs in this region. Operators enable it with --events; "
                "see docs/how-to/audit-trail.md.",
            )
        responses = await asyncio.gather(*[self._query_reader(address, permit, codec) for address in self._addresses])
        found = [response for response in responses if response is not None]
        if not found:
            raise PeerUnavailable("no event reader responded")
        return found

    async def _query_reader[T](
        self, address: str, permit: bytes, codec: StrictCodec[tuple[T, ...]]
    ) -> tuple[T, ...] | None:
        try:
            return codec.decode(await send_one_request(self._network, address, permit, "the event reader"))
        except PeerUnavailable, FormatError:
            return None
