"""Limits the TLS handshakes with one host, so that an overloaded link still completes some of them in time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

MAX_HANDSHAKES_PER_HOST: Final = 4


class HandshakeLimiter:
    """Admits the newest waiter first, because the services behind older ones may have given up already."""

    def __init__(self) -> None:
        """All turns are free."""
        self._admitted: set[asyncio.Event] = set()
        self._waiting: list[asyncio.Event] = []

    @asynccontextmanager
    async def take_turn(self) -> AsyncIterator[None]:
        """Wait for a turn, and hold it within the block."""
        turn = asyncio.Event()
        self._waiting.append(turn)
        self._admit_newest()
        try:
            await turn.wait()
            yield
        finally:
            if turn.is_set():
                self._admitted.remove(turn)
            else:
                self._waiting.remove(turn)
            self._admit_newest()

    def _admit_newest(self) -> None:
        if self._waiting and len(self._admitted) < MAX_HANDSHAKES_PER_HOST:
            turn = self._waiting.pop()
            self._admitted.add(turn)
            turn.set()
