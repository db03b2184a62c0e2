"""The table of services, and the configuration that each service gets from the settings of a host.

``SERVICES``, at the end, has one row for each service. Every deployment layout (``keystead up``, systemd, containers,
Kubernetes) reads it, and so do ``keystead status`` and ``keystead host add-service``. The layouts differ in their
``LayoutPaths``.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from keystead.host import service_names
from keystead.host.config import request_quotas
from keystead.host.config import schema as config_schema
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.module_schema import ModuleConfiguration

TLS_CERTIFICATE_FILE: Final = "tls.pem"
TLS_KEY_FILE: Final = "tls.key"
"""A generated certificate and its key have these names in a service's directory."""


class LayoutPaths(msgspec.Struct, frozen=True, kw_only=True):
    """The locations of the services' files and sockets in one layout, and whether they have separate users."""

    state: Path
    """Directory with a subdirectory for each service."""
    domain: Path
    """Directory with the domain's public documents: its first state, its tokens and the members' signatures."""
    address: Callable[[str], str]
    """Returns the address of a service's socket."""
    monitoring_address: Callable[[str], str]
    """Returns the address at which a service reports health and metrics."""
    keeper_socket: Callable[[str], Path]
    """Returns the socket at which a module holds other modules' root secrets; ``module-*`` gives a glob pattern."""
    audit_socket: Callable[[str], Path]
    """Returns the socket on which a service serves its audit trail."""
    audit_socket_pattern: Path
    """Glob pattern that matches the audit trail sockets of all services."""
    archiver_key: Path
    """Public key of the archiver, for the modules."""
    certificate: Callable[[str], Path]
    """Returns the file from which a service and commands read the service's own generated certificate."""
    storage_key: Path
    """Operator key of the storage service."""
    object_store_credentials: Path
    """File with the access key for the object store."""
    partners: str = ""
    """File with the domains of other regions; empty if a host has one region."""
    has_separate_users: bool = False
    """Whether each service has its own Unix user, as in production.

    If so, a socket is also open to its Unix group, and modules may refuse to start without memory protection.
    """
    hosts: str = ""
    """File with the other hosts of the domain; empty if none are joined with this one."""

    def locate_operator_key(self, service: str) -> str:
        """Return the path of a service's operator key file."""
        return str(self.state / service_names.locate_operator_key(service))


def configure_module(
    name: str, root_slot: Literal["file", "memory", "pkcs11"], settings: HostSettings, paths: LayoutPaths
) -> ModuleConfiguration:
    """Return the configuration of a security module."""
    audit_fields = _build_audit_fields(name, settings, paths)
    if settings.events:
        audit_fields["audit_listen"] = f"unix:{paths.audit_socket(name)}"
    return ModuleConfiguration(
        name=name,
        directory=str(paths.state / name),
        listen=paths.address(name),
        pin=str(paths.state / service_names.locate_domain_id_file_of_module(name)),
        strict=paths.has_separate_users and settings.strict,
        group_may_connect=paths.has_separate_users,
        root_slot=root_slot,
        device=paths.address(service_names.format_device_service_name(name)) if root_slot == "pkcs11" else "",
        keeper=f"unix:{paths.keeper_socket(name)}",
        keepers=str(paths.keeper_socket("module-*")) if root_slot == "memory" else "",
        attestation_roots=list(map(str, settings.attestation_roots)),
        key_stores=[]
        if settings.key_stores is None
        else [f"{paths.locate_operator_key(service_names.KEY_STORE_SERVICE)}.pub"],
        partners=paths.partners,
        monitoring=paths.monitoring_address(name),
        **audit_fields,
    )


def _build_audit_fields(service: str, settings: HostSettings, paths: LayoutPaths) -> dict[str, Any]:
    """Return the configuration fields that control the archiving of a service's audit trail."""
    if not settings.audit_archives:
        return {"audit_keep": settings.audit_keep}
    trail = {"audit_listen": f"unix:{paths.audit_socket(service)}", "archiver": str(paths.archiver_key)}
    return {**trail, "audit_keep": settings.audit_keep}


def configure_hsm_service(
    module: str, hsm: config_schema.HardwareSecurityModule, domain_file: Path, paths: LayoutPaths
) -> config_schema.DeviceConfiguration:
    """Return the configuration of the device service, which accesses an HSM on behalf of a security module."""
    name = service_names.format_device_service_name(module)
    return config_schema.DeviceConfiguration(
        library=hsm.library,
        token=hsm.token,
        pin_file=hsm.pin_file,
        domain_keys=hsm.domain_keys,
        directory=str(paths.state / name),
        listen=paths.address(name),
        domain_directory=str(paths.domain),
        domain_file=str(domain_file),
        group_may_connect=paths.has_separate_users,
        monitoring=paths.monitoring_address(name),
    )


