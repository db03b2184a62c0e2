"""Keeps the fetched keys of identity providers up to date.

They are fetched every quarter of an hour, and when a token comes whose key is unknown: issuers use new keys at once.
"""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import Final

import msgspec

from keystead.core.identities.issuers import IssuerKey, Issuers, read_key_set
from keystead.errors import PeerUnavailable
from keystead.services.authentication.error_reporting import report_errors

AGE: Final = 900.0
"""Seconds after which keys are fetched again, so that withdrawn ones are refused."""
RETRY: Final = 5.0
"""The same after a failure, and for an issuer without keys, such as one that was removed and registered again."""
PAUSE: Final = 10.0
"""Seconds in which tokens have keys fetched once. Anybody can send some with unknown keys."""
MOST_WAITING: Final = 16
"""Limit for the requests that wait for keys, so that strangers cannot hold up others with them."""
_LOOK: Final = 1.0


class _Attempt(msgspec.Struct):
    begun: float
    over: asyncio.Event
    has_failed: bool = True


class IssuerKeys:
    """Fetches keys for one process. Owned by one event loop."""

    def __init__(
        self,
        issuers: Callable[[], Issuers],
        fetch: Callable[[str], Awaitable[bytes]],
        store: Callable[[str, tuple[IssuerKey, ...]], Awaitable[None]],
        report: Callable[[str], object],
    ) -> None:
        """``issuers`` returns those that are registered, and ``fetch`` the key set of the one with a URL.

        ``store`` changes the register. Both may raise KeysteadError or OSError.
        """
        self._issuers = issuers
        self._fetch = fetch
        self._store = store
        self._report = report
        self._attempts: dict[str, _Attempt] = {}
        """The last one for each URL."""
        self._sought: dict[str, float] = {}
        """When a token last had keys fetched, by URL."""
        self._waiting = 0

    async def seek(self, url: str) -> bool:
        """Have the keys of an issuer fetched because one is unknown, and return whether they may be others now.

        Raises PeerUnavailable if they cannot be fetched, or if too many requests wait for keys.
        """
        if url not in self._fetched():
            return False
        if self._waiting >= MOST_WAITING:
            raise PeerUnavailable("too many requests wait for keys")
        self._waiting += 1
        try:
            return await self._sought_now(url)
        finally:
            self._waiting -= 1

    async def run(self) -> None:
        """Fetch keys until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                for url, keys in self._fetched().items():
                    if self._is_due(url, has_keys=bool(keys)):
                        tasks.create_task(self._renew(url))
                await asyncio.sleep(_LOOK)

    async def _sought_now(self, url: str) -> bool:
        attempt, now = self._attempts.get(url), asyncio.get_running_loop().time()
        if attempt is not None and not attempt.over.is_set():
            await attempt.over.wait()
        elif now >= self._sought.get(url, -inf) + PAUSE:
            self._sought[url] = now
            attempt = await self._renew(url)
        elif attempt is None or not attempt.has_failed:
            return False
        if attempt.has_failed:
            raise PeerUnavailable("the keys cannot be fetched")
        return True

    def _fetched(self) -> dict[str, tuple[IssuerKey, ...]]:
        """Return the present keys that were fetched, by URL."""
        return {one.url: one.keys for one in self._issuers() if one.is_fetched}

    def _is_due(self, url: str, *, has_keys: bool) -> bool:
        attempt = self._attempts.get(url)
        if attempt is None:
            return True
        age = AGE if has_keys and not attempt.has_failed else RETRY
        return attempt.over.is_set() and asyncio.get_running_loop().time() >= attempt.begun + age

    async def _renew(self, url: str) -> _Attempt:
        """Fetch the keys of an issuer, and store them if they are others."""
        attempt = self._attempts[url] = _Attempt(asyncio.get_running_loop().time(), asyncio.Event())
        try:
            with report_errors(lambda reason: self._report(f"{url}: {reason}")):
                keys = read_key_set(await self._fetch(url))
                if self._fetched().get(url, keys) != keys:
                    await self._store(url, keys)
                attempt.has_failed = False
        finally:
            attempt.over.set()
        return attempt
