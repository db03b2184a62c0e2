"""The table of services, the settings of a host, and the configuration that each service gets from those settings.

``SERVICES``, at the end, has one row for each service. Every layout (``keystead up``, systemd, containers, Kubernetes)
reads it, and so do ``keystead status`` and ``keystead host add-service``. The layouts differ in their ``LayoutPaths``.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from keystead.core.operations.quotas import MOST_KEYS
from keystead.host import request_quotas, role_configuration, roles
from keystead.host.cores import ALL
from keystead.host.role_configuration import AUDIT_KEEP


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings from which the services' configurations are built, besides domains, modules and paths.

    Command options, the plan of ``keystead up`` and ``ProductionSettings`` extend this class, so that each setting is
    declared once. A setting keeps its default if a command has no option for it.
    """

    host: str = "127.0.0.1"
    """Address to listen on."""
    port: int = 7600
    """Port to listen on."""
    cores: int = ALL
    """Number of cores that the host's services use together."""
    tls_cert: Path | None = None
    """Certificate chain, PEM."""
    tls_key: Path | None = None
    """Private key of the certificate, PEM."""
    request_quotas: tuple[str, ...] = ()
    """Request quotas, each written as ``NAME=RATE``."""
    most_keys: int = MOST_KEYS
    """Maximum number of keys per account."""
    attestation_roots: tuple[Path, ...] = ()
    """PEM files with the root certificates of attestation documents."""
    key_stores: Path | None = None
    """TOML file with the backends of custom key stores; None if there are none."""
    audit_archives: tuple[str, ...] = ()
    """Directories and URLs that the audit trails are copied to; without any, the host has no archiver."""
    audit_keep: int = AUDIT_KEEP
    """Days for which archived audit files stay on this disk."""
    events: bool = False
    """Whether accounts can look up who used their keys."""
    identity_names: tuple[str, ...] = ()
    """Each ``HOST`` or ``HOST:PORT`` that clients use for the identity service; if empty, any name is accepted."""
    issuer_hosts: tuple[str, ...] = ()
    """Hosts from which the keys of identity providers are fetched; without any, the host has no fetcher."""
    strict: bool = True
    """Whether modules in production refuse to start on a host that cannot protect their memory."""
    name: str = ""
    """Name of the host in the domain, if others are to join it."""
    address: str = ""
    """``HOST:PORT`` at which other hosts reach this host's link; empty if the link does not announce it."""

    def settings(self) -> dict[str, Any]:
        """Return the fields of this base class, without those of subclasses, by name."""
        return {name: getattr(self, name) for name in Settings.__struct_fields__}


class Paths(msgspec.Struct, frozen=True, kw_only=True):
    """The locations of the services' files and sockets in one layout, and whether they have separate users."""

    state: Path
    """Directory with a subdirectory for each service."""
    domain: Path
    """Directory of the domain's documents."""
    address: Callable[[str], str]
    """Returns the address of a service's socket."""
    monitoring_address: Callable[[str], str]
    """Returns the address at which a service reports health and metrics."""
    keeper: Callable[[str], Path]
    """Returns the socket at which a module holds other modules' root secrets; ``module-*`` gives a glob pattern."""
    trail: Callable[[str], Path]
    """Returns the socket at which a service offers its audit trail."""
    trails: Path
    """Glob pattern that matches the audit trail sockets of all services."""
    archiver_key: Path
    """Public key of the archiver, for the modules."""
    storage_key: Path
    """Operator key of the storage service."""
    object_store_credentials: Path
    """File with the access key for the object store."""
    partners: str = ""
    """File with the domains of other regions; empty if a host has one region."""
    is_separated: bool = False
    """Whether each service has its own user, as in production. Sockets then admit groups, and modules may be strict."""
    hosts: str = ""
    """File with the other hosts of the domain; empty if none are joined with this one."""

    def operator_key(self, role: str) -> str:
        """Return the path of a service's operator key file."""
        return str(self.state / roles.operator_key_file(role))


