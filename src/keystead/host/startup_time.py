"""How long to wait for services that start. Each of them first verifies the domain's whole history."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.primitives import presence

_SECONDS_PER_HISTORY_MIB: Final = 10.0
"""One service needs about a quarter of a second. A dozen of them may have to share one busy core."""
_BYTES_PER_MIB: Final = 1024 * 1024


def extend_startup_timeout(seconds: float, *data_directories: Path) -> float:
    """Return a timeout for a new installation plus the time for the histories in these directories."""
    history_bytes = 0
    for data in data_directories:
        for file in presence.glob(data / DOMAIN_DIRECTORY, "*", skips_forbidden=True):
            with suppress(OSError):  # pruned just now
                history_bytes += file.stat().st_size
    return seconds + history_bytes / _BYTES_PER_MIB * _SECONDS_PER_HISTORY_MIB
