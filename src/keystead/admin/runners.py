"""The production layouts (systemd, containers, Kubernetes): which options each allows, and where its files go."""

import asyncio
import shlex
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import parse_qs, unquote, urlsplit

import msgspec

from keystead.admin import console, kubernetes, placing, production_storage, units, up
from keystead.admin.host_options import HostOptions, MadeHost
from keystead.bootstrap.supervisor.first_start import key_of_service
from keystead.errors import ForbiddenError, NotFoundError, UsageError
from keystead.host import configuration, cores, data_directory, endpoint, production, roles, terminal
from keystead.host.data_directory import Installation
from keystead.host.listener import format_url
from keystead.host.operators import PERMISSIONS
from keystead.host.system import HostClock, HostDisk
from keystead.persistence import sqlite
from keystead.persistence.copying import move_to_postgresql
from keystead.primitives.certificates import self_signed
from keystead.primitives.randomness import SystemRandomness

OBJECTS: Final = "keystead.json"
_FILES_OF_DATABASE: Final = frozenset({"sslrootcert", "sslcert", "sslkey", "sslcrl"})
"""Query parameters of a database URL whose values are file paths."""
_NETWORK: Final = "/etc/systemd/system/keystead-{name}.service.d/network.conf"
CONFIGURATION_HEADING: Final = (
    "# Written by keystead. docs/reference/configuration.md has all fields, and their defaults.\n"
)
_DROP_IN: Final = """\
# The unit has no network, but the database is reached over it.
[Service]
PrivateNetwork=no
RestrictAddressFamilies=AF_INET AF_INET6
"""
_ARCHIVE: Final = "/etc/systemd/system/keystead-audit.service.d/archive.conf"
_TO_DIRECTORIES: Final = """\
# The archiver may write to these directories, and waits for their file systems.
[Unit]
RequiresMountsFor={directories}
[Service]
ReadWritePaths={directories}
"""


class Runner(ABC):
    """A system that runs the services of a production host."""

    has_libraries = False
    """Whether services can load libraries installed on the host, such as an HSM's PKCS #11 library."""
    has_pods = False
    """Whether each service has a pod, which counts as a host. The domain lists all of them from the start."""
    has_units = False
    """Whether ``--start`` can start the services."""
    metrics_host = "127.0.0.1"
    """Address on which the metrics exporter listens."""

    def accounts(self, root: Path) -> production.Accounts:  # noqa: ARG002 - only systemd uses the host's accounts
        """Return the users and groups that own the files; raises NotFoundError."""
        return production.Accounts(production.NUMBERS, production.NUMBERS)

    def number_of_modules(self, devices: int, used: int, least: int) -> int:  # noqa: ARG002 - only systemd uses both
        """Return the number of security modules for a new host; by default ``minimum``.

        Containers are declared one by one, so their number is fixed. ``devices`` is the number of hardware security
        modules, and ``core_setting`` is the value of ``--cores``.
        """
        return least

    def check(self, options: HostOptions) -> None:
        """Raise OperatorError for options that this target does not support."""
        if options.object_store is not None:
            raise UsageError("the container images have no storage service", "omit --object-store")
        if options.devices:
            raise UsageError("the container images have no library of a hardware security module", "omit --device")

    def install(self, root: Path) -> None:  # noqa: B027 - most need nothing
        """Install whatever the services need on every host, if it is missing; raises OperatorError."""

    def move_database(self, source: Path, url: str) -> None:
        """Move the repository from a SQLite file to another database."""
        asyncio.run(move_to_postgresql(source, url))

    @abstractmethod
    def place(
        self, incoming: Path, decided: Installation, choices: production.Choices, options: HostOptions
    ) -> MadeHost:
        """Move the files of a data directory to their locations, and write the configuration."""


class _OneHost(Runner):
    """A target whose services share the file system of one host."""

    def place(
        self, incoming: Path, decided: Installation, choices: production.Choices, options: HostOptions
    ) -> MadeHost:
        """Move the files of a data directory to their locations, and write the configuration."""
        modules, state = tuple(choices.modules), options.state
        operators = {roles.LINK: options.name, roles.IDENTITY: roles.IDENTITY if options.identity else ""}
        new = [
            role for role, name in operators.items() if name and placing.make_operator_key(role, incoming, options.root)
        ]
        if options.tls_names:
            placing.make_certificate(options.tls_names, incoming, options.root)
        if options.audit_archives:
            placing.make_archiver_key(incoming, options.root)
        placing.place_all(incoming, modules, options.root, self.accounts(options.root))
        _write_configurations(options, choices)
        self.complete(options, choices)
        reached = _endpoint(options, choices)
        placing.make_data_directory(state, modules, reached)
        # This URL uses the authentication service's password file, because some commands run as that user.
        repository = None if choices.database is None else choices.repository(roles.AUTHENTICATION)
        # Written last: from now on, the host is complete.
        HostDisk(state, public=True).write(
            str(data_directory.INSTALLATION),
            configuration.dump(msgspec.structs.replace(decided, repository=repository)).encode(),
        )
        following = self.starting(choices) if options.root == Path("/") and not options.start else []
        for role in new:
            permission = str(PERMISSIONS[role].name).lower()
            key = production.STATE / f"{roles.operator_key_file(role)}.pub"
            request = ("domain", "request", "add-operator", operators[role], key, "--permission", permission)
            following.append(console.command(*request, data=production.STATE))
        configured = placing.inside(options.root, production.CONFIGURATION)
        return MadeHost(decided, reached.url, configured, state, following)

    @abstractmethod
    def complete(self, options: HostOptions, choices: production.Choices) -> None:
        """Create whatever else the services need on the host."""

    def starting(self, choices: production.Choices) -> list[str]:  # noqa: ARG002 - only systemd uses it
        """Return the commands that start Keystead, if they are known."""
        return []


