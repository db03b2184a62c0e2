"""Reads the configuration of a production host that is already set up."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from keystead.admin.provision.layouts import systemd_units
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import NotFoundError
from keystead.host import service_names
from keystead.host.config import production, schema
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.service_table import SINGLE_INSTANCE_SERVICES
from keystead.host.config.toml_io import load
from keystead.host.data_directory import DataDirectory
from keystead.host.state_volume import require_state_volume


def find_state_directory(root: Path) -> Path:
    """Return the data directory of the production host under ``root``; raises NotFoundError if there is none."""
    require_state_volume(root)
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    front_end = _locate_configuration(root, service_names.FRONT_END_SERVICE)
    if DataDirectory(state).read_installation() is None or not front_end.exists():
        raise NotFoundError(
            f"there is no production host in {root}",
            "set one up with keystead init. For keystead up, change its options instead, such as --tls-cert",
        )
    return state


def read_configurations(root: Path) -> Mapping[str, Any]:
    """Return the configuration of each of the host's services, by name; raises OperatorError."""
    types = {
        service.name: service.schema
        for service in SINGLE_INSTANCE_SERVICES
        if service.name != service_names.DATABASE_AGENT_SERVICE
    }
    modules = service_names.read_module_list(prepend_root_directory(root, production.STATE_DIRECTORY))
    types |= dict.fromkeys(modules, ModuleConfiguration)
    paths = {name: _locate_configuration(root, name) for name in types}
    return {name: load(path, types[name]) for name, path in paths.items() if path.exists()}


def read_hsm_configurations(root: Path) -> list[schema.HardwareSecurityModule]:
    """Return the hardware security modules that the host uses; raises OperatorError."""
    files = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY).glob("device-*.toml")
    return [load(file, schema.DeviceConfiguration) for file in files]


def is_in_containers(root: Path) -> bool:
    """Return whether the command runs in a container of the containers layout, which has no systemd units."""
    return root == Path("/") and not systemd_units.are_units_installed()


def _locate_configuration(root: Path, service: str) -> Path:
    return prepend_root_directory(root, production.CONFIGURATION_DIRECTORY) / f"{service}.toml"
