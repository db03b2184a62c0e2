"""Builds a coordinator's continuous backup."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from keystead.backup.shipping.full_backups import FullBackups
from keystead.backup.shipping.service import ContinuousBackup
from keystead.backup.shipping.shipper import (
    JournalShipper,
    JournalShipperDependencies,
    run_in_thread,
)
from keystead.backup.shipping.writer_client import WriterClient
from keystead.backup.state import full_files
from keystead.backup.state.drill_facts import read_trials
from keystead.backup.state.host_files import HostFiles
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.full_store import FullBackupStore
from keystead.backup.target.locations import open_segment_store, open_stream
from keystead.bootstrap.runtime.process import ServiceLog
from keystead.core import metrics
from keystead.core.backup.health import MIN_FORMAT_LEVEL_FOR_BACKUP_HEALTH
from keystead.core.clock_gaps import AgeMeter
from keystead.core.common_metrics import Sample
from keystead.core.domain.state import DomainState
from keystead.errors import RepositoryError
from keystead.host import backup_health
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.newer_users import FirstRoundLock, NewerUsersMailbox, RoundCounter, is_in_pod
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.persistence.engines.database_copy import copy_database
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.primitives.randomness import SystemRandomness


def build_continuous_backup(
    configuration: CoordinatorConfiguration,
    database: Database,
    host: str,
    is_member: Callable[[], Awaitable[bool]],
    log: ServiceLog,
    measure_age: AgeMeter,
) -> ContinuousBackup:
    """Return the coordinator's continuous backup task, which is idle until an operator configures a target."""
    directory = _locate_directory(configuration)
    documents, is_shared = Path(configuration.domain_directory), is_postgresql_url(configuration.repository)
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
        is_database_shared=is_shared,
        pass_on_users=NewerUsersMailbox(database if is_shared else documents).put,
    )

    async def build_shipper(settings: BackupSettings) -> JournalShipper:
        # In a thread, because importing boto3 takes long.
        store = await run_in_thread(open_segment_store, settings.target, settings.s3, settings.stream_key)
        registers = database if context.is_database_shared else Path(settings.register_copies or directory.parent)
        domain = DomainId(bytes.fromhex(configuration.domain))
        # In a thread, so that a leader renews its lease while the history is verified.
        files = await run_in_thread(HostFiles, directory.parent, documents, domain, registers, HostDisk)
        return JournalShipper(settings, store, files, context)

    def open_store(settings: BackupSettings) -> FullBackupStore:
        return FullBackupStore(partial(open_stream, settings))

    exchange = directory / full_files.DIRECTORY
    copy_keys = partial(copy_database, configuration.repository, needs_journal=False)
    writer = WriterClient(exchange, HostDisk(exchange), copy_keys, context.clock)
    full_backups = FullBackups(writer, open_store, context, measure_age)
    return ContinuousBackup(
        context.disk,
        build_shipper,
        context.clock,
        context.report,
        full_backups,
        is_database_shared=is_shared,
        first_round=RoundCounter(database) if is_in_pod() else FirstRoundLock(documents),
    )


async def keep_publishing_faults(backup: ContinuousBackup, documents: Path) -> None:
    """Tell this host's front ends what is wrong with the backups, until cancelled."""
    while True:
        await asyncio.sleep(backup_health.PUBLISH_INTERVAL_SECONDS)
        with suppress(OSError):
            if read_data_format_level(HostDisk(documents)) >= MIN_FORMAT_LEVEL_FOR_BACKUP_HEALTH:
                await run_in_thread(backup_health.publish_backup_faults, documents, backup.list_faults())


async def read_drill_metrics(
    configuration: CoordinatorConfiguration, database: Database, state: DomainState
) -> list[Sample]:
    """Return the time of each secret's last drill; nothing if the database does not respond."""
    data = _locate_directory(configuration).parent
    samples = []
    with suppress(RepositoryError):
        for trial in await read_trials(data, database, state):
            name = " ".join(trial.names) or "recovery key"
            samples.append(metrics.BACKUP_DRILL_TIME_METRIC.sample((trial.tried or 0) / 1000, name))
    return samples


def _locate_directory(configuration: CoordinatorConfiguration) -> Path:
    return Path(configuration.operator_key).absolute().parent
