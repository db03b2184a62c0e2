"""``keystead host emergency``: turns emergency mode (``core.emergency_mode``) on and off, and audits that."""

import asyncio
import os
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.common import systemd_units
from keystead.admin.provision.database.database_setup import DATABASE_AGENT_CONFIG_FILE, DATABASE_SERVER_UNIT
from keystead.admin.provision.upgrade.database_upgrade import PatroniClusterClient
from keystead.core import emergency_mode
from keystead.core.database_hosts import POSTGRESQL_PORT
from keystead.errors import ForbiddenError, NotFoundError, UnreachableError, UsageError
from keystead.host import service_names, terminal
from keystead.host.builtin_database import PUBLIC_DIRECTORY, SOCKET_DIRECTORY
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.endpoint import fetch_component_health, read_endpoint_file
from keystead.host.questions import require_yes
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock, HostDisk
from keystead.host.waiting import poll
from keystead.output.formatting import format_command, format_time, parse_duration
from keystead.output.result import Result
from keystead.persistence.emergency_switch import EMERGENCY_FILE, read_expiry
from keystead.primitives import presence
from keystead.transport.unix import is_listening

START_TIMEOUT_SECONDS: Final = 120.0
_RISK: Final = (
    "This host's copy of the database may lack recent changes, and gets none while the other hosts are away. "
    "Keys that were disabled or shredded, and grants or access keys that were revoked, may therefore work here again. "
    "This host also issues sessions to callers who have lost that right, and other hosts may accept them for hours. "
    "If the other hosts still run and only this host is cut off, send clients to them instead."
)


def turn_on(duration: str, *, yes: bool) -> Result:
    """Turn emergency mode on or extend it, and wait until this host serves requests; raises OperatorError."""
    duration_ms = parse_duration(duration)
    if not 0 < duration_ms <= emergency_mode.MAX_DURATION_MS:
        raise UsageError(
            f"emergency mode cannot last {duration}", "use at most 7d, and repeat the command to extend it"
        )
    _require_root_on_database_host()
    primaries = [host for host, status in PatroniClusterClient().fetch_statuses().items() if status.is_primary]
    if primaries:
        raise ForbiddenError(
            f"the database has a primary on {primaries[0]}, so emergency mode would have no effect",
            f"if hosts were lost in the last minute, try again; "
            f"otherwise see what is wrong: {format_command('status')}",
        )
    terminal.print_message(_RISK)
    require_yes("Turn emergency mode on?", yes=yes)
    expires = HostClock().now() + duration_ms
    _record_in_audit_trail("on", {"expires": format_time(expires)})
    HostDisk(PUBLIC_DIRECTORY, public=True).write(EMERGENCY_FILE, f"{expires}\n".encode())
    if not is_listening(f"unix:{SOCKET_DIRECTORY}/.s.PGSQL.{POSTGRESQL_PORT}"):
        terminal.print_message("starting this host's database server as a standby")
        systemd_units.run_command("systemctl", "restart", DATABASE_SERVER_UNIT)
    _wait_until_front_end_serves()
    lines = [
        f"emergency mode is on until {format_time(expires)}, or until the database has a primary",
        "this host only decrypts, verifies and describes keys; to end that sooner: keystead host emergency off",
    ]
    return Result(report={"emergency_mode_until": format_time(expires)}, changed=True, lines=lines)


def turn_off() -> Result:
    """Turn emergency mode off; raises OperatorError."""
    _require_root_on_database_host()
    was_on = read_expiry(PUBLIC_DIRECTORY) is not None
    if was_on:
        # This comes first, so that a full audit trail cannot keep the mode on.
        HostDisk(PUBLIC_DIRECTORY, public=True).remove(EMERGENCY_FILE)
        _record_in_audit_trail("off", {})
    verdict = "emergency mode is off" if was_on else "emergency mode was not on"
    return Result(report={"was_on": was_on}, changed=was_on, lines=[verdict])


def _require_root_on_database_host() -> None:
    if not presence.exists(DATABASE_AGENT_CONFIG_FILE):
        raise NotFoundError(
            "this host does not run the built-in database, so it has no emergency mode",
            "bring back your database's primary, or promote one of its standbys",
        )
    if os.geteuid() != 0:
        raise ForbiddenError("only root can turn emergency mode on or off", "run the command as root")


def _record_in_audit_trail(action: str, details: dict[str, str]) -> None:
    with (
        act_as_owner(STATE_DIRECTORY / service_names.AUTHENTICATION_SERVICE),
        open_audit_trail_for_command(STATE_DIRECTORY, action, group="emergency") as (trail, event),
    ):
        trail.record(replace(event, concerned={"database": details}))


def _wait_until_front_end_serves() -> None:
    if not any(_can_use_keys(_fetch_front_end_health()) for _ in poll(START_TIMEOUT_SECONDS, interval_seconds=0.5)):
        raise UnreachableError(
            "emergency mode is on, but this host does not serve requests yet",
            f"see what is missing: {format_command('status')}, and journalctl -u {DATABASE_SERVER_UNIT}",
        )


def _fetch_front_end_health() -> Mapping[str, bool]:
    endpoint = read_endpoint_file(STATE_DIRECTORY)
    url = urlsplit(endpoint.url)
    host = endpoint.host or url.hostname or ""
    return asyncio.run(fetch_component_health(host, url.port or 0, tls=url.scheme == "https"))


def _can_use_keys(components: Mapping[str, bool]) -> bool:
    return bool(components) and all(works for name, works in components.items() if name != "primary")