def module(
    name: str, root_slot: Literal["file", "memory", "pkcs11"], settings: Settings, paths: Paths
) -> role_configuration.ModuleConfiguration:
    """Return the configuration of a security module."""
    return role_configuration.ModuleConfiguration(
        name=name,
        directory=str(paths.state / name),
        listen=paths.address(name),
        pin=str(paths.state / roles.pin_file(name)),
        strict=paths.is_separated and settings.strict,
        group_may_connect=paths.is_separated,
        root_slot=root_slot,
        device=paths.address(roles.device_of(name)) if root_slot == "pkcs11" else "",
        keeper=f"unix:{paths.keeper(name)}",
        keepers=str(paths.keeper("module-*")) if root_slot == "memory" else "",
        attestation_roots=list(map(str, settings.attestation_roots)),
        key_stores=[] if settings.key_stores is None else [f"{paths.operator_key(roles.KEY_STORES)}.pub"],
        partners=paths.partners,
        monitoring=paths.monitoring_address(name),
        **({"audit_listen": f"unix:{paths.trail(name)}"} if settings.events else {}) | _archived(name, settings, paths),
    )


def _archived(role: str, settings: Settings, paths: Paths) -> dict[str, Any]:
    """Return the configuration fields that control the archiving of a service's audit trail."""
    if not settings.audit_archives:
        return {"audit_keep": settings.audit_keep}
    trail = {"audit_listen": f"unix:{paths.trail(role)}", "archiver": str(paths.archiver_key)}
    return {**trail, "audit_keep": settings.audit_keep}


def device(
    module: str, found: role_configuration.HardwareSecurityModule, domain_file: Path, paths: Paths
) -> role_configuration.DeviceConfiguration:
    """Return the configuration of a module's device service."""
    name = roles.device_of(module)
    return role_configuration.DeviceConfiguration(
        library=found.library,
        token=found.token,
        pin_file=found.pin_file,
        domain_keys=found.domain_keys,
        directory=str(paths.state / name),
        listen=paths.address(name),
        domain_directory=str(paths.domain),
        domain_file=str(domain_file),
        group_may_connect=paths.is_separated,
        monitoring=paths.monitoring_address(name),
    )


def coordinator(
    region: role_configuration.RegionOfKeys, paths: Paths, name: str = ""
) -> role_configuration.CoordinatorConfiguration:
    """Return the configuration of a region's coordinator. ``name`` is the host's name, if others may join it."""
    return role_configuration.CoordinatorConfiguration(
        listen=paths.address(roles.COORDINATOR),
        operator_key=paths.operator_key(roles.COORDINATOR),
        domain_directory=region.domain_directory,
        domain=region.domain,
        modules=region.modules,
        repository=region.repository,
        group_may_connect=paths.is_separated,
        name=name,
        monitoring=paths.monitoring_address(roles.COORDINATOR),
        hosts=paths.hosts,
    )


def authentication(
    settings: Settings,
    regions: Sequence[role_configuration.RegionOfDomain],
    register: str,
    paths: Paths,
    key_stores: Sequence[str] = (),
) -> role_configuration.AuthenticationConfiguration:
    """Return the configuration of the authentication service.

    ``database_url`` is empty without a shared database. ``key_stores`` lists the public key files of the host's key
    store services.
    """
    return role_configuration.AuthenticationConfiguration(
        directory=str(paths.state / roles.AUTHENTICATION),
        listen=paths.address(roles.AUTHENTICATION),
        operator_key=paths.operator_key(roles.AUTHENTICATION),
        regions=[
            role_configuration.RegionOfDomain(one.region, one.domain_directory, one.domain, one.modules)
            for one in regions
        ],
        group_may_connect=paths.is_separated,
        register=register,
        key_stores=list(key_stores),
        monitoring=paths.monitoring_address(roles.AUTHENTICATION),
        hosts=paths.hosts,
        cores=settings.cores,
        fetcher=paths.address(roles.FETCHER) if settings.issuer_hosts else "",
        request_quotas=request_quotas.read(settings.request_quotas),
        **_archived(roles.AUTHENTICATION, settings, paths),
    )


