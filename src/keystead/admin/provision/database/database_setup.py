"""Sets up this host's server of the built-in PostgreSQL cluster, for ``init``, ``join`` and ``host grow``.

Only keys and certificates are created here. The database agent does the rest, and no secret leaves the host.
"""

import asyncio
import math
import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.common import systemd_units
from keystead.admin.provision.database import database_users
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.bootstrap.runtime import service_config
from keystead.core.protocols.introductions import (
    DATABASE_HOST_ANNOUNCEMENT_CODEC,
    DATABASE_SERVER_COMMON_NAME,
    POSTGRESQL_USER_NAME,
    Address,
    DatabaseHostAnnouncement,
)
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    RepositoryUnavailable,
    UnreachableError,
    UsageError,
)
from keystead.host import builtin_database, open_directories, service_names
from keystead.host.config import production, schema, toml_io
from keystead.host.config.service_table import list_database_clients
from keystead.host.system import HostDisk, fsync_directory
from keystead.host.waiting import poll_async
from keystead.identifiers import DomainId
from keystead.persistence.engines import postgresql, service_users
from keystead.primitives import pinned_certificates, presence
from keystead.services.database import etcd, files, patroni
from keystead.services.database.json_client import LOOPBACK

INSTALL_PACKAGES_COMMAND: Final = (
    "systemctl mask etcd postgresql && apt-get install --no-install-recommends etcd-server postgresql"
)
"""The units are masked because the packages would start their own servers, etcd without authentication."""
INSTALL_PATRONI_COMMAND: Final = "deploy/systemd/install patroni"
DATABASE_SERVER_UNIT: Final = "keystead-database-server.service"
DATABASE_SYSTEMD_UNITS: Final = ("keystead-database.service", DATABASE_SERVER_UNIT)
DATABASE_AGENT_CONFIG_FILE: Final = production.CONFIGURATION_DIRECTORY / f"{service_names.DATABASE_AGENT_SERVICE}.toml"
"""Only hosts with a database server have this file."""
STARTUP_TIMEOUT_SECONDS: Final = 120.0
"""How long a new database may take to accept connections."""
_EMPTY_SERVER_BYTES: Final = 512 * 1024 * 1024
"""The space that etcd and PostgreSQL allocate, and the free space below which the agent reports a full disk."""
_POSTGRESQL_VERSIONS_DIRECTORY: Final = Path("/usr/lib/postgresql")
_STAGING_DIRECTORY: Final = "own-database"
"""Staging directory for the server's files, in the data directory. It stays, empty, after they are moved."""


def select_database_url(url: str | None, *, is_own: bool) -> str | None:
    """Return the database URL that the command's options select; raises UsageError."""
    if is_own and url is not None:
        raise UsageError(
            "--database and --own-database cannot be used together", "give either --database or --own-database"
        )
    return builtin_database.DATABASE_URL if is_own else url


def check_options(options: HostOptions) -> None:
    """Raise OperatorError unless the options suit a host with a database server."""
    if options.layout != production.DeploymentLayout.SYSTEMD or options.root != Path("/"):
        raise UsageError(
            "--own-database works only with the systemd layout and the default --root",
            "omit --layout and --root, or specify an external database with --database",
        )
    if options.database_password is not None:
        raise UsageError("the built-in cluster uses certificates, not passwords", "omit --database-password-file")
    if not options.address:
        raise UsageError(
            "--own-database needs an address at which other hosts reach this one", "give --name and --address"
        )
    _parse_server_address(options)


def set_up_server(incoming: Path, domain: str, options: HostOptions, *, is_first: bool) -> None:
    """Create the files of this host's PostgreSQL server, unless an earlier run did.

    On the first host, also start the server and wait until it accepts connections.
    """
    prepared, clients = incoming / _STAGING_DIRECTORY, list_database_clients(options)
    if not presence.exists(prepared):
        require_no_server()
    if not presence.exists(builtin_database.STATE_DIRECTORY / files.OWN_ADDRESS_AND_CERTIFICATES_FILE):
        create_server(incoming, prepared, domain, options, clients, is_first=is_first)
    configure_server(incoming, clients, is_first=is_first)


