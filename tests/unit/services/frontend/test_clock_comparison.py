"""Front ends compare clocks over links, and leave requests to other hosts if theirs is wrong."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryUnavailable
from keystead.services.frontend import clock_comparison
from keystead.services.frontend.clock_comparison import ClockMonitor
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork
from tests.simulators.simulated_host import SettableClock
from tests.unit.services.link.joined_hosts import NAMES, Domain, Host, run_on_uvloop

MINUTE_MS = 60_000


class FrontEnd:
    """A front end that compares clocks, beside the link of its host."""

    def __init__(self, host: Host, others: dict[str, str], database: SettableClock) -> None:
        self.is_working = True
        self.certificate_expires = 1_000.0
        self._own_link = f"unix:{host.folder}/{host.name}.front-ends"
        self._host = host
        self._database = database
        self.clocks = ClockMonitor(UnixNetwork(), host.clock, self._read_database)
        self.clocks.set_hosts(others, self._own_link)
        self._compared = asyncio.Event()

    async def start(self) -> None:
        """Compare clocks from now on."""
        self._listener = await UnixNetwork().listen(self._own_link, self._host.readiness.accept_front_end_connection)
        self._task = asyncio.create_task(self.clocks.run(self._is_ready, self._describe_certificate))

    def _describe_certificate(self):
        expiry = metrics.CERTIFICATE_EXPIRY_METRIC.sample(self.certificate_expires)
        return expiry, metrics.CERTIFICATE_LIFETIME_METRIC.sample(500)

    async def stop(self) -> None:
        """Stop as the process does."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        await self._listener.close()

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Return when the condition holds after a comparison."""
        while not condition():
            self._compared.clear()
            await self._compared.wait()

    async def _is_ready(self) -> bool:
        self._compared.set()
        return self.is_working and self.clocks.is_clock_acceptable()

    async def _read_database(self) -> int:
        if not self._database.time:
            raise RepositoryUnavailable("there is none")
        return self._database.time


@asynccontextmanager
async def run_three_hosts(folder: Path, database: SettableClock) -> AsyncIterator[list[FrontEnd]]:
    """Yield the front ends of three joined hosts."""
    domain = Domain()
    hosts = [Host(domain, name, folder) for name in NAMES]
    front_ends = [
        FrontEnd(
            one,
            {other.name: f"unix:{one.forward_service(other, 'clock')}" for other in hosts if other is not one},
            database,
        )
        for one in hosts
    ]
    for one in front_ends:
        await one.start()
    try:
        yield front_ends
    finally:
        for front_end in front_ends:
            await front_end.stop()
        for host in hosts:
            await host.close()


@pytest.mark.slow
def test_a_host_with_a_wrong_clock_is_not_ready_while_others_can_serve(tmp_path: Path, monkeypatch) -> None:
    """It serves again when its clock is right, and when no other host can."""
    monkeypatch.setattr(clock_comparison, "COMPARISON_INTERVAL_SECONDS", 0.01)
    database = SettableClock()

    async def main() -> None:
        async with run_three_hosts(tmp_path, database) as (first, second, third):
            wrong = third._host.clock  # noqa: SLF001 - the host of the test
            wrong.time += 10 * MINUTE_MS
            await third.wait_until(lambda: not third.clocks.is_clock_acceptable())
            offsets = {one.labels: one.value for one in third.clocks.collect_samples() if "offset" in one.metric}
            assert offsets == {("host-a",): -600, ("host-b",): -600, (): -600}
            await first.wait_until(lambda: first.clocks.find_outliers() == {"host-c"})
            assert third.clocks.find_outliers() == set()  # its own clock may be wrong

            first.is_working = second.is_working = False
            await third.wait_until(third.clocks.is_clock_acceptable)
            second.is_working = True
            await third.wait_until(lambda: not third.clocks.is_clock_acceptable())
            database.time, stopped = 0, database.time
            await third.wait_until(third.clocks.is_clock_acceptable)
            database.time = stopped
            await third.wait_until(lambda: not third.clocks.is_clock_acceptable())
            wrong.time = stopped
            await third.wait_until(third.clocks.is_clock_acceptable)
            assert first.clocks.is_clock_acceptable()
            assert second.clocks.is_clock_acceptable()

    run_on_uvloop(main())


def test_hosts_learn_whether_others_serve_and_when_their_certificates_expire(tmp_path: Path, monkeypatch) -> None:
    """Also after a certificate was renewed."""
    monkeypatch.setattr(clock_comparison, "COMPARISON_INTERVAL_SECONDS", 0.01)

    async def main() -> None:
        async with run_three_hosts(tmp_path, SettableClock()) as (first, second, _):

            async def until_told(sample: Sample) -> None:
                await first.wait_until(lambda: sample in first.clocks.collect_samples())

            await until_told(metrics.HOST_READY_METRIC.sample(1, "host-b"))
            await until_told(metrics.HOST_CERTIFICATE_EXPIRY_METRIC.sample(1_000, "host-b"))
            second.certificate_expires = 2_000.0
            await until_told(metrics.HOST_CERTIFICATE_EXPIRY_METRIC.sample(2_000, "host-b"))
            await until_told(metrics.HOST_CERTIFICATE_LIFETIME_METRIC.sample(500, "host-b"))
            second.is_working = False
            await until_told(metrics.HOST_READY_METRIC.sample(0, "host-b"))
            assert first.clocks.get_host_reports()["host-b"].certificate_expires is None

    run_on_uvloop(main())


@pytest.mark.parametrize("time", [float("nan"), float("inf"), -1.0, 1e300])
def test_a_link_that_reports_no_valid_time_is_ignored(tmp_path: Path, time: float) -> None:
    """Nor one of an older version, which closes the connection."""

    async def report() -> MonitoringReport:
        return MonitoringReport("", (metrics.HOST_TIME_METRIC.sample(time),))

    async def main() -> None:
        address = f"unix:{tmp_path}/clock"
        listener = await UnixNetwork().listen(address, lambda: ReportSender(report))
        clocks = ClockMonitor(UnixNetwork(), SettableClock(), None)
        clocks.set_hosts({"host-b": address, "host-c": f"unix:{tmp_path}/nowhere"}, "")
        is_compared = asyncio.Event()

        async def is_ready() -> bool:
            is_compared.set()
            return False

        running = asyncio.create_task(clocks.run(is_ready))
        await is_compared.wait()
        assert list(clocks.collect_samples()) == []
        running.cancel()
        await listener.close()

    run_on_uvloop(main())