def fetcher(
    settings: Settings, _region: role_configuration.RegionOfDomain, paths: Paths
) -> role_configuration.FetcherConfiguration:
    """Return the configuration of the fetcher."""
    return role_configuration.FetcherConfiguration(
        listen=paths.address(roles.FETCHER),
        hosts=list(settings.issuer_hosts),
        group_may_connect=paths.is_separated,
        monitoring=paths.monitoring_address(roles.FETCHER),
    )


def cryptography(
    settings: Settings, regions: Sequence[role_configuration.RegionOfKeys], paths: Paths, listener: int | None = None
) -> role_configuration.CryptographyConfiguration:
    """Return the configuration of the front end, which may inherit its listening socket."""
    return role_configuration.CryptographyConfiguration(
        operator_key=paths.operator_key(roles.CRYPTOGRAPHY),
        regions=list(regions),
        authentication=paths.address(roles.AUTHENTICATION),
        host=settings.host,
        port=settings.port,
        listener=listener,
        tls_cert=_text(settings.tls_cert),
        tls_key=_text(settings.tls_key),
        request_quotas=request_quotas.read(settings.request_quotas),
        most_keys=settings.most_keys,
        monitoring=paths.monitoring_address(roles.CRYPTOGRAPHY),
        group_may_connect=paths.is_separated,
        hosts=paths.hosts,
        cores=settings.cores,
    )


def storage(
    settings: Settings,
    regions: Sequence[role_configuration.RegionOfKeys],
    paths: Paths,
    *,
    object_store: str,
    known_as: str,
    listener: int | None = None,
) -> role_configuration.StorageConfiguration:
    """Return the configuration of the storage service. ``settings`` must have its port and TLS key."""
    return role_configuration.StorageConfiguration(
        operator_key=str(paths.storage_key),
        regions=list(regions),
        authentication=paths.address(roles.AUTHENTICATION),
        object_store=object_store,
        object_store_credentials=str(paths.object_store_credentials),
        host=settings.host,
        port=settings.port,
        listener=listener,
        domain_name="localhost" if settings.tls_cert is None else known_as,
        tls_cert=_text(settings.tls_cert),
        tls_key=_text(settings.tls_key),
        request_quotas=request_quotas.read(settings.request_quotas),
        monitoring=paths.monitoring_address(roles.STORAGE),
        group_may_connect=paths.is_separated,
        hosts=paths.hosts,
    )


def identity(
    settings: Settings, region: role_configuration.RegionOfDomain, paths: Paths, listener: int | None = None
) -> role_configuration.IdentityConfiguration:
    """Return the configuration of the identity service. ``settings`` must have its port and certificate."""
    return role_configuration.IdentityConfiguration(
        operator_key=paths.operator_key(roles.IDENTITY),
        domain_directory=region.domain_directory,
        domain=region.domain,
        authentication=paths.address(roles.AUTHENTICATION),
        host=settings.host,
        port=settings.port,
        listener=listener,
        tls_cert=_text(settings.tls_cert),
        tls_key=_text(settings.tls_key),
        names=list(settings.identity_names),
        monitoring=paths.monitoring_address(roles.IDENTITY),
        group_may_connect=paths.is_separated,
        hosts=paths.hosts,
    )


