"""Monitors the servers of a PostgreSQL database, and reads from a standby while there is no primary.

``core.standbys`` decides which standby may be read, and for how long.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.core import emergency_mode
from keystead.core.ports import Clock
from keystead.core.standbys import ReplicationLagTracker, WalPosition
from keystead.errors import RepositoryUnavailable
from keystead.persistence import emergency_switch
from keystead.persistence.database import Queries, Rows, Value
from keystead.persistence.engines.postgresql import (
    PostgresqlDatabase,
    allow_standbys,
    find_server_list_file,
    list_server_urls,
)
from keystead.persistence.keys.key_reader import SqlKeyReader

POLL_INTERVAL_SECONDS: Final = 0.25
_HEDGE_DELAY_SECONDS: Final = 0.1
"""A query without a response after this long may also be sent to another server."""
_SELECT_WAL_POSITION: Final = """
SELECT is_primary,
CAST(CASE WHEN is_primary THEN pg_current_wal_flush_lsn() ELSE pg_last_wal_replay_lsn() END - '0/0' AS BIGINT),
CASE WHEN is_primary THEN CAST(CAST('x' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8) AS BIT(32)) AS INT)
ELSE (SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming') END
FROM (SELECT NOT pg_is_in_recovery()) AS server (is_primary)
"""
"""Selects a server's role, WAL position and timeline. A primary's timeline is the start of its WAL file name.

Database users without the role ``pg_monitor`` see no timeline on standbys.
"""


class PostgresqlStandbys(Queries):
    """Runs queries whose results may lack the newest changes. Owned by one event loop."""

    def __init__(
        self, url: str, database: PostgresqlDatabase, primary: Queries, clock: Clock, max_lag_seconds: float
    ) -> None:
        """``primary`` queries the ``database`` at this URL. A standby may lag by up to ``max_lag_seconds``."""
        self._url = url
        self._database = database
        self._primary = primary
        self._clock = clock
        self._servers = ReplicationLagTracker(max_lag_seconds)
        self._databases_by_url: dict[str, PostgresqlDatabase] = {}
        self._connected_primary: str | None = None
        """The primary that the database's connection pool is connected to."""
        self._is_emergency_switch_on = is_emergency_switch_on(url, clock)
        self.reader = SqlKeyReader(self)
        self.emergency_queries: Queries = _EmergencyQueries(self, primary)
        """Reads from a standby only in emergency mode, and otherwise from the primary."""

    def are_in_use(self) -> bool:
        """Return whether queries go to a standby now."""
        return bool(self._list_readable_standbys())

    def is_in_emergency_mode(self) -> bool:
        """Return whether an operator has turned emergency mode on, and no primary responds."""
        return self._is_emergency_switch_on and not self._servers.list_primaries(self._clock.monotonic())

    async def fetch(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Run a query on the primary or, while there is no primary, on a standby, and return its rows.

        If the rows came from a standby, ``are_in_use()`` returns True immediately after this call.

        When the choice of server changes, the query is also sent to the new server, and the earlier attempt keeps
        running. If it were cancelled, a busy host might switch between servers forever without finishing the query.
        """
        pending: dict[str | None, asyncio.Future[Rows]] = {}
        try:
            while True:
                sources = self._choose_servers()
                for source in [server for server, response in pending.items() if response.done()]:
                    response = pending.pop(source)
                    if (response.exception() is None and source is None) or source in sources:
                        return response.result()
                if sources[0] not in pending:
                    queries = self._primary if sources[0] is None else self._databases_by_url[sources[0]]
                    pending[sources[0]] = asyncio.ensure_future(queries.fetch(statement, values))
                await asyncio.wait(pending.values(), timeout=_HEDGE_DELAY_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for response in pending.values():
                if not response.cancel():
                    response.exception()  # otherwise asyncio logs that the exception was never retrieved

    async def fetch_durable_rows(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Run the query on the primary, because a standby cannot tell which of its changes will survive a failover."""
        return await self._primary.fetch_durable_rows(statement, values)

    async def run(self, report: Callable[[bool], None]) -> None:
        """Monitor the servers until cancelled; call ``report`` whenever ``are_in_use()`` changes."""
        pollers: dict[str, asyncio.Task[None]] = {}
        was_reading_standby = False
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._reconnect_on_failover())
            while True:
                servers = list_server_urls(self._url)
                for url in pollers.keys() - servers:
                    pollers.pop(url).cancel()
                for url in servers - pollers.keys():
                    pollers[url] = tasks.create_task(self._poll_server(url))
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
                self._is_emergency_switch_on = is_emergency_switch_on(self._url, self._clock)
                if self.are_in_use() != was_reading_standby:
                    was_reading_standby = not was_reading_standby
                    report(was_reading_standby)

    async def _reconnect_on_failover(self) -> None:
        """Switch the connection pool to each new primary, instead of waiting for each old connection to time out."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            primary = next(iter(self._servers.list_primaries(self._clock.monotonic())), self._connected_primary)
            if primary is not None and primary != self._connected_primary:
                await self._database.reconnect(primary)
                with suppress(RepositoryUnavailable):
                    await self._database.fetch("SELECT 1")
                    self._connected_primary = primary

    async def _poll_server(self, url: str) -> None:
        server = self._databases_by_url[url] = PostgresqlDatabase(allow_standbys(url))
        try:
            while True:
                queried_at = self._clock.monotonic()
                with suppress(RepositoryUnavailable):
                    (response,) = await server.fetch(_SELECT_WAL_POSITION)
                    self._servers.update_wal_position(url, WalPosition(*response), queried_at, self._clock.monotonic())
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
        finally:
            del self._databases_by_url[url]
            self._servers.forget_servers_not_in(self._databases_by_url)
            server.terminate()

    def _choose_servers(self) -> Sequence[str | None]:
        """Return the URLs of the servers to query: the readable standbys if there are any, otherwise the primary.

        None stands for the primary that the connection pool already uses. A new primary after a failover is listed by
        URL.
        """
        now = self._clock.monotonic()
        new = [server for server in self._servers.list_primaries(now)[:1] if server != self._connected_primary]
        return self._list_readable_standbys() or new or [None]

    def _list_readable_standbys(self) -> list[str]:
        return self._servers.list_readable_standbys(self._clock.monotonic(), is_emergency=self._is_emergency_switch_on)


class _EmergencyQueries(Queries):
    """Queries that need the primary, except in emergency mode."""

    def __init__(self, standbys: PostgresqlStandbys, primary: Queries) -> None:
        self._standbys = standbys
        self._primary = primary

    async def fetch(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Run a query, and return its rows."""
        source = self._standbys if self._standbys.is_in_emergency_mode() else self._primary
        return await source.fetch(statement, values)

    async def fetch_durable_rows(self, statement: str, values: Sequence[Value] = ()) -> Rows:
        """Run the query on the primary."""
        return await self._primary.fetch_durable_rows(statement, values)


def is_emergency_switch_on(url: str, clock: Clock) -> bool:
    """Return whether emergency mode is turned on for the built-in cluster at this URL, and has not expired."""
    server_list = find_server_list_file(url)
    expires = None if server_list is None else emergency_switch.read_expiry(server_list.parent)
    return emergency_mode.is_in_force(expires, clock.now())
