"""Warns about secrets on unencrypted volumes, unless the operator has declared encryption that the host cannot see."""

from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.errors import UsageError
from keystead.host import volumes
from keystead.host.advice import format_command
from keystead.host.setup_record import read_setup_record, write_setup_record
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message

_MAX_DESCRIPTION_CHARACTERS: Final = 200
_PLACEHOLDER: Final = "DESCRIPTION"


def describe_exposure(data: Path) -> str:
    """Describe the data that a stolen disk would expose; empty if all is encrypted, visibly or by declaration."""
    places = [] if read_setup_record(data).disk_encryption else volumes.list_unencrypted(data)
    if not places:
        return ""
    return f"a copy of the disk can yield this host's secrets, because no encryption is visible for {', '.join(places)}"


def suggest_encryption(root: Path) -> str:
    """Return the next step for a host whose secrets are exposed."""
    return (
        "follow docs/how-to/disk-encryption.md; if the provider or the hardware encrypts the disks: "
        f"{format_command('host', 'declare-encryption', _PLACEHOLDER, root=root)}"
    )


def declare_encryption(root: Path, description: str | None, *, withdraws: bool, as_json: bool) -> int:
    """Record or withdraw the operator's statement about the host's disks; raises OperatorError."""
    if withdraws == (description is not None):
        raise UsageError("give either a description or --withdraw", 'for example: "EBS encryption"')
    text = (description or "").strip()
    if text == _PLACEHOLDER:
        raise UsageError(f"{text} is only a placeholder", 'say what encrypts the disks, such as "EBS encryption"')
    if not withdraws and not (text and text.isprintable() and len(text) <= _MAX_DESCRIPTION_CHARACTERS):
        raise UsageError(
            f"the description must be one line of 1 to {_MAX_DESCRIPTION_CHARACTERS} characters",
            'say what encrypts the disks, such as "EBS encryption"',
        )
    data = existing_host.find_state_directory(root)
    record = read_setup_record(data)
    write_setup_record(data, replace(record, disk_encryption=text))
    if withdraws and not record.disk_encryption:
        print_message("there was no declaration to withdraw")
    if as_json:
        print_json({"disk_encryption": text})
    else:
        print_lines(f"declared, not verified: {text}" if text else "no disk encryption is declared")
    return ExitStatus.DONE
