"""Serves the authentication service's requests for key sets."""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.ports import Clock
from keystead.core.protocols.key_sets import ANSWERS, REQUESTS, KeySet
from keystead.errors import PeerUnavailable

_LASTING: Final = 120.0
"""A failure is reported for this long. If the keys are still needed, they have been requested again by then."""


class Fetching:
    """Fetches key sets on request, and tracks recent failures. Owned by one event loop."""

    def __init__(self, key_set: Callable[[str], bytes], report: Callable[[str], object], clock: Clock) -> None:
        """``fetch_key_set`` returns an issuer's keys or raises PeerUnavailable; it runs in a worker thread."""
        self._key_set = key_set
        self._report = report
        self._clock = clock
        self._failures: dict[str, tuple[float, str]] = {}
        """The time and reason of the last failure, by issuer."""

    @property
    def problem(self) -> str:
        """The reasons for recent failures to fetch keys; empty if there are none."""
        recent = self._clock.monotonic() - _LASTING
        return "; ".join([reason for failed, reason in self._failures.values() if failed > recent])

    async def answer(self, request: bytes) -> bytes:
        """Return the encoded response to a request; raises FormatError."""
        issuer = REQUESTS.decode(request).issuer
        try:
            found = KeySet(await asyncio.to_thread(self._key_set, issuer))
            self._failures.pop(issuer, None)
        except PeerUnavailable as error:
            self._failures[issuer] = self._clock.monotonic(), str(error)
            self._report(str(error))
            found = KeySet(b"", str(error))
        return ANSWERS.encode(found)
