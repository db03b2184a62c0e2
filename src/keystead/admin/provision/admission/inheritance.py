"""The settings that an admitted host receives from the host that admits it."""

from pathlib import Path

import msgspec

from keystead.admin.backup.settings.inheritance import InheritedBackups, enable_inherited_backups, export_backups
from keystead.admin.provision.existing_host import find_state_directory
from keystead.admin.provision.setup.inherit import apply_settings
from keystead.backup.settings.reading import read_settings
from keystead.backup.settings.value import InstallationSettings
from keystead.host.terminal import print_message
from keystead.output.printing import TerminalDialog


class Inheritance(msgspec.Struct, frozen=True):
    """The settings that a backup carries too, and the recipients of backups, which it never carries."""

    installation: InstallationSettings
    backups: InheritedBackups | None


def read_inheritance(root: Path) -> Inheritance:
    """Read this host's settings and secrets; raises OperatorError."""
    return Inheritance(read_settings(root), export_backups(find_state_directory(root)))


def apply_inheritance(root: Path, inheritance: Inheritance) -> bool:
    """Give this host the settings, and return whether it lacked any; raises OperatorError. It can be repeated."""
    data = find_state_directory(root)
    before = read_settings(root)
    apply_settings(root, inheritance.installation)
    if inheritance.backups is None:
        print_message("warning: the sending host takes no automatic backups, so this host has inherited none")
    else:
        enable_inherited_backups(data, inheritance.backups, TerminalDialog())
    return read_settings(root) != before
