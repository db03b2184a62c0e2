"""Reads the configuration of a production host that is already set up."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from keystead.admin.common import systemd_units
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import ForbiddenError, NotFoundError
from keystead.host.config import production
from keystead.host.data_directory import DataDirectory
from keystead.host.service_names import FRONT_END_SERVICE
from keystead.host.state_volume import require_state_volume
from keystead.primitives import presence


def find_state_directory(root: Path) -> Path:
    """Return the data directory of the production host under ``root``; raises NotFoundError if there is none."""
    require_state_volume(root)
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    front_end = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY / f"{FRONT_END_SERVICE}.toml")
    if DataDirectory(state).read_installation() is None or not presence.exists(front_end):
        raise NotFoundError(
            f"there is no production host in {root}",
            "set one up with keystead init. For keystead up, change its options instead, such as --tls-cert",
        )
    return state


def read_configurations(root: Path) -> Mapping[str, Any]:
    """Return the configuration of each of the host's services, by name; raises OperatorError."""
    directory = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    services = production.list_configurable_services(prepend_root_directory(root, production.STATE_DIRECTORY))
    return production.load_configurations(directory, services)


def is_in_containers(root: Path) -> bool:
    """Return whether the command runs in a container of the containers layout, which has no systemd units."""
    return root == Path("/") and not systemd_units.are_units_installed()


def read_accounts(root: Path) -> production.UnixUsersAndGroups:
    """Return the users and groups that own the host's files; raises NotFoundError."""
    return production.CONTAINER_ACCOUNTS if is_in_containers(root) else production.read_unix_accounts(root)


def require_units(root: Path) -> None:
    """Raise ForbiddenError in a container, where a command cannot start another service."""
    if is_in_containers(root):
        raise ForbiddenError("this host has no systemd units", "for containers, follow docs/how-to/containers.md")
