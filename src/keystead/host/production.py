"""The files of a production host: their locations, their owners, and the configuration of each service.

The units in ``deploy/systemd`` use exactly these files. So do containers, in which each service sees only its own.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from pathlib import Path
from typing import Final, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from keystead.errors import NotFoundError
from keystead.host import configuring, own_database, role_configuration, roles
from keystead.host.configuring import SERVICES, SINGLE_SERVICES, Settings

CONFIGURATION: Final = Path("/etc/keystead")
HOSTS: Final = CONFIGURATION / "hosts.toml"
"""Lists the other hosts of the domain (see ``other_hosts``)."""
STATE: Final = Path("/var/lib/keystead")
INCOMING: Final = "incoming"
"""Name of the data directory, inside the state directory, whose files ``keystead init`` moves into place."""
RUNTIME: Final = Path("/run/keystead")
DOMAIN: Final = STATE / "domain"
REPOSITORY: Final = STATE / "repository"
"""Directory of the SQLite database and of the other files that SQLite creates beside it."""
DATABASE: Final = REPOSITORY / "keystead.sqlite"
PASSWORD: Final = "pgpass"  # noqa: S105 - the name of a file
"""The PostgreSQL password file, in the directory of each service that uses the database."""
OBJECT_STORE_CREDENTIALS: Final = "object-store"
"""File with the access key for the object store, in the directory of the storage service."""
DEVICE_PIN: Final = "pin"
"""File with the PIN of a hardware security module, in the directory of its device service."""
DEVICE_DOMAIN: Final = "domain"
"""File with the domain ID, in the directory of a device service."""
CERTIFICATE: Final = CONFIGURATION / "tls.pem"
CERTIFICATE_KEY: Final = STATE / roles.CRYPTOGRAPHY / "tls.key"
STORAGE_CERTIFICATE_KEY: Final = STATE / roles.STORAGE / CERTIFICATE_KEY.name
"""A copy of the front end's TLS key for the storage service, which may not read the front end's files."""
IDENTITY_CERTIFICATE: Final = CONFIGURATION / "identity.pem"
IDENTITY_CERTIFICATE_KEY: Final = STATE / roles.IDENTITY / CERTIFICATE_KEY.name
"""A separate key, so that a compromised front end cannot impersonate the identity service."""
ARCHIVER: Final = "archiver"
"""Holds the archiver's own sockets. The directory named ``audit`` is where modules offer their audit trails."""
IDENTITY_TRAIL: Final = f"{roles.AUDIT}-{roles.AUTHENTICATION}"
"""Directory in which the authentication service offers its audit trail."""
ARCHIVER_KEY: Final = CONFIGURATION / "audit.pub"
"""Public key of the archiver, for the modules."""
KEY_STORES_BACKING: Final = CONFIGURATION / "key-stores.toml"
"""The operator's description of HSM clusters and proxies. The key store service's unit starts only if it exists."""
KEY_STORES_KEY: Final = CONFIGURATION / "keystores.pub"
"""Public key of the key store service, for the modules and the authentication service."""
LINK_PORT: Final = 7601
STORAGE_PORT: Final = 7680
IDENTITY_PORT: Final = 7690
METRICS_PORT: Final = 9464


class Layout(StrEnum):
    """The system that runs the services of a production host."""

    SYSTEMD = "systemd"
    CONTAINERS = "containers"
    KUBERNETES = "kubernetes"


NUMBERS: Final[Mapping[str, int]] = {
    **{service.user: service.user_id for service in SERVICES.values() if service.user_id},
    **{service.group: service.socket_group_id for service in SERVICES.values() if service.socket_group_id},
    "keystead-to-repository": 7618,
    "keystead-to-domain": 7619,
    "keystead-to-audit": 7620,
}
"""The numeric IDs of users and groups in containers. They never change, because they are stored on volumes."""


class Accounts(msgspec.Struct, frozen=True):
    """The numeric IDs of users and groups, by name."""

    users: Mapping[str, int]
    groups: Mapping[str, int]

    def owner(self, user: str, group: str) -> tuple[int, int]:
        """Return the IDs of a user and a group; raises NotFoundError."""
        try:
            return self.users[user], self.groups[group]
        except KeyError as error:
            raise NotFoundError(
                f"there is no user or group {error.args[0]}",
                "install deploy/systemd/keystead.sysusers.conf, and run systemd-sysusers",
            ) from None


def accounts(root: Path) -> Accounts:
    """Return the users and groups of the host in ``root``; raises NotFoundError if their files are missing."""
    return Accounts(_numbers(root / "etc" / "passwd"), _numbers(root / "etc" / "group"))


def _numbers(file: Path) -> dict[str, int]:
    """Return the IDs in a passwd(5) or group(5) file, by name."""
    try:
        lines = file.read_text(errors="replace").splitlines()
    except OSError as error:
        raise NotFoundError(f"cannot read {file}: {error.strerror}", "name the root of a host with --root") from None
    fields = [line.split(":") for line in lines]
    return {one[0]: int(one[2]) for one in fields if len(one) > 2 and one[2].isdecimal()}  # noqa: PLR2004 - the format


