"""Limits the objects of each client, so that one client cannot use up its account's key quota."""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final

import msgspec

from keystead.core.ports import Clock
from keystead.errors import ServiceError

_RECOUNT_INTERVAL_SECONDS: Final = 2.0
"""Counting reads an index entry for each object, which is too slow for every request."""


class _Usage(msgspec.Struct):
    counted_at: float = float("-inf")
    created: int = 0
    """The objects that this process has created."""
    others: int = 0
    """All other objects, as of the last count."""
    reserved: int = 0
    """The objects that this process is creating."""


class ObjectLimit:
    """Owned by one event loop. Several hosts can together exceed the limit by what they create between two counts."""

    def __init__(self, max_objects: int, count_objects: Callable[[str], Awaitable[int]], clock: Clock) -> None:
        """``count_objects`` returns how many keys the objects of a client occupy, given the client's ARN."""
        self._max_objects = max_objects
        self._count_objects = count_objects
        self._clock = clock
        self._usage: defaultdict[str, _Usage] = defaultdict(_Usage)

    @asynccontextmanager
    async def reserve(self, client: str, count: int) -> AsyncIterator[None]:
        """Count the objects that the block creates; raises LimitExceededException or RepositoryError before it runs."""
        usage, now = self._usage[client], self._clock.monotonic()
        if now - usage.counted_at >= _RECOUNT_INTERVAL_SECONDS:
            created_before = usage.created  # what is created during the query may count twice, but never goes missing
            usage.others = await self._count_objects(client) - created_before
            usage.counted_at = now
        if usage.others + usage.created + usage.reserved + count > self._max_objects:
            raise ServiceError(
                "LimitExceededException",
                f"The client has reached its limit of {self._max_objects} objects, which includes those destroyed in "
                "the last 30 days. An operator can raise max_objects_per_client in [overrides.kmip] of keystead.toml.",
            )
        usage.reserved += count
        try:
            yield
            usage.created += count
        finally:
            usage.reserved -= count
