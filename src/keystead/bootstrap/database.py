"""The entry point of the database agent."""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec

from keystead.bootstrap.runtime.monitoring import serve_monitoring
from keystead.bootstrap.runtime.process import ServiceLog, run_event_loop, wait_for_stop_signal
from keystead.bootstrap.runtime.self_tests import create_disk_tests
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.core.domain.state import DomainState
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.protocols.introductions import DATABASE_HOST_ANNOUNCEMENT_CODEC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import FormatError, OperatorError, Refusal
from keystead.host import service_names
from keystead.host.config import other_hosts
from keystead.host.config.schema import DatabaseConfiguration
from keystead.host.config.toml_io import load
from keystead.host.retention_clock import RetentionClock
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory, read_data_format_level
from keystead.persistence.engines.postgresql import PostgresqlDatabase
from keystead.primitives.process_hardening import harden_process
from keystead.services.database.agent import Agent
from keystead.services.database.emergency_end import end_emergency_mode_when_due
from keystead.services.database.files import OWN_ADDRESS_AND_CERTIFICATES_FILE, DatabaseDirectories
from keystead.services.database.grants import PrivilegeManager
from keystead.services.database.health_monitor import DISK_STATUS_REQUEST
from keystead.services.database.patroni import READER_USER, SUPERUSER
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork


def serve(config: Path) -> int:
    """Run the database agent and etcd until a signal stops them; raises OperatorError."""
    harden_process(strict=False)
    run_event_loop(_serve(load(config, DatabaseConfiguration)))
    return 0


async def _serve(configuration: DatabaseConfiguration) -> None:
    clock = HostClock()
    log = ServiceLog("database", clock)
    paths = (configuration.directory, configuration.public_directory, configuration.sockets, configuration.programs)
    folders = DatabaseDirectories(*map(Path, paths))
    disk, group_may_connect = HostDisk(folders.own), configuration.group_may_connect
    introduction = disk.read(OWN_ADDRESS_AND_CERTIFICATES_FILE) or b""
    try:
        own = DATABASE_HOST_ANNOUNCEMENT_CODEC.decode(introduction)
    except FormatError:
        raise OperatorError(
            f"{folders.own / OWN_ADDRESS_AND_CERTIFICATES_FILE} is missing or damaged",
            "remove this host from the domain, then add it back with 'keystead join'",
        ) from None
    network = UnixNetwork(group_may_connect=group_may_connect)
    agent = Agent(own, folders, disk, HostDisk(folders.public, public=True), network, log)
    domain = _LocalDomainView(configuration, own.domain.hex(), log)
    connection_options = f"host={folders.sockets}&port={POSTGRESQL_PORT}&sslmode=disable&target_session_attrs=any"
    server = PostgresqlDatabase(f"postgresql://{SUPERUSER}@/postgres?{connection_options}")
    repository = PostgresqlDatabase(f"postgresql://{SUPERUSER}@/keystead?{connection_options}&search_path=pg_catalog")
    reader = PostgresqlDatabase(f"postgresql://{READER_USER}@/keystead?{connection_options}")

    async def respond(request: bytes) -> bytes:
        return msgspec.msgpack.encode(agent.monitor.measure_disk()) if request == DISK_STATUS_REQUEST else introduction

    async def build_report() -> MonitoringReport:
        return agent.build_report()

    listener = await network.listen(configuration.listen, lambda: RequestConnection(respond, lambda _: None))
    self_tests = create_disk_tests(configuration.directory)
    async with (
        serve_monitoring(
            build_report, clock, configuration.monitoring, group_may_connect=group_may_connect, self_tests=self_tests
        ),
        asyncio.TaskGroup() as tasks,
    ):
        retention_clock = RetentionClock(HostDisk(folders.own), clock, last_ran=0)
        loops = (
            retention_clock.run(),
            agent.run(domain.read_state, domain.list_other_database_agents, domain.is_migrated),
            agent.maintain_users(PrivilegeManager(repository)),
            agent.terminate_untrusted_sessions(server),
            agent.fail_over_when_primary_stalls(server),
            agent.etcd_repairer.run(agent.list_hosts),
            agent.remove_expired_data_directories(clock, reader, retention_clock.measure_age),
            end_emergency_mode_when_due(
                folders.public, lambda: "primary" in agent.monitor.standings.values(), clock, log
            ),
            agent.monitor.watch_servers(agent.list_hosts),
            agent.monitor.watch_disks(domain.list_other_database_agents),
        )
        running = [tasks.create_task(loop) for loop in loops]
        await wait_for_stop_signal()
        for task in running:
            task.cancel()
    for database in (server, repository, reader):
        database.terminate()
    await listener.close()


class _LocalDomainView:
    """Reads this host's domain files. They may not exist yet, because the first host starts its database first."""

    def __init__(self, configuration: DatabaseConfiguration, domain: str, log: ServiceLog) -> None:
        self._configuration, self._domain, self._log = configuration, domain, log
        self._directory: DomainDirectory | None = None

    def read_state(self) -> DomainState | None:
        """Return the newest domain state; None while there is none."""
        if self._directory is None:
            with suppress(OperatorError):
                self._directory = load_pinned_domain(self._configuration.domain_directory, self._domain)
        if self._directory is None:
            return None
        try:
            self._directory.refresh()
        except (Refusal, OSError) as error:
            self._log.log_throttled("error", "domain_directory_not_followed", reason=str(error))
        return self._directory.state

    def is_migrated(self) -> bool:
        """Whether the data has reached the lowest written format level. The agent starts before the migration."""
        try:
            level = read_data_format_level(HostDisk(Path(self._configuration.domain_directory)))
        except OperatorError, OSError:
            return False
        return level >= MIN_WRITTEN_FORMAT_LEVEL

    def list_other_database_agents(self) -> dict[str, str]:
        """Return the addresses of the other hosts' database agents, by host name.

        Each address is a local socket that the link service forwards to that host.
        """
        try:
            others = other_hosts.read_other_hosts(
                Path(self._configuration.hosts), Path(self._configuration.domain_directory)
            )
        except OperatorError as error:
            self._log.log_throttled("error", "configuration_not_followed", reason=error.problem)
            return {}
        return {} if others is None else others.map_addresses_by_host(service_names.DATABASE_AGENT_SERVICE)
