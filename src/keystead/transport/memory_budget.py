"""The memory that a listener's connections and requests may use together (``spec/http.md``)."""

from collections.abc import Callable
from time import monotonic
from typing import Final

MIB: Final = 1024 * 1024
MAX_UNSENT_BYTES: Final = 4096
"""A connection stops writing when this much waits for room in the kernel's buffer."""
TLS_CONNECTION_BYTES: Final = 48 * 1024
TLS_COPIES_OF_RESPONSE: Final = 3
"""TLS holds an unread response in several buffers, one of which never shrinks."""
_RESERVABLE_FRACTION: Final = 0.6
"""The part of the callers' share that requests may reserve. The rest remains for their connections."""
_FRACTION_AFTER_EVICTION: Final = 0.9
"""Several connections are evicted at once, because choosing them requires sorting all."""


class EvictionLog:
    """Where all listeners of a process report evictions, so that none can be set up without a log."""

    def __init__(self) -> None:
        self.write: Callable[[str], None] = lambda _reason: None


EVICTION_LOG: Final = EvictionLog()


class _Share:
    """The connections that draw on one part of a budget."""

    def __init__(self, name: str, limit_bytes: int) -> None:
        self.name = name
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.connections: set[ConnectionMemory] = set()

    def make_room(self) -> bool:
        """Evict the connections that have held the most for the longest; return whether the limit is now kept."""
        now = monotonic()
        candidates = [memory for memory in self.connections if memory.size and not memory.is_busy]
        candidates.sort(key=lambda memory: memory.size * (now - memory.waiting_since))
        while candidates and self.used_bytes > self.limit_bytes * _FRACTION_AFTER_EVICTION:
            candidates.pop().evict()
        return self.used_bytes <= self.limit_bytes


class MemoryBudget:
    """One share for connections that have authenticated, and one for strangers. Owned by one event loop."""

    def __init__(self, *, stranger_bytes: int, caller_bytes: int = 0) -> None:
        self.strangers: Final = _Share("strangers", stranger_bytes)
        self.callers: Final = _Share("callers", caller_bytes)
        self.reservable_bytes = int(caller_bytes * _RESERVABLE_FRACTION)


class ConnectionMemory:
    """What one connection, and the request that is being served on it, are charged."""

    __slots__ = ("_budget", "_on_evicted", "_reserved_bytes", "_share", "is_busy", "size", "waiting_since")

    def __init__(self, budget: MemoryBudget, on_evicted: Callable[[], object]) -> None:
        """Start as a stranger. ``on_evicted`` must drop the connection's buffers, and call ``resize`` or ``close``."""
        self._budget = budget
        self._on_evicted: Callable[[], object] | None = on_evicted
        """None once the connection is closed."""
        self._reserved_bytes = 0
        self._share = budget.strangers
        self._share.connections.add(self)
        self.size = 0
        self.is_busy = False
        """Whether a request is being served, whose memory closing the connection would not free."""
        self.waiting_since = monotonic()

    def resize(self, size: int) -> None:
        """Set the charge for the connection and its buffers. Beyond the share, this or others are evicted."""
        if self._on_evicted is None:
            return
        share, growth = self._share, size - self.size
        self.size = size
        share.used_bytes += growth
        if growth > 0 and share.used_bytes > share.limit_bytes and not share.make_room():
            self.evict()

    def reserve(self, size: int) -> bool:
        """Charge an authenticated request until ``finish_request``; return False if it must be throttled.

        From now on, the connection draws on the callers' share.
        """
        budget = self._budget
        callers = budget.callers
        if self._share is not callers and not self._join_callers():
            return False
        # A request must leave as much as it takes, so that large requests cannot shut out small ones.
        if 2 * size > budget.reservable_bytes:
            return False
        budget.reservable_bytes -= size
        self._reserved_bytes += size
        callers.used_bytes += size
        return callers.used_bytes <= callers.limit_bytes or callers.make_room()

    def finish_request(self) -> None:
        """Release what the request has reserved."""
        self.is_busy = False
        if self._reserved_bytes:
            self._budget.reservable_bytes += self._reserved_bytes
            self._share.used_bytes -= self._reserved_bytes
            self._reserved_bytes = 0
        self.waiting_since = monotonic()
        if self._on_evicted is None:
            self.close()

    def evict(self) -> None:
        """Make the connection give up its memory."""
        if self._on_evicted is not None:
            EVICTION_LOG.write(f"a listener's {self._share.limit_bytes // MIB} MiB for {self._share.name} are in use")
            self._on_evicted()

    def close(self) -> None:
        """Release the charge. A client that hangs up on a running request stays charged until that has finished."""
        self._on_evicted = None
        if not self.is_busy:
            self._share.connections.discard(self)
            self._share.used_bytes -= self.size
            self.size = 0

    def _join_callers(self) -> bool:
        callers = self._budget.callers
        if callers.used_bytes > callers.limit_bytes and not callers.make_room():
            return False
        self._share.connections.discard(self)
        self._share.used_bytes -= self.size
        self._share = callers
        callers.connections.add(self)
        callers.used_bytes += self.size
        return True
