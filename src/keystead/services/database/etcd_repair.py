"""Gives etcd another leader in the three cases where etcd would not (``spec/own-database.md``, section 3).

- A member's machine was reverted to a snapshot. The leader remembers how much of the log each member has confirmed, and
  the member crashes at every heartbeat that refers to entries it no longer has. A new leader remembers nothing, and
  sends the missing entries.
- The leader accepts no connections. It keeps its majority over the connections that it opens itself, but the other
  members must connect to it to renew a lease. Without a lease, no other host can run the primary.
- The leader cannot reach the standby that must replace a failed primary, but the third host can. That host keeps the
  leader in office, so the standby gets no lease.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from keystead.core.protocols.introductions import DatabaseHostAnnouncement
from keystead.errors import PeerUnavailable
from keystead.services.database.cluster_records import EtcdSnapshot
from keystead.services.database.etcd import Etcd
from keystead.services.database.event_log import EventLog, log_failure
from keystead.services.database.health_monitor import HealthMonitor

POLL_INTERVAL_SECONDS: Final = 1.0
POLLS_BEFORE_TRANSFER: Final = 20
"""Longer than Patroni needs to start on a host whose etcd works."""
MAX_LEASE_AGE_SECONDS: Final = 4
"""Patroni renews its lease every two seconds."""
MAX_POLLS_WITHOUT_RENEWAL: Final = 6
"""Few enough for the new leader to take over before the leases expire."""


class EtcdRepairer:
    """Hands etcd's leadership to another member if other hosts cannot work with this one. Owned by one event loop."""

    def __init__(self, name: str, etcd: Etcd, monitor: HealthMonitor, log: EventLog) -> None:
        self._name = name
        self._etcd = etcd
        self._monitor = monitor
        self._log = log
        self._stuck_polls: Counter[str] = Counter()
        self._helped: set[str] = set()
        """The stuck hosts for which this agent has tried already. A host can be stuck for other reasons too."""
        self._polls_without_renewal = 0
        self._polls_without_primary = 0
        """Counts while this host leads etcd, there is no primary, and another host is silent."""

    async def run(self, list_hosts: Callable[[], Sequence[DatabaseHostAnnouncement]]) -> None:
        """Poll until cancelled."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            with log_failure(self._log, "watch the etcd leader", PeerUnavailable):
                await self.poll(list_hosts())

    async def poll(self, hosts: Sequence[DatabaseHostAnnouncement]) -> None:
        """Transfer the leadership if this host has it and that helps other hosts; raises PeerUnavailable."""
        stuck = self._track_stuck_hosts()
        working = [host for host in hosts if host.name != self._name and host.name in self._monitor.statuses]
        if not working or not await self._etcd.is_leader():
            self._polls_without_renewal = self._polls_without_primary = 0
            return
        silent = [host.name for host in hosts if host.name != self._name and host not in working]
        snapshot = EtcdSnapshot(await self._etcd.read_all())
        is_stalled = bool(silent) and snapshot.state.lock_holder is None
        self._polls_without_primary = self._polls_without_primary + 1 if is_stalled else 0
        # One renewal shows that this leader is reachable. A transfer for the sake of the other hosts would extend their
        # leases, and so delay the failover from a primary that is cut off.
        is_reachable = await self._is_any_lease_renewed(snapshot, working)
        self._polls_without_renewal = 0 if is_reachable else self._polls_without_renewal + 1
        if stuck and await self._transfer_leadership(working):
            self._helped |= stuck
            self._log.info("etcd_leadership_transferred", hosts=sorted(stuck))
        elif self._polls_without_renewal >= MAX_POLLS_WITHOUT_RENEWAL and await self._transfer_leadership(working):
            self._log.log_throttled("warning", "etcd_leader_unreachable", hosts=[host.name for host in working])
        elif self._polls_without_primary >= POLLS_BEFORE_TRANSFER and await self._transfer_leadership(working):
            self._log.info("etcd_leadership_transferred", hosts=silent)

    def _track_stuck_hosts(self) -> set[str]:
        """Count this poll, and return the running hosts that have failed to rejoin for long and were not helped yet."""
        # Patroni responds only once it has reached its etcd, whereas the agent responds in any case.
        stuck = self._monitor.disks.keys() - self._monitor.statuses.keys() - {self._name}
        self._stuck_polls = Counter({host: self._stuck_polls[host] + 1 for host in stuck})
        self._helped &= stuck
        return {host for host in stuck - self._helped if self._stuck_polls[host] >= POLLS_BEFORE_TRANSFER}

    async def _is_any_lease_renewed(self, snapshot: EtcdSnapshot, hosts: Sequence[DatabaseHostAnnouncement]) -> bool:
        for host in hosts:
            lease = snapshot.get_lease(host.name)
            if lease and await self._etcd.is_lease_renewed(lease, MAX_LEASE_AGE_SECONDS):
                return True
        return False

    async def _transfer_leadership(self, candidates: Sequence[DatabaseHostAnnouncement]) -> bool:
        """Make one of these hosts the leader, and return whether any of them is a voting member."""
        # Also after a failed attempt, because etcd accepts no writes while it tries.
        self._polls_without_renewal = self._polls_without_primary = 0
        for member in await self._etcd.list_members():
            if not member.is_learner and any(member.belongs_to(host) for host in candidates):
                await self._etcd.transfer_leadership(member)
                return True
        return False
