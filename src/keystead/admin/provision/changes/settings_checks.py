"""Checks a change of settings against a production host, so that no service fails at its next start."""

import ipaddress
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from keystead.admin.common import clone_checks
from keystead.admin.provision import existing_host, up
from keystead.admin.provision.changes.settings_plan import SERVERS, SettingsPlan
from keystead.admin.provision.database import database_password
from keystead.admin.provision.setup import archive_directories, certificate_checks, storage_setup
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.bootstrap.runtime.service_config import parse_tcp_address
from keystead.core.database_urls import split_database_url
from keystead.errors import NotFoundError, UsageError
from keystead.host import compose, listener
from keystead.host import service_names as names
from keystead.host.certificate_store import uses_generated_files
from keystead.host.commands.table import COMMANDS
from keystead.host.config import production, request_quotas, schema
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import flatten_settings
from keystead.host.config.toml_io import load
from keystead.primitives import presence


def check_plan(root: Path, plan: SettingsPlan) -> None:
    """Raise OperatorError if the host cannot follow a change. What stays the same is not checked again."""
    settings = plan.desired
    check_values(settings)
    check_services(plan.after, [name for name in plan.after if plan.after[name] != plan.before.get(name)])
    _check_certificates(root, plan)
    _check_addresses(root, plan)
    for service in {names.AUDIT_ARCHIVER_SERVICE, names.STORAGE_SERVICE} & {*plan.added}:
        # A clone must not begin to write where its original does.
        clone_checks.check_command(COMMANDS[f"host add-service {service}"], existing_host.find_state_directory(root))
    if "audit_archives" in plan.touched:
        check_archives(root, settings.audit_archives, is_in_containers=existing_host.is_in_containers(root))
    if settings.object_store is not None and plan.touched & {"object_store", "object_store_credentials"}:
        existing_host.require_units(root)
        storage_setup.check_object_store(settings)
        if needs_object_store_credentials(root, plan):
            storage_setup.read_credentials_file(settings.object_store_credentials)
    if settings.key_stores is not None and "key_stores" in plan.touched:
        existing_host.require_units(root)
        check_key_store_backends(prepend_root_directory(root, settings.key_stores))
    if settings.database is not None and plan.touched & {"database", "database_password"}:
        check_database_files(settings.database, root)
        password = settings.database_password if "database_password" in plan.touched else None
        database_password.require_access(root, settings, password)


def needs_object_store_credentials(root: Path, plan: SettingsPlan) -> bool:
    """Return whether the storage service is to get a new copy of its access key."""
    copy = production.STATE_DIRECTORY / names.STORAGE_SERVICE / production.OBJECT_STORE_CREDENTIALS_FILE
    is_named = "object_store_credentials" in plan.touched and plan.desired.object_store_credentials is not None
    is_missing = "object_store" in plan.touched and not presence.exists(prepend_root_directory(root, copy))
    return plan.desired.object_store is not None and (is_named or is_missing)


def check_values(settings: HostSettings) -> None:
    """Raise UsageError for settings that no production host can follow."""
    for path, value in flatten_settings(settings).items():
        if value == 0 and path[-1].endswith("port"):
            raise UsageError(f"{'.'.join(path)} is 0, which only keystead up takes", "choose a fixed port")
    if settings.storage or settings.weed:
        raise UsageError("only keystead up has an embedded object store", "set object_store instead of storage")
    _check_paths(settings)
    if settings.address:
        parse_tcp_address(settings.address)
        if not settings.name:
            raise UsageError("a host needs a name before other hosts can connect to it", "omit address, or add a name")
    if not settings.disk_encryption.isprintable():
        raise UsageError("disk_encryption must be one line", 'say what encrypts the disks, such as "EBS encryption"')
    certificate_checks.check_tls_names(settings.tls_names)
    certificate_checks.check_tls_names(settings.kmip.tls_names if settings.kmip else ())
    up.check_issuer_hosts(settings.issuer_hosts)
    up.check_identity_names(settings.identity_names, has_service=True)


def _check_paths(settings: HostSettings) -> None:
    if settings.key_stores not in {None, production.KEY_STORE_BACKENDS_FILE}:
        raise UsageError(
            f"the key store service cannot use {settings.key_stores}",
            f"move it to {production.KEY_STORE_BACKENDS_FILE}, and name that file",
        )
    files = (*settings.attestation_roots, settings.database_password, settings.object_store_credentials)
    for file in files:
        if file is not None and not file.is_absolute():
            raise UsageError(f"{file} is a relative path", "give an absolute path")