def configure_coordinator(
    settings: HostSettings, region: config_schema.ServedRegionConfiguration, paths: LayoutPaths
) -> config_schema.CoordinatorConfiguration:
    """Return the configuration of a region's coordinator."""
    return config_schema.CoordinatorConfiguration(
        listen=paths.address(service_names.COORDINATOR_SERVICE),
        operator_key=paths.locate_operator_key(service_names.COORDINATOR_SERVICE),
        domain_directory=region.domain_directory,
        domain=region.domain,
        modules=region.modules,
        repository=region.repository,
        group_may_connect=paths.has_separate_users,
        rotation_age=settings.rotation_age,
        rotation_operations=settings.rotation_operations,
        name=settings.name,
        monitoring=paths.monitoring_address(service_names.COORDINATOR_SERVICE),
        hosts=paths.hosts,
    )


def configure_authentication(
    settings: HostSettings,
    regions: Sequence[config_schema.RegionConfiguration],
    database_url: str,
    paths: LayoutPaths,
    key_stores: Sequence[str] = (),
) -> config_schema.AuthenticationConfiguration:
    """Return the configuration of the authentication service.

    ``database_url`` is empty without a shared database. ``key_stores`` lists the public key files of the host's key
    store services.
    """
    return config_schema.AuthenticationConfiguration(
        directory=str(paths.state / service_names.AUTHENTICATION_SERVICE),
        listen=paths.address(service_names.AUTHENTICATION_SERVICE),
        operator_key=paths.locate_operator_key(service_names.AUTHENTICATION_SERVICE),
        regions=[
            config_schema.RegionConfiguration(region.region, region.domain_directory, region.domain, region.modules)
            for region in regions
        ],
        group_may_connect=paths.has_separate_users,
        register=database_url,
        key_stores=list(key_stores),
        monitoring=paths.monitoring_address(service_names.AUTHENTICATION_SERVICE),
        hosts=paths.hosts,
        cores=settings.cores,
        fetcher=paths.address(service_names.JWKS_FETCHER_SERVICE) if settings.issuer_hosts else "",
        request_quotas=request_quotas.parse_options(settings.request_quotas),
        **_build_audit_fields(service_names.AUTHENTICATION_SERVICE, settings, paths),
    )


def configure_jwks_fetcher(
    settings: HostSettings, _region: config_schema.RegionConfiguration, paths: LayoutPaths
) -> config_schema.IssuerKeyFetcherConfiguration:
    """Return the configuration of the fetcher, the service that downloads the public keys of identity providers."""
    return config_schema.IssuerKeyFetcherConfiguration(
        listen=paths.address(service_names.JWKS_FETCHER_SERVICE),
        hosts=list(settings.issuer_hosts),
        group_may_connect=paths.has_separate_users,
        monitoring=paths.monitoring_address(service_names.JWKS_FETCHER_SERVICE),
    )


def configure_front_end(
    settings: HostSettings,
    regions: Sequence[config_schema.ServedRegionConfiguration],
    paths: LayoutPaths,
    listener: int | None = None,
) -> config_schema.CryptographyConfiguration:
    """Return the configuration of the front end, which may inherit its listening socket."""
    return config_schema.CryptographyConfiguration(
        operator_key=paths.locate_operator_key(service_names.FRONT_END_SERVICE),
        regions=list(regions),
        authentication=paths.address(service_names.AUTHENTICATION_SERVICE),
        host=settings.host,
        port=settings.port,
        listener=listener,
        tls_cert=_format_optional_path(settings.tls_cert),
        tls_key=_format_optional_path(settings.tls_key),
        request_quotas=request_quotas.parse_options(settings.request_quotas),
        most_keys=settings.most_keys,
        monitoring=paths.monitoring_address(service_names.FRONT_END_SERVICE),
        group_may_connect=paths.has_separate_users,
        hosts=paths.hosts,
        cores=settings.cores,
        trusted_proxies=list(settings.trusted_proxies),
    )


