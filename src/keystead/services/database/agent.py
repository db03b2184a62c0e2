"""Keeps this host's etcd, Patroni and PostgreSQL in line with the domain's list of hosts."""

import asyncio
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core import database_health, database_hosts, metrics
from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.core.domain.state import DomainState
from keystead.core.ports import Clock, Disk, Network
from keystead.core.protocols.introductions import POSTGRESQL_USER_NAME, DatabaseHostAnnouncement
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import PeerUnavailable, Refusal, RepositoryUnavailable
from keystead.persistence.database import Queries
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.services.database import files, former_data, patroni
from keystead.services.database.client_certificates import ClientCertificates
from keystead.services.database.cluster_records import ClusterStateStore
from keystead.services.database.etcd import Etcd
from keystead.services.database.etcd_repair import EtcdRepairer
from keystead.services.database.event_log import EventLog, log_failure
from keystead.services.database.grants import PrivilegeManager
from keystead.services.database.health_monitor import HealthMonitor
from keystead.services.database.skipped_timelines import PostgresqlTimelinePlaceholders
from keystead.services.database.takeover import TakeoverParticipant
from keystead.transport.exchange import send_one_request

POLL_INTERVAL_SECONDS: Final = 1.0
CLEANUP_INTERVAL_SECONDS: Final = 30.0
MAX_POLLS_WITHOUT_ETCD: Final = 120
"""Enough for the leader key to expire and another host to take over. After that, this host's vote may be needed."""
_END_SESSIONS_OF_REVOKED_CLIENTS_SQL: Final = """
SELECT pg_terminate_backend(pid) FROM (
    SELECT pid, usename, substring(client_dn FROM 'O=([0-9a-f]+)') AS signer
    FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_dn IS NOT NULL
) AS session
WHERE signer <> ALL (string_to_array(?, ',')) OR (usename = ? AND signer = ANY (string_to_array(?, ',')))
"""
"""Ends sessions whose client certificate is no longer trusted. PostgreSQL checks it only when a connection begins."""


