"""The entry point of the database agent."""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.bootstrap.runtime.trust_anchors import pinned_domain
from keystead.bootstrap.serving import Log, run, until_stopped
from keystead.bootstrap.watched import watched
from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.core.domain.state import DomainState
from keystead.core.protocols.introductions import INTRODUCTIONS
from keystead.core.protocols.monitoring import Report
from keystead.errors import FormatError, OperatorError, Refusal
from keystead.host import other_hosts, roles
from keystead.host.configuration import load
from keystead.host.role_configuration import DatabaseConfiguration
from keystead.host.system import HostClock, HostDisk
from keystead.persistence.domain_directory import DomainDirectory, format_level
from keystead.persistence.postgresql import PostgresqlDatabase
from keystead.primitives.process import harden_process
from keystead.services.database.agent import Agent
from keystead.services.database.files import INTRODUCTION, Folders
from keystead.services.database.grants import GrantKeeper
from keystead.services.database.health_monitor import DISK_REQUEST
from keystead.services.database.patroni import READER, SUPERUSER
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork

_FORMAT_LEVEL: Final = 4
"""From this format level on, agents exchange more than their introductions."""


def serve(config: Path) -> int:
    """Run the database agent and etcd until a signal stops them; raises OperatorError."""
    harden_process(strict=False)
    run(_serve(load(config, DatabaseConfiguration)))
    return 0


async def _serve(configuration: DatabaseConfiguration) -> None:
    clock = HostClock()
    log = Log("database", clock)
    places = (configuration.directory, configuration.public_directory, configuration.sockets, configuration.programs)
    folders = Folders(*map(Path, places))
    disk, group = HostDisk(folders.own), configuration.group_may_connect
    introduction = disk.read(INTRODUCTION) or b""
    try:
        own = INTRODUCTIONS.decode(introduction)
    except FormatError:
        raise OperatorError(
            f"{folders.own / INTRODUCTION} is missing or damaged", "remove this host, and have it join again"
        ) from None
    network = UnixNetwork(group_may_connect=group)
    agent = Agent(own, folders, disk, HostDisk(folders.public, public=True), network, log)
    domain = _Domain(configuration, own.domain.hex(), log)
    place = f"host={folders.sockets}&port={POSTGRESQL_PORT}&sslmode=disable&target_session_attrs=any"
    server = PostgresqlDatabase(f"postgresql://{SUPERUSER}@/postgres?{place}")
    repository = PostgresqlDatabase(f"postgresql://{SUPERUSER}@/keystead?{place}&search_path=pg_catalog")
    reader = PostgresqlDatabase(f"postgresql://{READER}@/keystead?{place}")

    async def respond(request: bytes) -> bytes:
        return msgspec.msgpack.encode(agent.monitor.measure_disk()) if request == DISK_REQUEST else introduction

    async def monitoring_report() -> Report:
        return agent.report()

    listener = await network.listen(configuration.listen, lambda: RequestConnection(respond, lambda _: None))
    async with (
        watched(monitoring_report, clock, configuration.monitoring, group_may_connect=group),
        asyncio.TaskGroup() as tasks,
    ):
        lasting = (
            agent.run(domain.state, domain.other_agents, domain.is_upgraded),
            agent.maintain_users(GrantKeeper(repository)),
            agent.end_strangers(server),
            agent.take_over_when_stalled(server),
            agent.remove_expired_copies(clock, reader),
            agent.monitor.watch_servers(agent.list_hosts),
            agent.monitor.watch_disks(lambda: domain.other_agents() if domain.is_upgraded() else {}),
        )
        running = [tasks.create_task(loop) for loop in lasting]
        await until_stopped()
        for task in running:
            task.cancel()
    for database in (server, repository, reader):
        database.abandon()
    await listener.close()


class _Domain:
    """Reads this host's files about the domain. On the first host they are created after the database."""

    def __init__(self, configuration: DatabaseConfiguration, domain: str, log: Log) -> None:
        self._configuration, self._domain, self._log = configuration, domain, log
        self._directory: DomainDirectory | None = None

    def state(self) -> DomainState | None:
        """Return the newest domain state; None while there is none."""
        if self._directory is None:
            with suppress(OperatorError):
                self._directory = pinned_domain(self._configuration.domain_directory, self._domain)
        if self._directory is None:
            return None
        try:
            self._directory.refresh()
        except (Refusal, OSError) as error:
            self._log.rarely("error", "domain_directory_not_followed", reason=str(error))
        return self._directory.state

    def is_upgraded(self) -> bool:
        """Return whether every agent knows the messages of this version."""
        try:
            return format_level(HostDisk(Path(self._configuration.domain_directory))) >= _FORMAT_LEVEL
        except (OperatorError, OSError):
            return False

    def other_agents(self) -> dict[str, str]:
        """Return the link's local address for the agent of each other host, by host name."""
        try:
            others = other_hosts.known(Path(self._configuration.hosts), Path(self._configuration.domain_directory))
        except OperatorError as error:
            self._log.rarely("error", "configuration_not_followed", reason=error.problem)
            return {}
        return {} if others is None else others.by_name(roles.DATABASE)
