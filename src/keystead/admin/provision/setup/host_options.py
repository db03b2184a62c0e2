"""The options of ``keystead init`` and ``keystead join``, and the result that both commands report."""

from pathlib import Path
from typing import Annotated

import msgspec

from keystead.admin.provision import up
from keystead.admin.provision.setup import install_files, storage_setup
from keystead.host import builtin_database, service_names
from keystead.host.config import pods, production
from keystead.host.config.service_table import HostSettings, select_tls_servers
from keystead.host.config.setting_options import Option
from keystead.host.data_directory import Installation


class HostOptions(HostSettings, frozen=True, kw_only=True):
    """The command-line options that ``keystead init`` and ``keystead join`` share."""

    layout: production.DeploymentLayout = production.DeploymentLayout.SYSTEMD
    root: Path
    region: str | None = None
    account_id: str | None = None
    modules: int = 0
    database: str | None = None
    database_password: Path | None = None
    tls_names: Annotated[tuple[str, ...], Option("--tls-name", service_names.FRONT_END_SERVICE)] = ()
    """Host names for a new certificate."""
    devices: tuple[Path, ...] = ()
    """For each security module, the file that describes its hardware security module; empty without HSMs."""
    object_store: storage_setup.ObjectStoreAccess | None = None
    """None if the host has no storage service."""
    identity: Annotated[bool, Option("--identity", service_names.IDENTITY_SERVICE)] = False
    """Whether the host has an identity service."""
    identity_tls_cert: Annotated[
        Path | None, Option("--identity-tls-cert", service_names.IDENTITY_SERVICE, "tls_cert")
    ] = None
    """The identity service's certificate chain, PEM; None for a generated one (``tls_names``) or plain HTTP."""
    identity_tls_key: Annotated[
        Path | None, Option("--identity-tls-key", service_names.IDENTITY_SERVICE, "tls_key")
    ] = None
    quorum: int | None = None
    """Number of operators who must sign a change of a new domain."""
    start: bool = False
    """Whether to start the services once their files are installed."""
    recovery_keys: tuple[Path, ...] = ()
    """The files with the recovery keys that are to open this host's backups."""
    takes_over: bool = False
    """Whether a restored host takes the place of its original without asking."""
    given: frozenset[str] = frozenset()
    """The options that the operator gave, such as ``--port``. The others have their defaults."""

    @property
    def has_own_database(self) -> bool:
        """Whether the hosts use the built-in PostgreSQL cluster."""
        return builtin_database.is_builtin_url(self.database)

    @property
    def has_database_credentials(self) -> bool:
        """Whether the services have a password file or client certificate for the database."""
        return self.database_password is not None or self.has_own_database

    def plan_server_certificates(self) -> dict[str, tuple[str, ...]]:
        """Map each service that needs a generated TLS certificate to the host names to put in it."""
        planned = {}
        for service, server in select_tls_servers(self).items():
            if server.tls_cert is None:
                names = self.tls_names
                if self.tls_cert is not None:
                    names = up.read_certificate_names(install_files.prepend_root_directory(self.root, self.tls_cert))
                # Other containers and pods reach the service by this name.
                alias = () if self.layout == production.DeploymentLayout.SYSTEMD else (pods.format_host_name(service),)
                chosen = up.choose_certificate_names(server, self, names)
                planned[service] = tuple(dict.fromkeys((*chosen, *alias)))
        return planned

    @property
    def state_directory(self) -> Path:
        """The directory that operator commands use as their data directory."""
        return install_files.prepend_root_directory(self.root, production.STATE_DIRECTORY)


class ProvisionedHost(msgspec.Struct, frozen=True):
    """A host whose files have been installed."""

    installation: Installation
    endpoint: str
    configuration: Path
    state: Path
    next_commands: list[str]
    """Commands that the operator runs next to start Keystead."""
