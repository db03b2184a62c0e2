"""An operator's declarations about one production host.

The record is in the ``run`` directory, which backups leave out, because it does not hold for a restored host.
"""

from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import OperatorError
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.system import HostDisk

_FILE: Final = "setup.json"


class SetupRecord(msgspec.Struct, frozen=True):
    """The facts about a host that no service needs."""

    operator_keys: tuple[str, ...] = ()
    """The key files that ``keystead init`` was given."""
    disk_encryption: str = ""
    """What encrypts the disks where the host cannot see it, in the operator's words."""


def read_setup_record(data: Path) -> SetupRecord:
    """Return the record, which is empty if there is none; raises OperatorError if it is damaged."""
    try:
        return msgspec.json.decode(HostDisk(data / RUN_DIRECTORY).read(_FILE) or b"{}", type=SetupRecord)
    except msgspec.DecodeError as error:
        raise OperatorError(f"{data / RUN_DIRECTORY / _FILE} is damaged: {error}", "remove the file") from None


def write_setup_record(data: Path, record: SetupRecord) -> None:
    """Replace the record."""
    HostDisk(data / RUN_DIRECTORY, public=True).write(_FILE, msgspec.json.encode(record))
