"""When the backups from before a restore expire (``spec/encrypted-backups.md``, section 6)."""

from collections.abc import Sequence

import msgspec

from keystead.core.backup.catalog import DAY_MS, BackupEntry, BackupPolicy
from keystead.core.backup.drills import Drill
from keystead.core.backup.last_backups import BackupSecrets, select_last_backups
from keystead.core.clock_gaps import AgeMeter


class EarlierBackup(msgspec.Struct, frozen=True):
    """A backup of the domain that a restore has found."""

    secrets: BackupSecrets
    """Its path in the target and its time, with the secrets that the restore has used; none if it could not open it."""
    target: str
    last_segment: int
    """Where its stream ended then. A later segment shows that the original went on."""
    is_superseded: bool
    """Whether the restore has shown that it has left out nothing of that stream."""

    @property
    def path(self) -> str:
        """Its place in the target."""
        return self.secrets.file


def select_expired_earlier_backups(
    earlier: Sequence[EarlierBackup],
    entries: Sequence[BackupEntry],
    policy: BackupPolicy,
    drills: Sequence[Drill],
    now: int,
    measure_age: AgeMeter,
) -> list[EarlierBackup]:
    """Return the backups to delete, oldest first. Only the restored host's own ``entries`` count towards ``keep``."""
    own = [entry.secrets for entry in entries if entry.is_usable]
    if len(own) < policy.keep or not own[-1].has_way_back:
        return []
    superseded = sorted((backup for backup in earlier if backup.is_superseded), key=lambda backup: backup.secrets.taken)
    kept = {backup.file for backup in select_last_backups([*(backup.secrets for backup in superseded), *own], drills)}
    return [
        backup
        for backup in superseded
        if backup.path not in kept and measure_age(backup.secrets.taken, now) >= policy.keep_days * DAY_MS
    ]
