"""Exponential backoff, for retries, reconnections and restarts."""

from math import inf
from typing import Final

from keystead.core.ports import Randomness

INITIAL_RECONNECT_DELAY_SECONDS: Final = 0.02
MAX_RECONNECT_DELAY_SECONDS: Final = 0.5
"""Short, so that a client reconnects well within two seconds of its peer's restart."""
GREETING_TIMEOUT_SECONDS: Final = 5.0
"""How long a reconnecting client waits for its peer's first messages.

It exceeds the time that a link allows for its TLS handshake. Otherwise a busy link would spend all its time on
connections that their clients have given up, and never recover.
"""


class Backoff:
    """A sequence of delays that double up to a maximum. The defaults suit reconnecting to another service."""

    def __init__(
        self,
        initial_seconds: float = INITIAL_RECONNECT_DELAY_SECONDS,
        max_seconds: float = MAX_RECONNECT_DELAY_SECONDS,
        *,
        jitter: Randomness | None = None,
        stable_seconds: float = inf,
    ) -> None:
        """With ``jitter``, each delay is shortened at random by up to half, so that clients do not retry together.

        An attempt that stays up for more than ``stable_seconds`` counts as a success; see ``next_delay``.
        """
        self._initial_seconds = self._delay_seconds = initial_seconds
        self._max_seconds = max_seconds
        self._jitter = jitter
        self._stable_seconds = stable_seconds

    def next_delay(self, uptime_seconds: float = 0.0, max_seconds: float | None = None) -> float:
        """Return the seconds to wait before the next attempt.

        The delays start over if the last attempt's ``uptime_seconds`` exceed ``stable_seconds``. ``max_seconds``
        overrides the maximum for this delay only.
        """
        if uptime_seconds > self._stable_seconds:
            self.reset()
        delay = min(self._delay_seconds, max_seconds or self._max_seconds)
        self._delay_seconds = delay * 2
        return delay if self._jitter is None else delay * (0.5 + self._jitter.generate_bytes(1)[0] / 512)

    def reset(self) -> None:
        """Start over with the initial delay, after a success."""
        self._delay_seconds = self._initial_seconds
