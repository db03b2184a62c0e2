"""Locks for the processes of all hosts: PostgreSQL's advisory locks, which need no privileges.

A process holds all its locks on one dedicated connection. Concurrent acquisitions and releases share a round trip.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import parse_qs

import asyncpg

from keystead.core.database_urls import split_database_url
from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines import postgresql
from keystead.persistence.locking.locks import LockMode, LockTable, Release

MAX_EXCLUSIVE_LOCKS: Final = 1_600
"""Per process. If the server's lock table (6,400 entries by default) filled up, changes of keys would fail too."""
HEARTBEAT_SECONDS: Final = 1.0
"""A host that is cut off notices after this time and a statement timeout. The server frees its locks after 15 s."""
_POOLER_REASON: Final = "the database is behind a transaction pooler; connect the storage service to it directly"
_RUN_ACTIONS_SQL: Final = """
SELECT ARRAY(
    SELECT CASE action
        WHEN 'exclusive' THEN pg_try_advisory_lock(number)
        WHEN 'shared' THEN pg_try_advisory_lock_shared(number)
        WHEN 'probe' THEN pg_try_advisory_xact_lock_shared(number)
        WHEN 'release exclusive' THEN pg_advisory_unlock(number)
        WHEN 'release shared' THEN pg_advisory_unlock_shared(number)
    END
    FROM unnest(CAST($1 AS TEXT[]), CAST($2 AS BIGINT[])) AS actions (action, number)
) WHERE pg_backend_pid() = $3
"""
"""Does nothing and returns no row if a pooler has passed it to another session."""


class _Acquisition:
    """One call of ``try_acquire``."""

    def __init__(self, locks: Mapping[int, LockMode], on_loss: Callable[[], None]) -> None:
        self.locks = locks
        self.on_loss = on_loss
        self.exclusive_count = list(locks.values()).count(LockMode.EXCLUSIVE)
        self.taken: list[int] = []
        self.answered = asyncio.Event()
        self.is_abandoned = False


class AdvisoryLockTable(LockTable):
    """The locks of one process in one database. Works while ``run`` is running. Owned by one event loop."""

    def __init__(self, url: str, warn: Callable[[str], None]) -> None:
        """``warn`` gets the reason whenever this table cannot exclude other hosts."""
        self._connector = postgresql.PrimaryConnector(url)
        self._warn = warn
        self._is_pooled = parse_qs(split_database_url(url).query).get("pool_mode") == ["transaction"]
        self._is_unreachable = False
        self._has_work = asyncio.Event()
        self._pending: list[_Acquisition] = []
        self._active: set[_Acquisition] = set()
        """The acquisitions that are pending, or that hold locks in the current session."""

    async def try_acquire(self, locks: Mapping[int, LockMode], on_loss: Callable[[], None]) -> Release | None:
        """Take all locks, or return None and keep none if one is busy; raises RepositoryUnavailable without a primary.

        Behind a transaction pooler this always succeeds, and locks nothing.
        """
        if self._is_pooled:
            return lambda: None
        if self._is_unreachable:
            raise RepositoryUnavailable("the database has no reachable primary")
        acquisition = _Acquisition(locks, on_loss)
        if sum(other.exclusive_count for other in (acquisition, *self._active)) > MAX_EXCLUSIVE_LOCKS:
            return None
        self._active.add(acquisition)
        self._pending.append(acquisition)
        self._has_work.set()
        try:
            await acquisition.answered.wait()
        except asyncio.CancelledError:
            self._release(acquisition)
            raise
        if len(acquisition.taken) < len(locks):
            self._release(acquisition)
            return None
        return partial(self._release, acquisition)

    def _release(self, acquisition: _Acquisition) -> None:
        acquisition.is_abandoned = True
        self._has_work.set()

    async def run(self) -> None:
        """Keep a session with the primary until cancelled. Returns if the database is behind a transaction pooler."""
        while not self._is_pooled:
            try:
                await self._serve_session()
            except (*postgresql.TRANSIENT_ERRORS, asyncpg.PostgresError) as error:
                self._warn(str(postgresql.to_unavailable_error(error)))
            finally:
                self._end_session()
            await asyncio.sleep(postgresql.MAX_RETRY_DELAY_SECONDS)
        self._warn(_POOLER_REASON)

    async def _serve_session(self) -> None:
        connection = await self._connector.connect(command_timeout=postgresql.STATEMENT_TIMEOUT_SECONDS)
        try:
            connection.add_termination_listener(lambda _: self._has_work.set())
            session = await connection.fetchval("SELECT pg_backend_pid()")
            self._is_unreachable = False
            while not self._is_pooled:
                with suppress(TimeoutError):
                    async with asyncio.timeout(HEARTBEAT_SECONDS):
                        await self._has_work.wait()
                self._has_work.clear()
                await self._send_batch(connection, session)
        finally:
            connection.terminate()

    async def _send_batch(self, connection: postgresql.Connection, session: int) -> None:
        """Release the locks that are no longer needed, and answer all pending acquisitions."""
        abandoned = {acquisition for acquisition in self._active if acquisition.is_abandoned}
        self._active -= abandoned
        pending = [acquisition for acquisition in self._pending if not acquisition.is_abandoned]
        self._pending = []
        releases = [
            (f"release {acquisition.locks[number].value}", number)
            for acquisition in abandoned
            for number in acquisition.taken
            if acquisition.locks[number] is not LockMode.PROBE
        ]
        attempts = [(mode.value, number) for acquisition in pending for number, mode in acquisition.locks.items()]
        actions = releases + attempts
        results = await connection.fetchval(
            _RUN_ACTIONS_SQL, [action for action, _ in actions], [number for _, number in actions], session
        )
        if results is None:
            self._is_pooled = True
            return
        successes = iter(results[len(releases) :])
        for acquisition in pending:
            acquisition.taken = [number for number in acquisition.locks if next(successes)]
            acquisition.answered.set()

    def _end_session(self) -> None:
        """Tell the holders that their locks are lost, and let pending acquisitions fail."""
        self._is_unreachable = True
        for acquisition in self._active:
            if acquisition.taken and not acquisition.is_abandoned:
                acquisition.on_loss()
            acquisition.answered.set()
        self._active.clear()
        self._pending.clear()