def key_stores(
    settings: Settings,
    backing: Path,
    region: role_configuration.RegionOfKeys,
    register: str,
    paths: Paths,
    authentication: str,
) -> role_configuration.KeyStoresConfiguration:
    """Return the configuration of a region's key store service.

    ``database_url`` is empty without a shared database. ``authentication`` is the address of the authentication
    service, which all regions of a host share.
    """
    return role_configuration.KeyStoresConfiguration(
        directory=str(paths.state / roles.KEY_STORES),
        listen=paths.address(roles.KEY_STORES),
        signing_key=paths.operator_key(roles.KEY_STORES),
        domain_directory=region.domain_directory,
        domain=region.domain,
        backing=str(backing),
        request_quotas=request_quotas.read(settings.request_quotas),
        group_may_connect=paths.is_separated,
        register=register,
        authentication=authentication,
        monitoring=paths.monitoring_address(roles.KEY_STORES),
    )


def audit(
    settings: Settings, _region: role_configuration.RegionOfDomain, paths: Paths
) -> role_configuration.AuditConfiguration:
    """Return the configuration of the archiver."""
    return role_configuration.AuditConfiguration(
        directory=str(paths.state / roles.AUDIT),
        trails=str(paths.trails),
        signing_key=paths.operator_key(roles.AUDIT),
        destinations=list(settings.audit_archives),
        monitoring=paths.monitoring_address(roles.AUDIT),
        group_may_connect=paths.is_separated,
    )


def events(
    _settings: Settings, region: role_configuration.RegionOfDomain, paths: Paths
) -> role_configuration.EventsConfiguration:
    """Return the configuration of a region's event reader."""
    return role_configuration.EventsConfiguration(
        directory=str(paths.state / roles.EVENTS),
        listen=paths.address(roles.EVENTS),
        trails=str(paths.trail("module-*")),
        domain_directory=region.domain_directory,
        domain=region.domain,
        group_may_connect=paths.is_separated,
        monitoring=paths.monitoring_address(roles.EVENTS),
    )


def metrics(
    port: int, processes: Mapping[str, str], paths: Paths, host: str = "127.0.0.1"
) -> role_configuration.MetricsConfiguration:
    """Return the configuration of the metrics exporter; ``processes`` are the monitoring addresses by name."""
    return role_configuration.MetricsConfiguration(
        port=port,
        host=host,
        processes=dict(processes),
        monitoring=paths.monitoring_address(roles.METRICS),
        group_may_connect=paths.is_separated,
    )


def _text(path: Path | None) -> str | None:
    return None if path is None else str(path)


class Service(msgspec.Struct, frozen=True):
    """A row of the table of services."""

    name: str
    """Names its command, unit, directories and configuration file. In production it runs as ``keystead-NAME``."""
    schema: type[msgspec.Struct]
    enabled_by: str = ""
    """The setting that enables the service if it is set; empty if the service is not optional."""
    configure: Callable[[Settings, role_configuration.RegionOfDomain, Paths], msgspec.Struct] | None = None
    """Builds its configuration; None if the layouts do that, because they supply further arguments."""
    user_id: int | None = None
    """ID of its user and group in containers. IDs never change, because they are stored on volumes."""
    socket_group_id: int | None = None
    """ID of ``keystead-to-NAME``, the group that may connect to its socket; None if it has no such socket."""
    permission: str = ""
    """Its permission as an operator of the domain, as in ``--permission``; empty if it is not an operator."""
    publishes_key: bool = False
    """Whether the security modules of its host trust it through a public key file instead of through the domain."""
    has_state: bool = False
    """Whether it has a directory in a data directory, which ``keystead init`` moves into place."""
    has_container: bool = True
    """Whether the containers layout creates a directory for its sockets."""
    is_per_region: bool = False
    """Whether ``keystead up`` runs it once for each region, instead of once for the host."""
    dependents: tuple[str, ...] = ()
    """Services that ``add-service`` restarts, in order, because they read their settings for it only at startup."""
    option_field: str = ""
    """The configuration field that its ``add-service`` option sets."""

    @property
    def user(self) -> str:
        """The name of its user in production."""
        return f"keystead-{self.name}"

    @property
    def group(self) -> str:
        """The name of the group that owns its files and sockets in production."""
        return self.user if self.socket_group_id is None else f"keystead-to-{self.name}"

    def is_enabled(self, settings: Settings) -> bool:
        """Return whether a host runs the service. A layout that lacks the enabling setting never does."""
        return not self.enabled_by or bool(getattr(settings, self.enabled_by, None))


