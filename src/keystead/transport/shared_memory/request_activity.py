"""Tells the front end processes of a host whether any of them has recently had fast or slow requests."""

from math import inf
from mmap import mmap
from typing import Final

FAST_REQUEST_MEMORY_SECONDS: Final = 1.0
"""How long after a fast request modules stay reserved for further ones."""
SLOW_REQUEST_MEMORY_SECONDS: Final = 0.25
"""How long after a slow request fast ones avoid the other modules. Short, because fewer modules then share the load."""
_TIME_BYTES: Final = 8
_FAST_INDEX: Final = 0
_SLOW_INDEX: Final = 1


class RequestActivity:
    """The monotonic times of the last fast and slow request. Create it before the processes are forked.

    The CPU writes each time atomically, so no lock is needed.
    """

    def __init__(self) -> None:
        """Start without requests."""
        self._times: memoryview[float] = memoryview(mmap(-1, 2 * _TIME_BYTES)).cast("d")
        self._times[_FAST_INDEX] = self._times[_SLOW_INDEX] = -inf

    def record_request(self, now: float, *, is_slow: bool) -> None:
        """Record that a module is executing a request."""
        self._times[_SLOW_INDEX if is_slow else _FAST_INDEX] = now

    def has_fast_requests(self, now: float) -> bool:
        """Whether there has recently been a fast request."""
        return now - self._times[_FAST_INDEX] < FAST_REQUEST_MEMORY_SECONDS

    def has_slow_requests(self, now: float) -> bool:
        """Whether there has recently been a slow request."""
        return now - self._times[_SLOW_INDEX] < SLOW_REQUEST_MEMORY_SECONDS
