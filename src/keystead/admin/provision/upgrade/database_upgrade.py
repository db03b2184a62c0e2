"""The step of ``keystead upgrade host`` that moves this host's database server to the installed Patroni.

The server restarts only if its Patroni differs. If it is the primary, it first switches over to a standby.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.common import systemd_units
from keystead.admin.provision.database.database_setup import (
    DATABASE_AGENT_CONFIG_FILE,
    DATABASE_SERVER_UNIT,
    require_patroni,
)
from keystead.core.database_health import (
    ServerStatus,
    Standing,
    classify_servers,
    find_any_host_in_state,
)
from keystead.core.protocols.introductions import DATABASE_HOST_ANNOUNCEMENT_CODEC
from keystead.errors import PeerUnavailable, UnreachableError
from keystead.host.config.schema import DatabaseConfiguration
from keystead.host.config.toml_io import load
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.formatting import format_command
from keystead.primitives import presence
from keystead.services.database import files, patroni

STEP_TIMEOUT_SECONDS: Final = 180.0
POLL_INTERVAL_SECONDS: Final = 1.0
_HEALTHY_SERVER_STATES: Final = frozenset({"primary", "synchronous", "standby"})


class PatroniClusterClient:
    """Client of all hosts' database servers. It bypasses this host's database agent, which may be an old version."""

    def __init__(self) -> None:
        configuration = load(DATABASE_AGENT_CONFIG_FILE, DatabaseConfiguration)
        paths = (configuration.directory, configuration.public_directory, configuration.sockets, configuration.programs)
        self._folders = files.DatabaseDirectories(*map(Path, paths))
        disk = HostDisk(self._folders.own)
        self._own = DATABASE_HOST_ANNOUNCEMENT_CODEC.decode(disk.read(files.OWN_ADDRESS_AND_CERTIFICATES_FILE) or b"")
        self._hosts = [self._own, *(host.introduction for host in files.read_accepted_hosts(disk).hosts)]
        self.own_name = self._own.name

    def fetch_statuses(self) -> dict[str, ServerStatus]:
        """Return the status of each server that responds."""
        return asyncio.run(patroni.StatusProbe(self._folders).fetch_statuses(self._hosts))

    def request_switchover(self, successor: str, primary: str | None = None) -> None:
        """Request a switchover away from the primary, by default this host. Poll the server statuses for the result."""
        with suppress(PeerUnavailable):  # Patroni responds when it is done, which takes longer than the timeout
            asyncio.run(patroni.Patroni(self._own, self._folders).switch_over(successor, primary))


def require_upgradable_server() -> None:
    """Raise OperatorError if this host has a database server, but not this version's Patroni."""
    if presence.exists(DATABASE_AGENT_CONFIG_FILE):
        require_patroni()


def upgrade_server() -> bool:
    """Restart the database server if its running Patroni version differs from the installed version.

    Returns whether the server was restarted. Raises OperatorError.
    """
    if not presence.exists(DATABASE_AGENT_CONFIG_FILE) or not _is_running_different_patroni_version():
        return False
    cluster = PatroniClusterClient()
    name, before = cluster.own_name, _fetch_server_states(cluster)
    if before.get(name) == "primary" and {"synchronous", "standby"} & set(before.values()):
        _wait_for_servers(
            cluster, lambda standings: _switch_over_if_primary(cluster, standings), "no standby has taken over"
        )
        print_message("the primary of the database has handed over")
    systemd_units.run_command("systemctl", "restart", DATABASE_SERVER_UNIT)
    if before.get(name) in _HEALTHY_SERVER_STATES:
        # Wait until the cluster has its primary and synchronous standby again, so that it is safe to restart the next
        # host.
        needed = {"primary", "synchronous"} & set(before.values())
        _wait_for_servers(
            cluster,
            lambda standings: standings.get(name) in _HEALTHY_SERVER_STATES and needed <= set(standings.values()),
            f"{DATABASE_SERVER_UNIT} has not rejoined the cluster after its restart",
        )
    print_message(f"{DATABASE_SERVER_UNIT} runs {Path(patroni.PATRONI_EXECUTABLE).resolve()}")
    return True


def _switch_over_if_primary(cluster: PatroniClusterClient, standings: Mapping[str, Standing]) -> bool:
    """Request a switchover if this host is still the primary; return whether another host has taken over."""
    primary, successor = (
        find_any_host_in_state(standings, "primary"),
        find_any_host_in_state(standings, "synchronous"),
    )
    if primary == cluster.own_name and successor is not None:
        cluster.request_switchover(successor)
    return primary not in {None, cluster.own_name}


def _fetch_server_states(cluster: PatroniClusterClient) -> dict[str, Standing]:
    statuses = cluster.fetch_statuses()
    return classify_servers(statuses, statuses)


def _wait_for_servers(
    cluster: PatroniClusterClient, is_done: Callable[[Mapping[str, Standing]], bool], failure: str
) -> None:
    if not any(is_done(_fetch_server_states(cluster)) for _ in poll(STEP_TIMEOUT_SECONDS, POLL_INTERVAL_SECONDS)):
        raise UnreachableError(
            failure,
            f"check the output of {format_command('status')} and journalctl -u {DATABASE_SERVER_UNIT}, "
            "then retry the upgrade",
        )


def _is_running_different_patroni_version() -> bool:
    """Return whether the server's unit is running a Patroni other than the installed one."""
    pid = systemd_units.run_command("systemctl", "show", "--property=MainPID", "--value", DATABASE_SERVER_UNIT).strip()
    try:
        arguments = Path("/proc", pid, "cmdline").read_bytes().split(b"\0")
    except FileNotFoundError, ProcessLookupError:  # the process id of a stopped unit is 0
        return False
    return bytes(Path(patroni.PATRONI_EXECUTABLE).resolve()) not in arguments