class Systemd(_OneHost):
    """The systemd units in ``deploy/systemd``, which use the host's users and libraries."""

    has_libraries = True
    has_units = True

    def accounts(self, root: Path) -> production.Accounts:
        """Return the users and groups of the host in ``root``; raises NotFoundError if their files are missing."""
        return production.accounts(root)

    def number_of_modules(self, devices: int, used: int, least: int) -> int:
        """Return one module for each hardware security module, or else as many as the cores can keep busy."""
        return max(devices, least) if devices else cores.modules(cores.chosen(used), least)

    def install(self, root: Path) -> None:
        """Create users and directories, and install the units unless the host already has them."""
        if root == Path("/"):
            (units.make_users if units.are_installed() else units.install)()

    def check(self, options: HostOptions) -> None:
        """Raise OperatorError for options that the units do not support."""
        if any("://" not in place and not Path(place).is_absolute() for place in options.audit_archives):
            raise UsageError("the archiver runs in another directory", "give the absolute path of an archive")
        up.check_archives(options.audit_archives)
        if options.object_store is not None:
            production_storage.check(options.object_store)
        if options.devices and len(options.devices) != options.modules:
            raise UsageError(f"there are {options.modules} modules on this host", "repeat --device for each")
        if options.database is not None and not options.has_own_database:
            _check_files_of(options.database, options.root)

    def complete(self, options: HostOptions, choices: production.Choices) -> None:
        """Write the drop-in files that give units access to the database and the archives."""
        if choices.database is not None and _is_remote(choices.database):
            for role in (roles.COORDINATOR, roles.AUTHENTICATION):
                _write_drop_in(options.root, _NETWORK.format(name=role), _DROP_IN)
        directories = " ".join(_in_unit(place) for place in options.audit_archives if "://" not in place)
        if directories:
            _write_drop_in(options.root, _ARCHIVE, _TO_DIRECTORIES.format(directories=directories))
        if options.root == Path("/"):
            units.reload()

    def starting(self, choices: production.Choices) -> list[str]:
        """Return the commands that start the units."""
        starting = ["systemctl", "enable", "--now", *units.of_host(choices.modules, devices=bool(choices.devices))]
        return [shlex.join(starting), console.command("status", data=production.STATE)]


class Containers(_OneHost):
    """The containers in ``deploy/container``, on one host."""

    # A container has its own loopback interface. The container runtime decides who else can reach it.
    metrics_host = "0.0.0.0"  # noqa: S104

    def check(self, options: HostOptions) -> None:
        """Raise OperatorError for options that the containers do not support."""
        if options.audit_archives:
            raise UsageError(
                "the containers include no archiver of audit trails",
                "omit --audit-archive, and see docs/how-to/containers.md",
            )
        super().check(options)

    def complete(self, options: HostOptions, choices: production.Choices) -> None:
        """Create the socket directories, which the containers share."""
        placing.make_runtime_directories(options.root, tuple(choices.modules), self.accounts(options.root))


