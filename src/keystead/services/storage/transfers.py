"""Limits concurrent uploads and downloads, each of which holds a connection to the object store.

At the limit, the slowest client is disconnected if it is below a minimum rate. So slow clients cannot lock others out.
"""

from collections.abc import AsyncIterable, AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Final

from aiohttp.web import BaseRequest

from keystead.core.ports import Clock
from keystead.errors import ServiceError

MOST: Final = 512
_GRACE: Final = 5.0
"""A transfer does not count as slow during this time."""
_SLOW: Final = 256 * 1024


class Transfer:
    """Tracks the progress of one upload or download."""

    def __init__(self, http: BaseRequest, began: float) -> None:
        self._http = http
        self._began = began
        self._passed = 0

    def passed(self, size: int) -> None:
        """Record that the client has received or sent this many bytes."""
        self._passed += size

    async def sent(self, body: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
        """Yield a body unchanged, and count its bytes."""
        async for piece in body:
            self.passed(len(piece))
            yield piece

    def rate(self, now: float) -> float:
        """Return the average bytes per second, or infinity during the grace period."""
        lasted = now - self._began
        return self._passed / lasted if lasted > _GRACE else float("inf")

    def break_off(self) -> None:
        """Close the client's connection. Its handler then fails with a ConnectionError."""
        if self._http.transport is not None:
            self._http.transport.abort()


class Transfers:
    """Tracks and limits all transfers of the service. Owned by one event loop."""

    def __init__(self, clock: Clock, most: int = MOST) -> None:
        self._clock = clock
        self._most = most
        self._running: set[Transfer] = set()

    @contextmanager
    def begin(self, http: BaseRequest) -> Iterator[Transfer]:
        """Track a transfer for the duration of the context; raises ServiceError SlowDown at the limit."""
        now = self._clock.monotonic()
        if len(self._running) >= self._most:
            slowest = min(self._running, key=lambda one: one.rate(now))
            if slowest.rate(now) >= _SLOW:
                raise ServiceError("SlowDown", "Please reduce your request rate.")
            self._running.remove(slowest)
            slowest.break_off()
        transfer = Transfer(http, now)
        self._running.add(transfer)
        try:
            yield transfer
        finally:
            self._running.discard(transfer)
