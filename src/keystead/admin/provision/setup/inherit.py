"""Gives a restored or admitted host the settings of its installation. Every function can be repeated."""

import dataclasses
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, host_trust, service_files, service_restarts
from keystead.admin.provision.setup import inherited_files
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.host_options import HostOptions
from keystead.backup.settings.value import InstallationSettings
from keystead.backup.state.continuous_files import request_full_backup
from keystead.host import certificate_store
from keystead.host import service_names as names
from keystead.host.advice import format_command
from keystead.host.certificate_store import HTTPS_SERVICES, Certificates
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.service_table import SERVICES
from keystead.host.config.shared_fields import RESTORED_FIELDS, SHARED_FIELDS, encode_fields
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.output.printing import TerminalDialog

_OPTIONAL_SERVICES: Final = tuple(name for name in SHARED_FIELDS if SERVICES[name].enabled_by)


def inherit_options(options: HostOptions, settings: InstallationSettings) -> HostOptions:
    """Return the options that set up the installation's services, except for storage, which needs a secret.

    A service gets a generated certificate until it receives that of the operator.
    """
    front_end = settings.services.get(names.FRONT_END_SERVICE)
    if front_end is None:
        return options
    chosen: dict[str, Any] = {"public_name": options.public_name or settings.name}
    if "--host" not in options.given:
        chosen["host"] = _choose_listen_address(settings.host, options)
    if "--port" not in options.given:
        chosen["port"] = front_end.fields["port"]
    if front_end.has_tls and options.tls_cert is None and not options.tls_names:
        chosen["tls_names"] = (settings.certificates or Certificates()).names or (settings.name,)
    for service in settings.services:
        if service != names.AUDIT_ARCHIVER_SERVICE or not DEPLOYMENT_TARGETS[options.layout].has_pods:
            enabling = _choose_service_options(settings, service)
            chosen |= {name: getattr(options, name) or value for name, value in enabling.items()}
    if names.IDENTITY_SERVICE in settings.services and not options.identity:
        # Next to an operator's certificate, none is generated for the identity service.
        has_certificate = settings.services[names.IDENTITY_SERVICE].has_tls and settings.certificates is not None
        chosen["identity"] = options.tls_cert is None or has_certificate
    return replace(options, **chosen)


def _choose_listen_address(former: str, options: HostOptions) -> str:
    """Return the same address if this host has it. One interface never turns into all of them."""
    for candidate in (former, options.address.rpartition(":")[0].strip("[]")):
        if inherited_files.has_address(candidate):
            return candidate
    print_message(
        f"warning: this host lacks the address {former}, so it listens on {options.host}",
        f"next: {format_command('host', 'endpoint', '--host', 'ADDRESS', root=options.root)}",
    )
    return options.host


def _choose_service_options(settings: InstallationSettings, service: str) -> dict[str, Any]:
    """Return the ``HostSettings`` that enable a service."""
    fields = settings.services[service].fields
    match service:
        case names.EVENT_READER_SERVICE:
            return {"events": True}
        case names.JWKS_FETCHER_SERVICE:
            return {"issuer_hosts": tuple(fields["hosts"])}
        case names.AUDIT_ARCHIVER_SERVICE:
            return {"audit_archives": tuple(fields["destinations"])}
        case names.KMIP_SERVICE:
            tls_names = (settings.certificates or Certificates()).kmip_names
            return {"kmip": TlsServerSettings(port=fields["port"], tls_names=tls_names)}
        case _:
            return {}


