"""Serves a service's audit trail to the archiver, if the service is configured to do so."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from keystead.bootstrap.runtime.trust_anchors import load_trusted_key
from keystead.core.audit.archiving import RetentionPolicy
from keystead.core.ports import ChannelHandler, Clock, Network
from keystead.errors import Refusal
from keystead.host.config.common_schema import AuditTrailConfiguration
from keystead.transport.audit_trail_server import ArchivableTrail, ArchiverConnection, AuditFileRemovalPolicy


@asynccontextmanager
async def serve_audit_trail(
    trail: ArchivableTrail,
    configuration: AuditTrailConfiguration,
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
    terms = AuditFileRemovalPolicy(archiver, RetentionPolicy(configuration.audit_keep, configuration.audit_share))
    accept = partial(connection, trail, clock, terms, on_refusal, on_removal)
    listener = await network.listen(configuration.audit_listen, accept)
    try:
        yield
    finally:
        await listener.close()