def configure_storage(
    settings: HostSettings,
    regions: Sequence[config_schema.ServedRegionConfiguration],
    paths: LayoutPaths,
    *,
    object_store: str,
    known_as: str,
    listener: int | None = None,
) -> config_schema.StorageConfiguration:
    """Return the configuration of the storage service.

    The port and the TLS key in ``settings`` must be those of this service, not those of the front end.
    """
    return config_schema.StorageConfiguration(
        operator_key=str(paths.storage_key),
        regions=list(regions),
        authentication=paths.address(service_names.AUTHENTICATION_SERVICE),
        object_store=object_store,
        object_store_credentials=str(paths.object_store_credentials),
        host=settings.host,
        port=settings.port,
        listener=listener,
        domain_name="localhost" if settings.tls_cert is None else known_as,
        tls_cert=_format_optional_path(settings.tls_cert),
        tls_key=_format_optional_path(settings.tls_key),
        request_quotas=request_quotas.parse_options(settings.request_quotas),
        trusted_proxies=list(settings.trusted_proxies),
        monitoring=paths.monitoring_address(service_names.STORAGE_SERVICE),
        group_may_connect=paths.has_separate_users,
        hosts=paths.hosts,
    )


def configure_identity_service(
    settings: HostSettings, region: config_schema.RegionConfiguration, paths: LayoutPaths, listener: int | None = None
) -> config_schema.IdentityConfiguration:
    """Return the configuration of the identity service.

    The port and the certificate in ``settings`` must be those of this service, not those of the front end.
    """
    return config_schema.IdentityConfiguration(
        operator_key=paths.locate_operator_key(service_names.IDENTITY_SERVICE),
        domain_directory=region.domain_directory,
        domain=region.domain,
        authentication=paths.address(service_names.AUTHENTICATION_SERVICE),
        host=settings.host,
        port=settings.port,
        listener=listener,
        tls_cert=_format_optional_path(settings.tls_cert),
        tls_key=_format_optional_path(settings.tls_key),
        names=list(settings.identity_names),
        trusted_proxies=list(settings.trusted_proxies),
        monitoring=paths.monitoring_address(service_names.IDENTITY_SERVICE),
        group_may_connect=paths.has_separate_users,
        hosts=paths.hosts,
    )


def configure_kmip(
    settings: HostSettings, region: config_schema.ServedRegionConfiguration, paths: LayoutPaths
) -> config_schema.KmipConfiguration:
    """Return the configuration of the KMIP service."""
    kmip = settings.kmip or TlsServerSettings(port=config_schema.KMIP_PORT)
    return config_schema.KmipConfiguration(
        operator_key=paths.locate_operator_key(service_names.KMIP_SERVICE),
        regions=[msgspec.structs.replace(region, key_stores="", events="")],
        authentication=paths.address(service_names.AUTHENTICATION_SERVICE),
        tls_cert=str(kmip.tls_cert or paths.certificate(service_names.KMIP_SERVICE)),
        tls_key=str(kmip.tls_key or paths.state / service_names.KMIP_SERVICE / TLS_KEY_FILE),
        host=settings.host,
        port=kmip.port,
        listener=kmip.listener,
        request_quotas=request_quotas.parse_options(settings.request_quotas),
        most_keys=settings.most_keys,
        trusted_proxies=list(settings.trusted_proxies),
        monitoring=paths.monitoring_address(service_names.KMIP_SERVICE),
        group_may_connect=paths.has_separate_users,
        hosts=paths.hosts,
    )


def configure_key_stores(
    settings: HostSettings,
    backing: Path,
    region: config_schema.ServedRegionConfiguration,
    database_url: str,
    paths: LayoutPaths,
    authentication: str,
) -> config_schema.KeyStoresConfiguration:
    """Return the configuration of a region's key store service.

    ``database_url`` is the URL of the shared database, or empty if there is none. ``authentication`` is the address of
    the authentication service, which all regions of a host share.
    """
    return config_schema.KeyStoresConfiguration(
        directory=str(paths.state / service_names.KEY_STORE_SERVICE),
        listen=paths.address(service_names.KEY_STORE_SERVICE),
        signing_key=paths.locate_operator_key(service_names.KEY_STORE_SERVICE),
        domain_directory=region.domain_directory,
        domain=region.domain,
        backing=str(backing),
        request_quotas=request_quotas.parse_options(settings.request_quotas),
        group_may_connect=paths.has_separate_users,
        register=database_url,
        authentication=authentication,
        monitoring=paths.monitoring_address(service_names.KEY_STORE_SERVICE),
    )


