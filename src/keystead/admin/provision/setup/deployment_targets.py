"""The production layouts (systemd, containers, Kubernetes): which options each allows, and where its files go."""

import asyncio
import shlex
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.pods.objects import load_recovery_key, prepare_backups
from keystead.admin.common import kubernetes, systemd_units
from keystead.admin.provision.changes import apply, settings_checks
from keystead.admin.provision.changes.service_secrets import set_up_service
from keystead.admin.provision.setup import archive_directories, install_files, storage_setup
from keystead.admin.provision.setup.host_options import HostOptions, ProvisionedHost
from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key
from keystead.errors import ForbiddenError, UsageError
from keystead.host import cores, data_directory, endpoint, service_names
from keystead.host.advice import format_command
from keystead.host.certificate_store import publish_trust
from keystead.host.config import production, toml_io
from keystead.host.config.service_table import SERVICES, select_tls_servers
from keystead.host.data_directory import Installation
from keystead.host.directory_stamp import hide_from_git
from keystead.host.listener import format_url
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.output import formatting
from keystead.output.printing import TerminalDialog
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.copying import move_to_postgresql
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.server_certificates import create_server_certificate

KUBERNETES_OBJECTS_FILE: Final = "keystead.json"


class DeploymentTarget(ABC):
    """A system that runs the services of a production host."""

    allows_host_libraries = False
    """Whether services can load libraries installed on the host, such as an HSM's PKCS #11 library."""
    has_pods = False
    """Whether each service runs in its own pod. Each pod is a host of the domain, registered from the start."""
    has_units = False
    """Whether ``--start`` can start the services."""
    metrics_host = "127.0.0.1"
    """Address on which the metrics exporter listens."""

    def read_accounts(self, root: Path) -> production.UnixUsersAndGroups:  # noqa: ARG002 - only systemd uses the host's accounts
        """Return the users and groups that own the files; raises NotFoundError."""
        return production.CONTAINER_ACCOUNTS

    def choose_module_count(self, devices: int, core_setting: int, minimum: int) -> int:  # noqa: ARG002 - only systemd uses both
        """Return the number of security modules for a new host.

        This base implementation always returns ``minimum``, because each module's container is declared separately. The
        systemd override also considers ``devices`` (the number of HSMs) and ``core_setting`` (the value of
        ``--cores``).
        """
        return minimum

    def check_options(self, options: HostOptions) -> None:
        """Raise OperatorError for options that this target does not support."""
        if options.object_store is not None:
            raise UsageError("the container images have no storage service", "omit --object-store")
        if options.devices:
            raise UsageError("the container images include no library for hardware security modules", "omit --device")
        if options.key_stores is not None:
            raise UsageError("the container images have no key store service", "remove key_stores")

    def install_prerequisites(self, root: Path) -> None:  # noqa: B027 - most need nothing
        """Install whatever the services need on every host, if it is missing; raises OperatorError."""

    def move_database(self, source: Path, url: str) -> None:
        """Move the key database from a SQLite file to the PostgreSQL database at ``url``."""
        asyncio.run(move_to_postgresql(source, url))

    @abstractmethod
    def install_host_files(
        self, incoming: Path, installation: Installation, settings: production.ProductionSettings, options: HostOptions
    ) -> ProvisionedHost:
        """Move the files of the staging directory to their final locations, and write the configuration."""


