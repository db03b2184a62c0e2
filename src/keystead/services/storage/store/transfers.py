"""Limits concurrent uploads and downloads, each of which holds a connection to the object store.

At the limit, the slowest client is disconnected if it is below a minimum rate, so that slow clients cannot lock others
out.
"""

from collections.abc import AsyncIterable, AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Final

from aiohttp.web import BaseRequest

from keystead.core.ports import Clock
from keystead.errors import ServiceError
from keystead.services.storage.connections import get_connection

MAX_TRANSFERS: Final = 256
"""Few enough that transfers leave other requests a part of the memory budget."""
_GRACE_PERIOD_SECONDS: Final = 5.0
"""A transfer does not count as slow until it has run for this long."""
_MIN_BYTES_PER_SECOND: Final = 256 * 1024


class TransferProgress:
    """Tracks the progress of one upload or download."""

    def __init__(self, http: BaseRequest, started_at: float) -> None:
        self._http = http
        self._started_at = started_at
        self._transferred_bytes = 0

    def add_bytes(self, size: int) -> None:
        """Record that the client has received or sent this many bytes."""
        self._transferred_bytes += size

    async def track_stream(self, body: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
        """Yield a body unchanged, and count its bytes."""
        async for piece in body:
            self.add_bytes(len(piece))
            yield piece

    def get_rate(self, now: float) -> float:
        """Return the average bytes per second, or infinity during the grace period."""
        elapsed = now - self._started_at
        return self._transferred_bytes / elapsed if elapsed > _GRACE_PERIOD_SECONDS else float("inf")

    def abort(self) -> None:
        """Close the client's connection. Its handler then fails with a ConnectionError."""
        if self._http.transport is not None:
            self._http.transport.abort()


class TransferLimiter:
    """Tracks and limits all transfers of the service. Owned by one event loop."""

    def __init__(self, clock: Clock, max_transfers: int = MAX_TRANSFERS) -> None:
        self._clock = clock
        self._max_transfers = max_transfers
        self._running: set[TransferProgress] = set()

    @contextmanager
    def track_transfer(self, http: BaseRequest) -> Iterator[TransferProgress]:
        """Track a transfer for the duration of the context; raises ServiceError SlowDown at the limit."""
        now = self._clock.monotonic()
        if len(self._running) >= self._max_transfers:
            slowest = min(self._running, key=lambda candidate: candidate.get_rate(now))
            if slowest.get_rate(now) >= _MIN_BYTES_PER_SECOND:
                raise ServiceError("SlowDown", "Please reduce your request rate.")
            self._running.remove(slowest)
            slowest.abort()
        get_connection(http).charge_transfer()
        transfer = TransferProgress(http, now)
        self._running.add(transfer)
        try:
            yield transfer
        finally:
            self._running.discard(transfer)
