"""Identifies where a continuous backup was enabled, so that a copy of the data directory stays out of its target."""

from pathlib import Path
from typing import Final

import msgspec

from keystead.host.config.pods import COMMAND_DATA_DIRECTORY
from keystead.host.config.production import STATE_DIRECTORY
from keystead.primitives import presence

PLACE_FILE: Final = "place.json"
"""The ``Origin`` at which a service's directory is the original."""
MACHINE_ID_FILE: Final = Path("/etc/machine-id")
TRANSIENT_MACHINE_ID_FILE: Final = Path("/run/machine-id")
"""If ``/etc`` is read-only, systemd mounts this file there, with an ID that may change at every boot."""


class Origin(msgspec.Struct, frozen=True):
    """A data directory on a machine.

    Inode numbers are not part of it: a snapshot that is copied back into place must still be compared with the target.
    """

    directory: str
    machine: str
    """Empty if the machine has no permanent ID."""

    def is_same_place(self, present: Origin) -> bool:
        """Whether this recorded place is the present one. A machine that has lost its permanent ID is another."""
        return self.directory == present.directory and self.machine in {"", present.machine}

    def describe_copy(self) -> str:
        """Return the problem to report in a copy of this directory."""
        machine = f" on machine {self.machine[:8]}" if self.machine else ""
        return f"the continuous backup is stopped, because this data was copied or moved from {self.directory}{machine}"


def identify_origin(data: Path) -> Origin:
    """Return the place of a data directory on this machine."""
    if data == COMMAND_DATA_DIRECTORY:
        data = STATE_DIRECTORY
    try:
        is_transient = presence.exists(TRANSIENT_MACHINE_ID_FILE) and TRANSIENT_MACHINE_ID_FILE.samefile(
            MACHINE_ID_FILE
        )
        machine = "" if is_transient else MACHINE_ID_FILE.read_text(errors="replace").strip()
    except OSError:
        machine = ""
    return Origin(str(data.resolve()), machine)
