"""Entry point of the metrics exporter, which serves the metrics of all of a host's services to Prometheus."""

from pathlib import Path

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import run_event_loop, wait_for_stop_signal
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.config.schema import MetricsConfiguration
from keystead.host.config.toml_io import load
from keystead.host.listener import resolve_listen_address
from keystead.host.system import HostClock
from keystead.primitives.process_hardening import harden_process
from keystead.transport import monitoring, unix
from keystead.transport.http import prometheus


def serve(config: Path) -> int:
    """Serve metrics until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    run_event_loop(_serve(config, load(config, MetricsConfiguration)))
    return 0


async def _serve(config: Path, configuration: MetricsConfiguration) -> None:
    async def read_reports() -> prometheus.Reports:
        services = load(config, MetricsConfiguration).processes  # reloaded, because modules are added and removed
        processes = {
            unix.make_worker_address(name, number): address
            for name, first in services.items()
            for number, address in enumerate(unix.list_worker_addresses(first), start=1)
        }
        return await monitoring.read_reports_from_processes(unix.UnixNetwork(), processes)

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
