"""When a host counts as cut off, in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from keystead.core.identities.store_reports import StoreReport, StoreReports
from keystead.errors import RepositoryUnavailable
from keystead.host.system import HostDisk
from keystead.identifiers import OperatorId
from keystead.services.authentication import lag_monitor
from tests.simulators.identity_trail import SERVICE
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SimClock

REPORTER: Any = SimpleNamespace(operator=SERVICE.operator.id, key=SERVICE.key)


class Host:
    """One process of an authentication service, and the database as it sees it."""

    def __init__(self, host_count: int, disk: HostDisk) -> None:
        self.disk = disk
        self.reaches_primary = True
        self.stored_generation = 1
        self.file = SimpleNamespace(generation=1, ciphertext=b"store")
        services = {bytes([number]): SimpleNamespace(name=f"host-{number}") for number in range(host_count)}
        state: Any = SimpleNamespace(get_operators_with_permission=lambda _: services)
        self.credentials: Any = SimpleNamespace(file=self.file)
        loop: Any = asyncio.get_running_loop()
        self.monitor = lag_monitor.LagMonitor(self.credentials, disk, lambda: state, SimClock(loop), pytest.fail)

    async def fetch(self, statement: str, _values: object = ()) -> list[tuple[int]]:
        if not self.reaches_primary:
            await asyncio.sleep(5)
            raise RepositoryUnavailable("no server answers")
        return [(self.stored_generation,)] if statement.startswith("SELECT generation") else []

    async def is_cut_off_after(self, seconds: float) -> bool:
        await asyncio.sleep(seconds)
        return self.monitor.is_cut_off()


Story = Callable[[Host], Awaitable[None]]


@pytest.fixture
def run_story(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., None]:
    def run(story: Story, host_count: int = 3, *, reaches_primary: bool = True) -> None:
        async def main() -> None:
            host = Host(host_count, HostDisk(tmp_path))
            host.reaches_primary = reaches_primary

            @asynccontextmanager
            async def open_database(_url: str) -> AsyncIterator[Host]:
                yield host

            monkeypatch.setattr(lag_monitor, "open_database_context", open_database)
            monkeypatch.setattr(lag_monitor, "write_store_report", AsyncMock())
            running = asyncio.create_task(host.monitor.run("database", REPORTER, lambda: True))
            await story(host)
            assert not running.done()

        simulate(main)

    return run


def test_a_host_is_cut_off_after_a_minute_without_the_primary(run_story):
    async def story(host: Host) -> None:
        assert not await host.is_cut_off_after(0.1)
        host.reaches_primary = False
        assert not await host.is_cut_off_after(58)
        assert await host.is_cut_off_after(2)
        host.reaches_primary = True
        assert not await host.is_cut_off_after(7)

    run_story(story)


@pytest.mark.parametrize(("host_count", "is_cut_off"), [(1, False), (2, True)])
def test_a_start_without_the_primary_counts_as_cut_off_unless_the_host_is_alone(run_story, host_count, is_cut_off):
    async def story(host: Host) -> None:
        assert await host.is_cut_off_after(0.1) == is_cut_off
        assert await host.is_cut_off_after(120) == is_cut_off

    run_story(story, host_count, reaches_primary=False)


@pytest.mark.parametrize(("new_generation", "seconds"), [(2, 2), (1, 20)], ids=["caught up", "forged generation"])
def test_a_host_that_returns_first_waits_for_the_changes_that_it_has_missed(run_story, new_generation, seconds):
    async def story(host: Host) -> None:
        host.reaches_primary, host.stored_generation = True, 2
        assert await host.is_cut_off_after(12)
        host.file.generation = new_generation
        assert not await host.is_cut_off_after(seconds)

    run_story(story, reaches_primary=False)


def test_a_host_that_is_always_slightly_behind_is_not_cut_off(run_story):
    async def story(host: Host) -> None:
        await asyncio.sleep(1)
        host.stored_generation = 2
        assert not any([await host.is_cut_off_after(1) for _ in range(120)])

    run_story(story)


def test_a_host_that_has_lacked_a_change_refuses_requests_from_its_next_start_on(run_story, monkeypatch):
    async def report_newer_store(_database, _state) -> StoreReports:
        other = OperatorId(bytes(16))
        return {other: StoreReport(other, 2, is_serving=True, time=int(asyncio.get_running_loop().time()))}

    async def story(host: Host) -> None:
        await asyncio.sleep(15)
        assert host.credentials.is_lagging
        restarted = Host(3, host.disk)
        restarted.monitor.resume()
        running = asyncio.create_task(restarted.monitor.run("database", None, lambda: True))
        for _ in range(60):
            assert restarted.credentials.is_lagging
            await asyncio.sleep(0.5)
        restarted.file.generation = 2
        await asyncio.sleep(2)
        assert (restarted.credentials.is_lagging, running.done()) == (False, False)

    monkeypatch.setattr(lag_monitor, "read_store_reports", report_newer_store)
    run_story(story)


def test_a_change_is_confirmed_only_by_a_later_poll_and_a_report_that_has_it(run_story, monkeypatch):
    generations = [1, 1]  # the third host has never reported

    async def read_reports(*_: object) -> StoreReports:
        reports = [
            StoreReport(OperatorId(bytes([n])), one, is_serving=True, time=0) for n, one in enumerate(generations)
        ]
        return {report.operator: report for report in reports}

    async def story(host: Host) -> None:
        await asyncio.sleep(2.5)
        assert host.monitor.list_unconfirmed_services(2) == ["host-2"]
        host.stored_generation = generations[0] = 2
        assert host.monitor.list_unconfirmed_services(0) == ["host-0", "host-1", "host-2"]
        await asyncio.sleep(2)
        assert host.monitor.list_unconfirmed_services(2) == ["host-1", "host-2"]

    monkeypatch.setattr(lag_monitor, "read_store_reports", read_reports)
    run_story(story)
