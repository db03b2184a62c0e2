"""Keeps the fetched public keys of identity providers up to date.

Keys are fetched every 15 minutes. They are also fetched when no known key verifies a token, because issuers start
using new keys immediately, sometimes under the same id.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from math import inf
from typing import Final

import msgspec

from keystead.core.common_metrics import Sample
from keystead.core.identities import fetch_report
from keystead.core.identities.issuers import IssuerKey, Issuers, parse_key_set
from keystead.errors import PeerUnavailable
from keystead.services.authentication.error_reporting import report_errors

REFRESH_INTERVAL_SECONDS: Final = 900.0
"""Keys are fetched again after this time, so that withdrawn keys stop being accepted."""
RETRY_INTERVAL_SECONDS: Final = 5.0
"""The interval after a failed fetch, and for an issuer that has no keys yet, such as one just registered again."""
ON_DEMAND_FETCH_COOLDOWN_SECONDS: Final = 10.0
"""Tokens trigger at most one fetch in this time, because anyone can send tokens with unknown keys."""
MAX_REQUESTS_AWAITING_DOWNLOAD: Final = 16
"""Limit for requests that wait for a fetch, so that unauthenticated callers cannot block other requests."""
_POLL_INTERVAL_SECONDS: Final = 1.0


class _FetchAttempt(msgspec.Struct):
    started_at: float
    finished: asyncio.Event
    has_failed: bool = True


class IssuerKeyRefresher:
    """Fetches the keys of identity providers for one process. Owned by one event loop."""

    def __init__(
        self,
        issuers: Callable[[], Issuers],
        fetch: Callable[[str], Awaitable[bytes]],
        store: Callable[[str, tuple[IssuerKey, ...]], Awaitable[None]],
        report: Callable[[str], object],
    ) -> None:
        """``issuers`` returns the registered issuers, and ``fetch`` downloads the key set for an issuer's URL.

        ``store`` writes keys to the identity store. ``fetch`` and ``store`` may raise KeysteadError or OSError.
        """
        self._issuers = issuers
        self._fetch = fetch
        self._store = store
        self._report = report
        self._attempts: dict[str, _FetchAttempt] = {}
        """The latest attempt for each URL."""
        self._last_on_demand: dict[str, float] = {}
        """When a token last triggered a fetch, by URL."""
        self._outcomes: dict[str, list[Sample]] = {}
        """The failure or the skipped keys of the latest finished attempt, by URL."""
        self._waiting = 0

    def list_download_problems(self) -> Iterator[Sample]:
        """Yield monitoring samples for the problems in each issuer's latest key download.

        A failed download gives one sample. A successful download gives one for each of the first few unusable keys, and
        one that counts the rest.
        """
        for url in self._index_fetched_keys():
            yield from self._outcomes.get(url, ())

    async def refresh_on_demand(self, url: str) -> bool:
        """Fetch an issuer's keys because none of them verifies a token; return whether they may have changed.

        Raises PeerUnavailable if the fetch fails, or if too many requests are waiting for keys.
        """
        if url not in self._index_fetched_keys():
            return False
        if self._waiting >= MAX_REQUESTS_AWAITING_DOWNLOAD:
            raise PeerUnavailable("too many requests are waiting for an identity provider's keys")
        self._waiting += 1
        try:
            return await self._await_or_start_fetch(url)
        finally:
            self._waiting -= 1

    async def run(self) -> None:
        """Fetch keys until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                for url, keys in self._index_fetched_keys().items():
                    if self._is_due(url, has_keys=bool(keys)):
                        tasks.create_task(self._refresh_keys(url))
                await asyncio.sleep(_POLL_INTERVAL_SECONDS)

    async def _await_or_start_fetch(self, url: str) -> bool:
        attempt, now = self._attempts.get(url), asyncio.get_running_loop().time()
        if attempt is not None and not attempt.finished.is_set():
            await attempt.finished.wait()
        elif now >= self._last_on_demand.get(url, -inf) + ON_DEMAND_FETCH_COOLDOWN_SECONDS:
            self._last_on_demand[url] = now
            attempt = await self._refresh_keys(url)
        elif attempt is None or not attempt.has_failed:
            return False
        if attempt.has_failed:
            raise PeerUnavailable(f"the public keys of the identity provider {url} cannot be fetched")
        return True

    def _index_fetched_keys(self) -> dict[str, tuple[IssuerKey, ...]]:
        """Map each issuer's URL to its current public keys, skipping issuers whose keys an operator supplied."""
        return {issuer.url: issuer.keys for issuer in self._issuers() if issuer.is_fetched}

    def _is_due(self, url: str, *, has_keys: bool) -> bool:
        attempt = self._attempts.get(url)
        if attempt is None:
            return True
        age = REFRESH_INTERVAL_SECONDS if has_keys and not attempt.has_failed else RETRY_INTERVAL_SECONDS
        return attempt.finished.is_set() and asyncio.get_running_loop().time() >= attempt.started_at + age

    async def _refresh_keys(self, url: str) -> _FetchAttempt:
        """Fetch an issuer's keys, and store them if they have changed."""
        attempt = self._attempts[url] = _FetchAttempt(asyncio.get_running_loop().time(), asyncio.Event())
        skipped: list[str] = []

        def report_failure(reason: str) -> None:
            self._outcomes[url] = [
                fetch_report.build_issuer_status_metric(fetch_report.DOWNLOAD_FAILED_METRIC_NAME, url, reason)
            ]
            self._report(f"{url}: {reason}")

        try:
            with report_errors(report_failure):
                keys = parse_key_set(await self._fetch(url), skipped.append)
                if self._index_fetched_keys().get(url, keys) != keys:
                    await self._store(url, keys)
                attempt.has_failed = False
                self._outcomes[url] = fetch_report.build_metrics_for_unusable_keys(url, skipped)
        finally:
            attempt.finished.set()
        return attempt
