"""Entry point of the coordinator, which installs domain changes and rotates domain keys.

Every host runs a coordinator. All of them maintain a journal copy and the continuous backup; only the one that holds
the leader lease coordinates the domain.
"""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.backup.shipping.shipper import run_in_thread
from keystead.backup.state import copy_mark
from keystead.bootstrap.migration import delete_kept_files_when_obsolete, migrate_region
from keystead.bootstrap.runtime.continuous_backup import (
    build_continuous_backup,
    keep_publishing_faults,
    read_drill_metrics,
)
from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.service_config import load_operator_identity, watch_module_addresses
from keystead.core import metrics
from keystead.core.common_metrics import SampleSource
from keystead.core.domain_key_rotation.rotation import RotationLimits
from keystead.core.ports import Network
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import OperatorError, Refusal, RepositoryUnavailable
from keystead.host.config.other_hosts import load_config_with_peer_addresses
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.data_directory import PRUNED_TOKENS_DIRECTORY
from keystead.host.retention_clock import RetentionClock
from keystead.host.system import HostClock, HostDisk
from keystead.host.volume_monitor import VolumeMonitor
from keystead.identifiers import DomainId
from keystead.persistence import schema
from keystead.persistence.database import Database
from keystead.persistence.domain import domain_directory, domain_tokens
from keystead.persistence.domain.rotations import SqlRotationRepository
from keystead.persistence.engines.engine import (
    is_postgresql_url,
    open_database,
)
from keystead.persistence.engines.measured import MeasuredDatabase
from keystead.persistence.engines.postgresql_options import describe_ignored_address
from keystead.persistence.history.journal_copy import JournalCopy, build_copy_path
from keystead.persistence.history.key_index import INDEX_SUFFIX, KeyIndex
from keystead.persistence.keys import held_keys, key_reader, key_writer
from keystead.persistence.keys.rewrapping import SqlRewrapWriter
from keystead.persistence.locking.lease import LeaseGuardedDatabase
from keystead.primitives.process_hardening import harden_process
from keystead.primitives.randomness import SystemRandomness
from keystead.services.coordinator import (
    domain_rollback,
    format_levels,
    forwarded_changes,
    key_maintenance,
    server,
    standby,
)
from keystead.services.coordinator.domain_key_rotation.machine_operator import AutomaticChangeSubmitter
from keystead.services.coordinator.domain_key_rotation.orders import RotationCommandHandler
from keystead.services.coordinator.domain_key_rotation.rewrapping import Rewrapper, RewrapRateLimiter
from keystead.services.coordinator.domain_key_rotation.rotator import RotationPolicy, RotationRepositories, Rotator
from keystead.services.coordinator.installation import installer, ledger, rebuilding
from keystead.services.coordinator.installation.coordinator import Coordinator, EventLogger
from keystead.services.coordinator.installation.pruning import HistoryPruner
from keystead.services.coordinator.journal_keeper import JournalManager
from keystead.services.coordinator.key_holds import KeyHolds
from keystead.services.coordinator.key_rollback import (
    KeyRollbackMonitor,
    RollbackCheckingReader,
    RollbackCheckingWriter,
)
from keystead.services.coordinator.monitoring import (
    DomainMonitor,
    create_webhooks,
    describe_unreadable_keys,
    read_backup_metrics,
)
from keystead.services.coordinator.undeletion import KeyUndeleter
from keystead.transport import unix
from keystead.transport.modules import connected_modules, module_client
from keystead.transport.modules.frame_client import ModuleBatchClient

_LEADER_LEASE_NAME: Final = "coordinator"


class DomainKeyRotationComponents(msgspec.Struct, frozen=True, kw_only=True):
    """The components that rotate domain keys."""

    handler: RotationCommandHandler
    frame_client: ModuleBatchClient
    rotator: Rotator
    rollbacks: KeyRollbackMonitor

    def start(self, tasks: asyncio.TaskGroup, log: ServiceLog) -> list[asyncio.Task[None]]:
        """Start the components' background tasks in a task group, and return the tasks."""
        usage = self.handler.poll_domain_key_usage(
            log.create_throttled_logger("domain_key_usage_not_stored", "warning")
        )
        return [tasks.create_task(task) for task in (self.frame_client.run(), self.rotator.run(), usage)]


