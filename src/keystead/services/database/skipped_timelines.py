"""Makes PostgreSQL skip timeline numbers that an unreachable server may have used.

A promoted server takes the first number for which it has no history file. If a former primary had begun a timeline with
the same number, Patroni would not notice on its return that the two have diverged, and would use it as a standby.
"""

import os
from pathlib import Path
from typing import Final

_PLACEHOLDER: Final = b"# Skipped: another server may have used this timeline.\n"


def skip_timelines(wal_directory: Path, first: int, last: int) -> None:
    """Write a placeholder for each missing history file in an inclusive range; raises OSError.

    PostgreSQL cannot restart while its newest history file is a placeholder, so it must be promoted next.
    """
    for timeline in range(first, last + 1):
        path = wal_directory / f"{timeline:08X}.history"
        if not path.exists():
            path.write_bytes(_PLACEHOLDER)
    descriptor = os.open(wal_directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def remove_unused_placeholders(wal_directory: Path) -> None:
    """Remove the placeholders that no real timeline follows; raises OSError. Standbys fetch the others."""
    for path in sorted(wal_directory.glob("*.history"), reverse=True):
        if path.read_bytes() not in {_PLACEHOLDER, b""}:  # a power cut can leave one empty
            return
        path.unlink()