class Folder(msgspec.Struct, frozen=True):
    """A directory with its owner, its mode, and the mode of its files."""

    path: Path
    user: str
    group: str
    mode: int = 0o700
    file_mode: int = 0o600


def folder_of(role: str) -> Folder:
    """Return the path and owner of a service's directory, which only that service may read."""
    service = SERVICES[role.partition("-")[0]]
    return Folder(STATE / role, service.user, service.group)


DOMAIN_FOLDER: Final = Folder(DOMAIN, "keystead-coordinator", "keystead-to-domain", 0o2775, 0o644)
REPOSITORY_FOLDER: Final = Folder(REPOSITORY, "keystead-coordinator", "keystead-to-repository", 0o2770, 0o660)

TRAILS_FOLDER: Final = Folder(RUNTIME / roles.AUDIT, "keystead-module", "keystead-to-audit", 0o2750)
"""Where modules offer their audit trails."""


def address(role: str) -> str:
    """Return the address of a service's socket."""
    return f"unix:{RUNTIME / role / 'socket'}"


def monitoring_address(role: str) -> str:
    """Return the address at which a service reports health and metrics."""
    return f"unix:{RUNTIME / (ARCHIVER if role == roles.AUDIT else role) / 'monitoring'}"


_PATHS: Final = configuring.Paths(
    state=STATE,
    domain=DOMAIN,
    address=address,
    monitoring_address=monitoring_address,
    keeper=lambda module: RUNTIME / module / "keeper",
    trail=lambda role: RUNTIME / (IDENTITY_TRAIL if role == roles.AUTHENTICATION else roles.AUDIT) / f"{role}.sock",
    trails=RUNTIME / f"{roles.AUDIT}*" / "*.sock",
    archiver_key=ARCHIVER_KEY,
    storage_key=STATE / roles.operator_key_file(roles.STORAGE),
    object_store_credentials=STATE / roles.STORAGE / OBJECT_STORE_CREDENTIALS,
    is_separated=True,
)


class IdentityService(msgspec.Struct, frozen=True):
    """The certificate of a host's identity service, and the host name that clients use for it."""

    known_as: str = "localhost"
    tls_cert: Path | None = None
    tls_key: Path | None = None


class Choices(Settings, frozen=True, kw_only=True):
    """All settings from which the configuration of a production host is built."""

    domain: str
    """The domain ID in hexadecimal."""
    region: str
    modules: Mapping[str, bool]
    """For each security module, by name, whether its root secret is only in memory."""
    devices: Mapping[str, role_configuration.HardwareSecurityModule] = {}
    """The hardware security modules, by the names of the modules that have one."""
    database: str | None = None
    """URL of a PostgreSQL database; None for SQLite."""
    password: bool = False
    """Whether each service has a password file or a client certificate for the database."""
    known_as: str = "localhost"
    """Host name by which clients reach the services."""
    object_store: str | None = None
    """URL of the object store behind the storage service; None if there is no such service."""
    identity: IdentityService | None = None
    """None if there is no such service."""
    metrics_host: str = "127.0.0.1"
    """Address at which the metrics exporter listens."""
    metrics_port: int = METRICS_PORT

    @property
    def has_own_database(self) -> bool:
        """Whether the host runs a server of the built-in PostgreSQL cluster."""
        return own_database.is_own(self.database)

    def repository(self, role: str) -> str:
        """Return the path or URL with which a service opens the repository."""
        if self.database is None:
            return str(DATABASE)
        return with_password(self.database, STATE / role if self.password else None)


def configuration_beside(data: Path) -> Path | None:
    """Return the configuration directory for a production host's data directory; None for any other directory."""
    place, state = data.resolve().parts, STATE.parts[1:]
    return Path(*place[: -len(state)], *CONFIGURATION.parts[1:]) if place[-len(state) :] == state else None


def with_password(url: str, directory: Path | None) -> str:
    """Return a database URL that uses the password file in ``directory``, if one is given.

    The built-in cluster uses a client certificate instead.
    """
    if directory is not None and own_database.is_own(url):
        return own_database.with_certificate(directory)
    mark = "&" if "?" in url else "?"
    return url if directory is None else f"{url}{mark}passfile={directory / PASSWORD}"


def without_password(url: str) -> str:
    """Return a database URL without credentials, so that other hosts may see it."""
    if own_database.is_own(url):
        return own_database.URL
    parts = urlsplit(url)
    user, separator, host = parts.netloc.rpartition("@")
    kept = [one for one in parts.query.split("&") if one.partition("=")[0] not in {"", "passfile", "password"}]
    return parts._replace(netloc=f"{user.partition(':')[0]}{separator}{host}", query="&".join(kept)).geturl()


