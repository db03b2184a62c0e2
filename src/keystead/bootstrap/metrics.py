"""Entry point of the metrics exporter, which serves the metrics of all of a host's services to Prometheus."""

import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import run_event_loop, wait_for_stop_signal
from keystead.core.common_metrics import PROCESS_START_TIME_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import compose
from keystead.host.config.schema import MetricsConfiguration
from keystead.host.config.toml_io import load
from keystead.host.listener import resolve_listen_address
from keystead.host.system import HostClock
from keystead.primitives.process_hardening import harden_process
from keystead.transport import monitoring, unix
from keystead.transport.http import prometheus

_PROFILES_VARIABLE: Final = "KEYSTEAD_PROFILE_SERVICES"
"""Set by ``compose.yaml`` to the services that it configures, but starts only on request."""


def serve(config: Path) -> int:
    """Serve metrics until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    run_event_loop(_serve(config, load(config, MetricsConfiguration)))
    return 0


def drop_unused_profiles(
    reports: prometheus.Reports, addresses: Mapping[str, str], profiles: Collection[str]
) -> prometheus.Reports:
    """Leave out those of the ``profiles`` that Compose was not asked to run, so that no alert names them."""
    starts = [report.get_timestamp(PROCESS_START_TIME_METRIC) or 0 for report in reports.values() if report]
    silent = [name for name, report in reports.items() if report is None and name in profiles]
    unused = {name for name in silent if not compose.should_run(name, addresses[name], min(starts, default=0))}
    return {name: report for name, report in reports.items() if name not in unused}


async def _serve(config: Path, configuration: MetricsConfiguration) -> None:
    profiles = os.environ.get(_PROFILES_VARIABLE, "").split()

    async def read_reports() -> prometheus.Reports:
        services = load(config, MetricsConfiguration).processes  # reloaded, because modules are added and removed
        processes = {
            unix.make_worker_address(name, number): address
            for name, first in services.items()
            for number, address in enumerate(unix.list_worker_addresses(first), start=1)
        }
        reports = await monitoring.read_reports_from_processes(unix.UnixNetwork(), processes)
        return drop_unused_profiles(reports, processes, profiles)

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport("", ())

    clock = HostClock()
    async with (
        prometheus.serve_metrics(configuration.port, read_reports, clock, resolve_listen_address(configuration.host)),
        serve_monitoring(
            monitoring_report, clock, configuration.monitoring, group_may_connect=configuration.group_may_connect
        ),
    ):
        await wait_for_stop_signal()