def configure_archiver(
    settings: HostSettings, _region: config_schema.RegionConfiguration, paths: LayoutPaths
) -> config_schema.AuditConfiguration:
    """Return the configuration of the archiver, the service that copies audit trails to their archives."""
    return config_schema.AuditConfiguration(
        directory=str(paths.state / service_names.AUDIT_ARCHIVER_SERVICE),
        trails=str(paths.audit_socket_pattern),
        signing_key=paths.locate_operator_key(service_names.AUDIT_ARCHIVER_SERVICE),
        destinations=list(settings.audit_archives),
        monitoring=paths.monitoring_address(service_names.AUDIT_ARCHIVER_SERVICE),
        group_may_connect=paths.has_separate_users,
    )


def configure_event_reader(
    _settings: HostSettings, region: config_schema.RegionConfiguration, paths: LayoutPaths
) -> config_schema.EventsConfiguration:
    """Return the configuration of a region's event reader, which lets accounts look up who used their keys."""
    return config_schema.EventsConfiguration(
        directory=str(paths.state / service_names.EVENT_READER_SERVICE),
        listen=paths.address(service_names.EVENT_READER_SERVICE),
        trails=str(paths.audit_socket("module-*")),
        domain_directory=region.domain_directory,
        domain=region.domain,
        group_may_connect=paths.has_separate_users,
        monitoring=paths.monitoring_address(service_names.EVENT_READER_SERVICE),
    )


def configure_metrics(
    port: int, processes: Mapping[str, str], paths: LayoutPaths, host: str = "127.0.0.1"
) -> config_schema.MetricsConfiguration:
    """Return the configuration of the metrics exporter; ``processes`` are the monitoring addresses by name."""
    return config_schema.MetricsConfiguration(
        port=port,
        host=host,
        processes=dict(processes),
        monitoring=paths.monitoring_address(service_names.METRICS_SERVICE),
        group_may_connect=paths.has_separate_users,
    )


def _format_optional_path(path: Path | None) -> str | None:
    return None if path is None else str(path)


class Service(msgspec.Struct, frozen=True):
    """A row of the table of services."""

    name: str
    """The name of its command, unit, directories and configuration file. Its production user is ``keystead-NAME``."""
    schema: type[msgspec.Struct]
    enabled_by: str = ""
    """The ``HostSettings`` field that enables the service when it is set; empty if the service is not optional."""
    configure: Callable[[HostSettings, config_schema.ServedRegionConfiguration, LayoutPaths], msgspec.Struct] | None = (
        None
    )
    """Builds its configuration; None if each deployment layout builds it itself, because more arguments are needed."""
    user_id: int | None = None
    """ID of its user and group in containers. IDs never change, because they are stored on volumes."""
    socket_group_id: int | None = None
    """ID of ``keystead-to-NAME``, the group that may connect to its socket; None if it has no such socket."""
    permission: str = ""
    """Its permission as an operator of the domain, as in ``--permission``; empty if it is not an operator."""
    publishes_key: bool = False
    """Whether the modules of its host get its public key from a file, instead of from the domain's operator list."""
    has_state: bool = False
    """Whether it has its own state directory, which ``keystead init`` installs on a production host."""
    uses_database: bool = False
    """Whether a production host gives it the password or the client certificate for the database."""
    tls_port: int | None = None
    """Its default port if it is a *TLS server*: it serves a protocol other than HTTP, with a certificate of its own.

    The setting that enables it then has the service's name, and is a ``TlsServerSettings``.
    """
    has_container: bool = True
    """Whether the containers layout creates a directory for its sockets even if the service is not enabled."""
    is_per_region: bool = False
    """Whether ``keystead up`` runs it once for each region, instead of once for the host."""

    @property
    def user(self) -> str:
        """The Unix user that runs the service in production."""
        return f"keystead-{self.name}"

    @property
    def group(self) -> str:
        """The Unix group that owns the service's files and sockets in production."""
        return self.user if self.socket_group_id is None else f"keystead-to-{self.name}"

    def is_enabled(self, settings: HostSettings) -> bool:
        """Return whether a host runs the service; False if ``settings`` lacks the field that would enable it."""
        return not self.enabled_by or bool(getattr(settings, self.enabled_by, None))


