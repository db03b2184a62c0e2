"""The file that turns on emergency mode (``core.emergency_mode``) for the services of one host."""

from pathlib import Path
from typing import Final

EMERGENCY_FILE: Final = "emergency"
"""Next to the server list file. Holds the expiry time, in decimal milliseconds since the Unix epoch."""
_MAX_FILE_BYTES: Final = 32


def read_expiry(directory: Path) -> int | None:
    """Return the expiry time in a directory's file; None if the file is missing or damaged."""
    try:
        with (directory / EMERGENCY_FILE).open("rb") as file:
            return int(file.read(_MAX_FILE_BYTES))
    except OSError, ValueError:
        return None
