"""Builds a coordinator's continuous backup, and opens backup targets for the coordinator and for commands."""

from collections.abc import Awaitable, Callable
from functools import cache, partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core.backup_segments import derive_stream_id
from keystead.errors import OperatorError, PeerUnavailable, UsageError
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.optional_packages import format_install_command
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.database import Database
from keystead.persistence.database_copy import copy_database
from keystead.persistence.engine import is_postgresql_url
from keystead.primitives.randomness import SystemRandomness
from keystead.services.coordinator.continuous_backup import full_files
from keystead.services.coordinator.continuous_backup.full_backups import FullBackups
from keystead.services.coordinator.continuous_backup.full_store import FullBackupStore
from keystead.services.coordinator.continuous_backup.host_files import HostFiles
from keystead.services.coordinator.continuous_backup.origin import identify_origin
from keystead.services.coordinator.continuous_backup.service import ContinuousBackup
from keystead.services.coordinator.continuous_backup.shipper import (
    JournalShipper,
    JournalShipperDependencies,
    run_in_thread,
)
from keystead.services.coordinator.continuous_backup.state_files import BackupSettings, S3Settings
from keystead.services.coordinator.continuous_backup.targets import BackupTarget, DirectoryTarget, SegmentStore
from keystead.services.coordinator.continuous_backup.writer_client import WriterClient

CONTINUOUS_BACKUP_DOCS_PATH: Final = "docs/how-to/continuous-backup.md"
_DEFAULT_MAX_S3_ATTEMPTS: Final = 2
"""Few, so that a failure is reported soon. The coordinator tries again in its next round."""


def build_continuous_backup(
    configuration: CoordinatorConfiguration,
    database: Database,
    host: str,
    is_member: Callable[[], Awaitable[bool]],
    log: ServiceLog,
) -> ContinuousBackup:
    """Return the coordinator's continuous backup task, which is idle until an operator configures a target."""
    directory = Path(configuration.operator_key).absolute().parent
    context = JournalShipperDependencies(
        database=database,
        disk=HostDisk(directory),
        open_stream=open_stream,
        origin=identify_origin(directory.parent),
        host=host,
        is_member=is_member,
        clock=HostClock(),
        randomness=SystemRandomness(),
        report=partial(log.log_throttled, "error"),
    )

    async def build_shipper(settings: BackupSettings) -> JournalShipper:
        # In a thread, because importing boto3 takes long.
        store = await run_in_thread(open_segment_store, settings.target, settings.s3, settings.stream_key)
        registers = (
            database
            if is_postgresql_url(configuration.repository)
            else Path(settings.register_copies or directory.parent)
        )
        domain = DomainId(bytes.fromhex(configuration.domain))
        files = HostFiles(directory.parent, Path(configuration.domain_directory), domain, registers, HostDisk)
        return JournalShipper(settings, store, files, context)

    def open_store(settings: BackupSettings) -> FullBackupStore:
        return FullBackupStore(cache(partial(open_stream, settings)))

    exchange = directory / full_files.DIRECTORY
    writer = WriterClient(exchange, HostDisk(exchange), partial(copy_database, configuration.repository), context.clock)
    full_backups = FullBackups(writer, open_store, context)
    return ContinuousBackup(context.disk, build_shipper, context.clock, context.report, full_backups)


def open_segment_store(
    target: str, s3: S3Settings | None, stream_key: bytes, max_s3_attempts: int = _DEFAULT_MAX_S3_ATTEMPTS
) -> SegmentStore:
    """Return the store for a continuous backup's encrypted files (segments), in a directory or an S3 bucket.

    Does not connect yet. Raises OperatorError.
    """
    return SegmentStore(open_target(target, s3, derive_stream_id(stream_key), max_s3_attempts), stream_key)


def open_stream(settings: BackupSettings, stream_id: str) -> BackupTarget:
    """Return one stream's directory in the target of these settings; raises OperatorError."""
    return open_target(settings.target, settings.s3, stream_id)


def open_target(
    target: str, s3: S3Settings | None, stream_id: str, max_s3_attempts: int = _DEFAULT_MAX_S3_ATTEMPTS
) -> BackupTarget:
    """Return one stream's directory in a target, or the target itself if the ID is empty; raises OperatorError."""
    if "://" not in target:
        if s3 is not None:
            raise UsageError(
                f"--s3-settings does not apply to {target}, which is a directory",
                "omit --s3-settings, or specify s3://BUCKET/PREFIX",
            )
        return DirectoryTarget(Path(target) / stream_id, HostDisk)
    try:
        url = urlsplit(target)
    except ValueError:
        url = urlsplit("")
    if url.scheme != "s3" or not url.netloc or url.query or url.fragment or "@" in url.netloc:
        # The URL may contain a password, so it is not repeated.
        raise UsageError(
            "the backup target is neither a directory nor an S3 bucket", "specify a path, or s3://BUCKET/PREFIX"
        )
    if s3 is None:
        raise UsageError(
            f"{target} needs credentials", f"specify a file with --s3-settings; see {CONTINUOUS_BACKUP_DOCS_PATH}"
        )
    try:
        from keystead.services.coordinator.continuous_backup.s3 import BucketTarget  # noqa: PLC0415 - optional
    except ImportError:
        raise OperatorError(
            "a backup target in S3 needs boto3", f"run {format_install_command('s3', 'boto3')}"
        ) from None
    try:
        prefix = "".join(f"{part}/" for part in (url.path.strip("/"), stream_id) if part)
        return BucketTarget(url.netloc, prefix, s3, max_s3_attempts)
    except PeerUnavailable as error:
        raise UsageError(f"cannot use {target}: {error}", "correct the file given with --s3-settings") from None
