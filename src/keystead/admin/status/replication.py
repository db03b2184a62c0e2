"""Reports when the commits of an external PostgreSQL database are held up, or would not survive a crash or failover."""

from collections.abc import Iterable, Iterator
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.core.synchronous_commits import WILDCARD, ReplicationState, parse_standby_names

_GUIDE: Final = "(docs/how-to/postgresql.md)"
_NAMING_ADVICE: Final = (
    f"give each standby its own application_name, and list only those in synchronous_standby_names {_GUIDE}"
)
_NEON_STANDBY_NAME: Final = "walproposer"
"""Neon runs without fsync, because this receiver stores each commit on other hosts before it confirms."""


def find_replication_risks(state: ReplicationState) -> Iterator[Finding]:
    """Yield the findings. Having no standby at all is the operator's choice."""
    if not state.has_fsync and state.standby_names != _NEON_STANDBY_NAME:
        what = "fsync is off, so a power failure or a crash of the database's host can lose or damage keys"
        step = "run in PostgreSQL: ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf(); then run sync on its host"
        yield Finding("database-fsync-off", Severity.WARNING, what, step)
    if not state.has_full_page_writes:
        what = "full_page_writes is off, so a crash can damage keys unless the database's storage writes whole pages"
        step = "if in doubt, run in PostgreSQL: ALTER SYSTEM SET full_page_writes = on; SELECT pg_reload_conf()"
        yield Finding("database-full-page-writes-off", Severity.NOTE, what, step)
    mode = state.commit_mode
    if mode == "off" or (state.standby_names and mode in {"local", "remote_write"}):
        what = f"synchronous_commit is {mode}, so a crash or a failover of the database can lose acknowledged keys"
        role = f"{_quote_name(state.user)} IN DATABASE {_quote_name(state.database)}"
        step = f"run in PostgreSQL: ALTER ROLE {role} SET synchronous_commit = on; then restart Keystead"
        yield Finding("database-commits-early", Severity.WARNING, what, step)
    physical = [replica for replica in state.replicas if not replica.is_logical and not replica.is_archiver]
    standbys = [replica.name for replica in physical if replica.state not in {"inactive", "backup"}]
    if standbys and not state.standby_names:
        what = f"no standby is synchronous, so a failover to {_join_names(standbys)} can lose acknowledged keys"
        step = _NAMING_ADVICE
        if any(replica.state is None for replica in physical):
            step += f". If it is only an archiver, run in PostgreSQL: GRANT pg_monitor TO {_quote_name(state.user)}"
        yield Finding("database-standbys-asynchronous", Severity.WARNING, what, step)
    if mode in {"off", "local"}:
        return
    if awaited := state.list_awaited_standbys():
        standby = "a synchronous standby" if WILDCARD in awaited else f"the synchronous standby {_join_names(awaited)}"
        what = f"keys cannot be created or changed, because the database waits for {standby}"
        step = (
            "start or repair the standby, or name another in synchronous_standby_names. Do not cancel or terminate "
            f"the waiting sessions, which would expose changes that no standby has {_GUIDE}"
        )
        yield Finding("database-standby-awaited", Severity.PROBLEM, what, step)
    yield from _find_false_standbys(state)


def _find_false_standbys(state: ReplicationState) -> Iterator[Finding]:
    required, names = parse_standby_names(state.standby_names)
    confirming = state.list_confirming_replicas()
    setting = f"synchronous_standby_names = '{state.standby_names}'"
    others = [replica.name for replica in confirming if replica.is_logical or replica.is_archiver]
    if others and len(others) >= required:
        what = f"{setting} lets {_join_names(others)} confirm commits, which cannot become the primary"
        yield Finding(
            "database-false-standby", Severity.WARNING, f"{what}, so a failover can lose keys", _NAMING_ADVICE
        )
    elif others or WILDCARD in names:
        receivers = _join_names(others) or "any future subscriber or archiver"
        what = f"{setting} counts {receivers} as a standby, although it cannot become the primary"
        yield Finding("database-standby-names-loose", Severity.NOTE, what, _NAMING_ADVICE)
    if hidden := [replica.name for replica in confirming if replica.state is None and not replica.is_logical]:
        reason = f"Keystead may not see whether {_join_names(hidden)} can become the primary"
        yield describe_unchecked_standbys(reason, f"run in PostgreSQL: GRANT pg_monitor TO {_quote_name(state.user)}")


def describe_unchecked_standbys(reason: str, step: str) -> Finding:
    """Return the finding for a database that can be read, but does not show its replicas or sessions."""
    what = f"the database's standbys could not be checked: {reason}"
    return Finding("database-standbys-not-checked", Severity.NOTE, what, step)


def _join_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(set(names)))


def _quote_name(name: str) -> str:
    escaped = name.replace('"', '""')
    return f'"{escaped}"'