_SERVICE_DEFINITIONS: Final = (
    Service(service_names.HSM_SERVICE_PREFIX, config_schema.DeviceConfiguration, user_id=7610, socket_group_id=7621),
    Service(service_names.SECURITY_MODULE, ModuleConfiguration, user_id=7601, socket_group_id=7611),
    Service(
        service_names.COORDINATOR_SERVICE,
        config_schema.CoordinatorConfiguration,
        user_id=7602,
        socket_group_id=7612,
        permission="carry",
        uses_database=True,
        has_state=True,
        is_per_region=True,
    ),
    Service(
        service_names.KEY_STORE_SERVICE,
        config_schema.KeyStoresConfiguration,
        enabled_by="key_stores",
        user_id=7605,
        socket_group_id=7615,
        uses_database=True,
        publishes_key=True,
        has_state=True,
        is_per_region=True,
    ),
    Service(
        service_names.AUDIT_ARCHIVER_SERVICE,
        config_schema.AuditConfiguration,
        enabled_by="audit_archives",
        configure=configure_archiver,
        user_id=7608,
        publishes_key=True,
        has_state=True,
        has_container=False,
        is_per_region=True,
    ),
    Service(
        service_names.EVENT_READER_SERVICE,
        config_schema.EventsConfiguration,
        enabled_by="events",
        configure=configure_event_reader,
        user_id=7624,
        socket_group_id=7625,
        has_state=True,
        is_per_region=True,
    ),
    Service(
        service_names.AUTHENTICATION_SERVICE,
        config_schema.AuthenticationConfiguration,
        user_id=7603,
        socket_group_id=7613,
        permission="vouch",
        uses_database=True,
        has_state=True,
    ),
    Service(
        service_names.FRONT_END_SERVICE,
        config_schema.CryptographyConfiguration,
        user_id=7604,
        permission="serve",
        uses_database=True,
        has_state=True,
    ),
    Service(
        service_names.STORAGE_SERVICE,
        config_schema.StorageConfiguration,
        enabled_by="object_store",
        user_id=7622,
        permission="serve",
        uses_database=True,
        has_state=True,
        has_container=False,
    ),
    Service(
        service_names.IDENTITY_SERVICE,
        config_schema.IdentityConfiguration,
        enabled_by="identity",
        user_id=7623,
        permission="identify",
        has_state=True,
    ),
    Service(
        service_names.KMIP_SERVICE,
        config_schema.KmipConfiguration,
        enabled_by="kmip",
        configure=configure_kmip,
        user_id=7628,
        permission="kmip",
        tls_port=config_schema.KMIP_PORT,
        uses_database=True,
        has_state=True,
        has_container=False,
    ),
    Service(
        service_names.JWKS_FETCHER_SERVICE,
        config_schema.IssuerKeyFetcherConfiguration,
        enabled_by="issuer_hosts",
        configure=configure_jwks_fetcher,
        user_id=7626,
        socket_group_id=7627,
    ),
    Service(
        service_names.HOST_LINK_SERVICE,
        config_schema.LinkConfiguration,
        enabled_by="name",
        user_id=7606,
        socket_group_id=7616,
        permission="link",
        has_state=True,
    ),
    Service(
        service_names.DATABASE_AGENT_SERVICE,
        config_schema.DatabaseConfiguration,
        enabled_by="has_own_database",
        has_container=False,
    ),
    Service(service_names.METRICS_SERVICE, config_schema.MetricsConfiguration, enabled_by="metrics_port", user_id=7609),
)
SERVICES: Final[Mapping[str, Service]] = {service.name: service for service in _SERVICE_DEFINITIONS}
"""All services by name, in the order in which ``keystead up`` starts them."""
SINGLE_INSTANCE_SERVICES: Final = tuple(
    service
    for service in _SERVICE_DEFINITIONS
    if service.name not in {service_names.SECURITY_MODULE, service_names.HSM_SERVICE_PREFIX}
)
"""The services that a host has at most one of: all but the numbered security modules and device services."""
TLS_SERVERS: Final = tuple(service.name for service in _SERVICE_DEFINITIONS if service.tls_port)


def select_tls_servers(settings: HostSettings) -> dict[str, TlsServerSettings]:
    """Return the settings of a host's TLS servers, by service name."""
    return {name: getattr(settings, name) for name in TLS_SERVERS if SERVICES[name].is_enabled(settings)}


def select_generated_certificates(settings: HostSettings, front_end_names: Sequence[str]) -> dict[str, Sequence[str]]:
    """Return the names for each certificate that ``keystead up`` generates, by service name."""
    servers = {name: server.tls_names for name, server in select_tls_servers(settings).items() if not server.tls_cert}
    return {service_names.FRONT_END_SERVICE: front_end_names, **servers} if front_end_names else {**servers}


def list_database_clients(settings: HostSettings) -> list[str]:
    """Return the names of a production host's services that need credentials for the database."""
    return [name for name, service in SERVICES.items() if service.uses_database and service.is_enabled(settings)]
