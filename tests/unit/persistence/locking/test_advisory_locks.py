"""Advisory locks on a real PostgreSQL server, for a user without privileges."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from keystead.errors import RepositoryUnavailable
from keystead.persistence.engines import postgresql
from keystead.persistence.locking import advisory_locks
from keystead.persistence.locking.advisory_locks import MAX_EXCLUSIVE_LOCKS, AdvisoryLockTable
from keystead.persistence.locking.locks import LockMode

pytestmark = pytest.mark.slow
SHARED, EXCLUSIVE, PROBE = LockMode


@pytest.fixture
def url(server):
    server.query("DROP ROLE IF EXISTS locker; CREATE ROLE locker LOGIN")
    url = server.format_url().replace("keystead@", "locker@")
    assert "locker" in url
    return url


@pytest.fixture(autouse=True)
def tolerate_a_busy_host(monkeypatch):
    monkeypatch.setattr(postgresql, "STATEMENT_TIMEOUT_SECONDS", 60)


def ignore(*_):
    return None


@asynccontextmanager
async def running_table(url, warn=ignore):
    table = AdvisoryLockTable(url, warn)
    async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(table.run())
        yield table
        running.cancel()


async def acquire(table, locks, on_loss=ignore):
    """Poll, because a release reaches the server in the background."""
    while True:
        with suppress(RepositoryUnavailable):
            if release := await table.try_acquire(locks, on_loss):
                return release
        await asyncio.sleep(0.01)


def test_conflicting_locks_exclude_other_sessions_until_their_last_holder_releases_them(url):
    async def scenario():
        async with running_table(url) as one, running_table(url) as other:
            first, second = await asyncio.gather(
                acquire(one, {1: SHARED, 2: EXCLUSIVE}), acquire(one, {1: SHARED, 3: PROBE})
            )
            attempts = ({1: EXCLUSIVE}, {1: PROBE}, {4: EXCLUSIVE, 2: SHARED}, {3: EXCLUSIVE}, {2: PROBE})
            results = await asyncio.gather(*[other.try_acquire(locks, ignore) for locks in attempts])
            assert [result is not None for result in results] == [False, True, False, True, False]
            await acquire(one, {4: EXCLUSIVE})
            first()
            await acquire(other, {2: EXCLUSIVE})
            assert await other.try_acquire({1: EXCLUSIVE}, ignore) is None
            second()
            await acquire(other, {1: EXCLUSIVE})

    asyncio.run(scenario())


def test_a_cancelled_acquisition_leaves_no_lock(url):
    async def scenario():
        async with running_table(url) as one, running_table(url) as other:
            for steps in range(10):
                attempt = asyncio.create_task(one.try_acquire({10 + steps: EXCLUSIVE}, ignore))
                for _ in range(steps):
                    await asyncio.sleep(0)
                attempt.cancel()
                with suppress(asyncio.CancelledError):
                    (await attempt)()
                await acquire(one, {20: SHARED})
                assert await other.try_acquire({10 + steps: EXCLUSIVE}, ignore)

    asyncio.run(scenario())


def test_a_holder_learns_that_its_session_ended_and_cannot_release_the_locks_of_the_next(url, server):
    async def scenario():
        async with running_table(url) as one:
            lost = asyncio.Event()
            release_lost = await acquire(one, {30: EXCLUSIVE}, lost.set)
            server.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'locker'")
            await lost.wait()
            await acquire(one, {30: EXCLUSIVE})
            release_lost()
            await acquire(one, {31: EXCLUSIVE})
            async with running_table(url) as other:
                assert await other.try_acquire({30: SHARED}, ignore) is None

    asyncio.run(scenario())


def test_a_process_cannot_fill_the_lock_table_of_the_server(url):
    async def scenario():
        async with running_table(url) as one:
            release = await acquire(one, dict.fromkeys(range(100, 100 + MAX_EXCLUSIVE_LOCKS), EXCLUSIVE))
            assert await one.try_acquire({40: EXCLUSIVE}, ignore) is None
            release()
            await acquire(one, {40: EXCLUSIVE})

    asyncio.run(scenario())


def test_an_unreachable_server_is_reported(tmp_path):
    async def scenario():
        warnings = []
        async with running_table(f"postgresql://locker@/postgres?host={tmp_path}", warnings.append) as one:
            assert await one.try_acquire({50: SHARED}, ignore) is None
            with pytest.raises(RepositoryUnavailable):
                await one.try_acquire({50: SHARED}, ignore)
        assert "the database failed" in warnings[0]

    asyncio.run(scenario())


@pytest.mark.parametrize("is_declared", [True, False])
def test_behind_a_transaction_pooler_nothing_is_locked_and_a_warning_says_so(url, server, monkeypatch, is_declared):
    if is_declared:
        url += "&pool_mode=transaction"
    else:
        in_another_session = advisory_locks._RUN_ACTIONS_SQL.replace("= $3", "= $3 + 1")  # noqa: SLF001
        monkeypatch.setattr(advisory_locks, "_RUN_ACTIONS_SQL", in_another_session)

    async def scenario():
        warnings = asyncio.Queue()
        async with running_table(url, warnings.put_nowait) as one:
            await acquire(one, {60: EXCLUSIVE})
            assert "transaction pooler" in await warnings.get()
            assert server.query("SELECT pg_try_advisory_lock(60)") == "t"

    asyncio.run(scenario())
