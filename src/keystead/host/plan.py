"""The plan that ``keystead up`` hands to the supervisor, and the processes that the supervisor runs."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from keystead.host.configuring import Settings
from keystead.host.data_directory import Place, places
from keystead.host.listener import format_url
from keystead.host.role_configuration import HardwareSecurityModule
from keystead.host.weed import WeedBuild


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A process to keep running."""

    name: str
    arguments: Sequence[str]
    """Arguments after ``python -m keystead``; the file descriptor for ``report_refusal`` is appended.

    If ``environment`` is given, the whole command line.
    """
    log: Path
    """File that its standard output and errors are appended to."""
    inherited: tuple[int, ...] = ()
    """File descriptors that it inherits."""
    directory: Path = Path()
    """Its working directory."""
    socket: Path | None = None
    """Socket that it listens on, relative to its directory; None if it inherits its socket, or has none."""
    group: str | None = None
    """Roles of which one is enough to serve, such as the modules of a region; None if the role is indispensable."""
    environment: Mapping[str, str] | None = None
    """All variables of a program that is not Keystead; None for a role of Keystead, which has those of its parent."""
    grace: float = 5.0
    """Seconds from SIGTERM to SIGKILL."""
    remains: tuple[Path, ...] = ()
    """Files outside the data directory that it leaves when it is killed."""


class Storage(msgspec.Struct, frozen=True):
    """The storage service and its object store."""

    port: int
    """Port of the service, on the address of the front end."""
    listener: int
    """File descriptor of its listening socket, inherited."""
    object_store_ports: tuple[int, ...]
    """Ports that the object store opens on the loopback address; the first one is for S3."""
    weed: WeedBuild
    """The program of the object store."""


class IdentityEndpoint(msgspec.Struct, frozen=True):
    """The identity service."""

    port: int
    """Port of the service, on the address of the front end."""
    listener: int
    """File descriptor of its listening socket, inherited."""


class Plan(Settings, frozen=True, kw_only=True):
    """All choices of this start, passed to the supervisor as one argument."""

    data: str
    known_as: str
    """Host in the URL for clients."""
    listener: int
    """File descriptor of the listening socket, inherited."""
    regions: tuple[str, ...]
    """The region of the first start, then further ones."""
    account_id: str
    repositories: Mapping[str, str] = {}
    """URLs of the PostgreSQL databases for new regions, by region; the others get a SQLite file."""
    modules: int = 2
    """Number of modules of the first start."""
    devices: tuple[HardwareSecurityModule, ...] = ()
    """That of each module of the first start; empty if they have none."""
    operators: Mapping[str, str] = {}
    """Files with the keys of the operators who are people, by name; empty for one with a new key in the data
    directory."""
    quorum: int | None = None
    """How many of them have to sign a change of the domain; None for all."""
    hosts: tuple[str, ...] = ()
    """Names of further hosts whose links the domain lists from the start."""
    metrics_port: int | None = None
    """Port of the metrics exporter; None if there is none."""
    storage: Storage | None = None
    """None if there is no storage service."""
    lists_storage: bool = False
    """Whether the domain lists a storage service with a key of its own from the start."""
    identity: IdentityEndpoint | None = None
    """None if there is no identity service."""
    lists_identity: bool = True
    """Whether the domain lists an identity service from the start. ``keystead up`` may have one later."""

    @property
    def endpoint(self) -> str:
        """Return the URL for clients."""
        return format_url(self.known_as, self.port, self.tls_cert)

    @property
    def object_store(self) -> str | None:
        """The URL of the embedded object store; None if there is no storage service."""
        return None if self.storage is None else f"http://127.0.0.1:{self.storage.object_store_ports[0]}"

    @property
    def storage_endpoint(self) -> str:
        """Return the URL of the storage service; empty if there is none."""
        return "" if self.storage is None else format_url(self.known_as, self.storage.port, self.tls_cert)

    @property
    def identity_endpoint(self) -> str:
        """Return the URL of the identity service; empty if there is none."""
        return "" if self.identity is None else format_url(self.known_as, self.identity.port, self.tls_cert)

    @property
    def places(self) -> tuple[Place, ...]:
        """Return the directory of each region."""
        return places(self.regions)

    def written(self) -> str:
        """Return the plan as an argument."""
        return msgspec.json.encode(self, enc_hook=str).decode()  # paths

    @classmethod
    def read(cls, argument: str) -> "Plan":
        """Return the plan in an argument."""
        return msgspec.json.decode(argument, type=cls, dec_hook=lambda kind, value: kind(value))