def require_no_server() -> None:
    """Raise ForbiddenError if this host has the files of a database server."""
    if any(presence.glob(builtin_database.STATE_DIRECTORY, "*")):
        raise ForbiddenError(
            f"{builtin_database.STATE_DIRECTORY} has the database of an earlier installation",
            f"stop the old database's systemd units, then move {builtin_database.STATE_DIRECTORY} and "
            f"{builtin_database.PUBLIC_DIRECTORY} elsewhere",
        )


def require_space_for_copy(source: Path) -> None:
    """Raise ForbiddenError if a new server with the content of a SQLite file could fill the disk."""
    needed = _EMPTY_SERVER_BYTES + 3 * source.stat().st_size  # tables, indexes and the write-ahead log
    free = shutil.disk_usage(production.STATE_DIRECTORY).free
    if free < needed:
        raise ForbiddenError(
            f"the new database needs {needed >> 20} MiB, but {production.STATE_DIRECTORY} has {free >> 20} MiB free",
            "free some space, and run the command again",
        )


def discard_server() -> None:
    """Stop and delete a server that no service has ever used."""
    DATABASE_AGENT_CONFIG_FILE.unlink(missing_ok=True)
    systemd_units.run_command("systemctl", "stop", *DATABASE_SYSTEMD_UNITS)
    for directory in filter(presence.exists, (builtin_database.STATE_DIRECTORY, builtin_database.PUBLIC_DIRECTORY)):
        shutil.rmtree(directory)


def wait_for_service_users(url: str) -> None:
    """Wait until the agent has given each service its own user, because it then ends all other sessions."""
    asyncio.run(_wait_until_usable(url, service_users.SERVICE_USERS_ENABLED_FILE))


def configure_server(data: Path, clients: Collection[str], *, is_first: bool) -> None:
    """Configure a server that ``create_server`` has made. On the first host, also start it and wait for it."""
    for folder in (production.STATE_DIRECTORY, production.CONFIGURATION_DIRECTORY, builtin_database.PUBLIC_DIRECTORY):
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)  # the agent starts before the other files are placed
    shutil.chown(builtin_database.PUBLIC_DIRECTORY, DATABASE_SERVER_COMMON_NAME)
    database_users.issue_missing_certificates(clients)
    if not presence.exists(DATABASE_AGENT_CONFIG_FILE):
        systemd_units.write_public_file(DATABASE_AGENT_CONFIG_FILE, toml_io.dump(_build_agent_configuration()))
    if is_first:
        systemd_units.reload_systemd()
        systemd_units.run_command("systemctl", "start", *DATABASE_SYSTEMD_UNITS)
        asyncio.run(_wait_until_usable(builtin_database.build_client_url(data / service_names.COORDINATOR_SERVICE)))


def create_server(
    data: Path, staging: Path, domain: str, options: HostOptions, clients: Collection[str], *, is_first: bool
) -> None:
    """Create the server's directory, and a certificate in the directory of each of the ``clients`` in ``data``."""
    coordinator = service_config.load_operator_identity(
        str(data / service_names.locate_operator_key(service_names.COORDINATOR_SERVICE))
    )
    address, organization = _parse_server_address(options), coordinator.operator.hex()
    server, server_key = pinned_certificates.generate(organization, DATABASE_SERVER_COMMON_NAME, (address, LOOPBACK))
    client, client_key = pinned_certificates.generate(organization, POSTGRESQL_USER_NAME)
    for service in clients:
        with open_directories.open_or_create_directory(data / service) as directory:
            open_directories.write_owner_only_file(
                directory, builtin_database.CLIENT_CERTIFICATE_FILE, client + client_key
            )
    fsync_directory(data)
    disk = HostDisk(staging / service_names.DATABASE_AGENT_SERVICE)
    disk.write(files.SERVER_CERTIFICATE_FILE, server)
    disk.write(files.SERVER_PRIVATE_KEY_FILE, server_key)
    if is_first:
        disk.write(files.FORCE_NEW_CLUSTER_MARKER_FILE, b"")
    domain_id = DomainId(bytes.fromhex(domain))
    introduction = DatabaseHostAnnouncement(domain_id, coordinator.operator, options.name, address, server, client)
    disk.write(
        files.OWN_ADDRESS_AND_CERTIFICATES_FILE,
        DATABASE_HOST_ANNOUNCEMENT_CODEC.encode(introduction, coordinator.key.sign_ed25519),
    )
    database_users.discard_certificates()
    # No change of owner is needed: systemd gives the directory to the unit's user.
    (staging / service_names.DATABASE_AGENT_SERVICE).rename(builtin_database.STATE_DIRECTORY)
    fsync_directory(builtin_database.STATE_DIRECTORY.parent)