class _SingleHostTarget(DeploymentTarget):
    """A target whose services share the file system of one host."""

    def install_host_files(
        self, incoming: Path, installation: Installation, settings: production.ProductionSettings, options: HostOptions
    ) -> ProvisionedHost:
        """Move the files of the staging directory to their final locations, and write the configuration."""
        modules, state = tuple(settings.modules), options.state_directory
        operators = {
            service: options.name if service == service_names.HOST_LINK_SERVICE else service
            for service in OPERATOR_PERMISSION_BY_SERVICE
            if SERVICES[service].enabled_by and SERVICES[service].is_enabled(options)
        }
        services_with_new_keys = [
            service for service in operators if install_files.ensure_operator_key(service, incoming, options.root)
        ]
        if options.tls_names:
            install_files.ensure_https_certificates(options.tls_names, incoming, options.root)
        for service, names in options.plan_server_certificates().items():
            install_files.ensure_tls_server_certificate(service, names, incoming, options.root)
        if options.audit_archives:
            install_files.ensure_archiver_key(incoming, options.root)
        install_files.install_state_files(incoming, modules, options.root, self.read_accounts(options.root))
        apply.install_settings(options.root, settings, options.settings_text)
        publish_trust(options.root)
        self.finish_setup(options, settings)
        endpoints = _build_endpoints(options, settings)
        install_files.link_data_directory(state, modules, endpoints)
        # This URL uses the authentication service's password file, because some commands run as that user.
        repository = (
            None if settings.database is None else settings.locate_repository(service_names.AUTHENTICATION_SERVICE)
        )
        # Written last: from now on, the host is complete.
        HostDisk(state, public=True).write(
            str(data_directory.INSTALLATION_FILE),
            toml_io.dump(msgspec.structs.replace(installation, repository=repository)).encode(),
        )
        next_commands = self.list_start_commands(settings) if options.root == Path("/") and not options.start else []
        for service in services_with_new_keys:
            permission = str(OPERATOR_PERMISSION_BY_SERVICE[service].name).lower()
            key = production.STATE_DIRECTORY / f"{service_names.locate_operator_key(service)}.pub"
            request = ("domain", "request", "add-operator", operators[service], key, "--permission", permission)
            next_commands.append(formatting.format_command(*request, data=production.STATE_DIRECTORY))
        configured = install_files.prepend_root_directory(options.root, production.CONFIGURATION_DIRECTORY)
        return ProvisionedHost(installation, endpoints.url, configured, state, next_commands)

    @abstractmethod
    def finish_setup(self, options: HostOptions, settings: production.ProductionSettings) -> None:
        """Create any additional files or directories that this deployment target needs."""

    def list_start_commands(self, settings: production.ProductionSettings) -> list[str]:  # noqa: ARG002 - only systemd uses it
        """Return the commands that start Keystead, if they are known."""
        return []


class SystemdTarget(_SingleHostTarget):
    """The systemd units in ``deploy/systemd``, which use the host's users and libraries."""

    allows_host_libraries = True
    has_units = True

    def read_accounts(self, root: Path) -> production.UnixUsersAndGroups:
        """Read the Unix users and groups from ``etc/passwd`` and ``etc/group`` under the directory ``root``.

        Raises NotFoundError if these files are missing.
        """
        return production.read_unix_accounts(root)

    def choose_module_count(self, devices: int, core_setting: int, minimum: int) -> int:
        """Return the number of security modules: one per HSM, or without HSMs a number that suits the CPU cores."""
        return (
            max(devices, minimum)
            if devices
            else cores.compute_module_count(cores.resolve_core_count(core_setting), minimum)
        )

    def install_prerequisites(self, root: Path) -> None:
        """Create users and directories, and install the units unless the host already has them."""
        if root == Path("/"):
            (systemd_units.create_users if systemd_units.are_units_installed() else systemd_units.install_units)()

    def check_options(self, options: HostOptions) -> None:
        """Raise OperatorError for options that the units do not support."""
        settings_checks.check_archives(options.root, options.audit_archives, is_in_containers=False)
        if options.object_store is not None:
            storage_setup.check_object_store(options)
            storage_setup.read_credentials_file(options.object_store_credentials)
        if options.key_stores is not None:
            settings_checks.check_key_store_backends(
                install_files.prepend_root_directory(options.root, production.KEY_STORE_BACKENDS_FILE)
            )
        if options.devices and len(options.devices) != options.modules:
            raise UsageError(
                f"each of this host's {options.modules} modules needs its own HSM", "repeat --device for each module"
            )
        if options.database is not None and not options.has_own_database:
            settings_checks.check_database_files(options.database, options.root)

    def finish_setup(self, options: HostOptions, settings: production.ProductionSettings) -> None:
        """Prepare the archives and the key store service."""
        if settings.key_stores is not None:
            set_up_service(options.root, service_names.KEY_STORE_SERVICE, settings)
        archive_directories.prepare_directories(settings.audit_archives, options.root)

    def list_start_commands(self, settings: production.ProductionSettings) -> list[str]:
        """Return the commands that start the units."""
        starting = [
            "systemctl",
            "enable",
            "--now",
            *systemd_units.list_host_units(settings.modules, devices=bool(settings.devices)),
        ]
        return [shlex.join(starting), formatting.format_command("status", data=production.STATE_DIRECTORY)]


