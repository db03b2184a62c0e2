"""Reading from a real standby, which streams from a real primary."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

from keystead.errors import RepositoryUnavailable
from keystead.host.system import HostClock
from keystead.persistence.engines import postgresql
from keystead.persistence.engines.engine import open_database, open_database_context, open_standbys
from keystead.persistence.engines.standbys import PostgresqlStandbys
from tests.postgresql import PostgresqlServer, running_server

MAX_STALENESS_SECONDS = 3600.0
IS_STANDBY_SQL = "SELECT pg_is_in_recovery()"


class SkippingClock(HostClock):
    """Lets a test leave out time."""

    skipped = 0.0

    def monotonic(self) -> float:
        """Return the host's time, and what was left out."""
        return super().monotonic() + self.skipped


async def wait_for_condition(holds: Callable[[], bool]) -> None:
    """Return when something holds that other processes bring about."""
    while not holds():  # noqa: ASYNC110 - there is no event
        await asyncio.sleep(0.02)


@asynccontextmanager
async def run_server_tracking(url: str, clock: HostClock) -> AsyncIterator[PostgresqlStandbys]:
    """Follow the servers within the block."""
    async with open_database_context(url) as database:
        standbys = open_standbys(url, database, database, clock, MAX_STALENESS_SECONDS)
        assert standbys is not None
        running = asyncio.create_task(standbys.run(lambda _: None))
        try:
            yield standbys
        finally:
            running.cancel()
            await asyncio.wait((running,))


async def is_reading_from_standby(standbys: PostgresqlStandbys) -> bool:
    """Return whether a standby answers a query."""
    ((is_standby,),) = await standbys.fetch(IS_STANDBY_SQL)
    assert standbys.are_in_use() or not is_standby
    return bool(is_standby)


@pytest.mark.slow
def test_a_standby_is_read_for_a_while_until_it_takes_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """But not by a user who cannot see whether it follows the primary."""

    async def script(server: PostgresqlServer, standby: PostgresqlServer) -> None:
        url = f"postgresql://keystead@/postgres?host={server.directory},{standby.directory}"
        clock = SkippingClock()
        async with (
            run_server_tracking(url, clock) as standbys,
            run_server_tracking(url.replace("keystead@", "blind@"), clock) as blind,
        ):
            assert not await is_reading_from_standby(blind)
            while not standbys.are_in_use():  # until it was seen to be complete
                await asyncio.sleep(0.5)
                with server.freeze():
                    await asyncio.wait((asyncio.create_task(wait_for_condition(standbys.are_in_use)),), timeout=3)
            with server.freeze():
                assert await is_reading_from_standby(standbys)
                assert not blind.are_in_use()
                clock.skipped = MAX_STALENESS_SECONDS
                with monkeypatch.context() as impatient, pytest.raises(RepositoryUnavailable):  # noqa: PT012
                    impatient.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 0.01)
                    await standbys.fetch(IS_STANDBY_SQL)
                await asyncio.to_thread(standby.promote)
                assert not await is_reading_from_standby(standbys)
            server.stop()

    monkeypatch.setattr(postgresql, "RETRY_TIMEOUT_SECONDS", 60)  # the test's host may be busy
    with running_server() as server:
        server.query("CREATE USER blind")
        with server.run_standby() as standby:
            asyncio.run(script(server, standby))


def test_no_standby_is_tracked_with_one_server_or_zero_staleness() -> None:
    for url, longest in (("keys.sqlite", 59), ("postgresql://one/keys", 59), ("postgresql://one,two/keys", -1)):
        database = open_database(url)
        assert open_standbys(url, database, database, HostClock(), longest) is None
