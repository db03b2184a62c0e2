"""The options of ``keystead init`` and ``keystead join``, and the result that both commands report."""

from pathlib import Path

import msgspec

from keystead.admin.provision import up
from keystead.admin.provision.setup import install_files
from keystead.host import builtin_database
from keystead.host.config import pods, production
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.service_table import select_tls_servers
from keystead.host.data_directory import Installation


class HostOptions(HostSettings, frozen=True, kw_only=True):
    """The command-line options that ``keystead init`` and ``keystead join`` share."""

    layout: production.DeploymentLayout = production.DeploymentLayout.SYSTEMD
    root: Path
    modules: int = 0
    devices: tuple[Path, ...] = ()
    """For each security module, the file that describes its hardware security module; empty without HSMs."""
    quorum: int | None = None
    """Number of operators who must sign a change of a new domain."""
    start: bool = False
    """Whether to start the services once their files are installed."""
    recovery_keys: tuple[Path, ...] = ()
    """The files with the recovery keys that are to open this host's backups."""
    takes_over: bool = False
    """Whether a restored host takes the place of its original without asking."""
    settings_text: bytes | None = None
    """The content of the operator's settings file, whose comments the host's file keeps."""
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
