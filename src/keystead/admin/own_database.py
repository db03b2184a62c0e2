"""Sets up this host's server of the built-in PostgreSQL cluster, for ``keystead init`` and ``keystead join``.

Only keys and certificates are created here. The database agent does the rest, and no secret leaves the host.
"""

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin import database_users, units
from keystead.admin.host_options import HostOptions
from keystead.bootstrap import configured
from keystead.core.protocols.introductions import CLIENT_USER, INTRODUCTIONS, SERVER_USER, Address, Introduction
from keystead.errors import (
    ForbiddenError,
    NotFoundError,
    OperatorError,
    RepositoryUnavailable,
    UnreachableError,
    UsageError,
)
from keystead.host import configuration, own_database, production, role_configuration, roles
from keystead.host.system import HostDisk, sync_names
from keystead.identifiers import DomainId
from keystead.persistence import postgresql
from keystead.primitives import pinned_certificates
from keystead.services.database import etcd, files, patroni
from keystead.services.database.https import LOOPBACK

INSTALL: Final = "systemctl mask etcd postgresql && apt-get install --no-install-recommends etcd-server postgresql"
"""The units are masked because the packages would start their own servers, etcd without authentication."""
INSTALL_PATRONI: Final = "deploy/systemd/install patroni"
SERVER_UNIT: Final = "keystead-database-server.service"
UNITS: Final = ("keystead-database.service", SERVER_UNIT)
CONFIGURATION: Final = production.CONFIGURATION / f"{roles.DATABASE}.toml"
"""Only hosts with a database server have this file."""
PATIENCE: Final = 120.0
"""How long a new database may take to accept connections."""
_VERSIONS: Final = Path("/usr/lib/postgresql")
_PREPARED: Final = "own-database"
"""Where in the data directory the server's files are created. It stays, empty, after they are moved."""
_CLIENTS: Final = (roles.COORDINATOR, roles.AUTHENTICATION, roles.CRYPTOGRAPHY, roles.STORAGE)


def chosen_database(url: str | None, *, is_own: bool) -> str | None:
    """Return the database URL that the command's options select; raises UsageError."""
    if is_own and url is not None:
        raise UsageError("there can be only one database", "give either --database or --own-database")
    return own_database.URL if is_own else url


def check(options: HostOptions) -> None:
    """Raise OperatorError unless this host can run a database server."""
    if options.layout != production.Layout.SYSTEMD or options.root != Path("/"):
        raise UsageError(
            "--own-database works only with systemd on this host", "omit --layout and --root, or give --database"
        )
    if options.database_password is not None:
        raise UsageError("--own-database uses certificates, not passwords", "omit --database-password-file")
    if not options.address:
        raise UsageError(
            "--own-database needs an address at which other hosts reach this one", "give --name and --address"
        )
    _address(options)
    _programs()


def set_up(incoming: Path, domain: str, options: HostOptions, *, is_first: bool) -> None:
    """Create the files of this host's server. Idempotent.

    On the first host, also start the server and wait until it accepts connections.
    """
    prepared = incoming / _PREPARED
    if not (own_database.STATE / files.INTRODUCTION).exists():
        _prepare(incoming, DomainId(bytes.fromhex(domain)), options, is_first=is_first)
        database_users.discard_certificates()
        (prepared / roles.DATABASE).rename(own_database.STATE)  # systemd gives it to the unit's user
        sync_names(own_database.STATE.parent)
    elif not prepared.exists():
        raise ForbiddenError(
            f"{own_database.STATE} has the database of an earlier installation",
            f"stop its units, and move it and {own_database.PUBLIC} away",
        )
    for folder in (production.STATE, production.CONFIGURATION, own_database.PUBLIC):
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)  # the agent starts before the other files are placed
    shutil.chown(own_database.PUBLIC, SERVER_USER)
    database_users.issue_missing_certificates()
    if not CONFIGURATION.exists():
        units.write(CONFIGURATION, configuration.dump(_configuration()))
    if is_first:
        units.reload()
        units.run("systemctl", "start", *UNITS)
        asyncio.run(_until_usable(own_database.with_certificate(incoming / roles.COORDINATOR)))


def _prepare(incoming: Path, domain: DomainId, options: HostOptions, *, is_first: bool) -> None:
    coordinator = configured.operator_identity(str(incoming / roles.operator_key_file(roles.COORDINATOR)))
    address, organization = _address(options), coordinator.operator.hex()
    server, server_key = pinned_certificates.generate(organization, SERVER_USER, (address, LOOPBACK))
    client, client_key = pinned_certificates.generate(organization, CLIENT_USER)
    for role in _CLIENTS:
        if role != roles.STORAGE or options.object_store is not None:
            HostDisk(incoming / role).write(own_database.CLIENT_CERTIFICATE, client + client_key)
    disk = HostDisk(incoming / _PREPARED / roles.DATABASE)
    disk.write(files.CERTIFICATE, server)
    disk.write(files.KEY, server_key)
    if is_first:
        disk.write(files.ALONE, b"")
    introduction = Introduction(domain, coordinator.operator, options.name, address, server, client)
    disk.write(files.INTRODUCTION, INTRODUCTIONS.encode(introduction, coordinator.key.sign_ed25519))


def _configuration() -> role_configuration.DatabaseConfiguration:
    return role_configuration.DatabaseConfiguration(
        directory=str(own_database.STATE),
        public_directory=str(own_database.PUBLIC),
        programs=str(_programs()),
        sockets=str(own_database.SOCKETS),
        domain_directory=str(production.DOMAIN),
        hosts=str(production.HOSTS),
        listen=production.address(roles.DATABASE),
        group_may_connect=True,
        monitoring=production.monitoring_address(roles.DATABASE),
    )


def _address(options: HostOptions) -> str:
    """Return this host's address without the port of its link; raises OperatorError."""
    host, _ = configured.tcp_address(options.address)
    try:
        return str(msgspec.convert(host, Address))
    except msgspec.ValidationError:
        raise UsageError(
            f"{host!r} is not a valid address for a database server", "give a host name or an IPv4 address"
        ) from None


def require_patroni() -> None:
    """Raise NotFoundError unless the Patroni that comes with Keystead is installed."""
    if not Path(patroni.PROGRAM).exists():
        raise NotFoundError(
            f"Patroni is not installed at {patroni.PROGRAM}", f"run this in a checkout of Keystead: {INSTALL_PATRONI}"
        )


def _programs() -> Path:
    """Return the ``bin`` directory of the newest PostgreSQL.

    Raises NotFoundError if PostgreSQL, etcd or Patroni is not installed.
    """
    found = [path.parent for path in _VERSIONS.glob("*/bin/postgres") if path.parts[-3].isdecimal()]
    if not (found and Path(etcd.PROGRAM).exists()):
        raise NotFoundError("etcd or PostgreSQL is not installed on this host", INSTALL)
    require_patroni()
    return max(found, key=lambda path: int(path.parent.name))


async def _until_usable(url: str) -> None:
    try:
        async with asyncio.timeout(PATIENCE):
            while True:
                with suppress(OperatorError, RepositoryUnavailable):  # the user may not exist yet
                    await (await postgresql.connected(url)).close()
                    return
                await asyncio.sleep(0.2)
    except TimeoutError:
        raise UnreachableError(
            f"the database has not started within {PATIENCE:.0f} seconds",
            "read journalctl -u 'keystead-database*', and run the command again",
        ) from None
