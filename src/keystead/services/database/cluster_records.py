"""Reads and changes what a standby's takeover depends on in etcd: Patroni's own keys, and the standbys' votes."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.database_takeover import ClusterState, TakeoverVote
from keystead.services.database.etcd import Etcd, EtcdKeyValue

_LEADER_ETCD_KEY: Final = "/service/keystead/leader"
_SYNC_STATE_ETCD_KEY: Final = "/service/keystead/sync"
_CONFIG_ETCD_KEY: Final = "/service/keystead/config"
_STATUS_ETCD_KEY: Final = "/service/keystead/status"
_FAILOVER_ETCD_KEY: Final = "/service/keystead/failover"
_TIMELINE_HISTORY_ETCD_KEY: Final = "/service/keystead/history"
_MEMBERS_ETCD_PREFIX: Final = "/service/keystead/members/"
_VOTES_ETCD_PREFIX: Final = "/keystead/takeover/votes/"
_ETCD_KEY_FOR_NEW_PRIMARY_TIMELINE: Final = "/keystead/takeover/timeline"


class _PatroniSyncState(msgspec.Struct, frozen=True):
    leader: str | None = None
    sync_standby: str | None = None


class _PatroniConfig(msgspec.Struct, frozen=True):
    synchronous_mode: bool = False
    synchronous_mode_strict: bool = False
    pause: bool = False


class _PatroniStatus(msgspec.Struct, frozen=True):
    retain_slots: tuple[str, ...] = ()


class _Member(msgspec.Struct, frozen=True):
    role: str | None = None
    timeline: int | None = None


class _TimelineHistoryEntry(msgspec.Struct, frozen=True, array_like=True):
    """A promotion in Patroni's history. Further fields are ignored."""

    ended_timeline: int


class EtcdSnapshot:
    """All keys of etcd at one revision. A malformed value counts as missing."""

    def __init__(self, entries: Mapping[str, EtcdKeyValue]) -> None:
        self._entries = entries
        sync, config = (
            self.decode(_SYNC_STATE_ETCD_KEY, _PatroniSyncState) or _PatroniSyncState(),
            self.decode(_CONFIG_ETCD_KEY, _PatroniConfig) or _PatroniConfig(),
        )
        votes = {
            key.removeprefix(_VOTES_ETCD_PREFIX): self.decode(key, TakeoverVote)
            for key in entries
            if key.startswith(_VOTES_ETCD_PREFIX)
        }
        holder = entries[_LEADER_ETCD_KEY].value.decode(errors="replace") if _LEADER_ETCD_KEY in entries else None
        is_promoting = (
            holder is not None and (self.decode(_MEMBERS_ETCD_PREFIX + holder, _Member) or _Member()).role != "primary"
        )
        self.state = ClusterState(
            lock_holder=holder,
            is_changing_primary=is_promoting or bool(self.decode(_FAILOVER_ETCD_KEY, dict[str, object])),
            last_primary=sync.leader or None,
            synchronous_standby=sync.sync_standby or None,
            sync_revision=self.get_revisions([_SYNC_STATE_ETCD_KEY])[_SYNC_STATE_ETCD_KEY],
            is_strict=config.synchronous_mode and config.synchronous_mode_strict,
            is_paused=config.pause,
            votes={host: vote for host, vote in votes.items() if vote is not None},
        )

    def decode[T](self, key: str, kind: type[T]) -> T | None:
        """Return the JSON value of a key."""
        with suppress(KeyError, msgspec.DecodeError):
            return msgspec.json.decode(self._entries[key].value, type=kind)
        return None

    def get_revisions(self, keys: Collection[str]) -> dict[str, int]:
        """Return the revision at which each key was last written; 0 for a missing key."""
        return {key: self._entries[key].mod_revision if key in self._entries else 0 for key in keys}

    def find_highest_timeline(self) -> int:
        """Return the highest PostgreSQL timeline number that etcd records anywhere.

        The sources are the failover votes, the servers' states, Patroni's history, and the timeline that the last
        takeover reserved.
        """
        members = [
            self.decode(key, _Member) or _Member() for key in self._entries if key.startswith(_MEMBERS_ETCD_PREFIX)
        ]
        return max(
            [
                self.decode(_ETCD_KEY_FOR_NEW_PRIMARY_TIMELINE, int) or 0,
                *(vote.timeline for vote in self.state.votes.values()),
                *(member.timeline or 0 for member in members),
                *(
                    line.ended_timeline + 1
                    for line in self.decode(_TIMELINE_HISTORY_ETCD_KEY, list[_TimelineHistoryEntry]) or ()
                ),
            ]
        )

    def get_lease(self, host: str) -> int:
        """Return the lease that a host's Patroni keeps alive; 0 if it has none."""
        entry = self._entries.get(_MEMBERS_ETCD_PREFIX + host)
        return 0 if entry is None else entry.lease