class Agent:
    """The database agent of one host. Owned by one event loop."""

    def __init__(
        self,
        own: DatabaseHostAnnouncement,
        folders: files.DatabaseDirectories,
        disk: Disk,
        public: Disk,
        network: Network,
        log: EventLog,
    ) -> None:
        """``disk`` writes the agent's private directory, and ``public`` the one that services read."""
        self._own = own
        self._folders = folders
        self._disk, self._public = disk, public
        self._network = network
        self._log = log
        self._etcd, self._patroni = Etcd(own, folders), patroni.Patroni(own, folders)
        self._accepted = files.read_accepted_hosts(disk)
        self._hosts_in_etcd: set[str] = set()
        self._is_reloaded = False
        self._clients = ClientCertificates(own, folders, disk, public, log)
        self.monitor = HealthMonitor(own, folders, network, log)
        self.etcd_repairer = EtcdRepairer(own.name, self._etcd, self.monitor, log)
        self._records = ClusterStateStore(own.name, self._etcd)
        self._polls_left_without_etcd = 0
        self._takeover = TakeoverParticipant(
            own.name,
            self._records,
            self._patroni,
            PostgresqlTimelinePlaceholders(folders.own),
            log,
            is_fence_stored=lambda: patroni.is_configured_as_fenced(disk.read(files.PATRONI_CONFIG_FILE)),
        )
        self._member_count = 0
        self._problem = "it has just started"

    def build_report(self) -> MonitoringReport:
        """Return the metrics of all database servers, and the reason why this host's server is unhealthy, if it is."""
        samples = list(self.monitor.list_samples())
        if self._member_count:
            samples.append(metrics.DATABASE_MEMBERS_METRIC.sample(self._member_count))
        return MonitoringReport(self._problem, tuple(samples))

    def list_hosts(self) -> list[DatabaseHostAnnouncement]:
        """Return this host and the other hosts that it has verified and admitted to the database cluster."""
        return self._all_hosts

    async def run(
        self,
        domain: Callable[[], DomainState | None],
        others: Callable[[], Mapping[str, str]],
        is_migrated: Callable[[], bool],
    ) -> None:
        """Once a second, update etcd and Patroni to match the domain's list of hosts, until cancelled.

        ``domain`` returns the newest domain state, or None before the host is fully set up. ``others`` returns the
        addresses of the other hosts' agents by name. ``is_migrated`` returns whether old data has been migrated.
        Only then does each service get its own database client certificate, so that a refused migration changes none.
        """
        try:
            while True:
                agents, state = others(), domain()  # read in this order, so that the state is the newer one
                # Ignore a domain state older than the one at which a host was last accepted. An attacker who can write
                # the domain's directory could otherwise hide the versions that added a host.
                is_usable = state is not None and state.version >= self._accepted.version
                try:
                    await self._reconcile(state if is_usable else None, agents)
                    if self._clients.uses_per_service_certificates() or is_migrated():
                        await self._clients.synchronize(self._etcd, self._all_hosts)
                except PeerUnavailable as error:
                    self._problem = str(error)
                except OSError as error:  # exiting on a full disk would also stop etcd and the failover
                    self._problem = f"it cannot write its files or start etcd: {error.strerror}"
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
        finally:
            await self._etcd.stop()

    async def terminate_untrusted_sessions(self, server: Queries) -> None:
        """Terminate PostgreSQL sessions whose client certificates are no longer trusted. Runs until cancelled."""
        while True:
            signers, revoked = (
                ",".join(host.signer.hex() for host in self._all_hosts),
                ",".join(self._clients.list_revoked()),
            )
            with log_failure(self._log, "end revoked sessions", RepositoryUnavailable):
                await server.fetch(_END_SESSIONS_OF_REVOKED_CLIENTS_SQL, (signers, POSTGRESQL_USER_NAME, revoked))
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def fail_over_when_primary_stalls(self, server: Queries) -> None:
        """Take part in a failover whenever no standby replicates from the primary. Runs until cancelled."""
        await self._takeover.run(self.list_hosts_voting_on_failover, lambda: self.monitor.statuses, server)

    def list_hosts_voting_on_failover(self) -> list[str]:
        """Return the names of the hosts that vote on a failover from a stalled PostgreSQL primary.

        Returns an empty list, which prevents the failover, if a server outside these hosts may have the newest commits.
        """
        is_complete = (
            self._member_count == len(self._all_hosts) and self._disk.read(files.HOST_REMOVED_MARKER_FILE) is None
        )
        return [host.name for host in self._all_hosts] if is_complete else []

    async def maintain_users(self, grants: PrivilegeManager) -> None:
        """Keep the services' database users up to date, and switch this host's services to them, until cancelled."""
        while True:
            standings = self.monitor.standings
            with log_failure(self._log, "maintain users", RepositoryUnavailable, OSError):
                if await grants.grant_privileges_if_tables_changed():
                    self._log.info("grants_renewed")
                if (
                    not self._clients.uses_per_service_certificates()
                    and "primary" in standings.values()
                    and await grants.has_grants()
                ):
                    serving = [host for host in self._all_hosts if standings.get(host.name) not in {"away", "behind"}]
                    self._clients.activate_if_accepted_by_all_hosts(serving)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def remove_expired_data_directories(
        self, clock: Clock, server: Queries, measure_age: AgeMeter = measure_clock_age
    ) -> None:
        """Delete old PostgreSQL data directories that exceed the retention limits. Runs until cancelled."""
        while True:
            copies = await asyncio.to_thread(
                former_data.list_old_data_directories, self._folders.own / files.OLD_DATA_DIRECTORY
            )
            expired = former_data.select_expired_data_directories(
                copies, clock.now(), shutil.disk_usage(self._folders.own).total, measure_age
            )
            if expired and not await _is_data_loss_suspected(server):
                for copy in expired:
                    await asyncio.to_thread(shutil.rmtree, copy.path, ignore_errors=True)
                    self._log.info("former_data_removed", path=str(copy.path))
            await asyncio.sleep(CLEANUP_INTERVAL_SECONDS)

    @property
    def _other_hosts(self) -> list[DatabaseHostAnnouncement]:
        return [host.introduction for host in self._accepted.hosts]

    @property
    def _all_hosts(self) -> list[DatabaseHostAnnouncement]:
        return [self._own, *self._other_hosts]

    async def _reconcile(self, state: DomainState | None, others: Mapping[str, str]) -> None:
        if await self._should_stop_etcd():
            self._problem = "its disk is full, so it has stopped etcd until another server is the primary"
            self._log.log_throttled("error", "disk_full_giving_way")
            await self._etcd.stop()
            return
        responding = set() if state is None else await self._query_hosts_not_in_etcd(state, others)
        if self._write_certificates():
            await self._etcd.stop()  # etcd reads the certificates only when it starts
        await self._etcd.ensure_running(self._other_hosts)
        members = await self._etcd.list_members()
        self._member_count = len(members)
        self._hosts_in_etcd = {
            host.name for host in self._other_hosts if any(member.belongs_to(host) for member in members)
        }
        if state is not None:
            await self._update_etcd_membership(members, state, responding)
        self._write_server_configuration()
        await self._update_patroni(is_alone=len(members) == 1)

    async def _should_stop_etcd(self) -> bool:
        """Return whether Patroni blocks a takeover: it keeps the leader key through failed promotions if etcd runs."""
        if not database_health.should_give_way(self._own.name, self.monitor.standings, self.monitor.disks):
            self._polls_left_without_etcd = 0
        elif self._polls_left_without_etcd:
            self._polls_left_without_etcd -= 1
        else:
            with suppress(PeerUnavailable):
                state = (await self._records.read()).state
                # Only then does every successor need all other hosts, and nothing from this one.
                if state.last_primary == self._own.name and state.synchronous_standby is None:
                    self._polls_left_without_etcd = MAX_POLLS_WITHOUT_ETCD
        return self._polls_left_without_etcd > 0

    async def _query_hosts_not_in_etcd(self, state: DomainState, others: Mapping[str, str]) -> set[str]:
        """Request the address and certificates of each host that is not in etcd; return the hosts that responded."""
        names = sorted(others.keys() - self._hosts_in_etcd)
        responses = await asyncio.gather(*(self._fetch_host_announcement(others[name]) for name in names))
        introductions = {
            name: response for name, response in zip(names, responses, strict=True) if response is not None
        }
        for name in introductions.keys() - {other.name for other in self._other_hosts}:
            try:
                host = database_hosts.accept_host_announcement(introductions[name], name, state, self._all_hosts)
            except Refusal as refusal:
                self._log.log_throttled("warning", "introduction_refused", host=name, reason=str(refusal))
            else:
                self._store_accepted_hosts(files.AcceptedHosts(state.version, (*self._accepted.hosts, host)))
        return set(introductions)

    async def _fetch_host_announcement(self, address: str) -> bytes | None:
        with suppress(PeerUnavailable):
            return await send_one_request(self._network, address, b"?", "another host")
        return None

    async def _update_etcd_membership(
        self, members: list[database_hosts.EtcdMember], state: DomainState, responding: set[str]
    ) -> None:
        hosts = tuple(database_hosts.list_trusted_hosts(members, self._accepted.hosts, state))
        if hosts != self._accepted.hosts:
            self._disk.write(files.HOST_REMOVED_MARKER_FILE, b"")
            self._store_accepted_hosts(files.AcceptedHosts(state.version, hosts))
        step = database_hosts.plan_membership_change(members, hosts, state, responding)
        if step is not None:
            try:
                await self._etcd.change_membership(step)
            except PeerUnavailable as error:
                self._log.log_throttled("warning", "members_not_changed", host=step.host.name, reason=str(error))
            else:
                self._log.info("members_changed", action=step.action, host=step.host.name)

    async def _update_patroni(self, *, is_alone: bool) -> None:
        status = self.monitor.statuses.get(self._own.name)
        if status is None or not self._is_reloaded:
            status = await self._patroni.fetch_status()
        # Wait until PostgreSQL runs: on a reload, Patroni would write into a data directory that is still being
        # created.
        if not self._is_reloaded and status.is_running:
            await self._patroni.reload()
            self._is_reloaded = True
        standings = self.monitor.standings
        has_replicated = "synchronous" in standings.values() and standings.keys() == {
            host.name for host in self._all_hosts
        }
        if has_replicated and self._disk.read(files.HOST_REMOVED_MARKER_FILE) is not None:
            self._disk.remove(files.HOST_REMOVED_MARKER_FILE)
        # Require a standby only once there is one, or changes would block while the second host clones the database.
        require_standby = False if is_alone else True if "synchronous" in standings.values() else None
        if "primary" in standings.values() or require_standby is not None:  # before that, there may be no settings yet
            await self._update_settings(require_standby=require_standby)
        self._problem = ""

    async def _update_settings(self, *, require_standby: bool | None) -> None:
        # Ask etcd first, which keeps its connection open. Each request to Patroni costs a TLS handshake.
        stored = await self._records.read_settings()
        standings = self.monitor.standings
        if standings.get(self._own.name) == "primary" and (
            expiry := patroni.plan_slot_expiry(stored, await self._records.read_retained_slots(), standings)
        ):
            await self._patroni.patch_settings(expiry)
            self._log.info("settings_changed", settings=sorted(expiry))
        if not patroni.plan_settings_patch(stored, require_standby=require_standby):
            return
        changed = await self._patroni.update_settings(require_standby=require_standby)
        if changed:
            self._log.info("settings_changed", settings=sorted(changed))

    def _store_accepted_hosts(self, accepted: files.AcceptedHosts) -> None:
        self._disk.write(files.ACCEPTED_HOSTS_FILE, msgspec.msgpack.encode(accepted))
        self._accepted = accepted

    def _write_certificates(self) -> bool:
        """Write the certificates that etcd, PostgreSQL and the services trust.

        Returns whether the list of server certificates has changed.
        """
        servers = b"".join(host.server_certificate for host in self._all_hosts)
        if _write_if_changed(
            self._disk,
            files.CLIENT_CERTIFICATES_FILE,
            servers + b"".join(self._clients.list_certificates_to_trust(self._all_hosts)),
        ):
            self._is_reloaded = False
        return _write_if_changed(self._public, files.SERVER_CERTIFICATES_FILE, servers)

    def _write_server_configuration(self) -> None:
        """Write Patroni's configuration and the servers' addresses. This host must be a member of etcd."""
        servers = b"".join(host.server_certificate for host in self._all_hosts)
        name = f"servers-{sha256(servers).hex()[:16]}.pem"
        _write_if_changed(self._disk, name, servers)
        configuration = patroni.build_configuration(
            self._own,
            self._folders,
            str(self._folders.own / name),
            may_bootstrap=not self._other_hosts,
            is_fenced=self._takeover.is_fenced,
        )
        # Patroni reads YAML, of which JSON is a subset.
        if _write_if_changed(
            self._disk, files.PATRONI_CONFIG_FILE, msgspec.json.format(msgspec.json.encode(configuration))
        ):
            self._is_reloaded = False
            for former in {path.name for path in presence.glob(self._folders.own, "servers-*.pem")} - {name}:
                self._disk.remove(former)
        addresses = "".join(f"{host.address}:{POSTGRESQL_PORT}\n" for host in self._all_hosts)
        _write_if_changed(self._public, files.SERVER_ADDRESSES_FILE, addresses.encode())


async def _is_data_loss_suspected(server: Queries) -> bool:
    """Return True if this host's database reports an unresolved data loss. Also return True if the query fails."""
    try:
        ((has_table,),) = await server.fetch("SELECT to_regclass('lost_changes') IS NOT NULL")
        return bool(has_table and await server.fetch("SELECT 1 FROM lost_changes WHERE recovered = 0 LIMIT 1"))
    except RepositoryUnavailable:
        return True


def _write_if_changed(disk: Disk, name: str, content: bytes) -> bool:
    """Write a file unless it already has this content; return whether it was written."""
    is_new = disk.read(name) != content
    if is_new:
        disk.write(name, content)
    return is_new
