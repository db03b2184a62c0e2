"""Watches the database servers and disks of all hosts, and fails over from this host's primary if its disk is full.

It needs neither this host's etcd nor any free space, because etcd may exit when the disk is full.
"""

import asyncio
import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Final

import msgspec

from keystead.core import database_health, metrics
from keystead.core.common_metrics import Sample
from keystead.core.database_health import DiskStatus, ServerStatus, Standing
from keystead.core.ports import Network
from keystead.core.protocols.introductions import DatabaseHostAnnouncement
from keystead.errors import PeerUnavailable
from keystead.services.database import files, former_data, patroni
from keystead.services.database.event_log import EventLog
from keystead.transport.exchange import send_one_request

POLL_INTERVAL_SECONDS: Final = 1.0
POLLS_PER_ROUTINE_DISK_QUERY: Final = 10
"""While all is well, other hosts' disks are only reported, and each query costs both links a TLS handshake."""
MIN_FAILOVER_INTERVAL_SECONDS: Final = 60.0
"""Minimum time between two attempts to fail over from a primary with a full disk.

If no standby takes over, Patroni restarts the primary, which then serves reads for this long.
"""
DISK_STATUS_REQUEST: Final = b"disk"


class HealthMonitor:
    """One host's view of all database servers. Owned by one event loop."""

    def __init__(
        self, own: DatabaseHostAnnouncement, folders: files.DatabaseDirectories, network: Network, log: EventLog
    ) -> None:
        self._own = own
        self._folders = folders
        self._network = network
        self._log = log
        self._probe = patroni.StatusProbe(folders)
        self.statuses: Mapping[str, ServerStatus] = {}
        self.disks: Mapping[str, DiskStatus] = {}
        self.standings: Mapping[str, Standing] = {}

    def list_samples(self) -> Iterator[Sample]:
        """Return the metrics, from which ``keystead status`` also learns the state of the database."""
        for host, standing in self.standings.items():
            yield metrics.DATABASE_SERVER_STATE_METRIC.sample(1, host, standing)
        for host, status in self.statuses.items():
            version = status.patroni.version
            yield metrics.PATRONI_SAFE_FOR_FAILOVER_METRIC.sample(
                database_health.is_patroni_version_failover_safe(version), host, version
            )
        for host, disk in self.disks.items():
            yield metrics.DATABASE_DISK_FREE_BYTES_METRIC.sample(disk.free_bytes, host)
            yield metrics.OLD_DATA_DIRECTORIES_METRIC.sample(disk.former_copies, host)

    def measure_disk(self) -> DiskStatus:
        """Return the state of this host's disk."""
        disk = os.statvfs(self._folders.own)
        has_inodes = disk.f_favail > 0 or disk.f_files == 0  # some file systems do not count them
        copies = former_data.list_old_data_directory_paths(self._folders.own / files.OLD_DATA_DIRECTORY)
        return DiskStatus(disk.f_bavail * disk.f_frsize if has_inodes else 0, len(copies))

    async def watch_servers(self, list_hosts: Callable[[], Sequence[DatabaseHostAnnouncement]]) -> None:
        """Poll the role and replication state of each server, until cancelled."""
        while True:
            hosts = list_hosts()
            self.statuses = await self._probe.fetch_statuses(hosts)
            self.standings = database_health.classify_servers((host.name for host in hosts), self.statuses)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def watch_disks(self, list_agents: Callable[[], Mapping[str, str]]) -> None:
        """Poll the disks of all hosts until cancelled, and give up the primary role if this host's disk is full."""
        loop, next_handover = asyncio.get_running_loop(), 0.0
        for poll in count():
            disks = {**self.disks, self._own.name: self.measure_disk()}
            is_routine_query_due = poll % POLLS_PER_ROUTINE_DISK_QUERY == 0
            if is_routine_query_due or database_health.needs_current_disk_statuses(self.standings, disks):
                agents = list_agents()
                responses = await asyncio.gather(*map(self._fetch_disk_status, agents.values()))
                disks = {host: disk for host, disk in zip(agents, responses, strict=True) if disk is not None}
                disks[self._own.name] = self.measure_disk()  # again, because the queries can take seconds
            self.disks = disks
            is_due = loop.time() >= next_handover
            if is_due and database_health.should_switch_primary(self._own.name, self.standings, self.disks):
                next_handover = loop.time() + MIN_FAILOVER_INTERVAL_SECONDS
                await self._stop_postgresql()
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _fetch_disk_status(self, address: str) -> DiskStatus | None:
        with suppress(PeerUnavailable, msgspec.DecodeError):
            response = await send_one_request(self._network, address, DISK_STATUS_REQUEST, "another host")
            return msgspec.msgpack.decode(response, type=DiskStatus)
        return None

    async def _stop_postgresql(self) -> None:
        """Stop this host's PostgreSQL, so that the synchronous standby takes over just as it would after a crash.

        A regular switchover is impossible, because this host's etcd may not run on a full disk. Patroni would not
        demote the primary either: its failsafe mode keeps the primary running while etcd is down.
        """
        self._log.log_throttled("error", "disk_full_handing_over", free_bytes=self.disks[self._own.name].free_bytes)
        command = ("stop", "--mode=fast", "--no-wait", f"--pgdata={self._folders.own / files.DATA_DIRECTORY}")
        process = await asyncio.create_subprocess_exec(
            self._folders.programs / "pg_ctl", *command, stdout=subprocess.DEVNULL
        )
        await process.wait()