class Kubernetes(Runner):
    """The pods in ``deploy/helm``. Each is a host of the domain, and gets its files from Kubernetes objects."""

    has_pods = True

    def check(self, options: HostOptions) -> None:
        """Raise UsageError for options that the chart does not support."""
        if options.root == Path("/"):
            raise UsageError("the Kubernetes objects are written to a file", "give a new directory for it with --root")
        if options.database is None:
            raise UsageError("pods cannot share a SQLite file", "give --database")
        if options.name:
            raise UsageError("each pod is a host with its own name", "omit --name")
        if options.tls_cert is not None or options.identity_tls_cert is not None:
            raise UsageError(
                "certificates are secrets in Kubernetes",
                "use kubectl create secret tls keystead-tls, or --tls-name",
            )
        if not all(place.startswith(("s3://", "syslog+tls://")) for place in options.audit_archives):
            raise UsageError("pods have no directory for archives", "name a bucket or a log collector")
        super().check(options)

    def move_database(self, source: Path, url: str) -> None:  # noqa: ARG002 - it may only be reachable from the pods
        """Check that there are no keys to move. The coordinator then creates the repository itself."""
        require_no_keys(source)

    def place(
        self, incoming: Path, decided: Installation, choices: production.Choices, options: HostOptions
    ) -> MadeHost:
        """Write the Kubernetes objects to one file, instead of installing files on a host."""
        choices = _in_first_pods(incoming, choices)
        if choices.audit_archives:
            (incoming / roles.AUDIT).mkdir(exist_ok=True)
            key_of_service(incoming / roles.operator_key_file(roles.AUDIT), roles.AUDIT, SystemRandomness())
        wanted = [kubernetes.CERTIFICATE, *([kubernetes.IDENTITY_CERTIFICATE] if options.identity else [])]
        now = HostClock().now()
        certificates = {name: self_signed(options.tls_names, now) for name in wanted} if options.tls_names else {}
        content = msgspec.json.format(msgspec.json.encode(kubernetes.objects(incoming, choices, decided, certificates)))
        HostDisk(options.root).write(OBJECTS, content)
        HostDisk(options.state).write(str(data_directory.INSTALLATION), configuration.dump(decided).encode())
        host = options.tls_names[0] if options.tls_names else "keystead"
        written = options.root / OBJECTS
        following = [
            f"kubectl apply --filename {shlex.quote(str(written))}",
            f"shred --remove {shlex.quote(str(written))}",
        ]
        return MadeHost(decided, f"https://{host}:{options.port}", written, options.state, following)


def _in_first_pods(incoming: Path, choices: production.Choices) -> production.Choices:
    """Renumber the modules from 1 to match the chart's pods. After a recovery they can have other numbers."""
    names = roles.first_modules(len(choices.modules))
    for name, former in zip(names, choices.modules, strict=True):
        if name != former and (incoming / former).is_dir():
            (incoming / former).rename(incoming / name)
    return msgspec.structs.replace(choices, modules=dict(zip(names, choices.modules.values(), strict=True)))


RUNNERS: Final[Mapping[production.Layout, Runner]] = {
    production.Layout.SYSTEMD: Systemd(),
    production.Layout.CONTAINERS: Containers(),
    production.Layout.KUBERNETES: Kubernetes(),
}


def _check_files_of(database: str, root: Path) -> None:
    """Raise OperatorError unless the files named in a database URL exist on the host."""
    for option, values in parse_qs(urlsplit(database).query).items():
        for path in map(Path, values if option in _FILES_OF_DATABASE else ()):
            if not path.is_absolute():
                raise UsageError(
                    f"{path} is relative, but the services run in another directory",
                    f"give an absolute path as {option}",
                )
            if not placing.inside(root, path).exists():
                raise NotFoundError(f"there is no file {path}, which the URL of the database names", "copy it there")


def require_no_keys(repository: Path) -> None:
    """Raise ForbiddenError if a SQLite database contains keys.

    Without keys, the coordinator can rebuild the database from the domain's documents.
    """
    with sqlite.connected_to_read(repository) as connection:
        if connection.execute("SELECT 1 FROM keys LIMIT 1").fetchone() is not None:
            raise ForbiddenError(
                f"there are keys in {repository}", "move them to the database first, with keystead repository move"
            )


def _endpoint(options: HostOptions, choices: production.Choices) -> endpoint.Endpoint:
    """Return the URLs for clients."""
    known_as, identity, certificate = choices.known_as, choices.identity, choices.tls_cert
    return endpoint.Endpoint(
        format_url(known_as, options.port, certificate),
        choices.region,
        options.host,
        endpoint.SEPARATED,
        storage="" if choices.object_store is None else format_url(known_as, production.STORAGE_PORT, certificate),
        identity="" if identity is None else format_url(identity.known_as, production.IDENTITY_PORT, certificate),
    )


def _write_configurations(options: HostOptions, choices: production.Choices) -> None:
    """Write the missing configuration files. Existing ones are left alone, because they may have been edited."""
    directory = placing.inside(options.root, production.CONFIGURATION)
    directory.mkdir(mode=0o755, parents=True, exist_ok=True)
    directory.chmod(0o755)
    for role, content in production.configurations(choices).items():
        _write_missing(directory / f"{role}.toml", f"{CONFIGURATION_HEADING}{configuration.dump(content)}")


def _in_unit(path: str) -> str:
    escaped = path.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'


def _write_drop_in(root: Path, place: str, text: str) -> None:
    path = placing.inside(root, Path(place))
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    path.parent.chmod(0o755)
    _write_missing(path, text)


def _write_missing(path: Path, text: str) -> None:
    if path.exists():
        terminal.print_message(f"{path} already exists and was not changed")
    else:
        HostDisk(path.parent, public=True).write(path.name, text.encode())


def _is_remote(url: str) -> bool:
    """Return whether a database is reached over the network rather than a Unix socket."""
    parts = urlsplit(url)
    hosts = [unquote(one.rpartition("@")[2]) for one in parts.netloc.split(",")] + parse_qs(parts.query).get("host", [])
    return any(host and not host.startswith("/") for host in hosts)
