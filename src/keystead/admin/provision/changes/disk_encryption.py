"""Warns about secrets on unencrypted volumes, unless the operator has declared encryption that the host cannot see."""

from pathlib import Path
from typing import Final

from keystead.host import volumes
from keystead.host.advice import format_command
from keystead.host.config.applied import read_declarations

DESCRIPTION_PLACEHOLDER: Final = "DESCRIPTION"


def describe_exposure(data: Path) -> str:
    """Describe the data that a stolen disk would expose; empty if all is encrypted, visibly or by declaration."""
    places = [] if read_declarations(data).disk_encryption else volumes.list_unencrypted(data)
    if not places:
        return ""
    return f"a copy of the disk can yield this host's secrets, because no encryption is visible for {', '.join(places)}"


def suggest_encryption(root: Path) -> str:
    """Return the next step for a host whose secrets are exposed."""
    return (
        "follow docs/how-to/disk-encryption.md; if the provider or the hardware encrypts the disks: "
        f"{format_command('host', 'declare-encryption', DESCRIPTION_PLACEHOLDER, root=root)}"
    )
