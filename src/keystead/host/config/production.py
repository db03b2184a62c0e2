"""The files of a production host: their locations, their owners, and the configuration of each service.

The units in ``deploy/systemd`` use exactly these files. So does the container deployment, in which each service sees
only its own files.
"""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, Literal

import msgspec
from msgspec.structs import replace

from keystead.core.database_urls import split_database_url
from keystead.errors import NotFoundError
from keystead.host import builtin_database, service_names
from keystead.host.config import schema, service_table
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.overrides import apply_overrides
from keystead.host.config.service_table import SERVICES, SINGLE_INSTANCE_SERVICES
from keystead.host.config.toml_io import load
from keystead.primitives import presence

CONFIGURATION_DIRECTORY: Final = Path("/etc/keystead")
APPLIED_DIRECTORY: Final = "applied"
"""Beside the generated files: the last applied settings, and those files as they were written (see ``applied``)."""
HOSTS_FILE: Final = CONFIGURATION_DIRECTORY / "hosts.toml"
"""Lists the other hosts of the domain (see ``other_hosts``)."""
STATE_DIRECTORY: Final = Path("/var/lib/keystead")
INSTALL_STAGING_DIRECTORY: Final = "incoming"
"""Name of the staging directory, inside the state directory, from which ``keystead init`` installs files."""
RUNTIME_DIRECTORY: Final = Path("/run/keystead")
DOMAIN_DIRECTORY: Final = STATE_DIRECTORY / "domain"
KEY_REPOSITORY_DIRECTORY: Final = STATE_DIRECTORY / "repository"
"""Directory of the SQLite database and of the other files that SQLite creates beside it."""
SQLITE_FILE: Final = KEY_REPOSITORY_DIRECTORY / "keystead.sqlite"
PASSWORD_FILE: Final = "pgpass"  # noqa: S105 - the name of a file
"""The PostgreSQL password file, in the directory of each service that uses the database."""
STAGED_PASSWORD_FILE: Final = "database-password"  # noqa: S105 - the name of a file
"""In the staging directory, the password of the database that a restore has adopted."""
OBJECT_STORE_CREDENTIALS_FILE: Final = "object-store"
"""File with the access key for the object store, in the directory of the storage service."""
HSM_PIN_FILE: Final = "pin"
"""File with the PIN of a hardware security module, in the directory of its device service."""
DOMAIN_ID_FILE_OF_HSM_SERVICE: Final = "domain"
"""File with the domain ID, in the directory of a device service."""
CERTIFICATE_FILE: Final = CONFIGURATION_DIRECTORY / "tls.pem"
FRONT_END_DIRECTORY: Final = STATE_DIRECTORY / service_names.FRONT_END_SERVICE
CERTIFICATE_KEY_FILE: Final = FRONT_END_DIRECTORY / "tls.key"
STORAGE_CERTIFICATE_KEY_FILE: Final = STATE_DIRECTORY / service_names.STORAGE_SERVICE / CERTIFICATE_KEY_FILE.name
TRUST_FILE: Final = CONFIGURATION_DIRECTORY / "trust.pem"
"""The certificates that clients must trust to reach every service of every host."""
KMIP_TRUST_FILE: Final = CONFIGURATION_DIRECTORY / "kmip-trust.pem"
IDENTITY_CERTIFICATE_FILE: Final = CONFIGURATION_DIRECTORY / "identity.pem"
IDENTITY_CERTIFICATE_KEY_FILE: Final = STATE_DIRECTORY / service_names.IDENTITY_SERVICE / CERTIFICATE_KEY_FILE.name
"""A separate key, so that a compromised front end cannot impersonate the identity service."""
ARCHIVER_SOCKET_DIRECTORY: Final = "archiver"
"""Directory for the archiver's own sockets. It is not named ``audit``, which holds the modules' trail sockets."""
SOCKET_DIRECTORY_FOR_IAM_AUDIT: Final = f"{service_names.AUDIT_ARCHIVER_SERVICE}-{service_names.AUTHENTICATION_SERVICE}"
"""Directory of the socket on which the authentication service serves its audit trail."""
ARCHIVER_PUBLIC_KEY_FILE: Final = CONFIGURATION_DIRECTORY / "audit.pub"
"""Public key of the archiver, for the modules."""
KEY_STORE_BACKENDS_FILE: Final = CONFIGURATION_DIRECTORY / "key-stores.toml"
"""The operator's description of HSM clusters and proxies. The key store service's unit starts only if it exists."""
KEY_STORE_SERVICE_PUBLIC_KEY_FILE: Final = CONFIGURATION_DIRECTORY / "keystores.pub"
"""Public key of the key store service, for the modules and the authentication service."""
URL_PARAMETERS_WITH_FILE_PATHS: Final = frozenset({"sslrootcert", "sslcert", "sslkey", "sslcrl"})
LINK_PORT: Final = 7601
METRICS_PORT: Final = 9464