def configurations(choices: Choices) -> dict[str, msgspec.Struct]:
    """Return the configuration of each service of the host, by name."""
    paths = replace(_PATHS, hosts=str(HOSTS)) if choices.name else _PATHS
    region = role_configuration.RegionOfKeys(
        region=choices.region,
        domain_directory=str(DOMAIN),
        domain=choices.domain,
        modules=[address(name) for name in choices.modules],
        repository=choices.repository(roles.CRYPTOGRAPHY),
        key_stores=address(roles.KEY_STORES) if choices.key_stores else "",
        events=address(roles.EVENTS) if choices.events else "",
    )
    register = "" if choices.database is None else choices.repository(roles.AUTHENTICATION)
    key_stores = [str(KEY_STORES_KEY)] if choices.key_stores else []
    found: dict[str, msgspec.Struct] = {
        name: replace(configuring.module(name, _root_slot(name, choices), choices, paths), key_stores=key_stores)
        for name in choices.modules
    }
    found[roles.COORDINATOR] = configuring.coordinator(
        replace(region, repository=choices.repository(roles.COORDINATOR)), paths, choices.name
    )
    found[roles.AUTHENTICATION] = configuring.authentication(choices, [region], register, paths, key_stores)
    found[roles.CRYPTOGRAPHY] = configuring.cryptography(choices, [region], paths)
    agent = [roles.DATABASE] if choices.has_own_database else []  # its configuration is written earlier
    if choices.name:
        offered = (*choices.modules, roles.COORDINATOR, roles.AUTHENTICATION, roles.KEY_STORES, roles.EVENTS, *agent)
        found[roles.LINK] = link(choices.domain, offered, hosts=paths.hosts, reached_at=choices.address)
    if choices.object_store is not None:
        found[roles.STORAGE] = configuring.storage(
            _of_storage(choices),
            [replace(region, repository=choices.repository(roles.STORAGE))],
            paths,
            object_store=choices.object_store,
            known_as=choices.known_as,
        )
    if choices.identity is not None:
        certificate = {"tls_cert": choices.identity.tls_cert, "tls_key": choices.identity.tls_key}
        settings = replace(choices, port=IDENTITY_PORT, **certificate)
        found[roles.IDENTITY] = configuring.identity(settings, region, paths)
    if choices.key_stores:
        authentication = address(roles.AUTHENTICATION)
        found[roles.KEY_STORES] = configuring.key_stores(choices, choices.key_stores, region, "", paths, authentication)
    enabled = [service for service in SINGLE_SERVICES if service.is_enabled(choices)]
    found |= {service.name: service.configure(choices, region, paths) for service in enabled if service.configure}
    processes = {name: monitoring_address(name) for name in (*choices.modules, *(service.name for service in enabled))}
    found[roles.METRICS] = configuring.metrics(choices.metrics_port, processes, paths, choices.metrics_host)
    # After the metrics exporter, which may not connect to device services.
    return found | {roles.device_of(name): _device(name, device) for name, device in choices.devices.items()}


def _root_slot(module: str, choices: Choices) -> Literal["file", "memory", "pkcs11"]:
    if module in choices.devices:
        return "pkcs11"
    return "memory" if choices.modules[module] else "file"


def _of_storage(choices: Choices) -> Choices:
    """Return the settings for the storage service, which has its own port and its own copy of the TLS key."""
    key = STORAGE_CERTIFICATE_KEY if choices.tls_key == CERTIFICATE_KEY else choices.tls_key
    return replace(choices, port=STORAGE_PORT, tls_key=key)


def link(
    domain: str,
    offered: Iterable[str],
    peers: Iterable[role_configuration.LinkPeer] = (),
    hosts: str = "",
    reached_at: str = "",
) -> role_configuration.LinkConfiguration:
    """Return the configuration of a link that offers the given services.

    Its peers are either given or listed in the file ``hosts``. ``public_address`` is where other links reach it.
    """
    return role_configuration.LinkConfiguration(
        operator_key=_PATHS.operator_key(roles.LINK),
        domain_directory=str(DOMAIN),
        domain=domain,
        host="0.0.0.0",  # noqa: S104 - for other hosts, whose links it authenticates
        port=LINK_PORT,
        offers={name: address(name) for name in offered},
        peers=list(peers),
        sockets=f"unix:{RUNTIME / roles.LINK}/HOST/ROLE",
        group_may_connect=True,
        monitoring=monitoring_address(roles.LINK),
        hosts=hosts,
        address=reached_at,
    )


def _device(module: str, device: role_configuration.HardwareSecurityModule) -> role_configuration.DeviceConfiguration:
    """Return the configuration of a device service, which has its own copies of the PIN and the domain ID."""
    directory = STATE / roles.device_of(module)
    return configuring.device(
        module, replace(device, pin_file=str(directory / DEVICE_PIN)), directory / DEVICE_DOMAIN, _PATHS
    )