def _build_agent_configuration() -> schema.DatabaseConfiguration:
    return schema.DatabaseConfiguration(
        directory=str(builtin_database.STATE_DIRECTORY),
        public_directory=str(builtin_database.PUBLIC_DIRECTORY),
        programs=str(find_postgresql_programs()),
        sockets=str(builtin_database.SOCKET_DIRECTORY),
        domain_directory=str(production.DOMAIN_DIRECTORY),
        hosts=str(production.HOSTS_FILE),
        listen=production.format_socket_address(service_names.DATABASE_AGENT_SERVICE),
        group_may_connect=True,
        monitoring=production.format_monitoring_address(service_names.DATABASE_AGENT_SERVICE),
    )


def _parse_server_address(options: HostOptions) -> str:
    """Return the host in ``--address``, without the port, which is not the database's; raises OperatorError."""
    host, _ = service_config.parse_tcp_address(options.address)
    try:
        return str(msgspec.convert(host, Address))
    except msgspec.ValidationError:
        raise UsageError(
            f"{host!r} is not a valid address for a database server", "give a host name or an IPv4 address"
        ) from None


def require_patroni() -> None:
    """Raise NotFoundError unless Keystead's own copy of Patroni is installed."""
    if not presence.exists(Path(patroni.PATRONI_EXECUTABLE)):
        raise NotFoundError(
            f"Patroni is not installed at {patroni.PATRONI_EXECUTABLE}",
            f"run this in a checkout of Keystead: {INSTALL_PATRONI_COMMAND}",
        )


def find_postgresql_programs() -> Path:
    """Return the ``bin`` directory of the newest PostgreSQL; raises NotFoundError if it or etcd is not installed."""
    found = [
        path.parent
        for path in presence.glob(_POSTGRESQL_VERSIONS_DIRECTORY, "*/bin/postgres")
        if path.parts[-3].isdecimal()
    ]
    if not (found and presence.exists(Path(etcd.ETCD_EXECUTABLE))):
        raise NotFoundError("etcd or PostgreSQL is not installed on this host", INSTALL_PACKAGES_COMMAND)
    return max(found, key=lambda path: int(path.parent.name))


async def _wait_until_usable(url: str, file: str = files.SERVER_ADDRESSES_FILE) -> None:
    """Wait until the agent has published a file, and the server accepts a connection."""
    try:
        async with asyncio.timeout(STARTUP_TIMEOUT_SECONDS):
            async for _ in poll_async(math.inf):  # the timeout above also ends a connection attempt that hangs
                if presence.exists(builtin_database.PUBLIC_DIRECTORY / file):
                    with suppress(OperatorError, RepositoryUnavailable):  # the user may not exist yet
                        await (await postgresql.connect(url)).close()
                        return
    except TimeoutError:
        raise UnreachableError(
            f"the database has not started within {STARTUP_TIMEOUT_SECONDS:.0f} seconds",
            "check that --address is this host, read journalctl -u 'keystead-database*', and run the command again",
        ) from None