class DeploymentLayout(StrEnum):
    """The system that runs the services of a production host."""

    SYSTEMD = "systemd"
    CONTAINERS = "containers"
    KUBERNETES = "kubernetes"


CONTAINER_USER_AND_GROUP_IDS: Final[Mapping[str, int]] = {
    **{service.user: service.user_id for service in SERVICES.values() if service.user_id},
    **{service.group: service.socket_group_id for service in SERVICES.values() if service.socket_group_id},
    "keystead-to-repository": 7618,
    "keystead-to-domain": 7619,
    "keystead-to-audit": 7620,
}
"""The numeric IDs of users and groups in containers. They never change, because they are stored on volumes."""


class UnixUsersAndGroups(msgspec.Struct, frozen=True):
    """The numeric IDs of users and groups, by name."""

    users: Mapping[str, int]
    groups: Mapping[str, int]

    def look_up_ids(self, user: str, group: str) -> tuple[int, int]:
        """Return the IDs of a user and a group; raises NotFoundError."""
        try:
            return self.users[user], self.groups[group]
        except KeyError as error:
            raise NotFoundError(
                f"there is no user or group {error.args[0]}",
                "install deploy/systemd/keystead.sysusers.conf, and run systemd-sysusers",
            ) from None


CONTAINER_ACCOUNTS: Final = UnixUsersAndGroups(CONTAINER_USER_AND_GROUP_IDS, CONTAINER_USER_AND_GROUP_IDS)


def read_unix_accounts(root: Path) -> UnixUsersAndGroups:
    """Return the Unix users and groups from ``etc/passwd`` and ``etc/group`` under the directory ``root``.

    Raises NotFoundError if a file cannot be read.
    """
    return UnixUsersAndGroups(_read_uids_or_gids(root / "etc" / "passwd"), _read_uids_or_gids(root / "etc" / "group"))


def _read_uids_or_gids(file: Path) -> dict[str, int]:
    """Return the IDs in a passwd(5) or group(5) file, by name."""
    try:
        lines = file.read_text(errors="replace").splitlines()
    except OSError as error:
        raise NotFoundError(
            f"cannot read {file}: {error.strerror}", "pass the root directory of the host's file system with --root"
        ) from None
    fields = [line.split(":") for line in lines]
    return {entry[0]: int(entry[2]) for entry in fields if len(entry) > 2 and entry[2].isdecimal()}  # noqa: PLR2004 - the format


class DirectoryOwnership(msgspec.Struct, frozen=True):
    """A directory with its owner, its mode, and the mode of its files."""

    path: Path
    user: str
    group: str
    mode: int = 0o700
    file_mode: int = 0o600


def describe_state_directory(service_name: str) -> DirectoryOwnership:
    """Return the path and owner of a service's directory, which only that service may read."""
    service = SERVICES[service_name.partition("-")[0]]
    return DirectoryOwnership(STATE_DIRECTORY / service_name, service.user, service.group)


DOMAIN_DIRECTORY_OWNERSHIP: Final = DirectoryOwnership(
    DOMAIN_DIRECTORY, "keystead-coordinator", "keystead-to-domain", 0o2775, 0o644
)
KEY_REPOSITORY_OWNERSHIP: Final = DirectoryOwnership(
    KEY_REPOSITORY_DIRECTORY, "keystead-coordinator", "keystead-to-repository", 0o2770, 0o660
)

OWNERSHIP_OF_AUDIT_SOCKETS: Final = DirectoryOwnership(
    RUNTIME_DIRECTORY / service_names.AUDIT_ARCHIVER_SERVICE, "keystead-module", "keystead-to-audit", 0o2750
)
"""Directory of the sockets on which modules serve their audit trails."""


def format_socket_address(service_name: str) -> str:
    """Return the address of a service's socket."""
    return f"unix:{RUNTIME_DIRECTORY / service_name / 'socket'}"


def format_monitoring_address(service_name: str) -> str:
    """Return the address at which a service reports health and metrics."""
    directory = ARCHIVER_SOCKET_DIRECTORY if service_name == service_names.AUDIT_ARCHIVER_SERVICE else service_name
    return f"unix:{RUNTIME_DIRECTORY / directory / 'monitoring'}"


