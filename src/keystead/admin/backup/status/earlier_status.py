"""Names the backups from before a restore that still exist, and says what ends each of them."""

import os
from collections.abc import Iterator
from pathlib import Path

from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_other_backups, read_state_file
from keystead.backup.state.earlier_backups import read_earlier_backups
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.host.advice import format_command


def describe_earlier_backups(data: Path) -> Iterator[str]:
    """Yield a line for each such backup in this host's target, or where the restore found it; raises OSError."""
    in_own_target = read_other_backups(data)
    settings = read_state_file(data, SETTINGS_FILE, BackupSettings)
    own_target = "" if settings is None else settings.target.rstrip("/")
    for backup in read_earlier_backups(data):
        is_in_own_target = backup.path in in_own_target
        name = backup.path if is_in_own_target else f"{backup.target}/{backup.path}"
        is_in_other_bucket = "://" in backup.target and backup.target.rstrip("/") != own_target  # nobody can look there
        if is_in_own_target or is_in_other_bucket or os.path.lexists(name):
            yield f"{name} (from before a restore; {_describe_end(backup, data, is_in_own_target=is_in_own_target)})"


def _describe_end(backup: EarlierBackup, data: Path, *, is_in_own_target: bool) -> str:
    is_automatic = "/" in backup.path
    if not backup.secrets.recipients:
        return "stays until you delete it, because the restore could not open it with its recovery key"
    if not backup.is_superseded:
        return "stays until you delete it, because it may have key versions that the restore has not kept"
    if is_automatic and not is_in_own_target:
        return "stays until you delete it, because this host does not use that target"
    if copy_mark.is_known_copy(data):
        return f"expires only after {format_command('take-over', data=data)}"
    return "expires like this host's own" if is_automatic else "expires when backup --keep has replaced it there"
