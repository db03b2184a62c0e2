"""The file in the domain's directory through which front ends learn the faults of their host's backups.

It has only codes, so it names no target. Its modification time shows that the coordinator still stands by them.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.core.backup.health import BackupFault
from keystead.host.system import HostDisk

BACKUP_HEALTH_FILE: Final = "backup-health"
PUBLISH_INTERVAL_SECONDS: Final = 2.0
_MAX_AGE_MS: Final = 30_000


def publish_backup_faults(directory: Path, faults: Sequence[BackupFault] | None) -> None:
    """Store or confirm the faults; None if backups are off. After an error, the file soon counts as outdated."""
    disk = HostDisk(directory, public=True)
    with suppress(OSError):
        stored = disk.read(BACKUP_HEALTH_FILE)
        if faults is None:
            if stored is not None:
                disk.unlink(BACKUP_HEALTH_FILE)
        elif stored == (content := " ".join(faults).encode()):
            os.utime(directory / BACKUP_HEALTH_FILE)
        else:
            disk.write(BACKUP_HEALTH_FILE, content)


def read_backup_faults(directory: Path, now: int) -> list[BackupFault] | None:
    """Return the faults; None unless a coordinator has confirmed them lately, with codes that this version knows."""
    with suppress(OSError, ValueError):
        age_ms = now - (directory / BACKUP_HEALTH_FILE).stat().st_mtime * 1000
        content = HostDisk(directory).read(BACKUP_HEALTH_FILE)
        if content is not None and abs(age_ms) <= _MAX_AGE_MS:
            return list(map(BackupFault, content.decode().split()))
    return None
