"""Serves the authentication service's requests for key sets."""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.ports import Clock
from keystead.core.protocols.key_sets import JWKS_REQUEST_CODEC, JWKS_RESPONSE_CODEC, JwksResponse
from keystead.errors import PeerUnavailable

_FAILURE_TTL_SECONDS: Final = 120.0
"""A failure is reported for this long. If the keys are still needed, they have been requested again by then."""


class JwksDownloadServer:
    """Fetches key sets on request, and tracks recent failures. Owned by one event loop."""

    def __init__(self, fetch_key_set: Callable[[str], bytes], report: Callable[[str], object], clock: Clock) -> None:
        """``fetch_key_set`` returns an issuer's keys or raises PeerUnavailable; it runs in a worker thread."""
        self._fetch_key_set = fetch_key_set
        self._report = report
        self._clock = clock
        self._failures: dict[str, tuple[float, str]] = {}
        """The time and reason of the last failure, by issuer."""

    @property
    def recent_failures(self) -> str:
        """The reasons for recent failures to fetch keys; empty if there are none."""
        cutoff = self._clock.monotonic() - _FAILURE_TTL_SECONDS
        return "; ".join([reason for failed_at, reason in self._failures.values() if failed_at > cutoff])

    async def handle_request(self, request: bytes) -> bytes:
        """Return the encoded response to a request; raises FormatError."""
        issuer = JWKS_REQUEST_CODEC.decode(request).issuer
        try:
            response = JwksResponse(await asyncio.to_thread(self._fetch_key_set, issuer))
            self._failures.pop(issuer, None)
        except PeerUnavailable as error:
            self._failures[issuer] = self._clock.monotonic(), str(error)
            self._report(str(error))
            response = JwksResponse(b"", str(error))
        return JWKS_RESPONSE_CODEC.encode(response)
