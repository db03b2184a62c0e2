"""Writes the certificates and secrets of an installation into the directories of a host's services.

The installation chooses no path: all come from this version's tables.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from keystead.admin.provision.changes import service_files
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.settings.reading import list_operator_files
from keystead.backup.settings.shared import SettingPath, name_service
from keystead.backup.settings.value import (
    FILE_FIELDS,
    PRIVATE_KEY_FIELDS,
    SECRET_FILES,
    TLS_FIELDS,
    InstallationSettings,
    ServiceSettings,
)
from keystead.host import service_names as names
from keystead.host.config import production, shared_fields
from keystead.host.config.production import ProductionSettings
from keystead.host.safe_paths import read_regular_file
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.primitives import presence

_SETTING_BY_FIELD: Final[dict[tuple[str, str], SettingPath]] = {
    (names.SECURITY_MODULE, "attestation_roots"): ("attestation_roots",),
    **{(names.FRONT_END_SERVICE, field): (field,) for field in TLS_FIELDS},
    **{(names.IDENTITY_SERVICE, field): (f"identity_{field}",) for field in TLS_FIELDS},
    **{(names.KMIP_SERVICE, field): ("kmip", field) for field in TLS_FIELDS},
}
"""The other fields of ``FILE_FIELDS`` are overrides."""


class WrittenFiles(NamedTuple):
    """The settings that name the files, and the processes that must restart to read them again."""

    values: dict[SettingPath, Any]
    changed: list[str]


def write_files(root: Path, settings: InstallationSettings, current: ProductionSettings) -> WrittenFiles:
    """Write the files of the installation's services. Files that an operator has put here stay."""
    processes = production.build_configurations(current)
    configurations = shared_fields.select_configurations(processes)
    values: dict[SettingPath, Any] = {}
    changed = set()
    for service in filter(settings.services.__contains__, FILE_FIELDS):
        own = list_operator_files(service, configurations[service]) if service in configurations else {}
        copies = dict(_list_copies(service, settings.services[service], own))
        if service == names.STORAGE_SERVICE and _shares_certificate(root, settings.services[service], current):
            copies = {"tls_key": production.STORAGE_CERTIFICATE_KEY_FILE}
        else:
            values |= _name_copies(service, copies)
        contents = {path: settings.services[service].files[field] for field, path in copies.items()}
        if (secret := settings.services[service].secret) and service in SECRET_FILES:
            contents[SECRET_FILES[service]] = secret
        if [path for path, content in contents.items() if _write(root, service, path, content)]:
            changed.add(service)
        if copies.keys() >= {*TLS_FIELDS} and "tls_cert" not in own:
            print_message(
                f"the {service} service uses a copy of your certificate, which nothing renews",
                f"have your renewal replace {copies['tls_cert']} and {copies['tls_key']}",
            )
    return WrittenFiles(values, [name for name in processes if name_service(name) in changed])


def _shares_certificate(root: Path, inherited: ServiceSettings, current: ProductionSettings) -> bool:
    """Whether the storage service presents the front end's copy of the operator's certificate, with no override."""
    copy = _locate_copy(names.FRONT_END_SERVICE, "tls_cert")
    file = prepend_root_directory(root, copy)
    is_used = current.tls_cert in {None, copy} and presence.exists(file)
    return is_used and read_regular_file(file) == inherited.files.get("tls_cert")


def _list_copies(service: str, inherited: ServiceSettings, own: dict[str, list[str]]) -> Iterator[tuple[str, Path]]:
    for field in FILE_FIELDS[service]:
        copy = _locate_copy(service, field)
        if field in inherited.files and own.get(field, [str(copy)]) == [str(copy)]:
            yield field, copy


def _locate_copy(service: str, field: str) -> Path:
    name = f"{service}-{field.replace('_', '-')}.pem"
    if field in PRIVATE_KEY_FIELDS:
        return production.STATE_DIRECTORY / service / name
    return production.CONFIGURATION_DIRECTORY / name


def _name_copies(service: str, copies: dict[str, Path]) -> dict[SettingPath, Any]:
    values: dict[SettingPath, Any] = {}
    for field, file in copies.items():
        path = _SETTING_BY_FIELD.get((service, field), ("overrides", service, field))
        values[path] = [str(file)] if field == "attestation_roots" else str(file)
        if path in {("tls_cert",), ("kmip", "tls_cert")}:
            values[*path[:-1], "tls_names"] = []
    return values


def _write(root: Path, service: str, path: Path, content: bytes) -> bool:
    """Write a file, and return whether it had another content before."""
    file = prepend_root_directory(root, path)
    if presence.exists(file) and read_regular_file(file) == content:
        return False
    if path.parent != production.CONFIGURATION_DIRECTORY:
        service_files.write_private_file(root, service, path.name, content)
    else:  # systemd reads the archive's credentials as root
        HostDisk(file.parent, public=path not in SECRET_FILES.values()).write(path.name, content)
    return True
