"""Entry point of the archiver, which copies audit trails to archives and log collectors."""

import asyncio
import platform
import ssl
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from keystead.bootstrap.configured import operator_identity
from keystead.bootstrap.runtime.socket_discovery import sockets_like
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.protocols.monitoring import Report
from keystead.errors import FormatError, OperatorError, PeerUnavailable, UsageError
from keystead.host.configuration import load
from keystead.host.optional_packages import installation
from keystead.host.role_configuration import AuditConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.primitives.process import harden_process
from keystead.services.archiver.archiver import Archiver
from keystead.services.archiver.archives import Archive, DirectoryArchive
from keystead.services.archiver.collector import PORT, Collector
from keystead.transport.unix import UnixNetwork

_BUCKET: Final = "s3://"
_COLLECTOR: Final = "syslog+tls://"
_SEE: Final = "see docs/how-to/audit-trail.md"
THREADS: Final = 64
"""Limits concurrent destinations. Each one, such as a network file system, can block a thread for a long time."""


def serve(config: Path) -> int:
    """Run the archiver until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, AuditConfiguration)
    disk = HostDisk(Path(configuration.directory))
    disk.hold()
    log = Log("audit", HostClock())
    archives, collectors = destinations(configuration)
    archiver = Archiver(
        UnixNetwork(),
        partial(sockets_like, configuration.trails),
        archives,
        collectors,
        operator_identity(configuration.signing_key).key,
        disk,
        partial(log.rarely, "error"),
    )
    run(_serve(configuration, archiver))
    return 0


async def _serve(configuration: AuditConfiguration, archiver: Archiver) -> None:
    async def monitoring_report() -> Report:
        return Report("", tuple(archiver.samples()))

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(THREADS))
    running = asyncio.create_task(archiver.run())
    stopped = asyncio.create_task(until_stopped())
    group = configuration.group_may_connect
    async with watched(
        monitoring_report, HostClock(), configuration.monitoring, configuration.metrics_port, group_may_connect=group
    ):
        await asyncio.wait((running, stopped), return_when=asyncio.FIRST_COMPLETED)
    if running.done():
        running.result()
    running.cancel()


def destinations(configuration: AuditConfiguration) -> tuple[Sequence[Archive], Sequence[Collector]]:
    """Return the configured archives and log collectors; raises OperatorError."""
    if not configuration.destinations:
        raise UsageError("destinations is empty", f"specify an archive or a log collector; {_SEE}")
    collectors = [one for one in configuration.destinations if one.startswith(_COLLECTOR)]
    archives = [archive_at(one) for one in configuration.destinations if one not in collectors]
    tls = _collector_tls(configuration) if collectors else None
    return archives, [] if tls is None else [Collector(*_address(one), tls, platform.node()) for one in collectors]


def archive_at(place: str) -> Archive:
    """Return the archive at an S3 URL or in a directory, which need not exist yet; raises OperatorError."""
    if "://" not in place:
        return DirectoryArchive(Path(place), HostDisk)
    if not place.startswith(_BUCKET):
        raise UsageError(f"{place} is neither an archive nor a log collector", _SEE)
    try:
        from keystead.services.archiver.s3 import BucketArchive  # noqa: PLC0415  # an optional dependency
    except ImportError:
        raise OperatorError("archives in S3 need boto3", f"run {installation('s3', 'boto3')}; {_SEE}") from None
    try:
        return BucketArchive(place)
    except (FormatError, PeerUnavailable) as error:
        raise UsageError(f"cannot use the archive {place}: {error}", _SEE) from None


def _collector_tls(configuration: AuditConfiguration) -> ssl.SSLContext:
    """Return the TLS context for connections to log collectors; raises OperatorError."""
    try:
        tls = ssl.create_default_context(cafile=configuration.collector_authorities or None)
        if configuration.collector_cert:
            tls.load_cert_chain(configuration.collector_cert, password="")
    except (ssl.SSLError, OSError) as error:
        raise OperatorError(
            f"cannot use collector_authorities or collector_cert: {error.strerror or error}",
            f"specify PEM files; {_SEE}",
        ) from None
    tls.minimum_version = ssl.TLSVersion.TLSv1_2
    return tls


def _address(place: str) -> tuple[str, int]:
    """Return the host and port of a log collector URL; raises UsageError."""
    try:
        parts = urlsplit(place)
        host, port = parts.hostname, parts.port or PORT
    except ValueError:
        host, port = None, PORT
    if not host or "@" in place or place.removeprefix(_COLLECTOR).count("/"):
        raise UsageError(f"{place} is not the address of a log collector", f"write {_COLLECTOR}HOST:PORT; {_SEE}")
    return host, port
