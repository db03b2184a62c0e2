"""Reads the configuration of a production host that is already set up."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from keystead.admin.common import systemd_units
from keystead.admin.domain import files
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.admin.provision.upgrade.settings_migration import migrate_host_settings
from keystead.core.domain.state import DomainState, derive_operator_id
from keystead.core.text import decode_text
from keystead.errors import ForbiddenError, NotFoundError, OperatorError
from keystead.host.config import applied, production
from keystead.host.data_directory import DataDirectory
from keystead.host.service_names import FRONT_END_SERVICE, locate_operator_key
from keystead.host.state_volume import require_state_volume
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorPublicKey


def find_state_directory(root: Path) -> Path:
    """Return the data directory of the production host under ``root``; raises NotFoundError if there is none."""
    require_state_volume(root)
    state = prepend_root_directory(root, production.STATE_DIRECTORY)
    directory = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    front_end = production.locate_configuration(directory, FRONT_END_SERVICE)
    if DataDirectory(state).read_installation() is None or not presence.exists(front_end):
        raise NotFoundError(
            f"there is no production host in {root}",
            "set one up with keystead init. For keystead up, edit keystead.toml in its data directory",
        )
    return state


@contextmanager
def lock(root: Path) -> Iterator[Path]:
    """Keep other commands from changing the host, and yield its data directory; raises OperatorError."""
    state = find_state_directory(root)
    disk = HostDisk(state)
    disk.lock()
    try:
        with suppress(OperatorError):  # read_settings raises it again if the host has no settings at all
            migrate_host_settings(root)
        yield state
    finally:
        disk.unlock()


def read_settings(root: Path) -> production.ProductionSettings:
    """Return the applied settings. A host of an earlier version first gets its file. Raises OperatorError."""
    directory = prepend_root_directory(root, production.CONFIGURATION_DIRECTORY)
    if not applied.has_record(directory):
        migrate_host_settings(root)
    if (settings := applied.read_record(directory, production.ProductionSettings)) is None:
        raise NotFoundError(f"there is no production host in {root}", "set one up with keystead init")
    return settings


def find_operator_name(state: Path, domain: DomainState, service: str) -> str:
    """Return the name under which the domain lists a service's key, if it does. That of the link is the host's."""
    path = state / f"{locate_operator_key(service)}.pub"
    if not presence.exists(path):
        return ""
    key = OperatorPublicKey.from_line(decode_text(files.read_file_owned_by_service(path)))
    operator = domain.find_operator(derive_operator_id(key))
    return "" if operator is None else operator.name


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
