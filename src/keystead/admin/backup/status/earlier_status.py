"""Names the backups from before a restore that still exist, and says what ends each of them."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from keystead.admin.backup.common.time_limit import call_in_time
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_other_backups, read_state_file, read_target_report
from keystead.backup.state.earlier_backups import read_earlier_backups
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.errors import PeerUnavailable
from keystead.host.advice import format_command


class RemainingBackup(NamedTuple):
    """A backup from before a restore that still exists, or may."""

    place: str
    """The target or directory that has it now."""
    backup: EarlierBackup
    is_in_own_target: bool

    @property
    def reason_to_stay(self) -> str:
        """Why it never expires; empty if it does."""
        if not self.backup.secrets.recipients:
            return "the restore could not open it with its recovery key"
        if not self.backup.is_superseded:
            return "it may have keys or changes that the restore has left out"
        if "/" in self.backup.path and not self.is_in_own_target:
            return "this host does not use that target"
        return ""


def list_remaining_backups(data: Path) -> list[RemainingBackup]:
    """Return each such backup in this host's target, or where the restore found it; raises OSError."""
    in_own_target = read_other_backups(data)
    settings = read_state_file(data, SETTINGS_FILE, BackupSettings)
    own_target = "" if settings is None else settings.target.rstrip("/")
    remaining, hanging = [], set()
    for backup in read_earlier_backups(data):
        if backup.path in in_own_target:
            remaining.append(RemainingBackup(own_target, backup, is_in_own_target=True))
        elif "://" in backup.target:
            if backup.target.rstrip("/") != own_target:  # nobody can look there
                remaining.append(RemainingBackup(backup.target, backup, is_in_own_target=False))
        elif backup.target not in hanging:
            try:
                if call_in_time(os.path.lexists, f"{backup.target}/{backup.path}"):
                    remaining.append(RemainingBackup(backup.target, backup, is_in_own_target=False))
            except PeerUnavailable:
                hanging.add(backup.target)
    return remaining


def is_lasting(remaining: RemainingBackup, data: Path) -> bool:
    """Whether a backup stays even if the restored host, which may have no target yet, goes on as advised."""
    awaits_target = remaining.backup.is_superseded and read_target_report(data) is None
    return bool(remaining.reason_to_stay) and not awaits_target


def describe_earlier_backups(data: Path, *, only_expiring: bool = False) -> Iterator[str]:
    """Yield a line for each such backup; raises OSError."""
    for remaining in list_remaining_backups(data):
        if not (only_expiring and is_lasting(remaining, data)):
            path = remaining.backup.path
            name = path if remaining.is_in_own_target else f"{remaining.place}/{path}"
            yield f"{name} (from before a restore; {_describe_end(remaining, data)})"


def _describe_end(remaining: RemainingBackup, data: Path) -> str:
    if remaining.reason_to_stay:
        return f"stays until you delete it, because {remaining.reason_to_stay}"
    if copy_mark.is_known_copy(data):
        return f"expires only after {format_command('take-over', data=data)}"
    is_automatic = "/" in remaining.backup.path
    return "expires like this host's own" if is_automatic else "expires when backup --keep has replaced it there"