class MonitoredComponents(msgspec.Struct, eq=False):
    """The sources of health checks and metrics. The leader adds its own components when it takes over."""

    coordinator: Coordinator | None = None
    sample_sources: list[SampleSource] = []


def build_rotation_components(
    configuration: CoordinatorConfiguration,
    coordinator: Coordinator,
    database: Database,
    network: Network,
    rollbacks: KeyRollbackMonitor,
    report: EventLogger,
) -> DomainKeyRotationComponents:
    """Construct the components that rotate domain keys.

    Also makes the coordinator reject domain changes that conflict with a rotation.
    """
    clock, randomness = HostClock(), SystemRandomness()
    identity = load_operator_identity(configuration.operator_key)
    frame_client = ModuleBatchClient(
        network, configuration.modules, identity, ledger.CurrentDomainState(coordinator.ledger), clock, randomness
    )
    rotations = SqlRotationRepository(database)
    reader = RollbackCheckingReader(database, rollbacks)
    rewrapper = Rewrapper(reader, SqlRewrapWriter(database), frame_client, clock, RewrapRateLimiter(clock))
    rotator = Rotator(
        coordinator,
        RotationRepositories(
            rotations=rotations, remaining_keys=reader, fence=key_writer.SqlWriteFenceForDomainKeys(database)
        ),
        rewrapper,
        AutomaticChangeSubmitter(identity, coordinator, frame_client, clock, randomness),
        clock,
        report,
        RotationPolicy(
            limits=RotationLimits(configuration.rotation_age * 1000, configuration.rotation_operations),
            retirement_delay_ms=configuration.rotation_settle * 1000,
        ),
    )
    coordinator.check_installable = rotator.check_domain_change_is_safe
    handler = RotationCommandHandler(coordinator.ledger, rotator, rewrapper, rotations, frame_client)
    return DomainKeyRotationComponents(handler=handler, frame_client=frame_client, rotator=rotator, rollbacks=rollbacks)


def serve(config: Path) -> int:
    """Run the coordinator until a signal stops it. An interrupted domain change is resumed at the next start."""
    harden_process(strict=False)
    configuration = load_config_with_peer_addresses(config, CoordinatorConfiguration)
    directory = Path(configuration.operator_key).parent
    copy_mark.record_first_place(directory)
    copy_mark.publish_place(directory, Path(configuration.domain_directory))
    run_event_loop(_serve(config, configuration))
    return 0


