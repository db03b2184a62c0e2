"""The part of ``keystead status`` about the built-in PostgreSQL cluster."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from keystead.admin.common.finding import Finding, Severity
from keystead.core import metrics
from keystead.core.common_metrics import Metric, Sample
from keystead.core.database_health import MIN_FREE_DISK_BYTES, is_patroni_version_failover_safe
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host import builtin_database
from keystead.host.advice import LOST_HOSTS_DOCS_PATH
from keystead.services.database.files import OLD_DATA_DIRECTORY
from keystead.services.database.former_data import OLD_DATA_RETENTION_DAYS

_FAILOVER_DOCS_PATH: Final = "docs/how-to/database-failover.md"
_UPGRADE_ADVICE: Final = "run deploy/systemd/install and keystead upgrade host on each host, the primary's last"
_MIN_HOSTS_FOR_FAILOVER: Final = 3
"""With this many hosts, a majority is left when one is lost."""
_SERVER_STATE_TEMPLATES: Final = {
    "primary": "primary on {}",
    "synchronous": "synchronous standby on {}",
    "standby": "standby on {}",
    "behind": "{} behind",
    "away": "{} away",
}


class ServerReport(msgspec.Struct, frozen=True):
    """A database server in the JSON output."""

    host: str
    standing: str
    """``primary``, ``synchronous``, ``standby``, ``behind`` or ``away``."""
    patroni: str | None = None
    """The version of Patroni. This and the following fields are None while they are unknown."""
    free_bytes: int | None = None
    former_copies: int | None = None
    """Number of old PostgreSQL data directories that were kept when the server was cloned again."""


def list_servers(agent: MonitoringReport | None) -> list[ServerReport]:
    """Return the servers that the database agent reports, sorted by host name."""
    samples = () if agent is None else agent.samples

    def index_by_host(metric: Metric) -> dict[str, Sample]:
        return {sample.labels[0]: sample for sample in samples if sample.metric == metric.name}

    versions = {
        host: sample.labels[1] for host, sample in index_by_host(metrics.PATRONI_SAFE_FOR_FAILOVER_METRIC).items()
    }
    free_bytes = {
        host: int(sample.value) for host, sample in index_by_host(metrics.DATABASE_DISK_FREE_BYTES_METRIC).items()
    }
    copies = {host: int(sample.value) for host, sample in index_by_host(metrics.OLD_DATA_DIRECTORIES_METRIC).items()}
    return [
        ServerReport(host, sample.labels[1], versions.get(host), free_bytes.get(host), copies.get(host))
        for host, sample in sorted(index_by_host(metrics.DATABASE_SERVER_STATE_METRIC).items())
    ]


def format_summary(servers: Sequence[ServerReport]) -> str:
    """Format the state of all database servers as one line, with the primary first."""
    descriptions = (
        template.format(server.host)
        for standing, template in _SERVER_STATE_TEMPLATES.items()
        for server in servers
        if server.standing == standing
    )
    return ", ".join(descriptions)


def find_problems(agent: MonitoringReport | None, emergency_mode_until: str = "") -> Iterator[Finding]:
    """Yield the problems of the cluster, based on the report of this host's database agent."""
    if agent is None or agent.problem:
        yield Finding(
            "database-server-failing",
            Severity.PROBLEM,
            f"this host's server of the database does not work: {agent.problem if agent else 'its agent is silent'}",
            f"read journalctl -u 'keystead-database*'; if most hosts are permanently lost, see {LOST_HOSTS_DOCS_PATH}",
        )
    servers = list_servers(agent)
    standings = {server.standing for server in servers}
    is_only_member = agent is not None and metrics.DATABASE_MEMBERS_METRIC.sample(1) in agent.samples
    is_alone = is_only_member and "primary" in standings
    for server in servers:
        yield from _find_server_problems(server, is_alone=is_alone, has_primary="primary" in standings)
    if emergency_mode_until:
        what = f"emergency mode is on until {emergency_mode_until}, so recent revocations may be ignored here"
        step = f"bring back the other hosts, which ends it; if they are permanently lost, see {LOST_HOSTS_DOCS_PATH}"
        yield Finding("emergency-mode", Severity.PROBLEM, what, step)
    elif servers and "primary" not in standings:
        yield Finding(
            "database-primary-unreachable",
            Severity.PROBLEM,
            "the database has no primary that this host reaches, so keys cannot be changed",
            f"a failover takes half a minute; if most hosts are permanently lost, see {LOST_HOSTS_DOCS_PATH}; "
            "to go on decrypting until they are back: keystead host emergency on",
        )
    elif len(servers) > 1 and "synchronous" not in standings and not is_alone:
        what = "the database has no synchronous standby, so changes wait and no server can take over"
        step = "bring a standby back; its log says what it lacks: journalctl -u keystead-database-server"
        yield Finding("database-no-standby", Severity.PROBLEM, what, step)


def _find_server_problems(server: ServerReport, *, is_alone: bool, has_primary: bool) -> Iterator[Finding]:
    host = server.host
    if server.free_bytes is not None and server.free_bytes < MIN_FREE_DISK_BYTES:
        space = f"{server.free_bytes >> 20} MiB are free for {builtin_database.STATE_DIRECTORY}"
        step = "free space there; its server then comes back by itself"
        yield Finding("database-disk-full", Severity.PROBLEM, f"the disk of {host} is full: {space}", step)
    if server.standing == "away" and is_alone:
        what = f"the database goes on without {host}, so no other host has its changes"
        step = f"if {host} was given up, never start it again: remove it from the domain, and add a new host"
        yield Finding("database-server-excluded", Severity.PROBLEM, what, step)
        return
    if server.standing == "away":
        step = "start it there: systemctl start keystead.target"
        what = f"the database has no server on {host}"
        yield Finding("database-server-away", Severity.PROBLEM, what, step, subject=host)
        return
    if server.standing == "behind" and has_primary:  # without one, this server may have the only copy
        step = f"wait, or have it copy the database ({_FAILOVER_DOCS_PATH})"
        yield Finding("database-server-behind", Severity.PROBLEM, f"the server on {host} lacks changes", step)
    if server.patroni is not None and not is_patroni_version_failover_safe(server.patroni):
        what = f"the server on {host} runs Patroni {server.patroni}, which can lose keys in a failover"
        yield Finding("patroni-unsafe", Severity.PROBLEM, what, _UPGRADE_ADVICE)


def find_warnings(servers: Sequence[ServerReport]) -> Iterator[Finding]:
    """Yield notes if there are too few database servers, or if a re-cloned server has left old data on disk."""
    if 0 < len(servers) < _MIN_HOSTS_FOR_FAILOVER:
        what = "the database stops when any host is lost, until there are three"
        yield Finding("database-few-servers", Severity.NOTE, what, f"add hosts ({_FAILOVER_DOCS_PATH})")
    if hosts := [server.host for server in servers if server.former_copies]:
        place = f"{builtin_database.STATE_DIRECTORY / OLD_DATA_DIRECTORY} for up to {OLD_DATA_RETENTION_DAYS} days"
        what = f"the database on {', '.join(hosts)} was copied anew, and its former data stays in {place}"
        step = f"If keys are missing, see {_FAILOVER_DOCS_PATH}"
        yield Finding("database-former-data", Severity.NOTE, what, step, separator=". ")