def locate_start_marker(service_name: str) -> Path:
    """Return the file that a service writes whenever it starts, for commands under Compose."""
    return RUNTIME_DIRECTORY / service_name / "started"


def locate_public_certificate(service_name: str) -> Path:
    """Return the file with a service's generated certificate chain, which every user may read."""
    if service_name == service_names.FRONT_END_SERVICE:
        return CERTIFICATE_FILE
    return CONFIGURATION_DIRECTORY / f"{service_name}.pem"


_PRODUCTION_LAYOUT_PATHS: Final = service_table.LayoutPaths(
    state=STATE_DIRECTORY,
    domain=DOMAIN_DIRECTORY,
    address=format_socket_address,
    monitoring_address=format_monitoring_address,
    keeper_socket=lambda module: RUNTIME_DIRECTORY / module / "keeper",
    audit_socket=lambda service_name: (
        RUNTIME_DIRECTORY
        / (
            SOCKET_DIRECTORY_FOR_IAM_AUDIT
            if service_name == service_names.AUTHENTICATION_SERVICE
            else service_names.AUDIT_ARCHIVER_SERVICE
        )
        / f"{service_name}.sock"
    ),
    audit_socket_pattern=RUNTIME_DIRECTORY / f"{service_names.AUDIT_ARCHIVER_SERVICE}*" / "*.sock",
    archiver_key=ARCHIVER_PUBLIC_KEY_FILE,
    certificate=locate_public_certificate,
    storage_key=STATE_DIRECTORY / service_names.locate_operator_key(service_names.STORAGE_SERVICE),
    object_store_credentials=STATE_DIRECTORY / service_names.STORAGE_SERVICE / OBJECT_STORE_CREDENTIALS_FILE,
    has_separate_users=True,
)


class ProductionSettings(HostSettings, frozen=True, kw_only=True):
    """The settings of a production host, and the facts that only commands change."""

    domain: str
    """The domain ID in hexadecimal."""
    region: str
    modules: Mapping[str, bool]
    """For each security module, by name, whether the secret that encrypts its state file is kept only in memory."""
    devices: Mapping[str, schema.HardwareSecurityModule] = {}
    """The hardware security modules, by the names of the modules that have one."""
    has_database_credentials: bool = False
    """Whether each service has a password file or a client certificate for the database."""
    known_as: str = "localhost"
    """Host name by which clients reach the services."""
    metrics_host: str = "127.0.0.1"
    """Address at which the metrics exporter listens."""
    has_units: bool = True
    """Whether systemd runs the services, and so needs drop-ins."""

    @property
    def has_own_database(self) -> bool:
        """Whether the host runs a server of the built-in PostgreSQL cluster."""
        return builtin_database.is_builtin_url(self.database)

    def locate_repository(self, service_name: str) -> str:
        """Return the SQLite path or PostgreSQL URL with which a service opens the key database."""
        if self.database is None:
            return str(SQLITE_FILE)
        directory = STATE_DIRECTORY / service_name
        # An existing host's URL is that of its front end, whose credential files no other service can read.
        url = self.database.replace(f"={FRONT_END_DIRECTORY}/", f"={directory}/")
        return add_credentials_to_url(url, directory if self.has_database_credentials else None)


def find_configuration_directory(data: Path) -> Path | None:
    """Return the configuration directory for a production host's data directory; None for any other directory."""
    path_parts, state = data.resolve().parts, STATE_DIRECTORY.parts[1:]
    return (
        Path(*path_parts[: -len(state)], *CONFIGURATION_DIRECTORY.parts[1:])
        if path_parts[-len(state) :] == state
        else None
    )


def locate_configuration(directory: Path, service: str) -> Path:
    """Return the file with a service's configuration as it was applied, or else as an operator has written it."""
    copy = directory / APPLIED_DIRECTORY / f"{service}.toml"
    return copy if presence.exists(copy) else directory / copy.name


def load_configurations(directory: Path, services: Iterable[str]) -> dict[str, Any]:
    """Return the configurations in effect of those of the services that have one; raises OperatorError."""
    files = {name: locate_configuration(directory, name) for name in services}
    return {
        name: load(file, SERVICES[name.partition("-")[0]].schema)
        for name, file in files.items()
        if presence.exists(file)
    }


def list_configurable_services(state: Path) -> list[str]:
    """Return the services that ``build_configurations`` can configure on the host with this data directory."""
    modules = service_names.read_module_list(state)
    single = [entry.name for entry in SINGLE_INSTANCE_SERVICES if entry.name != service_names.DATABASE_AGENT_SERVICE]
    return [*single, *map(service_names.format_device_service_name, modules), *modules]


