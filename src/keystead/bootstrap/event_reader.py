"""Entry point of the event reader, which indexes audit trails so that accounts can look up their events."""

import asyncio
import os
import sqlite3
from functools import partial
from pathlib import Path
from typing import Final

from keystead.bootstrap.runtime.socket_discovery import sockets_like
from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.audit.archiving import Retention
from keystead.core.protocols.monitoring import Report
from keystead.errors import OperatorError
from keystead.host.configuration import load
from keystead.host.role_configuration import EventsConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import DomainDirectory, follow
from keystead.persistence.event_index import EventIndex
from keystead.primitives.process import harden_process
from keystead.services.event_reader.server import EventReader
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_INDEX: Final = "index.sqlite"
_NICENESS: Final = 10
"""Lowers this process's CPU priority: on a busy host, serving requests matters more than indexing them."""


def serve(config: Path) -> int:
    """Run the event reader until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, EventsConfiguration)
    domain = pinned_domain(configuration.domain_directory, configuration.domain)
    HostDisk(Path(configuration.directory)).hold()
    os.nice(_NICENESS)
    run(_serve(configuration, domain))
    return 0


async def _serve(configuration: EventsConfiguration, domain: DomainDirectory) -> None:
    clock, log = HostClock(), Log("events", HostClock())
    try:
        index = EventIndex(Path(configuration.directory) / _INDEX)
    except sqlite3.Error as error:
        raise OperatorError(
            f"cannot create the event index in {configuration.directory}: {error}", "check its owner, and the disk"
        ) from None
    reader = EventReader(
        UnixNetwork(),
        partial(sockets_like, configuration.trails),
        index,
        Retention(configuration.keep, configuration.share),
        lambda: domain.state,
        clock,
        partial(log.rarely, "warning"),
    )

    def log_rejection(error: Exception) -> None:
        log.rarely("warning", "lookup_refused", kind=type(error).__name__)

    async def monitoring_report() -> Report:
        return Report("", tuple(reader.samples()))

    group, port = configuration.group_may_connect, configuration.metrics_port
    async with (
        watched(monitoring_report, clock, configuration.monitoring, port, group_may_connect=group),
        asyncio.TaskGroup() as tasks,
    ):
        lasting = [
            tasks.create_task(reader.run()),
            tasks.create_task(follow(domain, log.reporter("domain_directory_not_followed"))),
        ]
        listener = await UnixNetwork(group_may_connect=group).listen(
            configuration.listen, lambda: RequestConnection(reader.answer, log_rejection)
        )
        await until_stopped()
        await listener.close()
        for task in lasting:
            task.cancel()
    index.close()
