"""Entry point of the archiver, which copies audit trails to archives and log collectors."""

import asyncio
import platform
import ssl
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, apply_cache_setting, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.runtime.socket_discovery import find_sockets
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import FormatError, OperatorError, PeerUnavailable, UsageError
from keystead.host.config.schema import AuditConfiguration
from keystead.host.config.toml_io import load
from keystead.host.pem_files import load_certificate_chain, open_pem_file
from keystead.host.system import HostClock, HostDisk
from keystead.host.volume_monitor import VolumeMonitor
from keystead.host.volumes import find_missing_volume
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.tls import create_client_context
from keystead.services.archiver.archiver import Archiver
from keystead.services.archiver.archives import Archive, DirectoryArchive
from keystead.services.archiver.collector import DEFAULT_SYSLOG_PORT, SyslogCollector
from keystead.transport.unix import UnixNetwork

_S3_SCHEME: Final = "s3://"
_SYSLOG_SCHEME: Final = "syslog+tls://"
_DOCUMENTATION_HINT: Final = "see docs/how-to/audit-trail.md"
MAX_DESTINATION_THREADS: Final = 64
"""Limit on destinations written at once. Each, such as a network file system, can block a thread for a long time."""


def serve(config: Path) -> int:
    """Run the archiver until a signal stops it; raises OperatorError."""
    harden_process(strict=False)
    configuration = load(config, AuditConfiguration)
    apply_cache_setting(configuration.cache_mib)
    disk = HostDisk(Path(configuration.directory))
    disk.lock()
    log = ServiceLog("audit", HostClock())
    archives, collectors = open_destinations(configuration)
    archiver = Archiver(
        UnixNetwork(),
        partial(find_sockets, configuration.trails),
        archives,
        collectors,
        load_operator_identity(configuration.signing_key).key,
        disk,
        partial(log.log_throttled, "error"),
        compress=configuration.compress,
    )
    run_event_loop(_serve(configuration, archiver))
    return 0


async def _serve(configuration: AuditConfiguration, archiver: Archiver) -> None:
    volumes = [VolumeMonitor(Path(path), HostClock()) for path in configuration.destinations if "://" not in path]

    async def monitoring_report() -> MonitoringReport:
        # Two archives may be on one volume.
        unique = {(sample.metric, sample.labels): sample for volume in volumes for sample in volume.last_samples}
        return MonitoringReport("", (*archiver.collect_samples(), *unique.values()))

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(MAX_DESTINATION_THREADS))
    archiver_task = asyncio.create_task(archiver.run())
    polling = [asyncio.create_task(volume.poll_in_thread()) for volume in volumes]
    stopped = asyncio.create_task(wait_for_stop_signal())
    group = configuration.group_may_connect
    async with serve_monitoring(
        monitoring_report,
        HostClock(),
        configuration.monitoring,
        configuration.metrics_port,
        group_may_connect=group,
        self_tests=create_disk_tests(configuration.directory),
    ):
        await asyncio.wait((archiver_task, stopped), return_when=asyncio.FIRST_COMPLETED)
    if archiver_task.done():
        archiver_task.result()
    for task in (archiver_task, *polling):
        task.cancel()


def open_destinations(configuration: AuditConfiguration) -> tuple[Sequence[Archive], Sequence[SyslogCollector]]:
    """Return the configured archives and log collectors; raises OperatorError."""
    if not configuration.destinations:
        raise UsageError(
            "the configuration field 'destinations' is empty",
            f"specify an archive or a log collector; {_DOCUMENTATION_HINT}",
        )
    collectors = [destination for destination in configuration.destinations if destination.startswith(_SYSLOG_SCHEME)]
    archives = [
        open_archive(destination, configuration.bucket_authorities)
        for destination in configuration.destinations
        if destination not in collectors
    ]
    tls = _create_collector_tls_context(configuration) if collectors else None
    return archives, [] if tls is None else [
        SyslogCollector(*_parse_collector_address(destination), tls, platform.node()) for destination in collectors
    ]


def open_archive(location: str, authorities: str = "") -> Archive:
    """Return the archive at an S3 URL or in a directory, which need not exist yet; raises OperatorError."""
    if "://" not in location:
        return DirectoryArchive(Path(location), HostDisk, find_missing_volume)
    if not location.startswith(_S3_SCHEME):
        raise UsageError(f"{location} is neither an archive nor a log collector", _DOCUMENTATION_HINT)
    from keystead.services.archiver.s3 import BucketArchive  # noqa: PLC0415 - boto3 is slow to import

    try:
        return BucketArchive(location, authorities)
    except (FormatError, PeerUnavailable) as error:
        raise UsageError(f"cannot use the archive {location}: {error}", _DOCUMENTATION_HINT) from None


def _create_collector_tls_context(configuration: AuditConfiguration) -> ssl.SSLContext:
    """Return the TLS context for connections to log collectors; raises OperatorError."""
    try:
        authorities = configuration.collector_authorities
        with open_pem_file(authorities) if authorities else nullcontext() as bundle:
            tls = create_client_context(cafile=bundle)
        if configuration.collector_cert:
            load_certificate_chain(tls, configuration.collector_cert, configuration.collector_cert, password="")
    except (ssl.SSLError, OSError) as error:
        raise OperatorError(
            "cannot load the TLS files in the configuration fields collector_authorities and collector_cert: "
            f"{error.strerror or error}",
            f"specify PEM files; {_DOCUMENTATION_HINT}",
        ) from None
    tls.minimum_version = ssl.TLSVersion.TLSv1_2
    return tls


def _parse_collector_address(location: str) -> tuple[str, int]:
    """Return the host and port of a log collector URL; raises UsageError."""
    try:
        parts = urlsplit(location)
        host, port = parts.hostname, parts.port or DEFAULT_SYSLOG_PORT
    except ValueError:
        host, port = None, DEFAULT_SYSLOG_PORT
    if not host or "@" in location or location.removeprefix(_SYSLOG_SCHEME).count("/"):
        raise UsageError(
            f"{location} is not the address of a log collector",
            f"write {_SYSLOG_SCHEME}HOST:PORT; {_DOCUMENTATION_HINT}",
        )
    return host, port
