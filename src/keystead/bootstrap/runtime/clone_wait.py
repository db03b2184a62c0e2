"""Makes a clone's services wait for ``keystead take-over``, unless they use only local data (``spec/clones.md``)."""

import asyncio
from pathlib import Path
from typing import Any, Final

from keystead.backup.state import clones
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, wait_for_stop_signal
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.clock import HostClock
from keystead.host.config import schema
from keystead.host.config.service_table import SERVICES
from keystead.host.config.toml_io import load
from keystead.primitives.process_hardening import disable_memory_dumps

_POLL_INTERVAL_SECONDS: Final = 1.0


def wait_while_clone(service: str, config: Path) -> bool:
    """Return True as soon as the service may start, or False if a signal has stopped the wait."""
    try:
        configuration = load(config, SERVICES[service].schema)
    except OperatorError:
        return True  # the entry point reports that
    resource = clones.name_shared_resource(configuration)
    data = _locate_data_directory(configuration) if resource else None
    if data is None or not clones.is_clone(data):
        return True
    disable_memory_dumps()  # the configuration may have a password
    if service == service_names.COORDINATOR_SERVICE:
        clones.publish_machines(data)
    command = format_command("take-over", data=data.absolute())
    problem = f"{clones.CLONE_REASON}, and does not use {resource} until you run {command}"
    ServiceLog(service, HostClock()).error("take_over_awaited", reason=problem)
    return asyncio.run(_wait_for_take_over(configuration, data, problem))


def _locate_data_directory(configuration: Any) -> Path | None:  # noqa: ANN401 - that of any service
    if isinstance(configuration, schema.AuditConfiguration):
        return Path(configuration.directory).parent
    regions = getattr(configuration, "regions", [configuration])
    return Path(regions[0].domain_directory).parent if regions else None


async def _wait_for_take_over(configuration: Any, data: Path, problem: str) -> bool:  # noqa: ANN401 - as above
    async def report() -> MonitoringReport:
        return MonitoringReport(problem, ())

    stopped = asyncio.create_task(wait_for_stop_signal())
    group = configuration.group_may_connect
    async with serve_monitoring(report, HostClock(), configuration.monitoring, group_may_connect=group):
        while clones.is_clone(data) and not stopped.done():
            await asyncio.wait([stopped], timeout=_POLL_INTERVAL_SECONDS)
    return not stopped.done()
