"""Chooses among the addresses of interchangeable services, so that only one request waits for a failed service."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.errors import PeerUnavailable

PROBE_INTERVAL_SECONDS: Final = 1.0


class AddressFailover:
    """Ranks an address last from its failure until it answers a probe in the background. Owned by one event loop."""

    def __init__(self, get_addresses: Callable[[], Sequence[str]], probe: Callable[[str], Awaitable[object]]) -> None:
        """``get_addresses`` lists them by preference. ``probe`` changes nothing, and raises PeerUnavailable."""
        self._get_addresses = get_addresses
        self._probe = probe
        self._probing: dict[str, asyncio.Task[None]] = {}

    def rank_addresses(self) -> list[str]:
        """Return all addresses in the order in which to try them."""
        return sorted(self._get_addresses(), key=self.has_failed)

    def has_failed(self, address: str) -> bool:
        """Return whether an address has answered no probe since it last failed."""
        return address in self._probing

    def report_failure(self, address: str) -> None:
        """Prefer the other addresses until this one has recovered."""
        if not self.has_failed(address) and len(self._get_addresses()) > 1:
            self._probing[address] = asyncio.get_running_loop().create_task(self._wait_for_recovery(address))

    async def call_first_available[T](self, request: Callable[[str], Awaitable[T]]) -> T:
        """Try a request that is harmless to repeat at one address after another; raises PeerUnavailable."""
        failure = PeerUnavailable("no service is configured")
        for address in self.rank_addresses():
            try:
                return await request(address)
            except PeerUnavailable as error:
                self.report_failure(address)
                failure = error
        raise failure

    def close(self) -> None:
        """Stop probing."""
        while self._probing:
            self._probing.popitem()[1].cancel()

    async def _wait_for_recovery(self, address: str) -> None:
        while address in self._get_addresses():
            with suppress(PeerUnavailable):
                await self._probe(address)
                break
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
        del self._probing[address]
