"""The configuration file of each role. Paths are relative to the working directory of the process.

They are separate from the recipes, so that the process that writes them need not import what the roles import.
"""

from typing import Annotated, Final, Literal, TypeAlias, TypeVar

import msgspec

from keystead.core.operations.quotas import MOST_KEYS

AUDIT: Final = "audit"
"""Folder with the audit trail, in a module's directory."""
IDENTITY_TRAIL: Final = "trail-"
"""Beginning of the name of a folder with the authentication service's, which ends with the id of its operator."""
AUDIT_KEEP: Final = 30
"""Days that archived parts of an audit trail stay on the module's disk by default."""
SLOT_NAME: Final = "slot-name"
"""File with the name by which keepers know a module's root slot, if that is in memory. It is not secret."""
SLOT_NAME_SIZE: Final = 16


Name = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9._-]{0,63}\Z")]
"""Of an operator or a service."""
AUTHORITY_PATTERN: Final = r"\A(?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?\Z"
"""``HOST`` or ``HOST:PORT``, as in a URL."""

T = TypeVar("T")
SET_BY_UP: Final = "set by keystead up"
SetByUp: TypeAlias = Annotated[T, SET_BY_UP]
"""Marks an optional field that ``keystead up`` sets at each start. It keeps people's edits of all other such fields."""