def check_services(configurations: Mapping[str, Any], changed: Sequence[str]) -> None:
    """Raise UsageError if one of the ``changed`` services could not start with its configuration."""
    ports = {name: entry.port for name, entry in configurations.items() if hasattr(entry, "port")}
    for name in changed:
        configuration = configurations[name]
        request_quotas.check_rates(getattr(configuration, "request_quotas", {}))
        for other, port in ports.items():
            if other != name and port == ports.get(name):
                raise UsageError(f"the {name} and {other} services cannot both use port {port}", "choose another port")
        if name in SERVERS:
            _check_server(name, configurations)


def _check_server(name: str, configurations: Mapping[str, Any]) -> None:
    server = configurations[name]
    if server.tls_cert is None and not listener.is_loopback(server.host):
        raise UsageError(
            f"the {name} service needs TLS because {server.host} can be reached from other hosts",
            "add --tls-name NAME, or --tls-cert and --tls-key; in the file, tls_names, or tls_cert and tls_key",
        )
    for other in {names.IDENTITY_SERVICE, names.KMIP_SERVICE} & configurations.keys():
        if (key := configurations[other].tls_key) and key == configurations[names.FRONT_END_SERVICE].tls_key:
            raise UsageError(
                f"the {other} service needs its own TLS key, or else a compromised front end could impersonate it",
                "specify a certificate with another key",
            )
    for proxy in server.trusted_proxies:
        try:
            ipaddress.ip_network(proxy)
        except ValueError as error:
            raise UsageError(
                f"in trusted_proxies, {error}", "give an address, or a range such as 10.0.0.0/28"
            ) from None


def _check_certificates(root: Path, plan: SettingsPlan) -> None:
    for name in SERVERS:
        server = plan.after.get(name)
        if server is None or server.tls_cert is None or uses_generated_files(name, server):
            continue
        if plan.names_certificate_anew(name):
            # A key in the service's own directory is a copy that may not exist yet.
            is_copy = server.tls_key == str(production.STORAGE_CERTIFICATE_KEY_FILE)
            if not is_copy:
                certificate_checks.check_certificate_files(Path(server.tls_cert), Path(server.tls_key or ""), root)
                certificate_checks.require_readable_by_service(name, (server.tls_cert, server.tls_key), root)
            if name != names.STORAGE_SERVICE or server.tls_cert != plan.after[names.FRONT_END_SERVICE].tls_cert:
                listener.require_current_certificate(prepend_root_directory(root, Path(server.tls_cert)))
    if "attestation_roots" in plan.touched:
        certificate_checks.require_readable_by_service(names.SECURITY_MODULE, plan.desired.attestation_roots, root)


def _check_addresses(root: Path, plan: SettingsPlan) -> None:
    if root != Path("/") or existing_host.is_in_containers(root):
        return
    own_ports = {entry.port for entry in plan.before.values() if hasattr(entry, "port")}
    for name, entry in plan.after.items():
        if hasattr(entry, "port") and plan.is_field_changed(name, "host", "port"):
            is_started = presence.exists(production.CONFIGURATION_DIRECTORY / f"{name}.toml") and name in plan.added
            port = 0 if entry.port in own_ports or is_started else entry.port
            listener.bind_listener(entry.host, port, f"choose another address or port for the {name} service").close()


def check_archives(root: Path, destinations: Sequence[str], *, is_in_containers: bool) -> None:
    """Raise OperatorError for an archive that the archiver could not reach."""
    if any("://" not in destination and not Path(destination).is_absolute() for destination in destinations):
        raise UsageError(
            "a relative archive path does not work, because the archiver runs in another directory",
            "specify an absolute path",
        )
    up.check_archives(destinations, warns=False)
    if not is_in_containers:
        archive_directories.check_directories(destinations, root)
        return
    for destination in destinations:
        if "://" in destination:
            compose.require_network()
        else:
            compose.require_visible(Path(destination))


def check_key_store_backends(path: Path) -> None:
    """Raise OperatorError unless a file lists the backends of custom key stores."""
    if not presence.exists(path):
        raise NotFoundError(
            f"there is no file {path}",
            "create this file and list your key stores in it; see docs/how-to/custom-key-stores.md",
        )
    load(path, schema.KeyStoreBackends)


def check_database_files(database: str, root: Path) -> None:
    """Raise OperatorError unless the files named in a database URL exist on the host."""
    for option, values in parse_qs(split_database_url(database).query).items():
        if (option, values) == ("sslrootcert", ["system"]):
            continue
        for path in map(Path, values if option in production.URL_PARAMETERS_WITH_FILE_PATHS else ()):
            if not path.is_absolute():
                raise UsageError(
                    f"{path} is relative, but the services run in another directory",
                    f"give an absolute path as {option}",
                )
            if not presence.exists(prepend_root_directory(root, path)):
                raise NotFoundError(
                    f"there is no file {path}, but the database URL refers to it",
                    "copy the file to that path, or correct the URL",
                )
