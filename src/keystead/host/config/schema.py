"""The schema of each service's configuration file. That of the security module is in ``module_schema``.

Paths are relative to the working directory of the process.

The schemas are separate from the entry points, so that a process that writes the files does not have to import the
services. The docstrings here are rendered into ``docs/reference/configuration.md``.
"""

from typing import Annotated, Final

import msgspec

from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.host.config.common_schema import (
    AuditTrailConfiguration,
    BaseServiceConfiguration,
    CachingServiceConfiguration,
)

IAM_AUDIT_TRAIL_DIRECTORY_PREFIX: Final = "trail-"
"""Prefix of the directory of the authentication service's audit trail. Its operator ID follows."""
KMIP_PORT: Final = 5696
"""The port that IANA has assigned to KMIP."""


Name = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9._-]{0,63}\Z")]
"""The name of an operator or a service."""
HOST_AND_PORT_PATTERN: Final = r"\A(?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?\Z"
"""``HOST`` or ``HOST:PORT``, as in a URL."""


class CoordinatorConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the coordinator."""

    listen: str
    """Address for requests, such as ``unix:run/coordinator.sock``."""
    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission carry."""
    domain_directory: str
    """Directory in which the coordinator publishes the domain's documents."""
    domain: str
    """Hexadecimal ID of the domain; no other domain is accepted."""
    modules: list[str]
    """Addresses of the security modules; reloaded at runtime."""
    repository: str
    """SQLite file of the key and token repositories, or the ``postgresql://`` URL of a database."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""
    notify: list[str] = []
    """HTTPS webhooks that are notified when the installation of a domain change is delayed, and when it recovers."""
    notify_after: int = 30
    """Seconds after which the installation of a domain change counts as delayed."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    rotation_age: int = 0
    """Seconds after which the newest domain key is rotated; 0 for never."""
    rotation_operations: int = 0
    """Number of uses of the newest domain key after which it is rotated; 0 for never."""
    rotation_settle: int = 60
    """Seconds for which the old domain key is still used after a rotation, until sessions and proofs are renewed."""
    name: str = ""
    """Unique name of this coordinator in the domain, used to elect the leader; by default the name of its host."""
    others: dict[str, str] = {}
    """Addresses of the other coordinators by name; operators' requests are forwarded to the leader."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""


class RegionConfiguration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A region and its domain."""

    region: str
    """Name of the region, such as ``eu-central-1``."""
    domain_directory: str
    """Directory in which the domain's documents are published."""
    domain: str
    """Hexadecimal ID of the domain; no other domain is accepted."""
    modules: list[str]
    """Addresses of the security modules on this host; reloaded at runtime."""
    remote_modules: list[str] = []
    """Addresses of modules on other hosts, used when those in ``modules`` are down or busy; reloaded at runtime."""