def add_credentials_to_url(url: str, directory: Path | None) -> str:
    """Return a database URL that uses the password file in ``directory``, if one is given.

    The built-in cluster uses a client certificate instead.
    """
    if directory is not None and builtin_database.is_builtin_url(url):
        return builtin_database.build_client_url(directory)
    mark = "&" if "?" in url else "?"
    return url if directory is None else f"{url}{mark}passfile={directory / PASSWORD_FILE}"


def strip_files_from_url(url: str) -> str:
    """Return a database URL for pods, which have none of this computer's files."""
    address, _, query = url.partition("?")
    parameters = [
        parameter
        for parameter in query.split("&")
        if parameter.partition("=")[0] not in {"passfile", *URL_PARAMETERS_WITH_FILE_PATHS}
    ]
    return f"{address}?{'&'.join(parameters)}".removesuffix("?")


def strip_credentials_from_url(url: str) -> str:
    """Return a database URL without credentials, so that other hosts may see it."""
    if builtin_database.is_builtin_url(url):
        return builtin_database.DATABASE_URL
    parts = split_database_url(url)
    user, separator, host = parts.netloc.rpartition("@")
    parameters = [
        parameter
        for parameter in parts.query.split("&")
        if parameter.partition("=")[0] not in {"", "passfile", "password"}
    ]
    return parts._replace(netloc=f"{user.partition(':')[0]}{separator}{host}", query="&".join(parameters)).geturl()


def build_configurations(choices: ProductionSettings) -> dict[str, msgspec.Struct]:
    """Return the configuration of each service of the host, by name; raises UsageError for an invalid override."""
    choices = replace(choices, metrics_port=choices.metrics_port or METRICS_PORT)
    if choices.tls_names:
        choices = replace(choices, tls_cert=CERTIFICATE_FILE, tls_key=CERTIFICATE_KEY_FILE)
    paths = replace(_PRODUCTION_LAYOUT_PATHS, hosts=str(HOSTS_FILE)) if choices.name else _PRODUCTION_LAYOUT_PATHS
    region = schema.ServedRegionConfiguration(
        region=choices.region,
        domain_directory=str(DOMAIN_DIRECTORY),
        domain=choices.domain,
        modules=[format_socket_address(name) for name in choices.modules],
        repository=choices.locate_repository(service_names.FRONT_END_SERVICE),
        key_stores=format_socket_address(service_names.KEY_STORE_SERVICE) if choices.key_stores else "",
        events=format_socket_address(service_names.EVENT_READER_SERVICE) if choices.events else "",
    )
    database_url = "" if choices.database is None else choices.locate_repository(service_names.AUTHENTICATION_SERVICE)
    key_stores = [str(KEY_STORE_SERVICE_PUBLIC_KEY_FILE)] if choices.key_stores else []
    by_name: dict[str, msgspec.Struct] = {
        name: replace(
            service_table.configure_module(name, _choose_root_slot(name, choices), choices, paths),
            key_stores=key_stores,
        )
        for name in choices.modules
    }
    by_name[service_names.COORDINATOR_SERVICE] = service_table.configure_coordinator(
        choices, replace(region, repository=choices.locate_repository(service_names.COORDINATOR_SERVICE)), paths
    )
    by_name[service_names.AUTHENTICATION_SERVICE] = service_table.configure_authentication(
        choices, [region], database_url, paths, key_stores
    )
    by_name[service_names.FRONT_END_SERVICE] = service_table.configure_front_end(choices, [region], paths)
    # The agent's configuration is written earlier.
    agent = [service_names.DATABASE_AGENT_SERVICE] if choices.has_own_database else []
    if choices.name:
        offered = (
            *choices.modules,
            service_names.COORDINATOR_SERVICE,
            service_names.AUTHENTICATION_SERVICE,
            service_names.KEY_STORE_SERVICE,
            service_names.EVENT_READER_SERVICE,
            *agent,
        )
        by_name[service_names.HOST_LINK_SERVICE] = configure_link_service(
            choices.domain, offered, hosts=paths.hosts, public_address=choices.address
        )
    if choices.object_store is not None:
        by_name[service_names.STORAGE_SERVICE] = service_table.configure_storage(
            _derive_storage_service_settings(choices),
            [replace(region, repository=choices.locate_repository(service_names.STORAGE_SERVICE))],
            paths,
            object_store=choices.object_store,
            known_as=choices.known_as,
        )
    if choices.identity:
        by_name[service_names.IDENTITY_SERVICE] = service_table.configure_identity_service(
            _derive_identity_service_settings(choices), region, paths
        )
    if choices.key_stores:
        authentication = format_socket_address(service_names.AUTHENTICATION_SERVICE)
        registry_url = "" if choices.database is None else choices.locate_repository(service_names.KEY_STORE_SERVICE)
        by_name[service_names.KEY_STORE_SERVICE] = service_table.configure_key_stores(
            choices, choices.key_stores, region, registry_url, paths, authentication
        )
    enabled = [service for service in SINGLE_INSTANCE_SERVICES if service.is_enabled(choices)]
    by_name |= {
        service.name: service.configure(
            choices, replace(region, repository=choices.locate_repository(service.name)), paths
        )
        for service in enabled
        if service.configure
    }
    processes = {
        name: format_monitoring_address(name) for name in (*choices.modules, *(service.name for service in enabled))
    }
    by_name[service_names.METRICS_SERVICE] = service_table.configure_metrics(
        choices.metrics_port or METRICS_PORT, processes, paths, choices.metrics_host
    )
    # Added last, so that device services are not in the list of the metrics exporter, which may not connect to them.
    for name, device in choices.devices.items():
        by_name[service_names.format_device_service_name(name)] = _configure_device(name, device)
    return {name: apply_overrides(name, configuration, choices) for name, configuration in by_name.items()}


