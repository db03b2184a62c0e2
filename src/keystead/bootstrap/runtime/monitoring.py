"""Exposes a service's health and metrics on its monitoring socket, and over HTTP for Prometheus."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from mmap import PAGESIZE
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.self_tests import SelfTest
from keystead.core import common_metrics
from keystead.core.common_metrics import Sample
from keystead.core.failing_work import FAILING_WORK
from keystead.core.ports import Clock
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.run_record import locate_run_record, read_run_record
from keystead.primitives.cache import PROCESS_BUDGET
from keystead.transport.monitoring import ReadReport, ReportSender, read_reports_from_processes
from keystead.transport.unix import UnixNetwork, list_worker_addresses, make_worker_address

_PROC_SELF_DIRECTORY: Final = Path("/proc/self")


@asynccontextmanager
async def serve_monitoring(
    read: ReadReport,
    clock: Clock,
    monitoring: str | None,
    port: int | None = None,
    *,
    group_may_connect: bool = False,
    number: int = 1,
    self_tests: Sequence[SelfTest] = (),
) -> AsyncIterator[None]:
    """Serve health and metrics while the context is active.

    ``monitoring`` is a Unix socket address and ``port`` a loopback port; each is optional. ``read`` returns the
    service-specific report. ``number`` is this process's worker number. Only worker 1 listens on the port, and it
    reports for all workers. Raises OperatorError if the socket or port cannot be used.
    """
    started = clock.now() / 1000

    async def report() -> MonitoringReport:
        testing = asyncio.gather(*(test.collect_samples() for test in self_tests))
        try:
            service_report = await read()
        except OSError as error:  # without a report, it would seem to hang, and a restart does not repair a disk
            service_report = MonitoringReport(f"the service cannot examine its files: {error.strerror}", ())
        failures = FAILING_WORK.measure_failures(clock.monotonic())
        failing = [common_metrics.FAILING_WORK_METRIC.sample(seconds, event) for event, seconds in failures.items()]
        samples = [*service_report.samples, *failing, *_read_process_samples(started), *_read_cache_samples()]
        samples += [sample for failed in await testing for sample in failed]
        # The record is that of all workers together.
        if number == 1 and monitoring is not None and (record := read_run_record(locate_run_record(monitoring))):
            samples.append(common_metrics.RECENT_CRASHES_METRIC.sample(record.count_recent_crashes(clock.now())))
        return MonitoringReport(service_report.problem, tuple(samples))

    listener = None
    if monitoring is not None:
        network = UnixNetwork(group_may_connect=group_may_connect)
        listener = await network.listen(make_worker_address(monitoring, number), lambda: ReportSender(report))
    try:
        async with nullcontext() if port is None or number > 1 else _serve_http(port, report, monitoring, clock):
            yield
    finally:
        if listener is not None:
            await listener.close()


def _serve_http(
    port: int, report: ReadReport, monitoring: str | None, clock: Clock
) -> AbstractAsyncContextManager[None]:
    from keystead.transport.http import prometheus  # noqa: PLC0415 - a service without a port starts sooner

    async def reports() -> prometheus.Reports:
        addresses = [] if monitoring is None else list_worker_addresses(monitoring)
        if len(addresses) < 2:  # noqa: PLR2004 - several
            return {"": await report()}
        return await read_reports_from_processes(
            UnixNetwork(), {str(number): address for number, address in enumerate(addresses, start=1)}
        )

    return prometheus.serve_metrics(port, reports, clock)


def _read_process_samples(started: float) -> Iterator[Sample]:
    """Yield the metrics that every process reports about itself, under their standard Prometheus names."""
    yield common_metrics.PROCESS_START_TIME_METRIC.sample(started)
    yield common_metrics.CPU_SECONDS_METRIC.sample(time.process_time())
    with suppress(OSError):  # no proc file system
        yield common_metrics.RESIDENT_MEMORY_BYTES_METRIC.sample(
            int((_PROC_SELF_DIRECTORY / "statm").read_text().split()[1]) * PAGESIZE
        )
        yield common_metrics.OPEN_FILE_DESCRIPTORS_METRIC.sample(
            sum(1 for _ in (_PROC_SELF_DIRECTORY / "fd").iterdir())
        )


def _read_cache_samples() -> Iterator[Sample]:
    yield common_metrics.CACHE_BUDGET_BYTES_METRIC.sample(PROCESS_BUDGET.limit_bytes)
    for name, statistics in list(PROCESS_BUDGET.statistics.items()):
        if statistics.hits or statistics.misses or statistics.size_bytes:  # a service imports caches that it never uses
            yield common_metrics.CACHE_BYTES_METRIC.sample(statistics.size_bytes, name)
            yield common_metrics.CACHE_HITS_METRIC.sample(statistics.hits, name)
            yield common_metrics.CACHE_MISSES_METRIC.sample(statistics.misses, name)
            yield common_metrics.CACHE_EVICTIONS_METRIC.sample(statistics.evictions, name)
