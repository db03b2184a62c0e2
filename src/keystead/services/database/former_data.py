"""The data directories that this host's server set aside before it cloned the database again.

A former primary may hold changes that no other server has. Normally none of them was acknowledged. But after a forced
failover they may be the last copy of keys, so they are set aside, and removed only within documented limits.
"""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.primitives import presence

OLD_DATA_RETENTION_DAYS: Final = 7
MAX_OLD_DATA_DIRECTORIES: Final = 10
MAX_DISK_FRACTION_FOR_OLD_DATA: Final = 0.25
_OLD_DATA_DIRECTORY_RETENTION_MS: Final = OLD_DATA_RETENTION_DAYS * 24 * 3600 * 1000
_DIRECTORY_TIMESTAMP_FORMAT: Final = "%Y%m%dT%H%M%S.%fZ"
_OLD_DATA_DIRECTORY_NAME_PATTERN: Final = re.compile(r"[0-9]{8}T[0-9]{6}\.[0-9]{6}Z")


class OldDataDirectory(msgspec.Struct, frozen=True):
    """One data directory that was set aside."""

    path: Path
    set_aside_at_ms: int
    size_bytes: int


def format_old_data_directory_name(now_ms: int) -> str:
    """Return the timestamp that is used as the name of a replaced PostgreSQL data directory."""
    return datetime.fromtimestamp(now_ms / 1000, UTC).strftime(_DIRECTORY_TIMESTAMP_FORMAT)


def list_old_data_directory_paths(folder: Path) -> list[Path]:
    """Return the paths of the old PostgreSQL data directories in ``folder``, oldest first.

    A directory that an operator has renamed is not listed, and is therefore never deleted.
    """
    return sorted(path for path in presence.glob(folder, "*") if _OLD_DATA_DIRECTORY_NAME_PATTERN.fullmatch(path.name))


def list_old_data_directories(folder: Path) -> list[OldDataDirectory]:
    """Return the old PostgreSQL data directories in ``folder`` with their ages and sizes, oldest first."""
    copies = []
    for path in list_old_data_directory_paths(folder):
        with suppress(ValueError):
            time = datetime.strptime(path.name, _DIRECTORY_TIMESTAMP_FORMAT).replace(tzinfo=UTC)
            copies.append(OldDataDirectory(path, round(time.timestamp() * 1000), measure_directory_size(path)))
    return copies


def measure_directory_size(directory: Path) -> int:
    """Return the total size in bytes of all files below a directory; 0 if the directory does not exist."""
    size = 0
    # An old copy on a damaged part of the disk must not stop the database from getting a new one.
    for parent, _, names in os.walk(directory, onerror=lambda _: None):
        for name in names:
            with suppress(FileNotFoundError):
                size += Path(parent, name).lstat().st_size
    return size


def select_expired_data_directories(
    copies: Sequence[OldDataDirectory], now_ms: int, disk_bytes: int, measure_age: AgeMeter = measure_clock_age
) -> list[OldDataDirectory]:
    """Return the old PostgreSQL data directories that exceed the limits on age, number or total size.

    ``copies`` lists all old data directories, oldest first. The newest directory expires only by age.
    """
    recent = [copy for copy in copies if measure_age(copy.set_aside_at_ms, now_ms) < _OLD_DATA_DIRECTORY_RETENTION_MS]
    kept = recent[-MAX_OLD_DATA_DIRECTORIES:]
    while len(kept) > 1 and sum(copy.size_bytes for copy in kept) > MAX_DISK_FRACTION_FOR_OLD_DATA * disk_bytes:
        del kept[0]
    return [copy for copy in copies if copy not in kept]
