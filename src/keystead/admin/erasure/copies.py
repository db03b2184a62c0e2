"""Says which backups still hold erased keys, and which secrets a drop replaces."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.status.drill_status import find_kept_backups
from keystead.admin.backup.status.earlier_status import describe_earlier_backups
from keystead.admin.backup.status.lasting_copies import summarize_lasting_copies
from keystead.admin.backup.status.target_status import describe_other_backups, find_unlisted_copies
from keystead.backup.state import continuous_files
from keystead.backup.state.drill_facts import DrillFacts
from keystead.core.backup.catalog import DAY_MS, Proof
from keystead.core.backup.ways_back import Backup, WayKind, find_ways_back
from keystead.core.domain.state import DomainState
from keystead.host.advice import format_command
from keystead.host.retention_clock import RetentionClock
from keystead.host.service_names import COORDINATOR_SERVICE, ROOT_SECRET_FILE_PATTERN
from keystead.host.system import HostClock, HostDisk
from keystead.output.formatting import format_time
from keystead.output.result import Remark

_REMAINING_COPIES: Final = (
    "backups and disk snapshots from before the drop, also of other hosts or targets, still hold the keys until they "
    "are deleted; the modules' root secrets of that time open them"
)
_RENEWAL_STEPS: Final = {
    WayKind.RECOVERY_MEMBER: "renew the recovery member {names} afterwards; see docs/how-to/disaster-recovery.md",
    WayKind.HSM: "back up the HSMs of {names} again afterwards, because their earlier backups open no later backup of "
    "Keystead. Then destroy those, which still open the erased keys",
    WayKind.ROOT_SECRET_FILES: "if you keep a separate copy of the {files} files of {names}, copy them again "
    "afterwards, and destroy the old copy",
}


class RetainedBackup(msgspec.Struct, frozen=True):
    """An automatic backup from before a drop. With the continuous backup, it also holds keys that are younger."""

    file: str
    until: str
    newer_backups_needed: int
    """It is kept beyond ``until`` while these are missing."""
    needs_drill: bool
    """Whether it is the last backup that a removed secret opens, which is kept until a drill succeeds."""


def predict_expiry_of_backups(data: Path, drop_version: int) -> dict[str, int]:
    """Return the earliest expiry of each of this host's automatic backups from before a domain version, by its path."""
    catalog, policy = continuous_files.read_catalog(data), continuous_files.read_policy(data)
    if catalog is None or policy is None:
        return {}
    retention = RetentionClock(HostDisk(data / COORDINATOR_SERVICE), HostClock(), last_ran=0)
    older = [entry for entry in catalog.entries if entry.domain_version < drop_version]
    return {entry.path: retention.predict_expiry(entry.taken, policy.keep_days * DAY_MS) for entry in older}


def read_retained_backups(data: Path, drop_version: int, drills: DrillFacts) -> list[RetainedBackup]:
    """Return this host's automatic backups from before a domain version."""
    catalog, policy = continuous_files.read_catalog(data), continuous_files.read_policy(data)
    if catalog is None or policy is None:
        return []
    expiries = predict_expiry_of_backups(data, drop_version)
    retained = []
    for number, entry in enumerate(catalog.entries, 1):
        if entry.path in expiries:
            newer = sum(later.is_usable for later in catalog.entries[number:])
            backup = RetainedBackup(
                file=entry.path,
                until=format_time(expiries[entry.path]),
                newer_backups_needed=max(0, policy.keep - newer),
                needs_drill=any(kept.awaited for kept in drills.kept if kept.file == entry.path),
            )
            retained.append(backup)
    return retained


def describe_backups(
    backups: Sequence[RetainedBackup], data: Path, state: DomainState, drills: DrillFacts
) -> list[str]:
    """Return the lines of a message about the copies that outlast the drop."""
    lines = [_REMAINING_COPIES]
    if backups:
        lines.append(_summarize_retained_backups(backups))
    return lines + describe_further_copies(data, state, drills)


def describe_further_copies(
    data: Path, state: DomainState, drills: DrillFacts, *, is_target_listed: bool = False
) -> list[str]:
    """Name the backups that do not expire with this host's. A caller that lists the target itself can date those."""
    lines: list[str] = []
    lines += [finding.format_line() for finding in find_kept_backups(drills, state, data)]
    lines += describe_earlier_backups(data, only_expiring=True)
    lines += summarize_lasting_copies(data)
    for other in describe_other_backups(data):
        if not is_target_listed:
            lines.append(f"{other}, if from before the drop, until deleted")
    for remark in find_unlisted_copies(data):
        lines += [remark.text, *remark.details]
    return lines


def _summarize_retained_backups(backups: Sequence[RetainedBackup]) -> str:
    expiry = f"the last is kept until {max(backup.until for backup in backups)}"
    if missing := max(backup.newer_backups_needed for backup in backups):
        expiry += f", and until {missing} more backups are taken"
    listing = format_command("backup", "list")
    return f"this host's automatic backups from before the drop: {len(backups)}; {expiry}; see {listing}"


def describe_replaced_secrets(state: DomainState, data: Path) -> list[Remark]:
    """Return a remark for each copy of a secret that the operators must renew after a drop."""
    catalog = continuous_files.read_catalog(data) if continuous_files.read_policy(data) else None
    has_backed_up_secrets = catalog and catalog.entries and catalog.entries[-1].proof is Proof.PROVED
    steps = [
        _RENEWAL_STEPS[way.kind].format(names=", ".join(way.members), files=ROOT_SECRET_FILE_PATTERN)
        for way in find_ways_back(state, Backup(state.version))
        if not (has_backed_up_secrets and way.kind is WayKind.ROOT_SECRET_FILES)
    ]
    return [Remark(f"the drop replaces the modules' root secrets: {step}") for step in steps]
