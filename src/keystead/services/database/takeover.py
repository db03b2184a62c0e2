"""Has a standby take over from a primary that cannot confirm any commit, in cases where Patroni would wait forever.

Patroni keeps a primary that accepts no connections, as long as the primary's host reaches etcd or all other hosts. And
it promotes nobody if the primary is lost while no standby is named as synchronous. In both cases the standbys stop
streaming (they are *fenced*) and publish their WAL positions (their *votes*), and the one that is furthest ahead takes
the leader key (``spec/own-database.md``, section 6).
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from typing import Final

from keystead.core.database_health import ServerStatus
from keystead.core.database_takeover import (
    TIMELINES_SKIPPED_ON_PROMOTION,
    TakeoverVote,
    choose_standby_to_promote,
    is_disconnected_standby,
    list_voters,
)
from keystead.errors import PeerUnavailable, RepositoryUnavailable
from keystead.persistence.database import Queries
from keystead.services.database.cluster_records import ClusterStateStore, EtcdSnapshot
from keystead.services.database.event_log import EventLog, log_failure
from keystead.services.database.patroni import Patroni
from keystead.services.database.skipped_timelines import PostgresqlTimelinePlaceholders

POLL_INTERVAL_SECONDS: Final = 1.0
POLLS_BEFORE_FENCING: Final = 10
"""Polls before a stalled standby stops streaming and votes. An ordinary failover or reconnection takes less time."""
MAX_POLLS_WAITING_FOR_FAILOVER: Final = 30
"""After this many polls without a takeover, a standby tries to stream again: another standby may never vote."""
_STOPPED_STATES: Final = frozenset({"stopped", "crashed", "start failed"})
_SELECT_FINAL_WAL_POSITION: Final = """
SELECT CAST(pg_last_wal_replay_lsn() - '0/0' AS BIGINT)
WHERE current_setting('primary_conninfo') = ''
AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)
AND (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup') = 'RecoveryRetrieveRetryInterval'
"""
"""Returns a row only if the server is a standby that connects to no primary, and has replayed all WAL on its disk."""


class TakeoverParticipant:
    """This host's part in a takeover from a stalled primary. Owned by one event loop."""

    def __init__(
        self,
        host: str,
        records: ClusterStateStore,
        patroni: Patroni,
        timelines: PostgresqlTimelinePlaceholders,
        log: EventLog,
        *,
        is_fence_stored: Callable[[], bool],
    ) -> None:
        """``is_fence_stored`` returns whether Patroni's configuration file keeps the server from streaming.

        That must be read from the file, because a vote stays valid when the agent restarts.
        """
        self._host = host
        self._records = records
        self._patroni = patroni
        self._timelines = timelines
        self._log = log
        self._is_fence_stored = is_fence_stored
        self.is_fenced = is_fence_stored()
        """While this is set, the agent configures Patroni to stream from no server."""
        self._sync_revision = 0
        self._stalled_polls = 0
        self._previous_vote: TakeoverVote | None = None

    async def run(
        self,
        list_hosts: Callable[[], Collection[str]],
        get_statuses: Callable[[], Mapping[str, ServerStatus]],
        server: Queries,
    ) -> None:
        """Poll until cancelled. ``server`` is this host's PostgreSQL."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            with log_failure(self._log, "watch the primary", PeerUnavailable, RepositoryUnavailable, OSError):
                await self.poll(list_hosts(), get_statuses(), server)

    async def poll(self, hosts: Collection[str], statuses: Mapping[str, ServerStatus], server: Queries) -> None:
        """Run one step of the failover from a stalled primary.

        Raises PeerUnavailable, RepositoryUnavailable or OSError.
        """
        own = statuses.get(self._host)
        if not self.is_fenced and own is not None and (own.is_primary or own.replication_state == "streaming"):
            self._timelines.clear_staging_directory()
            # A standby that still streams must vote if it is ahead of one that does not.
            if own.is_primary or not any(map(is_disconnected_standby, statuses.values())):
                self._stalled_polls = 0
                return
        # The status is fetched again because a server that has started meanwhile may be about to be promoted.
        if own is not None and not own.is_running and (await self._patroni.fetch_status()).state in _STOPPED_STATES:
            self._timelines.remove_unused_files()
        snapshot = await self._records.read()
        state = snapshot.state
        voters = list_voters(state, hosts, statuses)
        is_stalled = self._host in voters and state.sync_revision == self._sync_revision
        self._sync_revision = state.sync_revision
        self._stalled_polls = (
            (self._stalled_polls + 1) % (POLLS_BEFORE_FENCING + MAX_POLLS_WAITING_FOR_FAILOVER) if is_stalled else 0
        )
        if self._stalled_polls >= POLLS_BEFORE_FENCING:
            self.is_fenced = True
            if await self._vote(snapshot, server) and choose_standby_to_promote(state, voters, statuses) == self._host:
                await self._take_over(snapshot, voters)
        elif self.is_fenced or self._host in state.votes:
            # Withdraw the vote before streaming again. Otherwise this server could confirm a commit while a takeover
            # still counts its old position.
            await self._records.withdraw_vote()
            self.is_fenced, self._previous_vote = False, None

    async def _vote(self, snapshot: EtcdSnapshot, server: Queries) -> bool:
        """Publish this standby's WAL position in etcd, once the position has stopped moving.

        The published positions (*votes*) decide the failover: the standby that is furthest ahead is promoted. Returns
        whether ``snapshot``, the last read of etcd, already contains this standby's position.
        """
        previous, self._previous_vote = self._previous_vote, None
        vote = self._previous_vote = await self._build_failover_vote(snapshot.state.sync_revision, server)
        # Between two polls PostgreSQL has read its log directory again, so a position that has not moved is final.
        if vote is None or vote != previous:
            return False
        if snapshot.state.votes.get(self._host) == vote:
            return True
        await self._records.cast_vote(snapshot, vote)
        return False

    async def _build_failover_vote(self, sync_revision: int, server: Queries) -> TakeoverVote | None:
        """Return this server's vote in a failover, which states its timeline and final WAL position.

        Returns None while the server could still stream from the primary.
        """
        rows = await server.fetch(_SELECT_FINAL_WAL_POSITION)
        status = await self._patroni.fetch_status()
        if (
            rows
            and self._is_fence_stored()
            and status.tags.nostream
            and is_disconnected_standby(status)
            and status.timeline
        ):
            return TakeoverVote(sync_revision, status.timeline, rows[0][0])
        return None

    async def _take_over(self, snapshot: EtcdSnapshot, voters: Collection[str]) -> None:
        state = snapshot.state
        last_skipped = snapshot.find_highest_timeline() + TIMELINES_SKIPPED_ON_PROMOTION
        self._timelines.prepare_placeholder_files(state.votes[self._host].timeline + 1, last_skipped)
        if await self._records.try_to_become_primary(snapshot, voters, last_skipped + 1):
            self._log.log_throttled("warning", "standby_taking_over", former_primary=state.last_primary, voters=voters)
