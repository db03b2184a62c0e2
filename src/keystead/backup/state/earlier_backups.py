"""Reads a restored host's record of the backups from before its restore."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.backup.state import copy_mark, state_files
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.errors import OperatorError, Refusal
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostDisk

EARLIER_BACKUPS_FILE: Final = "earlier-backups"
"""In the coordinator's directory. In a pod it is a link into the coordinator's Secret."""


def read_earlier_backups(data: Path) -> list[EarlierBackup]:
    """Return the record; nothing if it is missing or unreadable, so that the backups stay."""
    with suppress(OSError, OperatorError, Refusal):
        content = HostDisk(data / COORDINATOR_SERVICE).read(EARLIER_BACKUPS_FILE) or b"[]"
        return state_files.decode_state_file(EARLIER_BACKUPS_FILE, content, list[EarlierBackup])
    return []


def read_backups_that_may_expire(data: Path) -> list[EarlierBackup]:
    """Return the superseded backups, unless this host is a copy, whose original may still need them."""
    superseded = [backup for backup in read_earlier_backups(data) if backup.is_superseded]
    return superseded if superseded and copy_mark.read_standing(data) is copy_mark.Standing.ORIGINAL else []