async def _serve(config: Path, configuration: CoordinatorConfiguration) -> None:
    domain, own = Path(configuration.domain_directory), Path(configuration.operator_key).parent
    await migrate_region(domain, own, configuration.repository, configuration.listen, configuration.modules)
    log = ServiceLog("coordinator", HostClock())
    network = unix.UnixNetwork(group_may_connect=configuration.group_may_connect)
    if is_postgresql_url(configuration.repository):
        await _warn_about_durability(configuration.repository, log)
    measured_database = MeasuredDatabase(open_database(configuration.repository))
    name = configuration.name or socket.gethostname()
    database = LeaseGuardedDatabase(
        measured_database, _LEADER_LEASE_NAME, name, is_contended=is_postgresql_url(configuration.repository)
    )
    journal_copy = JournalCopy(build_copy_path(Path(configuration.operator_key), configuration.domain))
    is_member = partial(_is_operator_of_domain, configuration, measured_database)
    # Read this before the journal gets an entry with the present time, which may be wrong.
    last_ran = await held_keys.read_last_change_time(measured_database) or HostClock().now()
    retention = RetentionClock(HostDisk(own), HostClock(), last_ran)
    journal = JournalManager(
        measured_database, journal_copy, name, is_member, HostClock(), log.log_throttled, retention.measure_age
    )
    key_index = KeyIndex(journal_copy.path.with_suffix(INDEX_SUFFIX))
    rollbacks = KeyRollbackMonitor(measured_database, key_index, journal.run_maintenance, is_member, log.log_throttled)
    backup = build_continuous_backup(configuration, measured_database, name, is_member, log, retention.measure_age)
    publish_level = format_levels.keep_format_level_file_updated(
        schema.SqlDataFormatLevelRepository(measured_database),
        HostDisk(domain, public=True),
        partial(log.log_throttled, "warning"),
    )
    delete_kept_files = delete_kept_files_when_obsolete(own, measured_database)
    loops = (retention.run(), journal.run(), rollbacks.run(), backup.run(), publish_level, delete_kept_files)
    background_tasks = list(map(asyncio.create_task, (*loops, keep_publishing_faults(backup, domain))))
    stopped = asyncio.create_task(wait_for_stop_signal())
    volume = VolumeMonitor(domain, HostClock())
    volume.poll()
    monitored = MonitoredComponents(
        sample_sources=[
            journal.collect_samples,
            rollbacks.collect_samples,
            backup.collect_samples,
            volume.collect_samples,
        ]
    )

    def get_leader_address() -> str | None:
        return load_config_with_peer_addresses(config, CoordinatorConfiguration).others.get(database.other_holder)

    group = configuration.group_may_connect
    try:
        async with serve_monitoring(
            partial(_build_monitoring_report, configuration, monitored, database, measured_database),
            HostClock(),
            configuration.monitoring,
            configuration.metrics_port,
            group_may_connect=group,
            self_tests=create_disk_tests(*_list_directories(configuration), created_on_demand=journal_copy.path.parent),
        ):
            if await standby.wait_for_leadership(database, network, configuration.listen, get_leader_address, stopped):
                log.info("leads")
                holds = KeyHolds(database, HostClock(), last_ran, lambda: backup.has_compared)
                # Renew from the start, because loading the domain's history can take longer than the lease lasts.
                lease_lost = asyncio.create_task(database.keep_renewing_lease())
                endings = (stopped, lease_lost)
                try:
                    await _run_as_leader(
                        config, configuration, database, network, endings, log, monitored, journal, rollbacks, holds
                    )
                finally:
                    if lease_lost.done():
                        log.warning("lead_lost")  # the next start waits to become the leader again
                    lease_lost.cancel()
            if stopped.done():
                await backup.ship_remaining_changes()
                await journal.copy_remaining_changes()
    finally:
        for task in background_tasks:
            task.cancel()
        await key_index.close()
        await journal_copy.close()
        await database.close()


def _list_directories(configuration: CoordinatorConfiguration) -> list[Path]:
    """Return the directories that the coordinator writes to."""
    directories = [Path(configuration.domain_directory), Path(configuration.operator_key).parent]
    if not is_postgresql_url(configuration.repository):
        directories.append(Path(configuration.repository).parent)
    return directories


async def _build_monitoring_report(
    configuration: CoordinatorConfiguration,
    monitored: MonitoredComponents,
    lease: LeaseGuardedDatabase,
    database: MeasuredDatabase,
) -> MonitoringReport:
    """Collect health and metrics. Only the leader reports on keys and backups."""
    coordinator = monitored.coordinator
    samples = [sample for read_samples in monitored.sample_sources for sample in read_samples()]
    problem = ""
    if coordinator is not None:
        problem, backup_samples, drill_samples = await asyncio.gather(
            describe_unreadable_keys(lease, coordinator.ledger),
            read_backup_metrics(lease, coordinator.ledger),
            read_drill_metrics(configuration, lease, coordinator.ledger.installed[0]),
        )
        samples += backup_samples + drill_samples
    return MonitoringReport(
        problem,
        (metrics.COORDINATOR_IS_LEADER_METRIC.sample(coordinator is not None), *database.collect_samples(), *samples),
    )


async def _is_operator_of_domain(configuration: CoordinatorConfiguration, database: Database) -> bool:
    disk = HostDisk(Path(configuration.domain_directory), public=True)
    domain = DomainId(bytes.fromhex(configuration.domain))
    # In a thread, so that a leader renews its lease while the history is verified.
    documents = await run_in_thread(domain_directory.DomainDirectory, disk, domain)
    return await domain_rollback.is_operator_in_domain(
        load_operator_identity(configuration.operator_key).operator, documents, database
    )


