"""Configures and queries Patroni, which runs this host's PostgreSQL in a separate systemd unit."""

import asyncio
import re
import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

import msgspec

from keystead.core.database_health import PatroniTags, ServerStatus, Standing
from keystead.core.database_hosts import LOCAL_ETCD_PORT, PATRONI_PORT, POSTGRESQL_PORT
from keystead.core.protocols.introductions import (
    DATABASE_SERVER_COMMON_NAME,
    POSTGRESQL_USER_NAME,
    DatabaseHostAnnouncement,
)
from keystead.errors import PeerUnavailable
from keystead.persistence.engines import service_users
from keystead.services.database.files import CLIENT_CERTIFICATES_FILE, DATA_DIRECTORY, DatabaseDirectories
from keystead.services.database.json_client import LOOPBACK, JsonClient
from keystead.services.database.skipped_timelines import PostgresqlTimelinePlaceholders

PATRONI_EXECUTABLE: Final = "/opt/keystead-patroni/bin/patroni"
SUPERUSER: Final = "postgres"
READER_USER: Final = service_users.format_user_name("cryptography")
"""The database user under which the agent reads the key repository."""
_REPLICATION_USER: Final = "replicator"
_BOOTSTRAP_STATEMENTS: Final = (
    f"CREATE USER {POSTGRESQL_USER_NAME} IN ROLE pg_monitor",
    f"CREATE DATABASE keystead OWNER {POSTGRESQL_USER_NAME} TEMPLATE template0",
)
_CLUSTER_DEFAULTS: Final = {
    "ttl": 20,  # seconds until others take over from a host that has vanished; Patroni accepts no less
    "loop_wait": 2,
    "retry_timeout": 4,
    "primary_start_timeout": 0,  # take over from a server that has crashed, and do not wait for it
    "synchronous_mode": True,
    "failsafe_mode": True,  # the primary stays while etcd restarts, if all others confirm it
    "postgresql": {
        "parameters": {
            "max_connections": 500,
            "max_wal_senders": 20,
            "max_replication_slots": 20,
            "wal_keep_size": "1GB",
            "max_slot_wal_keep_size": "1GB",  # otherwise a stuck standby fills the others' disks
        },
    },
}
"""Default settings of all hosts. Patroni stores them in etcd, where ``patronictl edit-config`` changes them."""
_PREVIOUS_RELEASE_DEFAULTS: Final = {"ttl": 12}
"""Defaults of earlier versions, which are updated. Any other value is an operator's choice, and stays."""
_SHORT_SLOT_SECONDS: Final = 1
_MAX_SLOT_NAME_LENGTH: Final = 63
_CLONE_COMMAND: Final = (sys.executable, "-I", "-m", "keystead.bootstrap.database_clone")


class _StoredConfiguration(msgspec.Struct, frozen=True):
    tags: PatroniTags = PatroniTags()


def find_outdated_settings(
    current: Mapping[str, Any],
    defaults: Mapping[str, Any] = _CLUSTER_DEFAULTS,
    former: Mapping[str, Any] = _PREVIOUS_RELEASE_DEFAULTS,
) -> dict[str, Any]:
    """Return the patch that updates Patroni's settings to this version's defaults; empty if they are current."""
    patch: dict[str, Any] = {}
    for name, default in defaults.items():
        value = current.get(name)
        if isinstance(default, dict) and isinstance(value, dict):
            if nested := find_outdated_settings(value, default, former.get(name, {})):
                patch[name] = nested
        elif value is None or value == former.get(name):
            patch[name] = default
    return patch


def plan_settings_patch(current: Mapping[str, Any], *, require_standby: bool | None) -> dict[str, Any]:
    """Return the changes that ``Patroni.update_settings`` would make to these settings."""
    patch = find_outdated_settings(current)
    if require_standby is not None and current.get("synchronous_mode_strict", False) != require_standby:
        patch["synchronous_mode_strict"] = require_standby
    return patch