class ClusterStateStore:
    """One host's access to Patroni's keys and the standbys' votes in etcd. Every method raises PeerUnavailable."""

    def __init__(self, host: str, etcd: Etcd) -> None:
        self._host = host
        self._etcd = etcd

    async def read_settings(self) -> dict[str, object]:
        """Return Patroni's cluster-wide settings as this host's etcd has them; empty if missing or malformed."""
        values = await self._etcd.read_prefix(_CONFIG_ETCD_KEY)
        with suppress(KeyError, msgspec.DecodeError):
            return msgspec.json.decode(values[""], type=dict[str, object])
        return {}

    async def read_retained_slots(self) -> tuple[str, ...]:
        """Return the replication slots that Patroni keeps for present and absent servers."""
        values = await self._etcd.read_prefix(_STATUS_ETCD_KEY)
        with suppress(KeyError, msgspec.DecodeError):
            return msgspec.json.decode(values[""], type=_PatroniStatus).retain_slots
        return ()

    async def read(self) -> EtcdSnapshot:
        """Return a snapshot of the cluster's state in etcd, from a quorum read."""
        return EtcdSnapshot(await self._etcd.read_all())

    async def cast_vote(self, snapshot: EtcdSnapshot, vote: TakeoverVote) -> None:
        """Publish this host's failover vote, unless the primary or this host's vote changed since the snapshot."""
        entry = EtcdKeyValue((_VOTES_ETCD_PREFIX + self._host).encode(), msgspec.json.encode(vote))
        await self._etcd.put_if_unchanged(
            snapshot.get_revisions([_LEADER_ETCD_KEY, _SYNC_STATE_ETCD_KEY, _VOTES_ETCD_PREFIX + self._host]), [entry]
        )

    async def withdraw_vote(self) -> None:
        """Withdraw this host's failover vote.

        This changes the revision of the vote's etcd key. A delayed write of the vote, or a takeover that counted it,
        therefore fails its compare-and-swap.
        """
        # Write an empty value instead of deleting the key. A deletion would return its revision to 0, which a delayed
        # vote's compare-and-swap could match.
        await self._etcd.put(_VOTES_ETCD_PREFIX + self._host, b"")

    async def try_to_become_primary(self, snapshot: EtcdSnapshot, voters: Collection[str], new_timeline: int) -> bool:
        """Give the leader key to this host's Patroni, which then promotes its server; return whether that was done.

        The write is a compare-and-swap against ``snapshot``, an earlier read of etcd. It fails if the leader, the
        synchronous standby, the failover request, Patroni's settings or any vote has changed since that read.
        """
        lease = snapshot.get_lease(self._host)
        if not lease:  # without a lease the key would never expire
            return False
        keys = [
            _LEADER_ETCD_KEY,
            _SYNC_STATE_ETCD_KEY,
            _FAILOVER_ETCD_KEY,
            _CONFIG_ETCD_KEY,
            *(_VOTES_ETCD_PREFIX + voter for voter in voters),
        ]
        entries = [
            EtcdKeyValue(_LEADER_ETCD_KEY.encode(), self._host.encode(), lease=lease),
            # The former primary updates this key only by compare-and-swap, so it can no longer name a standby.
            EtcdKeyValue(_SYNC_STATE_ETCD_KEY.encode(), msgspec.json.encode(_PatroniSyncState(leader=self._host))),
            EtcdKeyValue(_ETCD_KEY_FOR_NEW_PRIMARY_TIMELINE.encode(), msgspec.json.encode(new_timeline)),
        ]
        return await self._etcd.put_if_unchanged(snapshot.get_revisions(keys), entries)