async def _run_as_leader(  # noqa: PLR0913, PLR0917 - it connects the components
    config: Path,
    configuration: CoordinatorConfiguration,
    database: LeaseGuardedDatabase,
    network: Network,
    endings: Sequence[asyncio.Task[None]],
    log: ServiceLog,
    monitored: MonitoredComponents,
    journal: JournalManager,
    rollbacks: KeyRollbackMonitor,
    holds: KeyHolds,
) -> None:
    """Coordinate the domain until this process is stopped or another coordinator becomes the leader.

    Registers the leader's components in ``monitored``, so that health checks and metrics include them.
    """
    coordinator = await _resume_coordinator(configuration, database, log)
    rotation = build_rotation_components(configuration, coordinator, database, network, rollbacks, log.info)

    async def check_installation(entry: ledger.DomainTokenInstallation) -> None:
        await journal.reject_change_if_data_was_lost(entry.successor.request.change)
        await rotation.rotator.check_domain_change_is_safe(entry)

    coordinator.check_installable = check_installation
    async with asyncio.TaskGroup() as tasks:
        leader = _LeaderComponents(configuration, coordinator, rotation, database, network, log, tasks)
        monitored.sample_sources += [leader.monitoring.samples, rotation.rotator.collect_samples, holds.collect_samples]
        monitored.coordinator = coordinator
        listener = await network.listen(configuration.listen, lambda: server.OperatorConnection(leader.handler))
        leader.sweeper.check_key = rollbacks.check_key
        leader.sweeper.holds = holds
        leader.undeleter.check_key = leader.sweeper.end_key_unless_held
        holds_task = tasks.create_task(leader.sweeper.follow_clock(holds))
        leader.start(config)
        await _wait_for_end_of_leadership(coordinator, database, endings, log, tasks)
        await listener.close()
        leader.stop()
        holds_task.cancel()


async def _resume_coordinator(
    configuration: CoordinatorConfiguration, database: Database, log: ServiceLog
) -> Coordinator:
    """Create the coordinator from its stored state; raises OperatorError.

    Domain tokens that the database has lost are restored from this host's files. An interrupted token installation is
    then resumed.
    """
    clock = HostClock()
    disk = HostDisk(Path(configuration.domain_directory), public=True)
    documents = domain_directory.DomainTokenFiles(disk)
    tokens = domain_tokens.SqlTokenRepository(database)
    fence = key_writer.SqlWriteFenceForDomainKeys(database)
    coordinator = Coordinator(_load_domain_token_chain(configuration, disk), tokens, fence, documents, clock, log.info)
    try:
        await rebuilding.rebuild_repository(
            _load_domain_token_chain(configuration, disk), documents, tokens, fence, clock, log.info
        )
        await coordinator.resume_token_installation()
    except Refusal as refusal:
        raise OperatorError(
            f"the domain's version history in the database failed verification: {refusal}",
            "restore the repository from a backup",
        ) from refusal
    return coordinator


