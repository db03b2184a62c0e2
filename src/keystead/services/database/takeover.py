"""Has a standby take over from a primary that confirms no commit, where Patroni alone would wait for ever.

Patroni keeps a primary that accepts no connections, as long as that reaches etcd or all other hosts. And it promotes
nobody if the primary is lost while no standby is named as synchronous. In both cases the standbys stop streaming,
publish their positions, and the one that is furthest ahead takes the leader key (``spec/own-database.md``, section 6).
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.core.database_health import ServerStatus
from keystead.core.database_takeover import Vote, choose_successor, is_disconnected_standby, list_voters
from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.persistence.database import Queries
from keystead.services.database import skipped_timelines
from keystead.services.database.cluster_records import ClusterRecords, Snapshot
from keystead.services.database.event_log import EventLog
from keystead.services.database.patroni import Patroni

POLL_INTERVAL_SECONDS: Final = 1.0
POLLS_BEFORE_FENCING: Final = 10
"""An ordinary failover, and a standby that has only lost its connection, need less time."""
MAX_FENCED_POLLS: Final = 30
"""After that many, a standby tries to stream again: another voter's agent may never vote."""
_FINAL_POSITION: Final = """
SELECT CAST(pg_last_wal_replay_lsn() - '0/0' AS BIGINT)
WHERE current_setting('primary_conninfo') = ''
AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)
AND (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup') = 'RecoveryRetrieveRetryInterval'
"""
"""Has a row only if the server is a standby that connects to no primary, and has replayed all log on its disk."""


class Takeover:
    """This host's part in the protocol. Owned by one event loop."""

    def __init__(
        self,
        host: str,
        records: ClusterRecords,
        patroni: Patroni,
        wal_directory: Path,
        log: EventLog,
        *,
        is_fenced: bool,
    ) -> None:
        """``is_fenced`` is the value in Patroni's stored configuration, because a vote outlasts the agent."""
        self._host = host
        self._records = records
        self._patroni = patroni
        self._wal_directory = wal_directory
        self._log = log
        self.is_fenced = is_fenced
        """While this is set, the agent configures Patroni to stream from no server."""
        self._sync_revision = 0
        self._stalled_polls = 0

    async def run(
        self,
        list_hosts: Callable[[], Collection[str]],
        get_statuses: Callable[[], Mapping[str, ServerStatus]],
        server: Queries,
    ) -> None:
        """Poll until cancelled. ``server`` is this host's PostgreSQL."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            with suppress(PeerUnavailable, RepositoryUnavailable, OSError):
                await self.poll(list_hosts(), get_statuses(), server)

    async def poll(self, hosts: Collection[str], statuses: Mapping[str, ServerStatus], server: Queries) -> None:
        """Take the next step; raises PeerUnavailable, RepositoryUnavailable or OSError."""
        own = statuses.get(self._host)
        if not self.is_fenced and own is not None and (own.is_primary or own.replication_state == "streaming"):
            self._stalled_polls = 0
            return
        snapshot = await self._records.read()
        state = snapshot.state
        if not self.is_fenced and state.last_primary != self._host:
            skipped_timelines.remove_unused_placeholders(self._wal_directory)
        voters = list_voters(state, hosts, statuses)
        is_stalled = self._host in voters and state.sync_revision == self._sync_revision
        self._sync_revision = state.sync_revision
        self._stalled_polls = (self._stalled_polls + 1) % (POLLS_BEFORE_FENCING + MAX_FENCED_POLLS) if is_stalled else 0
        if self._stalled_polls >= POLLS_BEFORE_FENCING:
            self.is_fenced = True
            await self._vote_or_take_over(snapshot, voters, server)
        elif self.is_fenced:
            # In this order, or this server could confirm a commit while a takeover still counts its old position.
            await self._records.withdraw_vote()
            self.is_fenced = False

    async def _vote_or_take_over(self, snapshot: Snapshot, voters: Collection[str], server: Queries) -> None:
        state = snapshot.state
        vote = await self._prepare_vote(state.sync_revision, server)
        if vote is None:
            return
        if state.votes.get(self._host) != vote:
            await self._records.cast_vote(snapshot, vote)
        elif choose_successor(state, voters) == self._host:
            last_used = await self._records.find_last_used_timeline(snapshot)
            skipped_timelines.skip_timelines(self._wal_directory, vote.timeline + 1, last_used)
            if await self._records.take_over(snapshot, voters, last_used + 1):
                self._log.log_throttled(
                    "warning", "standby_taking_over", former_primary=state.last_primary, voters=voters
                )

    async def _prepare_vote(self, sync_revision: int, server: Queries) -> Vote | None:
        """Return this server's vote; None until the fence holds and the position is final."""
        before = await server.fetch(_FINAL_POSITION)
        status = await self._patroni.fetch_status()
        if not (before and is_disconnected_standby(status) and status.tags.nostream and status.timeline):
            return None
        # The same position before and after the status proves that the timeline belongs to it.
        after = await server.fetch(_FINAL_POSITION)
        return Vote(sync_revision, status.timeline, before[0][0]) if after and after[0][0] == before[0][0] else None
