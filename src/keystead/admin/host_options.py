"""The options of ``keystead init`` and ``keystead join``, and the result that both commands report."""

from pathlib import Path

import msgspec

from keystead.admin import placing, production_storage
from keystead.host import own_database, production
from keystead.host.configuring import Settings
from keystead.host.data_directory import Installation


class HostOptions(Settings, frozen=True, kw_only=True):
    """The command-line options that ``keystead init`` and ``keystead join`` share."""

    layout: production.Layout
    root: Path
    region: str | None
    account_id: str | None
    modules: int
    database: str | None
    database_password: Path | None
    tls_names: tuple[str, ...] = ()
    """Host names for a new self-signed certificate."""
    devices: tuple[Path, ...] = ()
    """For each security module, the file that describes its hardware security module; empty without HSMs."""
    object_store: production_storage.ObjectStoreAccess | None = None
    """None if the host has no storage service."""
    identity: bool = False
    """Whether the host has an identity service."""
    identity_tls_cert: Path | None = None
    """The identity service's certificate chain, PEM; None for a self-signed one (``tls_names``) or plain HTTP."""
    identity_tls_key: Path | None = None
    quorum: int | None = None
    """Number of operators who must sign a change of a new domain."""
    start: bool = False
    """Whether to start the services once their files are installed."""

    @property
    def has_own_database(self) -> bool:
        """Whether the hosts use the built-in PostgreSQL cluster."""
        return own_database.is_own(self.database)

    @property
    def has_credentials(self) -> bool:
        """Whether the services have a password file or client certificate for the database."""
        return self.database_password is not None or self.has_own_database

    @property
    def state(self) -> Path:
        """The directory that operator commands use as their data directory."""
        return placing.inside(self.root, production.STATE)


class MadeHost(msgspec.Struct, frozen=True):
    """A host whose files have been installed."""

    installation: Installation
    endpoint: str
    configuration: Path
    state: Path
    next: list[str]
    """Commands that the operator runs next to start Keystead."""