def _choose_root_slot(module: str, choices: ProductionSettings) -> Literal["file", "memory", "pkcs11"]:
    if module in choices.devices:
        return "pkcs11"
    return "memory" if choices.modules[module] else "file"


def _derive_storage_service_settings(choices: ProductionSettings) -> ProductionSettings:
    """Return the settings for the storage service, which has its own port and cannot read the front end's files."""
    if choices.tls_cert == CERTIFICATE_FILE:
        choices = replace(choices, tls_cert=locate_public_certificate(service_names.STORAGE_SERVICE))
    if choices.tls_key and choices.tls_key.parent == FRONT_END_DIRECTORY:
        choices = replace(choices, tls_key=STORAGE_CERTIFICATE_KEY_FILE)
    return replace(choices, port=choices.storage_port)


def _derive_identity_service_settings(choices: ProductionSettings) -> ProductionSettings:
    """Return the settings for the identity service, which never shares the front end's certificate."""
    certificate, key = choices.identity_tls_cert, choices.identity_tls_key
    if certificate is None and choices.tls_cert is not None:
        certificate, key = IDENTITY_CERTIFICATE_FILE, IDENTITY_CERTIFICATE_KEY_FILE
    return replace(choices, port=choices.identity_port, tls_cert=certificate, tls_key=key)


def configure_link_service(
    domain: str,
    offered: Iterable[str],
    peers: Iterable[schema.LinkPeer] = (),
    hosts: str = "",
    public_address: str = "",
) -> schema.LinkConfiguration:
    """Return the configuration of the ``link`` service, which connects this host to the other hosts.

    Other hosts may connect to the local services in ``offered``, at ``public_address``. The other hosts are listed
    either in ``peers`` or in a file whose path is ``hosts``.
    """
    return schema.LinkConfiguration(
        operator_key=_PRODUCTION_LAYOUT_PATHS.locate_operator_key(service_names.HOST_LINK_SERVICE),
        domain_directory=str(DOMAIN_DIRECTORY),
        domain=domain,
        host="0.0.0.0",  # noqa: S104 - for other hosts, whose links it authenticates
        port=LINK_PORT,
        offers={name: format_socket_address(name) for name in offered},
        peers=list(peers),
        sockets=f"unix:{RUNTIME_DIRECTORY / service_names.HOST_LINK_SERVICE}/HOST/ROLE",
        group_may_connect=True,
        monitoring=format_monitoring_address(service_names.HOST_LINK_SERVICE),
        hosts=hosts,
        address=public_address,
    )


def _configure_device(module: str, device: schema.HardwareSecurityModule) -> schema.DeviceConfiguration:
    """Return the configuration of the service that accesses an HSM on behalf of a security module.

    That service has its own copies of the HSM's PIN and of the domain ID.
    """
    directory = STATE_DIRECTORY / service_names.format_device_service_name(module)
    return service_table.configure_hsm_service(
        module,
        replace(device, pin_file=str(directory / HSM_PIN_FILE)),
        directory / DOMAIN_ID_FILE_OF_HSM_SERVICE,
        _PRODUCTION_LAYOUT_PATHS,
    )
