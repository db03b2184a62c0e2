"""Has a primary step down that reaches its standbys, but that none of them can connect to.

A firewall that refuses incoming connections causes this. The primary keeps its lease, because etcd works over the
connections that it opens itself, and yet no commit is ever confirmed. Patroni then names no synchronous standby, so it
lets none take over by itself. ``spec/own-database.md`` says why the successor has every acknowledged change.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, Protocol

from keystead.core.database_health import ServerStatus, choose_successor, classify_servers
from keystead.core.protocols.introductions import Introduction
from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.persistence.database import Queries
from keystead.services.database.event_log import EventLog

POLL_INTERVAL_SECONDS: Final = 1.0
POLLS_BEFORE_FENCING: Final = 10
"""Standbys that have only lost their connection are back sooner."""
MAX_POLLS_FOR_FENCE: Final = 15
MAX_POLLS_FOR_DEMOTION: Final = 60
_IS_FENCED: Final = """
SELECT current_setting('synchronous_standby_names') = '*'
AND NOT EXISTS (SELECT FROM pg_hba_file_rules WHERE type <> 'local' AND 'replication' = ANY (database))
AND pg_conf_load_time() >= (pg_stat_file(current_setting('hba_file'))).modification
AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walsender')
"""
"""Commits wait for a standby, none is connected, and the server has loaded rules that admit none."""


class Probe(Protocol):
    """Asks each host about its server."""

    async def fetch_statuses(self, hosts: Sequence[Introduction]) -> Mapping[str, ServerStatus]:
        """Return the status of each host that answers, by name."""


class LocalPatroni(Protocol):
    """This host's Patroni."""

    async def fail_over(self, successor: str) -> None:
        """Have the primary step down in favour of a standby; raises PeerUnavailable."""


class UnreachablePrimaryGuard:
    """Watches this host's server. Owned by one event loop."""

    def __init__(self, name: str, probe: Probe, patroni: LocalPatroni, log: EventLog) -> None:
        self._name = name
        self._probe = probe
        self._patroni = patroni
        self._log = log
        self.is_fencing = False
        """While this is set, the agent configures PostgreSQL to admit no standby."""

    async def run(
        self,
        list_hosts: Callable[[], Sequence[Introduction]],
        get_statuses: Callable[[], Mapping[str, ServerStatus]],
        server: Queries,
    ) -> None:
        """Work until cancelled. ``get_statuses`` returns recent statuses, and ``server`` is this host's PostgreSQL."""
        replicated_hosts: Sequence[Introduction] = ()
        stalled_polls = 0
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            hosts, statuses = list_hosts(), get_statuses()
            names = [host.name for host in hosts]
            if "synchronous" in classify_servers(names, statuses).values():
                replicated_hosts = hosts
            # A host that has left since then may have been the only standby with the last changes.
            is_stalled = hosts == replicated_hosts and choose_successor(self._name, names, statuses) is not None
            stalled_polls = stalled_polls + 1 if is_stalled else 0
            if stalled_polls >= POLLS_BEFORE_FENCING:
                stalled_polls, self.is_fencing = 0, True
                try:
                    await self._step_down(hosts, server)
                finally:
                    self.is_fencing = False

    async def _step_down(self, hosts: Sequence[Introduction], server: Queries) -> None:
        # The fence comes first. Otherwise a standby could connect and confirm a commit after the successor is chosen.
        if not await _wait_for_fence(server):
            return
        statuses = await self._probe.fetch_statuses(hosts)
        successor = choose_successor(self._name, [host.name for host in hosts], statuses)
        if successor is None:
            return
        self._log.rarely("error", "primary_unreachable_handing_over", successor=successor)
        # Patroni responds only after the failover, so the request usually times out although it takes effect.
        with suppress(PeerUnavailable):
            await self._patroni.fail_over(successor)
        own = [host for host in hosts if host.name == self._name]
        for _ in range(MAX_POLLS_FOR_DEMOTION):
            status = (await self._probe.fetch_statuses(own)).get(self._name)
            if status is not None and status.role not in {"primary", "master"}:
                return
            await asyncio.sleep(POLL_INTERVAL_SECONDS)


async def _wait_for_fence(server: Queries) -> bool:
    """Return whether the server was fenced at two polls in a row: it loads its rules just after its settings."""
    was_fenced = False
    for _ in range(MAX_POLLS_FOR_FENCE):
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        try:
            ((is_fenced,),) = await server.fetch(_IS_FENCED)
        except RepositoryUnavailable:
            is_fenced = False
        if is_fenced and was_fenced:
            return True
        was_fenced = bool(is_fenced)
    return False