class _LeaderComponents:
    """The components that run only while this coordinator is the leader."""

    def __init__(
        self,
        configuration: CoordinatorConfiguration,
        coordinator: Coordinator,
        rotation: DomainKeyRotationComponents,
        database: Database,
        network: Network,
        log: ServiceLog,
        tasks: asyncio.TaskGroup,
    ) -> None:
        """Construct the components, and start a task in ``tasks`` for each module that installs domain tokens on it."""
        clock, randomness = HostClock(), SystemRandomness()
        warn = partial(log.log_throttled, "warning")
        self._rotation = rotation
        self._log = log
        self._task_group = tasks
        self._background_tasks: list[asyncio.Task[None]] = []
        self._installers = installer.DomainTokenInstallerPool(
            lambda address: installer.DomainTokenInstaller(coordinator, network, address, clock, randomness, warn),
            tasks,
        )
        self._installers.set_module_addresses(configuration.modules)
        clients = connected_modules.ModuleClients(
            lambda address: module_client.ModuleClient(network, address, randomness), configuration.modules
        )
        self._clients = clients
        reader, writer = key_reader.SqlKeyReader(database), RollbackCheckingWriter(database, rotation.rollbacks)
        discarder = key_maintenance.DamagedKeyRemover(coordinator.ledger, reader, writer, clients, clock, log.info)
        self._levels = format_levels.DataFormatUpgrader(
            schema.SqlDataFormatLevelRepository(database), clients, coordinator.ledger, warn
        )
        self.undeleter = KeyUndeleter(coordinator.ledger, reader, writer, clients, clock)
        self.handler = server.RequestHandler(
            coordinator, self._installers, rotation.handler, discarder, self._levels, self.undeleter
        )
        self.monitoring = DomainMonitor(
            create_webhooks(configuration.notify, randomness, log.warning),
            configuration.notify_after * 1000,
            self.handler.build_domain_status,
            clients,
            clock,
            log.warning,
        )
        archive = HostDisk(Path(configuration.operator_key).parent / PRUNED_TOKENS_DIRECTORY)
        self._pruner = HistoryPruner(
            coordinator,
            domain_tokens.SqlTokenRepository(database),
            HostDisk(Path(configuration.domain_directory), public=True),
            domain_directory.DomainTokenFiles(archive),
        )
        self.sweeper = key_maintenance.KeySweeper(reader, writer, clients, log.info)
        self._forwarded_changes = forwarded_changes.ForwardedChangeWriter(
            writer,
            clients,
            lambda: coordinator.ledger.newest[0].members,
            warn,
        )

    def start(self, config: Path) -> None:
        """Start the background tasks, one of which reloads the module addresses from the file ``config``."""
        reload_modules = watch_module_addresses(
            config,
            CoordinatorConfiguration,
            self._update_module_addresses,
            self._log.create_throttled_logger("configuration_not_followed"),
        )
        self._background_tasks = self._rotation.start(self._task_group, self._log)
        self._background_tasks += map(
            self._task_group.create_task,
            (
                self._clients.run(),
                self.monitoring.run(),
                self.sweeper.run(),
                self._levels.run(),
                self._pruner.run(self._log.warning),
                reload_modules,
                self._forwarded_changes.run(),
            ),
        )

    def stop(self) -> None:
        """Cancel the background tasks, including those that install domain tokens on the modules."""
        for task in self._background_tasks:
            task.cancel()
        self._installers.stop()

    def _update_module_addresses(self, configuration: CoordinatorConfiguration) -> None:
        self._installers.set_module_addresses(configuration.modules)
        self._clients.set_addresses(configuration.modules)
        self._rotation.frame_client.set_addresses(configuration.modules)


async def _wait_for_end_of_leadership(
    coordinator: Coordinator,
    lease: LeaseGuardedDatabase,
    endings: Sequence[asyncio.Task[None]],
    log: ServiceLog,
    tasks: asyncio.TaskGroup,
) -> None:
    """Wait until the process is stopped, the leader lease is lost, or the database is rolled back.

    A rollback is detected when domain versions that were stored earlier are missing from the database.
    """
    rolled_back = tasks.create_task(domain_rollback.watch_for_database_rollback(coordinator.ledger, lease))
    await asyncio.wait((*endings, rolled_back), return_when=asyncio.FIRST_COMPLETED)
    if rolled_back.done():
        log.error("domain_versions_lost")  # the next start stores them again, from the domain's documents
    rolled_back.cancel()


async def _warn_about_durability(repository: str, log: ServiceLog) -> None:
    """Log each PostgreSQL setting that could cause the loss of acknowledged changes."""
    from keystead.persistence.engines.postgresql import list_durability_risks  # noqa: PLC0415 - takes 70 ms to load

    if warning := describe_ignored_address(repository):
        log.warning("database_address_ignored", reason=warning)
    with suppress(RepositoryUnavailable):  # the next statement reports it
        for concern in await list_durability_risks(repository):
            log.warning("repository_may_lose_changes", reason=concern)


def _load_domain_token_chain(configuration: CoordinatorConfiguration, disk: HostDisk) -> ledger.DomainTokenChain:
    genesis = disk.read(domain_directory.GENESIS_FILE)
    if genesis is None:
        raise OperatorError(
            f"there is no genesis document in {configuration.domain_directory}",
            "copy it there from another host of the domain",
        )
    try:
        return ledger.DomainTokenChain(genesis, DomainId(bytes.fromhex(configuration.domain)))
    except (ValueError, Refusal) as error:
        raise OperatorError(
            f"cannot verify domain {configuration.domain} from {configuration.domain_directory}: {error}",
            "correct the configuration, or copy the domain directory of the installation here",
        ) from None
