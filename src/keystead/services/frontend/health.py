"""Checks which of the front end's dependencies work, for health checks."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec
from msgspec import structs

from keystead.core.failures import FailureCode
from keystead.core.keys.repository import KeyReader
from keystead.core.ports import Clock
from keystead.errors import RecordError, RepositoryError
from keystead.identifiers import KeyId
from keystead.key_requests.ports import StandbyDatabases
from keystead.transport.http.health import RESULT_CACHE_SECONDS

_KEY_ID_FOR_DATABASE_PROBE: Final = KeyId("")


class FrontEndHealth(msgspec.Struct, frozen=True):
    """Which of the front end's dependencies work. Nothing here is secret."""

    modules: bool
    authentication: bool
    repository: bool
    clock: bool = True
    """Whether the host's clock is correct, judging by the other hosts and the database."""
    primary: bool = True
    """False while keys are read from a standby of the database: they can be used, but not changed."""

    @property
    def keys_can_be_used(self) -> bool:
        """Whether requests can be served."""
        return self.modules and self.authentication and self.repository and self.clock

    @property
    def failures(self) -> list[FailureCode]:
        """The dependencies whose failure keeps requests from being served."""
        return [FailureCode(name) for name, works in structs.asdict(self).items() if not works and name != "primary"]

    @property
    def problem(self) -> str:
        """A message that lists the failing dependencies; empty if requests can be served."""
        return f"not working: {', '.join(self.failures)}" if self.failures else ""


class HealthCheck:
    """Checks the processes that the front end depends on."""

    def __init__(
        self,
        modules: Sequence[Callable[[], Awaitable[bool]]],
        can_authenticate: Callable[[], Awaitable[bool]],
        readers: Sequence[KeyReader],
        clock: Clock,
        is_clock_right: Callable[[], bool] = lambda: True,
        standbys: Sequence[StandbyDatabases] = (),
    ) -> None:
        """``modules`` and ``readers`` have one entry per region.

        Each function in ``modules`` returns whether a security module of its region responds.

        ``can_authenticate`` returns whether requests can be authenticated in all regions.
        """
        self._modules = modules
        self._can_authenticate = can_authenticate
        self._readers = readers
        self._clock = clock
        self._is_clock_right = is_clock_right
        self._standbys = standbys
        self._lock = asyncio.Lock()
        self._health = FrontEndHealth(modules=False, authentication=False, repository=False)
        self._expires = float("-inf")
        self.has_failed = False
        """Whether the last check found that keys cannot be used, or cannot be changed."""

    async def get_health(self) -> FrontEndHealth:
        """Return the health across all regions, from a result at most ``RESULT_CACHE_SECONDS`` old."""
        async with self._lock:
            if self._clock.monotonic() >= self._expires:
                self._health = await self._check()
                # Without a database primary, this host may be cut off from the others. Its clients should move to those
                # hosts, where they may still be able to change keys.
                self.has_failed = not (self._health.keys_can_be_used and self._health.primary)
                self._expires = self._clock.monotonic() + RESULT_CACHE_SECONDS
            return self._health

    async def is_ready(self) -> bool:
        """Return whether requests can be served."""
        return (await self.get_health()).keys_can_be_used

    async def _check(self) -> FrontEndHealth:
        modules = all([await is_responsive() for is_responsive in self._modules])
        authentication = await self._can_authenticate()
        repository = all([await self._can_read_from_database(reader) for reader in self._readers])
        primary = not any(standbys.are_in_use() for standbys in self._standbys)
        return FrontEndHealth(modules, authentication, repository, self._is_clock_right(), primary)

    async def _can_read_from_database(self, reader: KeyReader) -> bool:
        try:
            await reader.get_record(_KEY_ID_FOR_DATABASE_PROBE)
        except RepositoryError, RecordError:
            return False
        return True