def plan_slot_expiry(
    current: Mapping[str, Any], retained_slots: Collection[str], standings: Mapping[str, Standing]
) -> dict[str, Any]:
    """Return the changes of the settings that end the replication slots of removed hosts.

    Patroni keeps the slot of an absent server for 30 minutes, and restores it if it is dropped. That period is the same
    for all servers, so it is cut short only while every host in ``standings``, which are those that stay, is present.
    """
    expected = {re.sub("[.-]", "_", host)[:_MAX_SLOT_NAME_LENGTH] for host in standings}
    is_wanted = not expected.issuperset(retained_slots) and "away" not in standings.values()
    period, wanted = current.get("member_slots_ttl"), _SHORT_SLOT_SECONDS if is_wanted else None
    is_operators_choice = period not in (None, _SHORT_SLOT_SECONDS)
    return {} if is_operators_choice or period == wanted else {"member_slots_ttl": wanted}


def build_configuration(
    own: DatabaseHostAnnouncement,
    folders: DatabaseDirectories,
    servers: str,
    *,
    may_bootstrap: bool,
    is_fenced: bool = False,
) -> dict[str, Any]:
    """Return Patroni's configuration.

    ``servers`` is the path of the trusted server certificates. Patroni reloads that file only when the path changes,
    not when its content does.
    """
    tls = {"certfile": folders.certificate, "keyfile": folders.private_key_path}
    settings = {
        "scope": "keystead",
        "name": own.name,
        "log": {"level": "WARNING"},
        "restapi": {
            "listen": f"0.0.0.0:{PATRONI_PORT}",
            "connect_address": f"{own.address}:{PATRONI_PORT}",
            "cafile": servers,
            "verify_client": "required",
            **tls,
        },
        "ctl": {"cacert": folders.server_certificates_path, **tls},
        "etcd3": {
            "hosts": [f"{LOOPBACK}:{LOCAL_ETCD_PORT}"],
            "use_proxies": True,  # look for no others
            "protocol": "https",
            "cacert": folders.certificate,
            "cert": folders.certificate,
            "key": folders.private_key_path,
        },
        "watchdog": {"mode": "off"},
        "tags": {"nostream": is_fenced},
        "postgresql": _build_postgresql_section(own, folders),
    }
    if may_bootstrap:
        statements = [part for statement in _BOOTSTRAP_STATEMENTS for part in ("-c", statement)]
        settings["bootstrap"] = {
            "dcs": _CLUSTER_DEFAULTS,
            "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, "data-checksums"],
            # Patroni adds where to connect.
            "post_init": shlex.join([str(folders.programs / "psql"), "-Xv", "ON_ERROR_STOP=1", *statements, "-d"]),
        }
    return settings


def is_configured_as_fenced(stored: bytes | None) -> bool:
    """Return whether Patroni's stored configuration keeps the server from streaming from any primary."""
    try:
        return stored is not None and msgspec.json.decode(stored, type=_StoredConfiguration).tags.nostream
    except msgspec.DecodeError:  # edited by hand; the agent first withdraws any vote, and then stops fencing
        return True


