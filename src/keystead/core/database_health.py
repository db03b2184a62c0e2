"""Classifies the servers of the built-in PostgreSQL cluster, based on the status that each one reports.

The records in etcd are not used, because they can be stale. They name a dead primary until its lease ends, and
indefinitely if etcd has lost its majority.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

Standing: TypeAlias = Literal["primary", "synchronous", "standby", "behind", "away"]

MIN_SAFE_PATRONI_VERSION: Final = "4.0.6"
MAX_STANDBY_LAG_BYTES: Final = 16 << 20
MIN_FREE_DISK_BYTES: Final = 128 << 20
"""With less, a disk counts as full: PostgreSQL extends its log by 16 MiB at a time, and etcd by 64 MB."""
MIN_PROMOTION_DISK_BYTES: Final = 16 << 20
"""A promotion writes a new segment of the log."""


class PatroniInfo(msgspec.Struct, frozen=True):
    """The version of a server's Patroni."""

    version: Annotated[str, msgspec.Meta(pattern=r"\A[0-9][0-9A-Za-z.+-]{0,31}\Z")]


class Replica(msgspec.Struct, frozen=True):
    """A row of a primary's ``pg_stat_replication``."""

    application_name: str | None = None
    state: str | None = None
    sync_state: str | None = None


class PatroniWalPosition(msgspec.Struct, frozen=True):
    """A server's position in the write-ahead log. A primary reports the first field, a standby the second."""

    location: int | None = None
    replayed_location: int | None = None


class PatroniTags(msgspec.Struct, frozen=True):
    """The tags in the configuration that Patroni has loaded."""

    nostream: bool = False


class ServerStatus(msgspec.Struct, frozen=True):
    """The response of a host's Patroni to ``GET /patroni``."""

    patroni: PatroniInfo
    state: str | None = None
    role: str | None = None
    timeline: int | None = None
    sync_standby: bool = False
    """Whether etcd names this server as the synchronous standby, which may take over."""
    xlog: PatroniWalPosition = PatroniWalPosition()
    replication: tuple[Replica, ...] = ()
    replication_state: str | None = None
    """``streaming`` on a standby that is connected to a primary."""
    tags: PatroniTags = PatroniTags()

    @property
    def is_running(self) -> bool:
        """Whether PostgreSQL accepts connections."""
        return self.state == "running"

    @property
    def is_primary(self) -> bool:
        """Whether the server accepts writes. Patroni 3 calls that role ``master``."""
        return self.is_running and self.role in {"primary", "master"}


class DiskStatus(msgspec.Struct, frozen=True, array_like=True):
    """The state of a server's disk, which its agent sends to the others (``spec/own-database.md``)."""

    free_bytes: Annotated[int, msgspec.Meta(ge=0)]
    former_copies: Annotated[int, msgspec.Meta(ge=0)]
    """Number of old PostgreSQL data directories that were renamed and kept instead of being deleted."""


def is_patroni_version_failover_safe(version: str) -> bool:
    """Return whether a Patroni version prevents a partitioned primary from promoting itself again."""
    return _parse_version(version) >= _parse_version(MIN_SAFE_PATRONI_VERSION)


def _parse_version(version: str) -> list[int]:
    return [int(number) for number in re.findall("[0-9]+", version)[:3]]


def classify_servers(hosts: Iterable[str], statuses: Mapping[str, ServerStatus]) -> dict[str, Standing]:
    """Return the role or health of each host's server. ``statuses`` contains only the hosts that have responded."""
    primaries = [name for name, status in statuses.items() if status.is_primary]
    # A former primary may not have noticed its successor yet.
    primary = max(primaries, key=lambda name: statuses[name].timeline or 0, default="")
    return {
        name: "primary" if name == primary else _classify_standby(name, statuses.get(name), statuses.get(primary))
        for name in hosts
    }


def _classify_standby(name: str, status: ServerStatus | None, primary: ServerStatus | None) -> Standing:
    if status is None:
        return "away"
    if not status.is_running or status.is_primary:
        return "behind"
    if primary is None:
        return "synchronous" if status.sync_standby else "standby"
    modes = {row.sync_state for row in primary.replication if (row.application_name, row.state) == (name, "streaming")}
    if "sync" in modes and status.sync_standby:
        return "synchronous"
    lag_bytes = (primary.xlog.location or 0) - (status.xlog.replayed_location or 0)
    return "standby" if modes and lag_bytes < MAX_STANDBY_LAG_BYTES else "behind"


def find_any_host_in_state(standings: Mapping[str, Standing], standing: Standing) -> str | None:
    """Return a host whose server is in this state, if there is one."""
    return next((name for name, found in standings.items() if found == standing), None)


def needs_current_disk_statuses(standings: Mapping[str, Standing], disks: Mapping[str, DiskStatus]) -> bool:
    """Return whether a failover or a repair of etcd may depend on what the other hosts say about their disks."""
    have_space = all(host in disks and disks[host].free_bytes >= MIN_FREE_DISK_BYTES for host in standings)
    return not have_space or "away" in standings.values() or "primary" not in standings.values()


def should_switch_primary(host: str, standings: Mapping[str, Standing], disks: Mapping[str, DiskStatus]) -> bool:
    """Return whether to switch the primary: this host's disk is full, and the synchronous standby has enough space."""
    successor = find_any_host_in_state(standings, "synchronous")
    if standings.get(host) != "primary" or successor is None or host not in disks:
        return False
    # Requiring twice the minimum keeps two hosts with similarly full disks from switching the primary back and forth.
    has_space = successor not in disks or disks[successor].free_bytes >= 2 * MIN_FREE_DISK_BYTES
    return disks[host].free_bytes < MIN_FREE_DISK_BYTES and has_space


def should_give_way(host: str, standings: Mapping[str, Standing], disks: Mapping[str, DiskStatus]) -> bool:
    """Return whether this host has no space to become the missing primary, and the others can do without it."""
    full = {name for name, disk in disks.items() if disk.free_bytes < MIN_PROMOTION_DISK_BYTES}
    usable = [name for name, standing in standings.items() if standing != "away" and name not in full]
    return host in full and "primary" not in standings.values() and 2 * len(usable) > len(standings)
