"""A lease in the shared database: one of several processes holds it, and only the holder can write.

The holder increments a renewal counter. The other processes watch that counter with their own clocks, so the hosts'
clocks need not agree. Each write of the holder checks the lease's epoch in the same transaction. A holder that was
paused, and resumes after another process has taken over, therefore cannot change anything.
"""

import asyncio
from collections.abc import Awaitable, Hashable, Sequence
from functools import partial
from typing import Final

from keystead.errors import LeaseLost, RepositoryError
from keystead.persistence import database

RENEWAL_INTERVAL_SECONDS: Final = 1.0
"""Also the interval at which other processes poll the lease."""
LEASE_TIMEOUT_SECONDS: Final = 4.0
"""Another process takes over after this long without a renewal."""
SELECT_LEASE: Final = "SELECT epoch, holder, renewals FROM leases WHERE name = ?"
CREATE_LEASE_SQL: Final = """
INSERT INTO leases (name, epoch, holder, renewals) VALUES (?, 0, '', 0) ON CONFLICT (name) DO NOTHING
"""
TAKE_OVER_LEASE_SQL: Final = """
UPDATE leases SET epoch = epoch + 1, holder = ?, renewals = 0 WHERE name = ? AND epoch = ? AND renewals = ?
"""
RENEW_LEASE_SQL: Final = "UPDATE leases SET renewals = renewals + 1 WHERE name = ? AND epoch = ?"
SELECT_LEASE_EPOCH: Final = "SELECT epoch FROM leases WHERE name = ?"
_SELECT_LEASES: Final = "SELECT name, holder, epoch, renewals FROM leases"


async def find_running_holders(shared: database.Queries) -> dict[str, str]:
    """Return the processes that renew a lease, by the lease's name. That takes several seconds."""
    before = set(map(tuple, await shared.fetch(_SELECT_LEASES)))
    if not before:
        return {}
    # Long enough for another process to replace a holder that was lost just now.
    await asyncio.sleep(LEASE_TIMEOUT_SECONDS + 2 * RENEWAL_INTERVAL_SECONDS)
    return {row[0]: row[1] for row in await shared.fetch(_SELECT_LEASES) if tuple(row) not in before}


class LeaseGuardedDatabase(database.Database):
    """A database wrapper whose writes succeed only while this process holds the lease. Owned by one event loop."""

    def __init__(self, shared: database.Database, name: str, holder: str, *, is_contended: bool) -> None:
        """``holder`` is a unique name for this process that stays the same across restarts.

        If the lease is not contended, because all processes are on one host, the last process to start gets it
        immediately.
        """
        self._shared = shared
        self._name = name
        self._holder = holder
        self._is_contended = is_contended
        self._epoch = 0
        self.other_holder = ""
        """The process that held the lease at the last poll; empty if there was none."""

    async def acquire(self) -> None:
        """Wait until this process holds the lease, retrying after database failures."""
        loop = asyncio.get_running_loop()
        seen, since = (-1, 0), 0.0
        while True:
            try:
                epoch, holder, renewals = await self._read_lease()
                if (epoch, renewals) != seen:
                    seen, since = (epoch, renewals), loop.time()
                is_free = holder in {"", self._holder} or not self._is_contended
                if (is_free or loop.time() - since >= LEASE_TIMEOUT_SECONDS) and await self._try_take_over(
                    epoch, renewals
                ):
                    return
                self.other_holder = holder
            except RepositoryError:
                seen = (-1, 0)  # the holder could not renew either
            await asyncio.sleep(RENEWAL_INTERVAL_SECONDS)

    async def keep_renewing_lease(self) -> None:
        """Keep renewing the lease, and return when another process has taken over."""
        while True:
            await asyncio.sleep(RENEWAL_INTERVAL_SECONDS)
            try:
                if not await self._renew():
                    return
            except RepositoryError:
                continue  # nobody can take over either

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run a short read-only query and return its rows. Reading does not require the lease."""
        return await self._shared.fetch(statement, values)

    async def fetch_durable_rows(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run ``Database.fetch_durable_rows`` on the underlying database."""
        return await self._shared.fetch_durable_rows(statement, values)

    async def scan(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Return the rows of a potentially slow query on the underlying database."""
        return await self._shared.scan(statement, values)

    def write[T](self, work: database.TransactionWork[T], contended: Hashable = None) -> Awaitable[T]:
        """Run ``work`` in a transaction; roll back and raise LeaseLost if another process has taken over the lease."""
        return self._shared.write(partial(self._write, work), contended)

    async def list_lagging_replicas(self) -> list[str]:
        """Return the database replicas that are unreachable or lagging."""
        return await self._shared.list_lagging_replicas()

    async def close(self) -> None:
        """Close the database, as ``Database.close`` does."""
        await self._shared.close()

    async def _write[T](self, work: database.TransactionWork[T], transaction: database.Transaction) -> T:
        rows = await transaction.fetch_and_lock_rows(SELECT_LEASE_EPOCH, (self._name,))
        if not rows or rows[0][0] != self._epoch:
            raise LeaseLost("another process has taken over")
        return await work(transaction)

    async def _read_lease(self) -> tuple[int, str, int]:
        rows = await self._shared.fetch(SELECT_LEASE, (self._name,))
        if not rows:
            await self._execute(CREATE_LEASE_SQL, self._name)
            return 0, "", 0
        epoch, holder, renewals = rows[0]
        return epoch, holder, renewals

    async def _try_take_over(self, epoch: int, renewals: int) -> bool:
        taken = await self._execute(TAKE_OVER_LEASE_SQL, self._holder, self._name, epoch, renewals)
        if taken:
            self._epoch = epoch + 1
        return bool(taken)

    async def _renew(self) -> bool:
        """Return whether this process still holds the lease, and renew the lease if other hosts compete for it."""
        if self._is_contended:
            return bool(await self._execute(RENEW_LEASE_SQL, self._name, self._epoch))
        return (await self._read_lease())[0] == self._epoch

    async def _execute(self, statement: str, *values: database.Value) -> int:
        return await self._shared.write(lambda transaction: transaction.execute(statement, values))
