"""The backups that outlast every retention, because they may be the last that the operators can open."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from keystead.core.backup.drills import NO_MEMBER, Drill

ROOT_SECRETS: Final = "root-secrets"


class BackupSecrets(msgspec.Struct, frozen=True):
    """The secrets that open one backup."""

    file: str
    taken: int
    has_way_back: bool
    recipients: tuple[str, ...] = ()
    openers: tuple[tuple[str, ...], ...] = ()
    """For each way to the domain keys, ``ROOT_SECRETS`` or the IDs of the members of which any one is enough."""
    sha256: str = ""
    """Of an extra copy as it was tested. Empty in the records of versions up to 0.12, and in those of a restore."""


class KeptBackup(NamedTuple):
    """A backup that must stay."""

    file: str
    awaited: tuple[str, ...] = ()
    """A drill with one of these secrets is the next step to release it. Empty if it needs a newer way back."""
    recipients: tuple[str, ...] = ()
    """The recovery keys that open it."""


def select_last_backups(backups: Sequence[BackupSecrets], drills: Sequence[Drill]) -> list[KeptBackup]:
    """Return the last backup with any way back, and the last of each removed way until its successors are drilled.

    ``backups`` are in the order in which they were taken. The newest one is never returned, and must stay too.
    """
    with_way_back = [backup for backup in backups if backup.has_way_back]
    kept = [
        KeptBackup(backup.file, (), backup.recipients) for backup in with_way_back[-1:] if backup is not backups[-1]
    ]
    restorable = [backup for backup in backups if backup.has_way_back or backup is backups[-1]]
    # A backup without a way back must not stand for a recovery key that also opens a better one.
    for candidates in (backups, restorable):
        recovery_keys = [[(recipient,) for recipient in backup.recipients] for backup in candidates]
        kept += _find_undrilled_changes(candidates, recovery_keys, drills)
    kept += _find_undrilled_changes(backups, [backup.openers for backup in backups], drills)
    return list(dict.fromkeys(kept))


def _find_undrilled_changes(
    backups: Sequence[BackupSecrets], ways: Sequence[Sequence[tuple[str, ...]]], drills: Sequence[Drill]
) -> Iterator[KeptBackup]:
    """Apply the rule to one kind of secret, of which ``ways`` has those of each backup."""
    covered: set[str] = set()
    for index in reversed(range(len(backups))):
        own = {secret for way in ways[index] for secret in way}
        if own <= covered:
            continue
        covered |= own
        if index == len(backups) - 1:
            continue
        successors = [way for way in ways[-1] if own.isdisjoint(way)]
        any_remaining = tuple(secret for way in ways[-1] for secret in way)
        # A secret that opens this backup too must be tried again after the removal.
        since = backups[index].taken + 1 if successors else backups[index + 1].taken
        drilled = _collect_drilled_secrets(drills, since)
        for way in successors or [any_remaining]:
            if drilled.isdisjoint(way):
                yield KeptBackup(backups[index].file, way, backups[index].recipients)


def _collect_drilled_secrets(drills: Sequence[Drill], since: int) -> set[str]:
    secrets = set()
    for drill in drills:
        if drill.time >= since and not drill.is_declared:
            secrets |= {drill.recipient, drill.member}
            if drill.member != NO_MEMBER:  # a drill with a member tests the backup's own root secrets too
                secrets.add(ROOT_SECRETS)
    return secrets
