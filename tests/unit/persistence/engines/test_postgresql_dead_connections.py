"""Nothing waits forever on a connection that the server gave up during a partition."""

import asyncio
from contextlib import suppress

import pytest

from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines import postgresql, preflight, sqlite
from keystead.persistence.engines.copying import copy_to_sqlite, move_to_postgresql
from keystead.persistence.engines.engine import open_database_context
from tests.programs import require_root
from tests.simulators.database_relay import DatabaseRelay

pytestmark = pytest.mark.slow

FOREVER_SECONDS = 40
MORE_STATEMENTS_THAN_ARE_CACHED = 110


def test_a_query_survives_a_partition_while_the_driver_closes_an_old_statement(server):
    relay = DatabaseRelay(server, lambda message: message.startswith(b"C"), answers_keepalives=True)

    async def query():
        async with relay.listen(server.create_database()) as url, open_database_context(url) as database:
            for number in range(MORE_STATEMENTS_THAN_ARE_CACHED):
                with suppress(RepositoryUnavailable):  # a busy machine may have no time left for a retry
                    await database.fetch(f"SELECT {number}")
            return await database.fetch("SELECT 1")

    assert asyncio.run(asyncio.wait_for(query(), FOREVER_SECONDS))
    assert relay.has_cut


def test_the_copy_for_a_full_backup_fails_if_its_connection_is_dead(server, tmp_path, monkeypatch):
    require_root()  # some kernels let only root attach the packet filter
    monkeypatch.setattr(postgresql, "KEEPALIVE_INTERVAL_SECONDS", 1)
    monkeypatch.setattr(postgresql, "DEAD_CONNECTION_SECONDS", 2)
    relay = DatabaseRelay(server, lambda message: b"FROM key_tokens" in message, answers_keepalives=False)

    async def copy():
        async with relay.listen(server.create_database()) as url:
            task = asyncio.create_task(copy_to_sqlite(url, tmp_path / "copy"))
            await asyncio.wait([task], timeout=FOREVER_SECONDS)
            assert task.done()
            return task.exception()

    assert isinstance(asyncio.run(copy()), RepositoryUnavailable)
    assert relay.has_cut


async def move_empty_repository(url, file):
    sqlite.upgrade(file)
    await move_to_postgresql(file, url)


@pytest.mark.parametrize(
    ("work", "last_message"),
    [
        (copy_to_sqlite, b"FROM key_tokens"),
        (move_empty_repository, b"COPY "),
        (lambda url, _: postgresql.upgrade(url), b"pg_advisory_xact_lock"),
        (lambda url, _: postgresql.require_known_revision(url), b"to_regclass"),
        (lambda url, _: postgresql.list_durability_risks(url), b"pg_settings"),
        (lambda url, _: preflight.require_usable_database(url, None), b"to_regclass"),
    ],
    ids=["copy", "move", "upgrade", "revision", "durability", "preflight"],
)
def test_work_fails_if_a_proxy_keeps_its_silent_connection_alive(server, tmp_path, monkeypatch, work, last_message):
    monkeypatch.setattr(postgresql, "BULK_TIMEOUT_SECONDS", 3)
    monkeypatch.setattr(postgresql, "SCAN_TIMEOUT_SECONDS", 3)
    relay = DatabaseRelay(server, lambda message: last_message in message, answers_keepalives=True)

    async def run():
        async with relay.listen(server.create_database()) as url:
            task = asyncio.create_task(work(url, tmp_path / "copy"))
            await asyncio.wait([task], timeout=FOREVER_SECONDS)
            assert task.done()
            await (await postgresql.connect(url)).close()  # only one connection was silent
            return task.exception()

    assert isinstance(asyncio.run(run()), RepositoryUnavailable)
    assert relay.has_cut
