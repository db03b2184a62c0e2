"""Entry point of the metrics exporter, which serves the metrics of all of a host's services to Prometheus."""

from pathlib import Path

from keystead.bootstrap.serving import run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.protocols.monitoring import Report
from keystead.host.configuration import load
from keystead.host.role_configuration import MetricsConfiguration
from keystead.host.system import HostClock
from keystead.primitives.process import harden_process
from keystead.transport import monitoring, prometheus, unix


def serve(config: Path) -> int:
    """Serve metrics until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    run(_serve(config, load(config, MetricsConfiguration)))
    return 0


async def _serve(config: Path, configuration: MetricsConfiguration) -> None:
    async def read_reports() -> prometheus.Reports:
        roles = load(config, MetricsConfiguration).processes  # reloaded, because modules are added and removed
        processes = {
            unix.numbered(name, number): address
            for name, first in roles.items()
            for number, address in enumerate(unix.all_numbered(first), start=1)
        }
        return await monitoring.read_reports(unix.UnixNetwork(), processes)

    async def monitoring_report() -> Report:
        return Report("", ())

    stop = prometheus.serve(configuration.port, read_reports, configuration.host)
    try:
        async with watched(
            monitoring_report, HostClock(), configuration.monitoring, group_may_connect=configuration.group_may_connect
        ):
            await until_stopped()
    finally:
        stop()
