"""Decides which replicas of a PostgreSQL database keep an old domain key from being dropped."""

from typing import NamedTuple

from keystead.core.failures import CURE_SEPARATOR


class Replica(NamedTuple):
    """A receiver of the write-ahead log (WAL), or an unused slot. A position is None unless it has been reported."""

    name: str
    state: str | None
    """As in ``pg_stat_replication``, or ``inactive`` for a slot; None if the database user may not see it."""
    written: int | None
    flushed: int | None
    replayed: int | None
    decodes_own_database: bool | None = None
    """Whether a logical receiver reads Keystead's database or another one; None for a physical receiver."""

    @property
    def is_logical(self) -> bool:
        """Whether it receives the changes of some tables, as a subscriber or a change capture does."""
        return self.decodes_own_database is not None

    @property
    def may_take_over(self) -> bool:
        """Whether keys may be served from it one day. A subscriber of their database may be the target of a move."""
        if self.is_logical:
            return bool(self.decodes_own_database) and self.state != "inactive"
        return not self.is_archiver

    @property
    def is_archiver(self) -> bool:
        """Whether it has caught up and reports what it writes, but replays nothing, so that it cannot take over.

        The name proves nothing, because each receiver chooses its own.
        """
        return self.state == "streaming" and self.written is not None and self.replayed is None

    def has_flushed(self, position: int | None) -> bool:
        """Whether it is known to have stored the WAL up to this position of the primary."""
        return position is not None and self.flushed is not None and self.flushed >= position


def describe_lag(replica: Replica, database_user: str, *, is_builtin: bool) -> str:
    """Say why a replica may lack changes, and what cures that. ``is_builtin`` refers to the database."""
    if replica.state == "backup":
        return f"{replica.name} is still taking a base backup"
    if replica.state == "inactive" and is_builtin:
        # Patroni restores a slot that is dropped by hand. The primary's agent has it end those of removed hosts.
        cause = "is the replication slot of a host whose database is absent"
        cure = "start that host; if it was removed, wait: the slot ends within a minute while all other hosts run"
    elif replica.state == "inactive":
        cause = "is a replication slot that nothing reads"
        removal = f"SELECT pg_drop_replication_slot('{replica.name}')"
        cure = f"start its standby or archiver, or if that will not return, run in PostgreSQL: {removal}"
    elif replica.state is None:
        cause = "has a position that Keystead may not read"
        cure = f"run in PostgreSQL: GRANT pg_monitor TO {database_user}"
    elif replica.is_logical:
        cause = "subscribes to Keystead's database, and has not confirmed the latest changes"
        cure = "let it catch up if Keystead will move to its copy, and otherwise stop it until the drop is done"
    else:
        cause = "has not confirmed the latest changes"
        cure = "let it catch up, and check its log, disk and network if it does not"
    return f"{replica.name} {cause}{CURE_SEPARATOR}{cure}"


def describe_failed_query(error: Exception) -> str:
    """Say that the replicas are unknown, which must never count as having none."""
    cure = "see PostgreSQL's log for the query that failed, and allow it for Keystead's database user"
    return f"their positions cannot be read, because {error}{CURE_SEPARATOR}{cure}"