def _build_postgresql_section(own: DatabaseHostAnnouncement, folders: DatabaseDirectories) -> dict[str, Any]:
    tls = {
        "sslmode": "verify-full",
        "sslrootcert": folders.server_certificates_path,
        "sslcert": folders.certificate,
        "sslkey": folders.private_key_path,
    }
    clients = [POSTGRESQL_USER_NAME, *map(service_users.format_user_name, service_users.SERVICES_WITH_DATABASE_ACCESS)]
    return {
        "listen": f"0.0.0.0:{POSTGRESQL_PORT}",
        "connect_address": f"{own.address}:{POSTGRESQL_PORT}",
        "data_dir": str(folders.own / DATA_DIRECTORY),
        "bin_dir": str(folders.programs),
        "pgpass": str(folders.own / "pgpass"),
        # pg_rewind would overwrite what only this server has. With these settings a diverged server is cloned instead,
        # by a program that first sets its data aside. They must stay out of the cluster-wide settings: a host without
        # that program would lose its data.
        "use_pg_rewind": False,
        "remove_data_directory_on_diverged_timelines": True,
        "create_replica_methods": ["keystead"],
        "keystead": {"command": shlex.join(_CLONE_COMMAND), "keep_data": True, "programs": str(folders.programs)},
        "pre_promote": PostgresqlTimelinePlaceholders(folders.own).build_pre_promote_command(),
        "use_unix_socket": True,
        "use_unix_socket_repl": True,
        "authentication": {
            "superuser": {"username": SUPERUSER, **tls},
            "replication": {"username": _REPLICATION_USER, **tls},
        },
        # There are no passwords. Servers of version 0.3 need the superuser for pg_rewind.
        "pg_hba": [
            "local all all peer map=servers",
            "local replication all peer map=servers",
            f"hostssl keystead {','.join(clients)} all cert",
            f"hostssl all {SUPERUSER},{_REPLICATION_USER} all cert map=servers",
            f"hostssl replication {_REPLICATION_USER} all cert map=servers",
        ],
        "pg_ident": [
            f"servers {DATABASE_SERVER_COMMON_NAME} {user}" for user in (SUPERUSER, _REPLICATION_USER, READER_USER)
        ],
        "parameters": {
            "unix_socket_directories": str(folders.sockets),
            "ssl": "on",
            "ssl_min_protocol_version": "TLSv1.3",
            "ssl_cert_file": folders.certificate,
            "ssl_key_file": folders.private_key_path,
            "ssl_ca_file": str(folders.own / CLIENT_CERTIFICATES_FILE),
            "wal_sender_timeout": "5s",  # how long commits wait for a synchronous standby that has vanished
            "wal_receiver_timeout": "10s",  # how long a standby counts as streaming after its primary has gone silent
            "wal_retrieve_retry_interval": "1s",
            "client_connection_check_interval": "1s",  # otherwise statements of timed-out clients pile up
            "log_checkpoints": "off",
        },
    }


class StatusProbe:
    """Queries each host's Patroni for the status of its server."""

    def __init__(self, folders: DatabaseDirectories) -> None:
        self._folders = folders
        self._servers: dict[DatabaseHostAnnouncement, JsonClient] = {}

    async def fetch_statuses(self, hosts: Sequence[DatabaseHostAnnouncement]) -> dict[str, ServerStatus]:
        """Return the status of each host that responds, by name."""
        self._servers = {host: self._servers.get(host) or self._make_client(host) for host in hosts}
        statuses = await asyncio.gather(*(self._fetch_status(self._servers[host]) for host in hosts))
        return {host.name: status for host, status in zip(hosts, statuses, strict=True) if status is not None}

    def _make_client(self, host: DatabaseHostAnnouncement) -> JsonClient:
        folders = self._folders
        return JsonClient(
            host.address, PATRONI_PORT, host.server_certificate, folders.certificate, folders.private_key_path
        )

    async def _fetch_status(self, server: JsonClient) -> ServerStatus | None:
        try:
            return await server.request_json("GET", "/patroni", ServerStatus)
        except PeerUnavailable:
            return None


class Patroni:
    """This host's Patroni. Every method raises PeerUnavailable."""

    def __init__(self, own: DatabaseHostAnnouncement, folders: DatabaseDirectories) -> None:
        self._name = own.name
        self._local = JsonClient(
            LOOPBACK, PATRONI_PORT, own.server_certificate, folders.certificate, folders.private_key_path
        )

    async def reload(self) -> None:
        """Make Patroni reread its configuration, and PostgreSQL its certificates."""
        await self._local.send("POST", "/reload")

    async def fetch_status(self) -> ServerStatus:
        """Return the status of this host's server."""
        return await self._local.request_json("GET", "/patroni", ServerStatus)

    async def switch_over(self, successor: str, primary: str | None = None) -> None:
        """Have the primary, by default this host, hand over to the synchronous standby."""
        await self._local.send("POST", "/switchover", {"leader": primary or self._name, "candidate": successor})

    async def patch_settings(self, patch: Mapping[str, Any]) -> None:
        """Change some of Patroni's cluster-wide settings. None restores a default."""
        await self._local.send("PATCH", "/config", patch)

    async def update_settings(self, *, require_standby: bool | None) -> dict[str, Any]:
        """Update Patroni's cluster-wide settings, and return those that were changed.

        If ``require_standby`` is True, commits block while there is no synchronous standby, as in the first seconds
        after a failover. If it is False, they do not. If it is None, the current setting is kept.
        """
        current = await self._local.request_json("GET", "/config", dict[str, Any])
        patch = plan_settings_patch(current, require_standby=require_standby)
        if patch:
            await self.patch_settings(patch)
        return patch