def drop_overridden(settings: InstallationSettings, options: HostOptions) -> InstallationSettings:
    """Return the settings without those for which the operator has given an option."""
    overridden = {(names.FRONT_END_SERVICE, "port")} if "--port" in options.given else set()
    if "--audit-keep" in options.given:
        overridden |= {(service, "audit_keep") for service in settings.services}
    if options.public_name not in {"", settings.name} or settings.name not in (options.tls_names or [settings.name]):
        overridden |= {(names.IDENTITY_SERVICE, "names"), (names.STORAGE_SERVICE, "domain_name")}
    renamed = {*HTTPS_SERVICES} if "--tls-name" in options.given else set()
    renamed |= {names.KMIP_SERVICE} if "--kmip-tls-name" in options.given else set()
    services = {}
    for name, service in settings.services.items():
        services[name] = dataclasses.replace(
            service,
            fields={field: value for field, value in service.fields.items() if (name, field) not in overridden},
            files={} if name in renamed else service.files,
            secret=b"" if (name, "object_store") in overridden else service.secret,
        )
    return replace(settings, services=services)


def apply_settings(root: Path, settings: InstallationSettings) -> list[str]:
    """Make a host that is set up follow the settings, apart from backups; raises OperatorError.

    Returns the services that were added, whose keys a quorum may have to approve.
    """
    if settings.certificates is not None and not certificate_store.read_chains(root):
        certificate_store.adopt_certificates(root, settings.certificates)
    changed = inherited_files.write_settings(root, settings.without_services(*RESTORED_FIELDS))
    if settings.certificates is not None:
        host_trust.inherit_certificates(root, settings.certificates)
    if changed:
        service_restarts.restart_services(root, changed)
    added = add_missing_services(root, settings)
    report_left_out(root, settings)
    if changed:
        request_full_backup(existing_host.find_state_directory(root))
    return added


def add_missing_services(root: Path, settings: InstallationSettings) -> list[str]:
    """Add and return the optional services that the host lacks; raises OperatorError."""
    present = existing_host.read_configurations(root)
    missing = [name for name in _OPTIONAL_SERVICES if name in settings.services and name not in present]
    if existing_host.is_in_containers(root) and (left_out := sorted({*missing} - {names.AUDIT_ARCHIVER_SERVICE})):
        print_message(f"warning: this host lacks the services {', '.join(left_out)}", "see docs/how-to/containers.md")
        missing = [name for name in missing if name not in left_out]
    for name in missing:
        inherited_files.write_files(root, name, settings, None)
        chosen = _choose_service_options(settings, name) | (
            {"identity": True} if name == names.IDENTITY_SERVICE else {}
        )
        if name == names.STORAGE_SERVICE:
            chosen["object_store"] = settings.services[name].fields["object_store"]
        apply.change_settings(root, TerminalDialog(), **chosen)
    return missing


def prepare_restored_host(root: Path, incoming: Path, settings: InstallationSettings) -> None:
    """Have the setup install the original's generated certificates."""
    if settings.certificates is None:
        return
    HostDisk(incoming).remove(certificate_store.STORE_FILE)
    if settings.certificates.names:
        certificate_store.adopt_certificates(root, settings.certificates)


def complete_restored_host(options: HostOptions, settings: InstallationSettings) -> None:
    """Write the settings that no option stands for, on a host that has not started yet."""
    root, certificates = options.root, settings.certificates
    inherited_files.write_settings(root, drop_overridden(settings, options))
    if certificates is not None and not certificates.names and not options.tls_names:
        # The setup has generated a whole set in place of the operator's certificate, which no client trusts.
        for service in certificates.pairs.keys() & certificate_store.read_servers(root).keys() & {*HTTPS_SERVICES}:
            service_files.install_pair(root, service, certificates.pairs[service])
        HostDisk(options.state_directory).remove(certificate_store.STORE_FILE)
        certificate_store.adopt_certificates(root, certificates)
    certificate_store.publish_trust(root)
    report_left_out(root, settings)


def report_left_out(root: Path, settings: InstallationSettings) -> None:
    """Name what the other host could not pass on, and what this host has not taken."""
    for item in settings.left_out:
        print_message(f"warning: this host does not inherit {item}")
    for name, configuration in existing_host.read_configurations(root).items():
        own, other = encode_fields(configuration), settings.services.get(name.partition("-")[0])
        if other and (fields := [field for field, value in other.fields.items() if own.get(field) != value]):
            print_message(f"warning: this host does not inherit {', '.join(fields)} in {name}.toml")
