"""Writes the settings of an installation into the configuration and the directories of a host's services.

The settings choose no path and no field: both come from this version's tables.
"""

from pathlib import Path
from typing import Any

import msgspec

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, service_files
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.settings.reading import list_operator_files
from keystead.backup.settings.value import FILE_FIELDS, PRIVATE_KEY_FIELDS, SECRET_FILES, InstallationSettings
from keystead.errors import OperatorError
from keystead.host import listener
from keystead.host.config import production
from keystead.host.config.shared_fields import RESTORED_FIELDS, SHARED_FIELDS, encode_fields
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence


def write_settings(root: Path, settings: InstallationSettings) -> list[str]:
    """Apply the settings to the services that the host has, and return those that must restart."""
    current = existing_host.read_configurations(root)
    overrides, changed = {}, set()
    for name, configuration in current.items():
        service = name.partition("-")[0]
        if service not in settings.services or service not in {*SHARED_FIELDS, *RESTORED_FIELDS}:
            continue
        before = _read_files(root, service)
        overrides[name] = select_fields(service, settings) | write_files(root, service, settings, configuration)
        if service in SHARED_FIELDS and _has_chosen_port(configuration):
            overrides[name].pop("port", None)
        if before != _read_files(root, service):
            changed.add(service)
    differing = {
        name: {field: value for field, value in fields.items() if encode_fields(current[name]).get(field) != value}
        for name, fields in overrides.items()
    }
    own = existing_host.read_settings(root).overrides
    apply.record_values(root, overrides=own | {name: own.get(name, {}) | new for name, new in differing.items() if new})
    return [name for name in current if differing.get(name) or name.partition("-")[0] in changed]


def select_fields(service: str, settings: InstallationSettings) -> dict[str, Any]:
    """Return the configuration fields that a service inherits."""
    inherited, allowed = settings.services[service], {**SHARED_FIELDS, **RESTORED_FIELDS}[service]
    fields = {name: value for name, value in inherited.fields.items() if name in allowed}
    if inherited.listens_on:  # it must not follow the front end to a wider network
        fields["host"] = inherited.listens_on
    if "host" in fields and not has_address(str(fields["host"])):
        print_message(f"warning: this host lacks the address {fields['host']}, so host in {service}.toml is 127.0.0.1")
        fields["host"] = "127.0.0.1"
    return fields


def has_address(address: str) -> bool:
    """Return whether a service can listen on an address. An empty one, which would mean all of them, does not count."""
    try:
        if address not in {"", "0.0.0.0", "::"}:  # noqa: S104 - only compared
            listener.bind_listener(address, 0).close()
    except OperatorError:
        return False
    return bool(address)


def write_files(
    root: Path, service: str, settings: InstallationSettings, current: msgspec.Struct | None
) -> dict[str, Any]:
    """Write a service's files, and return the fields that name them. Files that an operator has put here stay."""
    inherited = settings.services[service]
    if inherited.secret and service in SECRET_FILES:
        _write_secret(root, service, SECRET_FILES[service], inherited.secret)
    configured = {} if current is None else list_operator_files(service, current)
    fields: dict[str, Any] = {}
    for field in FILE_FIELDS.get(service, ()):
        path = _locate_copy(service, field)
        if field not in inherited.files or configured.get(field, [str(path)]) != [str(path)]:
            continue
        if field in PRIVATE_KEY_FIELDS:
            _write_secret(root, service, path, inherited.files[field])
        else:
            service_files.write_public_file(root, path, inherited.files[field])
        fields[field] = [str(path)] if isinstance(getattr(current, field, None), list) else str(path)
        if field == "tls_cert" and field not in configured:
            print_message(
                f"the {service} service uses a copy of your certificate, which nothing renews",
                f"have your renewal replace {path} and {_locate_copy(service, 'tls_key')}",
            )
    pair = None if settings.certificates is None else settings.certificates.pairs.get(service)
    if inherited.has_tls and pair is not None and not fields and getattr(current, "tls_cert", None) is None:
        service_files.install_pair(root, service, pair)
        return service_files.name_generated_files(service)
    return fields


def _has_chosen_port(configuration: msgspec.Struct) -> bool:
    """Return whether the operator has chosen a port for this host, on which the installation's may be in use."""
    fields = msgspec.structs.fields(configuration)
    return any(field.name == "port" and getattr(configuration, field.name) != field.default for field in fields)


def _locate_copy(service: str, field: str) -> Path:
    name = f"{service}-{field.replace('_', '-')}.pem"
    if field in PRIVATE_KEY_FIELDS:
        return production.STATE_DIRECTORY / service / name
    return production.CONFIGURATION_DIRECTORY / name


def _write_secret(root: Path, service: str, path: Path, content: bytes) -> None:
    if path.parent == production.CONFIGURATION_DIRECTORY:  # systemd reads it as root
        HostDisk(prepend_root_directory(root, path.parent)).write(path.name, content)
    else:
        service_files.write_private_file(root, service, path.name, content)


def _read_files(root: Path, service: str) -> list[bytes]:
    paths = [_locate_copy(service, field) for field in FILE_FIELDS.get(service, ())]
    paths += [SECRET_FILES[service]] if service in SECRET_FILES else []
    files = [prepend_root_directory(root, path) for path in paths]
    return [read_regular_file(file) for file in files if presence.exists(file)]