class ServedRegionConfiguration(RegionConfiguration, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A region whose keys a front end serves: the fields above, and these."""

    repository: str
    """SQLite file of the region's key repository, or the ``postgresql://`` URL of a database."""
    standby_seconds: Annotated[int, msgspec.Meta(ge=0, le=60)] = 60
    """Seconds for which keys are read from a standby while no primary responds; changes can be missed that long."""
    key_stores: str = ""
    """Address of the region's key store service; empty if it has none."""
    remote_key_stores: list[str] = []
    """Addresses of the key store services on other hosts, used when this host's is not active; only one may be."""
    events: str = ""
    """Address of the host's event reader, for LookupEvents; empty if it has none. Reloaded at runtime."""
    remote_events: list[str] = []
    """Addresses of the event readers of other hosts; reloaded at runtime."""


class AuthenticationConfiguration(AuditTrailConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the authentication service."""

    directory: str
    """Directory of the credentials; only this service may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/authentication.sock``."""
    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission vouch in each domain."""
    regions: list[RegionConfiguration]
    """Regions that requests may be signed for, each with its own domain; the first one lists the front ends."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""
    register: str = ""
    """``postgresql://`` URL of the database through which hosts share the encrypted identity store."""
    longest_presigned_url: Annotated[int, msgspec.Meta(ge=1, le=604_800)] = 604_800
    """Maximum lifetime of a presigned URL for the storage service, in seconds, regardless of what the URL states."""
    others: list[str] = []
    """Addresses of authentication services on other hosts, from which a new host gets the identity store's key."""
    key_stores: list[str] = []
    """OpenSSH public key files of the key store services that may get the keys of the key store registry."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    cores: Annotated[int, msgspec.Meta(ge=0)] = 1
    """Number of cores of the host, or 0 for all usable ones; the service runs one process per six cores."""
    fetcher: str = ""
    """Address of the fetcher, which gets the keys of identity providers; empty if there is none."""
    request_quotas: dict[str, float] = {}
    """Requests per second to AWS STS and AWS IAM, by the name of the quota; ``all`` sets those that are not named."""


class CryptographyConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of a front end of the cryptography service."""

    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission serve in each domain."""
    regions: list[ServedRegionConfiguration]
    """Regions that are served, each with its own domain and key repository."""
    authentication: str
    """Address of the authentication service on this host; reloaded at runtime."""
    remote_authentication: list[str] = []
    """Addresses of the authentication services on other hosts, for failover in this order; reloaded at runtime."""
    host: str = "127.0.0.1"
    """Address to listen on."""
    port: int = 7600
    """Port to listen on."""
    listener: int | None = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    tls_cert: str | None = None
    """Certificate chain, PEM; reloaded at runtime. Without it the front end speaks plain HTTP."""
    tls_key: str | None = None
    """Private key of the certificate, PEM without a passphrase; reloaded at runtime."""
    request_quotas: dict[str, float] = {}
    """Requests per second for each account, by quota; ``all`` for quotas not named, inf for no limit."""
    front_ends: Annotated[int, msgspec.Meta(ge=0)] = 1
    """Number of hosts that each allow a share of these quotas; 0 for all joined hosts. Reloaded at runtime."""
    most_keys: Annotated[int, msgspec.Meta(ge=1)] = MAX_KEYS_PER_ACCOUNT
    """Maximum number of keys of an account in each region, in any state; existing keys stay."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    clocks: dict[str, str] = {}
    """Addresses at which other hosts report their time, by host name; reloaded at runtime."""
    link: str = ""
    """Address at which this host's link learns whether this front end can serve requests; reloaded at runtime."""
    cores: Annotated[int, msgspec.Meta(ge=0)] = 1
    """Number of cores of the host, or 0 for all usable ones; the front end runs one process per two cores."""
    trusted_proxies: list[str] = []
    """Addresses or CIDR ranges of load balancers. Their connections must begin with a PROXY protocol header."""


class StorageConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the storage service, an S3 endpoint that encrypts what it stores."""

    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission serve in each domain."""
    regions: list[ServedRegionConfiguration]
    """Regions that are served, each with its own domain and key repository."""
    authentication: str
    """Address of the authentication service on this host; reloaded at runtime."""
    object_store: str
    """URL of the S3-compatible object store that holds the encrypted objects, such as ``http://127.0.0.1:8333``."""
    object_store_credentials: str
    """File with two lines: the access key ID and the secret access key for the object store."""
    object_store_region: str = "us-east-1"
    """Region that requests to the object store are signed for, and in which buckets are created."""
    object_store_folder: str | None = None
    """Data directory of the object store, if it is on this host. No objects are stored in the last 1 % of that disk."""
    remote_authentication: list[str] = []
    """Addresses of authentication services on other hosts; reloaded at runtime."""
    host: str = "127.0.0.1"
    """Address to listen on."""
    port: int = 7680
    """Port to listen on."""
    listener: int | None = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    domain_name: str = "localhost"
    """Host name of the service; clients may prefix it with a bucket name, as in ``BUCKET.localhost``."""
    tls_cert: str | None = None
    """Certificate chain, PEM; reloaded at runtime. Without it the service speaks plain HTTP."""
    tls_key: str | None = None
    """Private key of the certificate, PEM without a passphrase; reloaded at runtime."""
    request_quotas: dict[str, float] = {}
    """Requests per second to modules for each account, by quota; ``all`` for quotas not named, inf for no limit."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    trusted_proxies: list[str] = []
    """Addresses or CIDR ranges of load balancers. Their connections must begin with a PROXY protocol header."""


class IdentityConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the identity service, the endpoint of AWS STS and AWS IAM."""

    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission identify."""
    domain_directory: str
    """Directory in which the domain's documents are published, for the first region."""
    domain: str
    """Hexadecimal ID of the domain; no other domain is accepted."""
    authentication: str
    """Address of the authentication service on this host; reloaded at runtime."""
    remote_authentication: list[str] = []
    """Addresses of the authentication services on other hosts, for failover in this order; reloaded at runtime."""
    host: str = "127.0.0.1"
    """Address to listen on."""
    port: int = 7690
    """Port to listen on."""
    listener: int | None = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    tls_cert: str | None = None
    """Certificate chain, PEM; reloaded at runtime. Without it the service speaks plain HTTP."""
    tls_key: str | None = None
    """Private key of the certificate, PEM without a passphrase; reloaded at runtime. Not the front end's key."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    names: list[Annotated[str, msgspec.Meta(pattern=HOST_AND_PORT_PATTERN)]] = []
    """Each ``HOST`` or ``HOST:PORT`` in clients' URLs. Requests signed for others are rejected; empty accepts all."""
    trusted_proxies: list[str] = []
    """Addresses or CIDR ranges of load balancers. Their connections must begin with a PROXY protocol header."""


class KmipConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the KMIP service."""

    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission kmip."""
    regions: Annotated[list[ServedRegionConfiguration], msgspec.Meta(min_length=1, max_length=1)]
    """The one region whose keys protect the KMIP objects."""
    authentication: str
    """Address of the authentication service on this host; reloaded at runtime."""
    tls_cert: str
    """Certificate chain, PEM; reloaded at runtime."""
    tls_key: str
    """Private key of the certificate, PEM without a passphrase; reloaded at runtime. Not the front end's key."""
    remote_authentication: list[str] = []
    """Addresses of the authentication services on other hosts, for failover in this order; reloaded at runtime."""
    host: str = "127.0.0.1"
    """Address to listen on."""
    port: int = KMIP_PORT
    """Port to listen on."""
    listener: int | None = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    request_quotas: dict[str, float] = {}
    """Requests per second for each account, by quota; ``all`` for quotas not named, inf for no limit."""
    most_keys: Annotated[int, msgspec.Meta(ge=1)] = MAX_KEYS_PER_ACCOUNT
    """Maximum number of keys of an account, in any state; each KMIP object has one."""
    max_objects_per_client: Annotated[int, msgspec.Meta(ge=1)] | None = None
    """Objects of one client, with those that it destroyed in the last 30 days; by default half of ``most_keys``."""
    max_connections_per_client: Annotated[int, msgspec.Meta(ge=1)] = 256
    """Connections of one client with all of its certificates. A further one replaces an idle one."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    trusted_proxies: list[str] = []
    """Addresses or CIDR ranges of load balancers. Their connections must begin with a PROXY protocol header."""


TLS_SERVER_CONFIGURATIONS: Final = (KmipConfiguration,)
"""Those of the TLS servers in the table of services, which all use modules and an authentication service."""


class IssuerKeyFetcherConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the fetcher, which gets the keys of identity providers."""

    listen: str
    """Address for the authentication service, such as ``unix:run/fetcher.sock``."""
    hosts: list[str]
    """Hosts that the fetcher may contact, such as ``token.actions.githubusercontent.com``, with the port unless 443."""
    authorities: str = ""
    """PEM file with certificate authorities to trust in addition to the system's."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its sockets; otherwise only its user may."""
    bearer_token_files: dict[str, str] = {}
    """For each of the ``hosts`` that requires a bearer token, the file that contains it; read for each request."""


class DatabaseConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the database agent, which ``keystead init --own-database`` and ``keystead join`` write."""

    directory: str
    """Directory of this host's certificate, and of the data of etcd and PostgreSQL."""
    public_directory: str
    """Directory in which the agent publishes the servers' addresses and certificates for this host's services."""
    programs: str
    """Directory of PostgreSQL's programs. All hosts need the same major version."""
    sockets: str
    """Directory of PostgreSQL's Unix socket."""
    domain_directory: str
    """Directory in which the domain's documents are published."""
    hosts: str
    """TOML file with the other hosts of the domain; reloaded at runtime."""
    listen: str
    """Address at which the link fetches this host's introduction for other hosts."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its sockets; otherwise only its user may."""


class KeyStoresConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the key store service."""

    directory: str
    """Directory of the customers' key stores; only this service may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/keystores.sock``."""
    signing_key: str
    """OpenSSH private key file that signs the service's responses; modules have the public key."""
    domain_directory: str
    """Directory in which the domain's documents are published."""
    domain: str
    """Hexadecimal ID of the domain whose modules it serves."""
    backing: str
    """TOML file with the backends of custom key stores; its fields are in the next two tables."""
    request_quotas: dict[str, float] = {}
    """Requests per second by quota, of which only ``CustomKeyStore`` counts here; the rates of AWS by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""
    register: str = ""
    """``postgresql://`` URL of the database through which hosts share the encrypted registry; one service is active."""
    name: str = ""
    """Name of this service among those that share key stores; by default that of its host."""
    authentication: str = ""
    """Address of the authentication service, which has the key store registry's keys; empty to use a local key."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""


class MetricsConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the metrics exporter."""

    port: int
    """Port for Prometheus."""
    processes: dict[str, str]
    """Addresses of monitoring sockets, by the names that processes have in the metrics; reloaded at runtime."""
    host: str = "127.0.0.1"
    """Address to listen on. Anyone who can reach it can read the metrics, without TLS."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""


class AuditConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the archiver of audit trails."""

    directory: str
    """Directory that records what log collectors have received; only the archiver may read it."""
    trails: str
    """Pattern of the ``audit_listen`` sockets of modules and of the authentication service, such as
    ``/run/keystead/audit*/*.sock``."""
    signing_key: str
    """OpenSSH private key file that signs acknowledgements; every service with an audit trail has the public key."""
    destinations: list[str]
    """Archives: directories, or ``s3://BUCKET/PREFIX``; and log collectors: ``syslog+tls://HOST:PORT``."""
    collector_authorities: str = ""
    """PEM file with the root certificates of log collectors; by default those of the host."""
    collector_cert: str = ""
    """PEM file with the archiver's client certificate and key for log collectors; by default none."""
    compress: bool | None = None
    """Whether to gzip new files. By default, all archives but those begun uncompressed."""
    bucket_authorities: str = ""
    """PEM file with the root certificates of buckets; by default ``AWS_CA_BUNDLE``, or those of the host."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``; otherwise only its user may."""


class EventsConfiguration(CachingServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the event reader."""

    directory: str
    """Directory of the event index, which can be deleted; only the event reader may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/events.sock``."""
    trails: str
    """Pattern of the modules' ``audit_listen`` sockets, such as ``/run/keystead/audit/module-*.sock``."""
    domain_directory: str
    """Directory in which the domain's documents are published."""
    domain: str
    """Hexadecimal ID of the domain, whose modules permit lookups."""
    keep: Annotated[int, msgspec.Meta(ge=1)] = 90
    """Days for which events can be looked up."""
    share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.25
    """Maximum size of the index, as a fraction of its size plus free space; above it, old events expire earlier."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""


class HsmCluster(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Cluster of HSMs, for key stores of type AWS_CLOUDHSM."""

    library: str
    """Path of the cluster's PKCS #11 library."""
    token: str
    """Label of the cluster's token in that library."""
    trust_anchor: str
    """PEM file with the trust anchor certificate; customers give the same certificate when they create a key store."""
    user: str = ""
    """Name of the user, if the library expects one before the password, as that of AWS CloudHSM does."""
    makes_vectors: bool = False
    """Whether the HSMs generate initialization vectors themselves, as those of AWS CloudHSM do."""


class KeyStoreBackends(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Backends of custom key stores."""

    clusters: dict[str, HsmCluster] = {}
    """Clusters of HSMs by id, such as ``cluster-a2b3c4d5e6f``."""
    proxies: dict[str, str] = {}
    """External key store proxies: host names with the address ``HOST:PORT`` to connect to."""
    proxy_authorities: str = ""
    """PEM file with the root certificates of proxies; by default those of the host."""
    proxy_timeout: float = 0.25
    """Timeout for a proxy's response, in seconds."""


class LinkConfiguration(BaseServiceConfiguration, frozen=True, forbid_unknown_fields=True):
    """Configuration of the link process, which joins this host with others."""

    operator_key: str
    """OpenSSH private key file of the service's operator, which needs the permission link."""
    domain_directory: str
    """Directory of the domain's documents; the link adds those that only other hosts have."""
    domain: str
    """Hexadecimal ID of the domain; no other domain is accepted."""
    host: str
    """Address to listen on for the links of other hosts."""
    port: int = 7601
    """Port to listen on."""
    offers: dict[Name, str] = {}
    """Services that other hosts may use, such as ``module-1 = "unix:run/module-1.sock"``; reloaded at runtime."""
    peers: list[LinkPeer] = []
    """The other hosts, with the fields of the table that follows; reloaded at runtime."""
    sockets: str = "unix:run/HOST/ROLE.sock"
    """Template for the local sockets that lead to peers' services; HOST is the peer's name, and ROLE the service's."""
    front_ends: str = ""
    """Address at which the link learns whether this host's front ends can serve requests; reloaded until it is set."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to these sockets; otherwise only its user may."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; reloaded at runtime."""
    address: str = ""
    """``HOST:PORT`` at which other hosts reach this link, which announces it to them. Reloaded at runtime."""
    probe_port: int | None = None
    """Port at which anyone can ask over HTTP whether the services in ``probed`` are healthy; none by default."""
    probed: dict[Name, str] = {}
    """Addresses of monitoring sockets, by the name in the paths ``/livez/NAME`` and ``/readyz/NAME``."""
    contacts: str = ""
    """Directory that records which peers have ever been connected, for ``/contacts/NAME``; none by default."""


class LinkPeer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Another host that this one is joined with."""

    name: Name
    """The operator name of that host's link in the domain."""
    address: str
    """Address of that host's link, ``HOST:PORT``."""
    services: list[Name] = []
    """Services to use on that host, such as ``module-1``; with none, only the domain's documents are exchanged."""


class HardwareSecurityModule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A hardware security module, for ``keystead module add --device``. File names are relative to this file."""

    library: str
    """Path of the device's PKCS #11 library."""
    token: str
    """Label of the device's token in that library."""
    pin_file: str
    """File with the PIN of the token's user. A PIN that the device rejects is not retried until the file changes."""
    domain_keys: bool = False
    """Whether the domain keys also stay in the device, and never enter a process; fixed when the module is added."""


# msgspec cannot join two bases that have fields, so this one repeats the ``monitoring`` field.
class DeviceConfiguration(HardwareSecurityModule, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Configuration of a device service, which uses a hardware security module for one security module."""

    directory: str
    """Directory of the device service's state; only this service may read it."""
    listen: str
    """Address for the security module, such as ``unix:run/device-1.sock``."""
    domain_directory: str = ""
    """Directory in which the domain's documents are published; needed to give domain keys to the domain's members."""
    domain_file: str = ""
    """File with the hexadecimal ID of that domain, such as the module's ``pin``."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket; otherwise only its user may."""
    monitoring: str | None = None
    """Address at which the service reports health and metrics, such as ``unix:run/device-1.monitoring.sock``."""
