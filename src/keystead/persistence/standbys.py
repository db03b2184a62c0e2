"""Monitors the servers of a PostgreSQL database, and reads from a standby while there is no primary.

``core.standbys`` decides which standby may be read, and for how long.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.core.ports import Clock
from keystead.core.standbys import Position, Servers
from keystead.errors import RepositoryUnavailable
from keystead.persistence.database import Queries, Rows, Value
from keystead.persistence.key_reader import SqlKeyReader
from keystead.persistence.postgresql import PostgresqlDatabase, each_server

LOOK: Final = 0.25
_RECONSIDERED: Final = 0.1
"""A query without a response after this long may also be sent to another server."""
_POSITION: Final = """
SELECT is_primary,
CAST(CASE WHEN is_primary THEN pg_current_wal_flush_lsn() ELSE pg_last_wal_replay_lsn() END - '0/0' AS BIGINT),
CASE WHEN is_primary THEN CAST(CAST('x' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) AS BIT(32)) AS INT)
ELSE (SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming') END
FROM (SELECT NOT pg_is_in_recovery()) AS server (is_primary)
"""
"""WAL file names start with the timeline. Users without the role ``pg_monitor`` see no timeline on standbys."""


class PostgresqlStandbys(Queries):
    """Runs queries whose results may lack the newest changes. Owned by one event loop."""

    def __init__(self, url: str, database: PostgresqlDatabase, primary: Queries, clock: Clock, longest: float) -> None:
        """``primary`` queries the ``database`` at this URL. A standby may lag by up to ``max_lag_seconds``."""
        self._url = url
        self._database = database
        self._primary = primary
        self._clock = clock
        self._servers = Servers(longest)
        self._each: dict[str, PostgresqlDatabase] = {}
        self._reached: str | None = None
        """The primary that the database's connection pool is connected to."""
        self.reader = SqlKeyReader(self)

    def are_read(self) -> bool:
        """Return whether queries go to a standby now."""
        return bool(self._servers.readable(self._clock.monotonic()))

    async def fetch(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Return the rows of a query. If they come from a standby, ``is_reading_standby`` is true on return.

        A pending query is not cancelled in favor of another server: on a busy host, the servers might alternate
        forever.
        """
        asking: dict[str | None, asyncio.Future[Rows]] = {}
        try:
            while True:
                sources = self._sources()
                for source in [one for one, answer in asking.items() if answer.done()]:
                    answer = asking.pop(source)
                    if (answer.exception() is None and source is None) or source in sources:
                        return answer.result()
                if sources[0] not in asking:
                    queries = self._primary if sources[0] is None else self._each[sources[0]]
                    asking[sources[0]] = asyncio.ensure_future(queries.fetch(statement, values))
                await asyncio.wait(asking.values(), timeout=_RECONSIDERED, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for answer in asking.values():
                if not answer.cancel():
                    answer.exception()  # otherwise asyncio logs that the exception was never retrieved

    async def run(self, report: Callable[[bool], None]) -> None:
        """Monitor the servers until cancelled; call ``report`` whenever ``is_reading_standby`` changes."""
        looking: dict[str, asyncio.Task[None]] = {}
        were_read = False
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._reach_primaries())
            while True:
                servers = each_server(self._url)
                for url in looking.keys() - servers:
                    looking.pop(url).cancel()
                for url in servers - looking.keys():
                    looking[url] = tasks.create_task(self._follow(url))
                await asyncio.sleep(LOOK)
                if self.are_read() != were_read:
                    were_read = not were_read
                    report(were_read)

    async def _reach_primaries(self) -> None:
        """Reconnect the database to each new primary. Each connection to a vanished host would take seconds to fail."""
        while True:
            await asyncio.sleep(LOOK)
            primary = next(iter(self._servers.primaries(self._clock.monotonic())), self._reached)
            if primary is not None and primary != self._reached:
                await self._database.reconnect(primary)
                with suppress(RepositoryUnavailable):
                    await self._database.fetch("SELECT 1")
                    self._reached = primary

    async def _follow(self, url: str) -> None:
        server = self._each[url] = PostgresqlDatabase(f"{url}{'&' if '?' in url else '?'}target_session_attrs=any")
        try:
            while True:
                asked = self._clock.monotonic()
                with suppress(RepositoryUnavailable):
                    (answer,) = await server.fetch(_POSITION)
                    self._servers.note(url, Position(*answer), asked, self._clock.monotonic())
                await asyncio.sleep(LOOK)
        finally:
            del self._each[url]
            self._servers.keep(self._each)
            server.abandon()

    def _sources(self) -> Sequence[str | None]:
        """Return the readable standbys, or else a new primary, or else None for the connected primary."""
        now = self._clock.monotonic()
        new = [one for one in self._servers.primaries(now)[:1] if one != self._reached]
        return self._servers.readable(now) or new or [None]