_ROWS: Final = (
    Service(roles.DEVICE, role_configuration.DeviceConfiguration, user_id=7610, socket_group_id=7621),
    Service(roles.MODULE, role_configuration.ModuleConfiguration, user_id=7601, socket_group_id=7611),
    Service(
        roles.COORDINATOR,
        role_configuration.CoordinatorConfiguration,
        user_id=7602,
        socket_group_id=7612,
        permission="carry",
        has_state=True,
        is_per_region=True,
    ),
    Service(
        roles.KEY_STORES,
        role_configuration.KeyStoresConfiguration,
        enabled_by="key_stores",
        user_id=7605,
        socket_group_id=7615,
        publishes_key=True,
        has_state=True,
        is_per_region=True,
        dependents=(roles.AUTHENTICATION, roles.CRYPTOGRAPHY, roles.STORAGE, roles.MODULE),
    ),
    Service(
        roles.AUDIT,
        role_configuration.AuditConfiguration,
        enabled_by="audit_archives",
        configure=audit,
        user_id=7608,
        publishes_key=True,
        has_state=True,
        has_container=False,
        is_per_region=True,
        dependents=(roles.AUTHENTICATION, roles.MODULE),
        option_field="destinations",
    ),
    Service(
        roles.EVENTS,
        role_configuration.EventsConfiguration,
        enabled_by="events",
        configure=events,
        user_id=7624,
        socket_group_id=7625,
        has_state=True,
        is_per_region=True,
        dependents=(roles.MODULE,),
    ),
    Service(
        roles.AUTHENTICATION,
        role_configuration.AuthenticationConfiguration,
        user_id=7603,
        socket_group_id=7613,
        permission="vouch",
        has_state=True,
    ),
    Service(
        roles.CRYPTOGRAPHY,
        role_configuration.CryptographyConfiguration,
        user_id=7604,
        permission="serve",
        has_state=True,
    ),
    Service(
        roles.STORAGE,
        role_configuration.StorageConfiguration,
        enabled_by="object_store",
        user_id=7622,
        permission="serve",
        has_state=True,
        has_container=False,
        option_field="object_store",
    ),
    Service(
        roles.IDENTITY,
        role_configuration.IdentityConfiguration,
        enabled_by="identity",
        user_id=7623,
        permission="identify",
        has_state=True,
        option_field="tls_cert",
    ),
    Service(
        roles.FETCHER,
        role_configuration.FetcherConfiguration,
        enabled_by="issuer_hosts",
        configure=fetcher,
        user_id=7626,
        socket_group_id=7627,
        dependents=(roles.AUTHENTICATION,),
        option_field="hosts",
    ),
    Service(
        roles.LINK,
        role_configuration.LinkConfiguration,
        enabled_by="name",
        user_id=7606,
        socket_group_id=7616,
        permission="link",
        has_state=True,
    ),
    Service(
        roles.DATABASE, role_configuration.DatabaseConfiguration, enabled_by="has_own_database", has_container=False
    ),
    Service(roles.METRICS, role_configuration.MetricsConfiguration, enabled_by="metrics_port", user_id=7609),
)
SERVICES: Final[Mapping[str, Service]] = {service.name: service for service in _ROWS}
"""All services by name, in the order in which ``keystead up`` starts them."""
SINGLE_SERVICES: Final = tuple(service for service in _ROWS if service.name not in {roles.MODULE, roles.DEVICE})
"""All but security modules and device services, of which a host has numbered instances such as ``module-1``."""
