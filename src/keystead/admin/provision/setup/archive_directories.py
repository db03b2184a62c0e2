"""Makes the directories of an audit archive writable for the archiver, whose user may not exist before the setup."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from keystead.admin.provision.layouts import systemd_units
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.errors import UsageError
from keystead.host import safe_paths, service_names, volumes
from keystead.host.config import production
from keystead.host.terminal import print_message


def check_directories(destinations: Iterable[str], root: Path) -> None:
    """Raise OperatorError for a directory that the archiver could not see."""
    for directory in _list_directories(destinations, root) if root == Path("/") else ():
        if systemd_units.is_hidden_from_units(directory):
            raise UsageError(f"the archiver cannot see {directory}", "choose another directory, such as /mnt/archive")


def prepare_directories(destinations: Iterable[str], root: Path) -> None:
    """Create each directory, or take over an empty one. A directory that holds other files keeps its owner."""
    archiver = production.describe_state_directory(service_names.AUDIT_ARCHIVER_SERVICE)
    for directory in _list_directories(destinations, root):
        if not directory.parent.is_dir() or volumes.find_missing_volume(directory) is not None:
            print_message(f"the audit trails stay on this disk until {archiver.user} can write to {directory}")
            continue
        user, group = production.read_unix_accounts(root).look_up_ids(archiver.user, archiver.group)
        # Another user who controls the path could have root hand over any empty directory.
        if not safe_paths.resolve_safely(directory.parent).risk and not directory.is_symlink():
            with suppress(PermissionError):  # a share may refuse both steps; the message below says what to do
                directory.mkdir(mode=0o750, exist_ok=True)
                if directory.stat().st_uid == 0 and {entry.name for entry in directory.iterdir()} <= {"lost+found"}:
                    os.chown(directory, user, group)
        if not directory.is_dir() or directory.stat().st_uid != user:
            print_message(f"the audit trails stay on this disk unless {archiver.user} can write to {directory}")
        elif directory.stat().st_dev == prepend_root_directory(root, production.STATE_DIRECTORY).stat().st_dev:
            print_message(f"warning: the audit archive {directory} is on the same volume as the audit trails")


def _list_directories(destinations: Iterable[str], root: Path) -> list[Path]:
    return [prepend_root_directory(root, Path(destination)) for destination in destinations if "://" not in destination]
