"""Entry point of the event reader, which indexes audit trails so that accounts can look up their events."""

import asyncio
import os
import sqlite3
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.socket_discovery import find_sockets
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError
from keystead.host.compose import record_start
from keystead.host.config.schema import EventsConfiguration
from keystead.host.config.toml_io import load
from keystead.host.retention_clock import RetentionClock
from keystead.host.service_names import EVENT_READER_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.host.volume_monitor import VolumeMonitor
from keystead.persistence.domain.domain_directory import DomainDirectory, poll_for_new_domain_tokens
from keystead.persistence.events.event_index import EventIndex
from keystead.primitives.process_hardening import harden_process
from keystead.services.event_reader.server import EventReader
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_INDEX_FILE: Final = "index.sqlite"
_NICE_INCREMENT: Final = 10
"""Lowers this process's CPU priority: on a busy host, serving requests matters more than indexing them."""


def serve(config: Path) -> int:
    """Run the event reader until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    record_start(EVENT_READER_SERVICE)
    configuration = load(config, EventsConfiguration)
    apply_cache_setting(configuration.cache_mib)
    domain = load_pinned_domain(configuration.domain_directory, configuration.domain)
    HostDisk(Path(configuration.directory)).lock()
    os.nice(_NICE_INCREMENT)
    run_event_loop(_serve(configuration, domain))
    return 0


async def _serve(configuration: EventsConfiguration, domain: DomainDirectory) -> None:
    clock, log = HostClock(), ServiceLog("events", HostClock())
    try:
        index = EventIndex(Path(configuration.directory) / _INDEX_FILE)
    except sqlite3.Error as error:
        raise OperatorError(
            f"cannot create the event index in {configuration.directory}: {error}",
            "check the owner of that directory and the free disk space",
        ) from None
    last_ran = index.get_disk_usage().changed or clock.now()
    retention_clock = RetentionClock(HostDisk(Path(configuration.directory)), clock, last_ran)
    reader = EventReader(
        UnixNetwork(),
        partial(find_sockets, configuration.trails),
        index,
        RetentionPolicy(configuration.keep, configuration.share, retention_clock.measure_age),
        lambda: domain.state,
        clock,
        partial(log.log_throttled, "warning"),
    )

    def measure_index() -> int:
        with suppress(sqlite3.Error):  # the reader reports a failing index
            return index.get_disk_usage().size
        return 0

    volume = VolumeMonitor(Path(configuration.directory), clock, measure_index)
    volume.poll()

    def log_rejection(error: Exception) -> None:
        log.log_throttled("warning", "lookup_refused", kind=type(error).__name__)

    async def monitoring_report() -> MonitoringReport:
        return MonitoringReport("", (*reader.collect_samples(), *volume.collect_samples()))

    group, port = configuration.group_may_connect, configuration.metrics_port
    self_tests = create_disk_tests(configuration.directory)
    async with (
        serve_monitoring(
            monitoring_report, clock, configuration.monitoring, port, group_may_connect=group, self_tests=self_tests
        ),
        asyncio.TaskGroup() as tasks,
    ):
        background_tasks = [
            tasks.create_task(reader.run()),
            tasks.create_task(retention_clock.run()),
            tasks.create_task(
                poll_for_new_domain_tokens(domain, log.create_throttled_logger("domain_directory_not_followed"))
            ),
        ]
        listener = await UnixNetwork(group_may_connect=group).listen(
            configuration.listen, lambda: RequestConnection(reader.handle_request, log_rejection)
        )
        await wait_for_stop_signal()
        await listener.close()
        for task in background_tasks:
            task.cancel()
    index.close()
