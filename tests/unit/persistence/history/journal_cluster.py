"""Services that share a database and its change journal."""

from contextlib import asynccontextmanager

import pytest

from keystead.core.keys.record import KeyTransaction
from keystead.persistence.engines import copying, engine
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_copy import JournalCopy
from keystead.services.coordinator.journal_keeper import JournalManager
from tests.unit.persistence.conftest import make_ports
from tests.unit.persistence.keys.key_changes import KEY, OLD, OTHER, make_metadata_change, make_new_key_change


class Clock:
    time = 1_700_000_000_000

    def now(self):
        return self.time

    def monotonic(self):
        return self.time / 1000


class Host:
    """A coordinator's part, which can be restarted."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        self.copy = JournalCopy(cluster.folder / name / "journal.sqlite")
        self.is_listed = True
        self.events = []
        self._start()

    def _start(self):
        async def is_member():
            return self.is_listed

        def log(_level, event, **_fields):
            self.events.append(event)

        self.keeper = JournalManager(self.cluster.database, self.copy, self.name, is_member, self.cluster.clock, log)

    async def restart(self):
        await self.copy.close()
        self._start()

    async def catch_up(self):
        for _ in range(1000):
            if not await self.keeper.run_maintenance():
                return
        pytest.fail("the keeper never finishes its work")


class Cluster:
    """A database with two hosts. Tests take snapshots of all its rows, and roll it back to them."""

    def __init__(self, database, folder):
        self.database, self.folder, self.clock = database, folder, Clock()
        self.ports = make_ports(database)
        self.journal = SqlJournal(database)
        self.a, self.b = Host(self, "a"), Host(self, "b")

    async def create(self, key_id=KEY):
        await self.ports.writer.apply(KeyTransaction((make_new_key_change(key_id),)))

    async def change(self, head, key_id=KEY, *, revokes_access=False, records_use=False, **fields):
        stored = await self.ports.reader.get_record(key_id)
        change = KeyTransaction((make_metadata_change(head, stored.head, key_id=key_id, **fields),))
        await self.ports.writer.apply(change, revokes_access=revokes_access, records_use=records_use)

    async def snapshot(self, tables=copying.TABLES_IN_COPY_ORDER):
        return {table: sorted(map(tuple, await self.database.fetch(f"SELECT * FROM {table}"))) for table in tables}  # noqa: S608

    async def roll_back(self, snapshot):
        async def restore(transaction):
            for table in reversed(snapshot):
                await transaction.execute(f"DELETE FROM {table}")  # noqa: S608
            for table, rows in snapshot.items():
                for row in rows:
                    await transaction.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)  # noqa: S608

        await self.database.write(restore)

    async def catch_up(self):
        await self.a.catch_up()
        await self.b.catch_up()

    async def count_lost(self):
        summary = await lost_changes.summarize_losses(self.database)
        return 0 if summary is None else summary.changes

    async def lose_a_change(self):
        """Lose a change of KEY that both hosts have seen. OTHER is not affected."""
        await self.create()
        await self.create(OTHER)
        await self.catch_up()
        before = await self.snapshot()
        await self.change(b"disabled")
        await self.catch_up()
        await self.roll_back(before)


@asynccontextmanager
async def open_cluster(repository, folder):
    async with engine.open_database_context(repository) as database:
        cluster = Cluster(database, folder)
        try:
            await cluster.ports.fence.allow_writes(OLD, 1)
            yield cluster
        finally:
            await cluster.a.copy.close()
            await cluster.b.copy.close()
