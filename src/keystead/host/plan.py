"""The plan that ``keystead up`` passes to the supervisor, and the description of a process that it runs."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.host.config.host_settings import HostSettings
from keystead.host.config.schema import HardwareSecurityModule
from keystead.host.data_directory import RUN_DIRECTORY, RegionDirectory, list_region_directories
from keystead.host.listener import format_url
from keystead.host.seaweedfs_executable import SeaweedFsBuild

LIVE_SETTINGS: Final = frozenset(
    {
        *("trusted_proxies", "request_quotas", "most_keys", "rotation_age", "rotation_operations", "audit_archives"),
        *("audit_keep", "events", "metrics_port", "identity_names", "issuer_hosts", "cores", "attestation_roots"),
        *("key_stores", "overrides"),
    }
)
"""The settings that can change while ``keystead up`` runs. The others concern its own sockets and certificates."""
SETTINGS_REQUEST_DIRECTORY: Final = RUN_DIRECTORY / "requested"
"""Has a record of settings that ``keystead host apply`` asks for, until the supervisor has applied or refused them."""


class ProcessSpec(msgspec.Struct, frozen=True, kw_only=True):
    """How the supervisor starts and stops one process."""

    name: str
    arguments: Sequence[str]
    """Arguments after ``python -m keystead``; the descriptor for ``report_startup_error`` is appended.

    If ``environment`` is set, this is the whole command line.
    """
    log: Path
    """File to which the process's standard output and standard error are appended."""
    inherited_descriptors: tuple[int, ...] = ()
    directory: Path = Path()
    """The process's working directory."""
    socket: Path | None = None
    """The socket that the process listens on, relative to its directory; None if it is inherited or absent."""
    group: str | None = None
    """Name of a group in which one running process is enough, such as a region's modules; None if this is essential."""
    environment: Mapping[str, str] | None = None
    """The whole environment of a program other than Keystead; None for a Keystead service, which inherits it."""
    stop_timeout_seconds: float = 5.0
    """Time between SIGTERM and SIGKILL."""
    leftover_files: tuple[Path, ...] = ()
    """Files outside the data directory that the process leaves behind when it is killed."""


class StorageStartupSettings(msgspec.Struct, frozen=True):
    """The ports of the storage service and of its embedded object store."""

    port: int
    """Port of the service, on the address of the front end."""
    listener: int
    """File descriptor of its listening socket, inherited."""
    object_store_ports: tuple[int, ...]
    """Ports that the object store opens on the loopback address; the first one is for S3."""
    weed: SeaweedFsBuild
    """The object store's executable."""


class IdentityEndpoint(msgspec.Struct, frozen=True):
    """The port and listening socket of the identity service."""

    port: int
    """Port of the service, on the address of the front end."""
    listener: int
    """File descriptor of its listening socket, inherited."""


class StartupPlan(HostSettings, frozen=True, kw_only=True):
    """All settings of one start, passed to the supervisor as a single argument."""

    data: str
    known_as: str
    """The host name in URLs for clients."""
    listener: int
    """File descriptor of the listening socket, inherited."""
    regions: tuple[str, ...]
    """The region of the first start, then further ones."""
    account_id: str
    repositories: Mapping[str, str] = {}
    """URLs of the PostgreSQL databases for new regions, by region; the others get a SQLite file."""
    modules: int = 2
    """Number of security modules that a first start creates."""
    devices: tuple[HardwareSecurityModule, ...] = ()
    """The hardware security module of each module of a first start; empty without HSMs."""
    operators: Mapping[str, str] = {}
    """Key files of the human operators, by name. If empty, one operator gets a new key in the data directory."""
    quorum: int | None = None
    """Number of human operators who must sign a change of the domain; None for all."""
    hosts: tuple[str, ...] = ()
    """Names of further hosts whose link services are registered in the domain when it is created."""
    storage_service: StorageStartupSettings | None = None
    """None if there is no storage service."""
    lists_storage: bool = False
    """Whether a new domain registers a separate operator key for the storage service."""
    identity_service: IdentityEndpoint | None = None
    """None if there is no identity service."""
    lists_identity: bool = True
    """Whether a new domain registers an identity service's key, so that ``keystead up`` can enable it later."""
    chosen: HostSettings = HostSettings()
    """The settings as ``keystead.toml`` has them. The plan's own also have free ports, and what ``--dev`` adds."""
    is_development: bool = False
    """Whether a new installation's account may call DescribeDomain, and may get an access key that the user chose."""

    def follow(self, settings: HostSettings) -> StartupPlan:
        """Return the plan after a change of ``LIVE_SETTINGS``."""
        values = {name: getattr(settings, name) for name in LIVE_SETTINGS}
        return replace(self, **values | {"events": settings.events or self.is_development}, chosen=settings)

    @property
    def endpoint(self) -> str:
        """The URL of the front end, for clients."""
        return format_url(self.known_as, self.port, self.tls_cert)

    @property
    def storage_endpoint(self) -> str:
        """The URL of the storage service; empty if there is none."""
        return format_url(self.known_as, self.storage_port, self.tls_cert) if self.storage_service else ""

    @property
    def identity_service_url(self) -> str:
        """The URL of the identity service; empty if there is none."""
        return format_url(self.known_as, self.identity_port, self.tls_cert) if self.identity_service else ""

    @property
    def region_directories(self) -> tuple[RegionDirectory, ...]:
        """The directory of each region."""
        return list_region_directories(self.regions)

    def to_json(self) -> str:
        """Serialize the plan for the supervisor."""
        return msgspec.json.encode(self, enc_hook=str).decode()  # paths

    @classmethod
    def from_json(cls, argument: str) -> StartupPlan:
        """Parse the result of ``to_json``."""
        return msgspec.json.decode(argument, type=cls, dec_hook=lambda kind, value: kind(value))