class ContainerTarget(_SingleHostTarget):
    """The containers in ``deploy/container``, on one host."""

    # A container has its own loopback interface. The container runtime decides who else can reach it.
    metrics_host = "0.0.0.0"  # noqa: S104

    def check_options(self, options: HostOptions) -> None:
        """Raise OperatorError for options that the containers do not support."""
        settings_checks.check_archives(options.root, options.audit_archives, is_in_containers=True)
        super().check_options(options)

    def install_host_files(
        self, incoming: Path, installation: Installation, settings: production.ProductionSettings, options: HostOptions
    ) -> ProvisionedHost:
        """Install the files. Modules without a container, such as those of a recovery, take the unused ones."""
        volumes = sorted(path.name for path in presence.glob(options.state_directory, "module-*"))
        unused = [name for name in volumes if name not in settings.modules]
        without_volume = [name for name in settings.modules if name not in volumes]
        new_names = dict(zip(without_volume, unused, strict=False))
        for former, name in new_names.items():
            if presence.is_dir(incoming / former):
                if presence.exists(incoming / name):  # the files of a lost module
                    (incoming / name).rename(incoming / f"former-{name}")
                (incoming / former).rename(incoming / name)
        modules = {new_names.get(name, name): in_memory for name, in_memory in settings.modules.items()}
        settings = msgspec.structs.replace(settings, modules=modules)
        return super().install_host_files(incoming, installation, settings, options)

    def finish_setup(self, options: HostOptions, settings: production.ProductionSettings) -> None:
        """Create the socket directories, which the containers share, and prepare the archives."""
        install_files.create_runtime_directories(options.root, settings, self.read_accounts(options.root))
        if options.root == Path("/"):
            archive_directories.prepare_directories(options.audit_archives, options.root)


