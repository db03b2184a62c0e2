"""Serves a service's audit trail to the archiver, if the service is configured to do so."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from keystead.bootstrap.runtime.trust_anchors import load_trusted_key
from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.ports import ChannelHandler, Clock, Network
from keystead.errors import Refusal
from keystead.host.retention_clock import RetentionClock
from keystead.host.system import HostDisk
from keystead.transport.audit_trail_server import ArchivableTrail, ArchiverConnection, AuditFileRemovalPolicy

if TYPE_CHECKING:  # a module does not load the other services' schemas
    from keystead.host.config.module_schema import ModuleConfiguration
    from keystead.host.config.schema import AuthenticationConfiguration


@asynccontextmanager
async def serve_audit_trail(
    trail: ArchivableTrail,
    configuration: ModuleConfiguration | AuthenticationConfiguration,
    network: Network,
    clock: Clock,
    on_refusal: Callable[[Refusal], object],
    on_removal: Callable[[int], object],
    connection: Callable[..., ChannelHandler] = ArchiverConnection,
) -> AsyncIterator[None]:
    """Serve an audit trail to the archiver while the context is active.

    ``on_refusal`` is called for each rejected request and ``on_removal`` for each removed audit file, to log them. To
    serve other clients too, pass a custom handler factory as ``connection``. It must accept the same arguments as
    ArchiverConnection.
    """
    if configuration.audit_listen is None:
        yield
        return
    archiver = load_trusted_key(Path(configuration.archiver), "archiver") if configuration.archiver else None
    last_ran = trail.get_disk_usage().changed or clock.now()
    retention_clock = RetentionClock(HostDisk(Path(configuration.directory)), clock, last_ran)
    retention = RetentionPolicy(configuration.audit_keep, configuration.audit_share, retention_clock.measure_age)
    terms = AuditFileRemovalPolicy(archiver, retention)
    accept = partial(connection, trail, clock, terms, on_refusal, on_removal)
    listener = await network.listen(configuration.audit_listen, accept)
    clock_task = asyncio.create_task(retention_clock.run())
    try:
        yield
    finally:
        clock_task.cancel()
        await listener.close()