class _Monitored(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """What the configurations of roles have in common."""

    monitoring: SetByUp[str | None] = None
    """Address at which it reports health and metrics, such as ``unix:run/ROLE.monitoring.sock``."""


class Archived(_Monitored, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """What the configurations of roles with an audit trail have in common."""

    audit_listen: SetByUp[str | None] = None
    """Address at which the archiver reads the audit trail, and an event reader that of a module; the folder's group may
    connect, or only this user."""
    archiver: SetByUp[str] = ""
    """OpenSSH public key file of the archiver; without it, no part of the audit trail is ever removed."""
    audit_keep: SetByUp[Annotated[int, msgspec.Meta(ge=0)]] = AUDIT_KEEP
    """Days that archived parts of the audit trail stay on this disk."""
    audit_share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.5
    """Share that the trail may take of its own and the free space; above it, archived parts are removed earlier."""


class ModuleConfiguration(Archived, frozen=True, forbid_unknown_fields=True):
    """Configuration of a security module."""

    name: str
    """Name of the module in its log."""
    directory: str
    """Directory of its identity and its installed token; only this module may read it."""
    listen: str
    """Address for operators, such as ``unix:run/module-1.sock``."""
    pin: str
    """File with the hexadecimal id of the only domain that it may join; read until the module is a member."""
    strict: bool = False
    """Refuse to start as root, or without ``memfd_secret`` (Linux 5.14), unlimited RLIMIT_MEMLOCK, syscall filters."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""
    root_slot: SetByUp[Literal["file", "memory", "pkcs11"]] = "file"
    """Where the root secret is, which encrypts the module's file: in another file, only in memory of ``keepers``, or in
    the hardware security module behind ``device``."""
    device: SetByUp[str] = ""
    """Address of the device service, which uses a hardware security module for it; needed for the slot ``pkcs11``."""
    keeper: SetByUp[str | None] = None
    """Address at which it keeps the root secrets of the host's other modules; only this user may connect."""
    keepers: SetByUp[str] = ""
    """Pattern of the ``keeper`` sockets, such as ``/run/keystead/module-*/keeper``; needed for the slot ``memory``."""
    attestation_roots: SetByUp[list[str]] = []
    """PEM files with the root certificates of attestation documents; without any, recipients are refused."""
    key_stores: SetByUp[list[str]] = []
    """OpenSSH public key files of the trusted key store services; without any, there are no custom key stores."""
    partners: SetByUp[str] = ""
    """TOML file with the domains of other regions that share keys; read again while it runs."""


class PartnerDomain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The domain of another region."""

    region: str
    """Name of the region."""
    domain_directory: str
    """Where the domain's documents are published."""
    domain: str
    """Hexadecimal id of the domain."""


class PartnersConfiguration(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Domains of other regions that a security module exchanges key material with."""

    partners: list[PartnerDomain]
    """One for each other region."""


class CoordinatorConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the coordinator."""

    listen: str
    """Address for requests, such as ``unix:run/coordinator.sock``."""
    operator_key: str
    """OpenSSH private key file of its operator, which has the permission carry."""
    domain_directory: str
    """Where it publishes the domain's documents."""
    domain: str
    """Hexadecimal id of the domain; no other one is accepted."""
    modules: list[str]
    """Addresses of the security modules; read again while it runs."""
    repository: str
    """SQLite file of the key and token repositories, or the ``postgresql://`` URL of a database."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""
    notify: list[str] = []
    """URLs, with https, to which a notice is posted when an installation is delayed, and when it no longer is."""
    notify_after: int = 30
    """Seconds after which an installation is delayed."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    rotation_age: int = 0
    """Seconds after which the newest domain key is rotated; 0 for never."""
    rotation_operations: int = 0
    """Uses of the newest domain key after which it is rotated; 0 for never."""
    rotation_settle: int = 60
    """Seconds in which a former domain key stays in use beside the new one, until sessions and proofs are renewed."""
    name: str = ""
    """Name of this coordinator among those of the domain, of which one leads; by default that of its host."""
    others: dict[str, str] = {}
    """Addresses of the other coordinators by name; operators' requests go there while one of them leads."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""


class RegionOfDomain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A region and its domain."""

    region: str
    """Name of the region, such as ``eu-central-1``."""
    domain_directory: str
    """Where the domain's documents are published."""
    domain: str
    """Hexadecimal id of the domain; no other one is accepted."""
    modules: list[str]
    """Addresses of the security modules on this host; read again while it runs."""
    remote_modules: list[str] = []
    """Addresses of those on other hosts, which serve when those in ``modules`` are away or busy; read again, too."""


class RegionOfKeys(RegionOfDomain, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A region whose keys a front end serves: the fields above, and these."""

    repository: str
    """SQLite file of the region's key repository, or the ``postgresql://`` URL of a database."""
    standby_seconds: Annotated[int, msgspec.Meta(ge=0, le=60)] = 60
    """For how long keys are read from a standby while no primary answers; a change may go unnoticed for as long."""
    key_stores: SetByUp[str] = ""
    """Address of the region's key store service; empty if it has none."""
    remote_key_stores: list[str] = []
    """Addresses at which other hosts run it when this one does not; only one may run at a time."""
    events: SetByUp[str] = ""
    """Address of the host's event reader, for LookupEvents; empty if it has none. Read again while it runs."""
    remote_events: list[str] = []
    """Addresses of the event readers of other hosts; read again while it runs."""


class AuthenticationConfiguration(Archived, frozen=True, forbid_unknown_fields=True):
    """Configuration of the authentication service."""

    directory: str
    """Directory of the credentials; only this service may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/authentication.sock``."""
    operator_key: str
    """OpenSSH private key file of its operator, which has the permission vouch in each domain."""
    regions: list[RegionOfDomain]
    """Regions that requests may be signed for, each with its own domain; the first one lists the front ends."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""
    register: SetByUp[str] = ""
    """``postgresql://`` URL of the database by which hosts share users, roles and access keys, sealed."""
    longest_presigned_url: Annotated[int, msgspec.Meta(ge=1, le=604_800)] = 604_800
    """Seconds for which the storage service accepts a presigned URL at most, whatever the URL says."""
    others: list[str] = []
    """Addresses of authentication services on other hosts, one of which gives a new host the key of the register."""
    key_stores: SetByUp[list[str]] = []
    """OpenSSH public key files of the key store services that get the keys which encrypt key stores."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""
    cores: SetByUp[Annotated[int, msgspec.Meta(ge=0)]] = 1
    """Cores of its host. It has a process for each six of them. 0 means all that it may use."""
    fetcher: SetByUp[str] = ""
    """Address of the fetcher, which gets the keys of identity providers; empty if there is none."""
    request_quotas: SetByUp[dict[str, float]] = {}
    """Requests per second to AWS STS and AWS IAM, by the name of the quota; ``all`` sets those that are not named."""


class CryptographyConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of a front end of the cryptography service."""

    operator_key: str
    """OpenSSH private key file of its operator, which has the permission serve in each domain."""
    regions: list[RegionOfKeys]
    """Regions that are served, each with its own domain and key repository."""
    authentication: str
    """Address of the authentication service on this host; read again while it runs."""
    remote_authentication: list[str] = []
    """Addresses of those on other hosts, the next of which takes over when one is away; read again while it runs."""
    host: SetByUp[str] = "127.0.0.1"
    """Address to listen on."""
    port: SetByUp[int] = 7600
    """Port to listen on."""
    listener: SetByUp[int | None] = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    tls_cert: SetByUp[str | None] = None
    """Certificate chain, PEM; read again while it runs. Without it the front end speaks plain HTTP."""
    tls_key: SetByUp[str | None] = None
    """Private key of the certificate, PEM without a passphrase; read again while it runs."""
    request_quotas: SetByUp[dict[str, float]] = {}
    """Requests per second for each account, by quota; ``all`` for quotas not named, inf for no limit."""
    front_ends: Annotated[int, msgspec.Meta(ge=1)] = 1
    """Number of hosts whose front ends share these quotas; each host allows its part of the rates."""
    most_keys: SetByUp[Annotated[int, msgspec.Meta(ge=1)]] = MOST_KEYS
    """Maximum number of keys of an account in each region, in any state; existing keys stay."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``, or only this user."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""
    clocks: dict[str, str] = {}
    """Addresses at which other hosts tell the time, by the names of these hosts; read again while it runs."""
    link: str = ""
    """Address at which this host's link learns whether this front end can serve requests; read again while it runs."""
    cores: SetByUp[Annotated[int, msgspec.Meta(ge=0)]] = 1
    """Cores of its host. It has a process for each two of them. 0 means all that it may use."""


class StorageConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the storage service, an S3 endpoint that encrypts what it stores."""

    operator_key: str
    """OpenSSH private key file of its operator, which has the permission serve in each domain."""
    regions: list[RegionOfKeys]
    """Regions that are served, each with its own domain and key repository."""
    authentication: str
    """Address of the authentication service on this host; read again while it runs."""
    object_store: str
    """URL of the S3-compatible object store that keeps the encrypted objects, such as ``http://127.0.0.1:8333``."""
    object_store_credentials: str
    """File with the access key id and the secret access key for the object store, on a line each."""
    object_store_region: str = "us-east-1"
    """Region that requests to the object store are signed for, and in which it makes buckets."""
    object_store_folder: SetByUp[str | None] = None
    """Where the object store has its files, if on this host. No objects are stored in the last 1 % of that disk."""
    remote_authentication: list[str] = []
    """Addresses of authentication services on other hosts; read again while it runs."""
    host: SetByUp[str] = "127.0.0.1"
    """Address to listen on."""
    port: SetByUp[int] = 7680
    """Port to listen on."""
    listener: SetByUp[int | None] = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    domain_name: SetByUp[str] = "localhost"
    """Host name of the service; clients may write a bucket before it, as in ``BUCKET.localhost``."""
    tls_cert: SetByUp[str | None] = None
    """Certificate chain, PEM; read again while it runs. Without it the service speaks plain HTTP."""
    tls_key: SetByUp[str | None] = None
    """Private key of the certificate, PEM without a passphrase; read again while it runs."""
    request_quotas: SetByUp[dict[str, float]] = {}
    """Requests per second to modules for each account, by quota; ``all`` for quotas not named, inf for no limit."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``, or only this user."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""


class IdentityConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the identity service, the endpoint of AWS STS and AWS IAM."""

    operator_key: str
    """OpenSSH private key file of its operator, which has the permission identify."""
    domain_directory: str
    """Where the domain's documents are published; that of the first region."""
    domain: str
    """Hexadecimal id of the domain; no other one is accepted."""
    authentication: str
    """Address of the authentication service on this host; read again while it runs."""
    remote_authentication: list[str] = []
    """Addresses of those on other hosts, the next of which takes over when one is away; read again while it runs."""
    host: SetByUp[str] = "127.0.0.1"
    """Address to listen on."""
    port: SetByUp[int] = 7690
    """Port to listen on."""
    listener: SetByUp[int | None] = None
    """File descriptor of an inherited listening socket; host and port are then only informative."""
    tls_cert: SetByUp[str | None] = None
    """Certificate chain, PEM; read again while it runs. Without it the service speaks plain HTTP."""
    tls_key: SetByUp[str | None] = None
    """Private key of the certificate, PEM without a passphrase; read again while it runs. Not that of the front end."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``, or only this user."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""
    names: SetByUp[list[Annotated[str, msgspec.Meta(pattern=AUTHORITY_PATTERN)]]] = []
    """Each ``HOST`` or ``HOST:PORT`` in clients' URLs. Requests signed for another are refused; empty accepts all."""


class FetcherConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the fetcher, which gets the keys of identity providers."""

    listen: str
    """Address for the authentication service, such as ``unix:run/fetcher.sock``."""
    hosts: list[str]
    """Hosts that it may ask, such as ``token.actions.githubusercontent.com``, with a port if that is not 443."""
    authorities: str = ""
    """PEM file with authorities of certificates, beside those that the system trusts."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its sockets, or only this user."""


class DatabaseConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the database agent, which ``keystead init --own-database`` and ``keystead join`` write."""

    directory: str
    """Directory of this host's certificate, and of the data of etcd and PostgreSQL."""
    public_directory: str
    """Where it tells the roles of this host about the servers."""
    programs: str
    """Directory of PostgreSQL's programs. All hosts need the same major version."""
    sockets: str
    """Directory of PostgreSQL's Unix socket."""
    domain_directory: str
    """Where the domain's documents are published."""
    hosts: str
    """TOML file with the other hosts of the domain; read again while it runs."""
    listen: str
    """Address at which the link gets this host's introduction for others."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its sockets, or only this user."""


class KeyStoresConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the key store service."""

    directory: str
    """Directory of the customers' key stores; only this service may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/keystores.sock``."""
    signing_key: str
    """OpenSSH private key file for its answers; modules have the public key."""
    domain_directory: str
    """Where the domain's documents are published."""
    domain: str
    """Hexadecimal id of the domain whose modules it serves."""
    backing: str
    """TOML file with the backings of key stores, which has the fields of the two tables that follow."""
    request_quotas: SetByUp[dict[str, float]] = {}
    """Requests per second by quota, of which only ``CustomKeyStore`` counts here; the rates of AWS by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""
    register: SetByUp[str] = ""
    """``postgresql://`` URL of the database by which hosts share the key stores, sealed; one of the services works."""
    name: str = ""
    """Name of this service among those that share key stores; by default that of its host."""
    authentication: SetByUp[str] = ""
    """Address of the authentication service, which has the keys that encrypt key stores; empty for one of its own."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""


class MetricsConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the metrics exporter."""

    port: int
    """Port for Prometheus."""
    processes: dict[str, str]
    """Addresses of monitoring sockets, by the names that processes have in the metrics; read again while it runs."""
    host: str = "127.0.0.1"
    """Address to listen on. Whoever reaches it can read the metrics, without TLS."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``, or only this user."""


class AuditConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the archiver of audit trails."""

    directory: str
    """Directory in which it records what log collectors have; only the archiver may read it."""
    trails: str
    """Pattern of the ``audit_listen`` sockets of modules and of the authentication service, such as
    ``/run/keystead/audit*/*.sock``."""
    signing_key: str
    """OpenSSH private key file for acknowledgements; whoever has a trail has the public key."""
    destinations: list[str]
    """Archives: directories, or ``s3://BUCKET/PREFIX``; and log collectors: ``syslog+tls://HOST:PORT``."""
    collector_authorities: str = ""
    """PEM file with the root certificates of log collectors; by default those of the host."""
    collector_cert: str = ""
    """PEM file with the certificate and the key that log collectors know the archiver by; by default none."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to ``monitoring``, or only this user."""


class EventsConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the event reader."""

    directory: str
    """Directory of its index, which can be deleted; only the event reader may read it."""
    listen: str
    """Address for front ends, such as ``unix:run/events.sock``."""
    trails: str
    """Pattern of the modules' ``audit_listen`` sockets, such as ``/run/keystead/audit/module-*.sock``."""
    domain_directory: str
    """Where the domain's documents are published."""
    domain: str
    """Hexadecimal id of the domain, whose modules permit lookups."""
    keep: Annotated[int, msgspec.Meta(ge=1)] = 90
    """Days for which events can be looked up."""
    share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.25
    """Share that the index may take of its own and the free space; above it, the oldest events are removed earlier."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""


class ClusterOfHsms(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Cluster of HSMs, for key stores of type AWS_CLOUDHSM."""

    library: str
    """Its PKCS #11 library."""
    token: str
    """Label of its token in the library."""
    trust_anchor: str
    """PEM file; customers give the same certificate when they create a key store."""
    user: str = ""
    """Name of the user, if the library expects one before the password, as that of AWS CloudHSM does."""
    makes_vectors: bool = False
    """Whether the HSMs generate initialization vectors themselves, as those of AWS CloudHSM do."""


class Backing(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Backings of key stores."""

    clusters: dict[str, ClusterOfHsms] = {}
    """Clusters of HSMs by id, such as ``cluster-a2b3c4d5e6f``."""
    proxies: dict[str, str] = {}
    """External key store proxies: host names with the address ``HOST:PORT`` to connect to."""
    proxy_authorities: str = ""
    """PEM file with the root certificates of proxies; by default those of the host."""
    proxy_timeout: float = 0.25
    """Seconds in which a proxy must answer."""


class LinkConfiguration(_Monitored, frozen=True, forbid_unknown_fields=True):
    """Configuration of the link process, which joins this host with others."""

    operator_key: str
    """OpenSSH private key file of its operator, which has the permission link."""
    domain_directory: str
    """Where the domain's documents are; the link adds those that only other hosts have."""
    domain: str
    """Hexadecimal id of the domain; no other one is accepted."""
    host: str
    """Address to listen on for the links of other hosts."""
    port: int = 7601
    """Port to listen on."""
    offers: dict[Name, str] = {}
    """What other hosts may connect to, such as ``module-1 = "unix:run/module-1.sock"``; read again while it runs."""
    peers: "list[LinkPeer]" = []
    """The other hosts, with the fields of the table that follows; read again while it runs."""
    sockets: str = "unix:run/HOST/ROLE.sock"
    """Where it listens for the services of peers; HOST is the name of the peer, and ROLE that of the service."""
    front_ends: str = ""
    """Address at which it learns whether front ends of this host can serve requests; read until there is one."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to these sockets, or only this user."""
    metrics_port: int | None = None
    """Port on the loopback address for Prometheus metrics; none by default."""
    hosts: str = ""
    """TOML file with the other hosts of the domain, which ``keystead host`` writes; read again while it runs."""
    address: str = ""
    """``HOST:PORT`` at which other hosts reach this link; it tells them. Read again while it runs."""


class LinkPeer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Another host that this one is joined with."""

    name: Name
    """Name of the operator of its link in the domain."""
    address: str
    """Address of its link, ``HOST:PORT``."""
    services: list[Name] = []
    """Services that are wanted there, such as ``module-1``; with none, only the domain's documents are exchanged."""


class HardwareSecurityModule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A hardware security module, for ``keystead module add --device``. File names are relative to this file."""

    library: str
    """Its PKCS #11 library."""
    token: str
    """Label of its token in the library."""
    pin_file: str
    """File with the PIN of the token's user. If the device refuses it, it is not tried again until the file changes."""
    domain_keys: SetByUp[bool] = False
    """Whether the domain keys are there too, and never in a process; fixed when the module is added."""


# msgspec cannot join two bases that have fields, so this one repeats what ``_Monitored`` has.
class DeviceConfiguration(HardwareSecurityModule, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Configuration of a device service, which uses a hardware security module for one security module."""

    directory: str
    """Directory of its state; only this service may read it."""
    listen: str
    """Address for the security module, such as ``unix:run/device-1.sock``."""
    domain_directory: SetByUp[str] = ""
    """Where the domain's documents are published; needed for domain keys, which it gives to the domain's members."""
    domain_file: SetByUp[str] = ""
    """File with the hexadecimal id of that domain, such as the module's ``pin``."""
    group_may_connect: bool = False
    """Whether members of the process's group may connect to its socket, or only this user."""
    monitoring: SetByUp[str | None] = None
    """Address at which it reports health and metrics, such as ``unix:run/device-1.monitoring.sock``."""