class KubernetesTarget(DeploymentTarget):
    """The pods in ``deploy/helm``. Each is a host of the domain, and gets its files from Kubernetes objects."""

    has_pods = True

    def check_options(self, options: HostOptions) -> None:
        """Raise UsageError for options that the chart does not support."""
        _check_kubernetes_tls_options(options)
        if options.root == Path("/"):
            raise UsageError(
                "--layout kubernetes needs a directory for the generated Kubernetes manifests",
                "specify a new directory with --root",
            )
        if options.database is None:
            raise UsageError("pods cannot share a SQLite file", "specify a PostgreSQL URL with --database")
        if options.name:
            raise UsageError("--name is not supported on Kubernetes, where each pod has its own name", "omit --name")
        if options.tls_cert is not None or options.identity_tls_cert is not None:
            raise UsageError(
                "on Kubernetes, the TLS certificate must be in a Secret",
                "use --tls-name instead, or store your own certificate with 'kubectl create secret tls keystead-tls'",
            )
        if not all(destination.startswith(("s3://", "syslog+tls://")) for destination in options.audit_archives):
            raise UsageError(
                "on Kubernetes, the audit archive cannot be a directory", "name a bucket or a log collector"
            )
        super().check_options(options)

    def move_database(self, source: Path, url: str) -> None:  # noqa: ARG002 - it may only be reachable from the pods
        """Move nothing, because the new database may be reachable only from the pods.

        Raises ForbiddenError if the SQLite file contains keys, which would be left behind. The coordinator creates the
        new tables when it starts.
        """
        require_database_without_keys(source)

    def install_host_files(
        self, incoming: Path, installation: Installation, settings: production.ProductionSettings, options: HostOptions
    ) -> ProvisionedHost:
        """Write the Kubernetes objects to one file, instead of installing files on a host."""
        modules = kubernetes.renumber_modules(incoming, tuple(settings.modules))
        settings = msgspec.structs.replace(settings, modules=dict(zip(modules, settings.modules.values(), strict=True)))
        identities = [load_recovery_key(file, TerminalDialog()) for file in options.recovery_keys]
        backup_objects = [prepare_backups(incoming, identities)] if identities else []
        if settings.audit_archives:
            (incoming / service_names.AUDIT_ARCHIVER_SERVICE).mkdir(exist_ok=True)
            load_or_create_operator_key(
                incoming / service_names.locate_operator_key(service_names.AUDIT_ARCHIVER_SERVICE),
                service_names.AUDIT_ARCHIVER_SERVICE,
                SystemRandomness(),
            )
        now = HostClock().now()
        certificates = kubernetes.issue_https_certificates(options.tls_names, now, has_identity=options.identity)
        for service, names in options.plan_server_certificates().items():
            certificates[kubernetes.TLS_SERVER_SECRET_NAME.format(service=service)] = create_server_certificate(
                names, now
            )
        objects = kubernetes.build_objects(incoming, settings, installation, certificates)
        objects["items"] += backup_objects
        content = msgspec.json.format(msgspec.json.encode(objects))
        hide_from_git(options.root, KUBERNETES_OBJECTS_FILE)
        HostDisk(options.root).write(KUBERNETES_OBJECTS_FILE, content)
        HostDisk(options.state_directory).write(
            str(data_directory.INSTALLATION_FILE), toml_io.dump(installation).encode()
        )
        host = settings.known_as if options.tls_names else "keystead"
        written = options.root / KUBERNETES_OBJECTS_FILE
        next_commands = [
            # Without --server-side, kubectl copies each object into an annotation, which is limited to 256 KiB.
            f"kubectl apply --server-side --filename {shlex.quote(str(written))}",
            f"shred --remove {shlex.quote(str(written))}",
        ]
        return ProvisionedHost(
            installation, f"https://{host}:{options.port}", written, options.state_directory, next_commands
        )


def _check_kubernetes_tls_options(options: HostOptions) -> None:
    for name, server in select_tls_servers(options).items():
        if server.port != SERVICES[name].tls_port:
            raise UsageError(
                "on Kubernetes, ports are set in the Helm chart", f"omit --{name}-port, and set {name}.service.port"
            )
        if server.tls_cert is not None:
            secret = kubernetes.TLS_SERVER_SECRET_NAME.format(service=name)
            raise UsageError(
                f"on Kubernetes, the certificate must be in the Secret {secret}", f"omit --{name}-tls-cert"
            )


DEPLOYMENT_TARGETS: Final[Mapping[production.DeploymentLayout, DeploymentTarget]] = {
    production.DeploymentLayout.SYSTEMD: SystemdTarget(),
    production.DeploymentLayout.CONTAINERS: ContainerTarget(),
    production.DeploymentLayout.KUBERNETES: KubernetesTarget(),
}


def require_database_without_keys(repository: Path) -> None:
    """Raise ForbiddenError if a SQLite database contains keys.

    Without keys, the coordinator can rebuild the database from the domain's documents.
    """
    with sqlite.open_read_only(repository) as connection:
        if connection.execute("SELECT 1 FROM keys LIMIT 1").fetchone() is not None:
            raise ForbiddenError(
                f"there are keys in {repository}, and this command cannot move them to PostgreSQL",
                f"move them first with {format_command('repository', 'move', data=repository.parent)}",
            )


def _build_endpoints(options: HostOptions, settings: production.ProductionSettings) -> endpoint.Endpoint:
    """Return the URLs for clients."""
    known_as = settings.known_as
    certificate = production.CERTIFICATE_FILE if settings.tls_names else settings.tls_cert
    return endpoint.Endpoint(
        format_url(known_as, options.port, certificate),
        settings.region,
        options.host,
        endpoint.SEPARATE_USERS_ISOLATION,
        storage="" if settings.object_store is None else format_url(known_as, settings.storage_port, certificate),
        identity=format_url(known_as, settings.identity_port, certificate) if settings.identity else "",
    )
