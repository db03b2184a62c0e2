"""Sets up a further security module on a systemd host, or takes one down. An interrupted command can be repeated."""

from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.common import systemd_units
from keystead.admin.domain.files import read_document
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import service_files
from keystead.admin.provision.changes.apply import record_settings
from keystead.admin.provision.setup.install_files import link_data_directory
from keystead.core.domain.state import DomainState
from keystead.errors import ForbiddenError
from keystead.host import service_names as names
from keystead.host.config import production, schema, toml_io
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.endpoint import read_endpoint_file
from keystead.host.system import HostDisk

_LAST_MODULE_FILE: Final = "added-module"
"""Has the last added module's name on this host and its name in the domain."""


def start_module(
    root: Path, domain: DomainState, root_slot: str | None, device: schema.HardwareSecurityModule | None, name: str = ""
) -> tuple[str, str]:
    """Start a module, by default the one that waits for a quorum or else a new one.

    Return its names on this host and in the domain.
    """
    state, current = existing_host.find_state_directory(root), existing_host.read_configurations(root)
    existing_host.require_units(root)
    pin = read_document(Path(device.pin_file)) if device else b""
    name, member = _reserve_names(state, domain, name)
    if name in current and root_slot not in {None, current[name].root_slot}:
        raise ForbiddenError(
            f"{name} already keeps its root secret in {current[name].root_slot}", "omit --root-slot and --device"
        )
    settings = existing_host.read_settings(root)
    modules, devices = dict(settings.modules), dict(settings.devices)
    modules.setdefault(name, root_slot == "memory")
    domain_id, device_service = domain.domain.hex().encode(), names.format_device_service_name(name)
    service_files.write_private_file(root, name, names.locate_domain_id_file_of_module(name).name, domain_id)
    if device is not None:
        devices[name] = device
        service_files.write_private_file(root, name, names.HSM_CONFIG_FILE, toml_io.dump(device).encode())
        service_files.write_private_file(root, device_service, production.HSM_PIN_FILE, pin)
        service_files.write_private_file(root, device_service, production.DOMAIN_ID_FILE_OF_HSM_SERVICE, domain_id)
    record_settings(root, replace(settings, modules=modules, devices=devices))
    link_data_directory(state, names.read_module_list(state), read_endpoint_file(state))
    if root != Path("/"):
        raise ForbiddenError(f"{name} is set up, but cannot start in {root}", "repeat the command on the running host")
    services = [device_service, name] if name in devices else [name]
    systemd_units.run_command("systemctl", "enable", "--now", *map(systemd_units.format_unit_name, services))
    return name, member


def take_module_down(root: Path, name: str) -> None:
    """Stop a module without an HSM, and delete its entries in the host's configuration. Its directory stays."""
    state, settings = existing_host.find_state_directory(root), existing_host.read_settings(root)
    systemd_units.run_command("systemctl", "disable", "--now", systemd_units.format_unit_name(name))
    modules = {other: slot for other, slot in settings.modules.items() if other != name}
    record_settings(root, replace(settings, modules=modules))
    names.write_module_list(state, [other for other in names.read_module_list(state) if other != name])


def _reserve_names(state: Path, domain: DomainState, wanted: str) -> tuple[str, str]:
    disk, listed = HostDisk(state / RUN_DIRECTORY), names.read_module_list(state)
    name, _, member = (disk.read(_LAST_MODULE_FILE) or b"").decode().partition(" ")
    if name not in listed or wanted not in {"", name} or any(other.name == member for other in domain.members):
        name, host = (
            wanted or names.choose_new_module_name(state),
            existing_host.find_operator_name(state, domain, names.HOST_LINK_SERVICE),
        )
        member = f"{host}-{name}" if host else name
        disk.write(_LAST_MODULE_FILE, f"{name} {member}".encode())
        names.write_module_list(state, list(dict.fromkeys((*listed, name))))
    return name, member
