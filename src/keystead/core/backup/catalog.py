"""The full backups that a host takes by itself: when the next one is due, and which old ones can be deleted."""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

import msgspec

from keystead.core.backup.drills import Drill
from keystead.core.backup.last_backups import ROOT_SECRETS, BackupSecrets, KeptBackup, select_last_backups
from keystead.core.clock_gaps import AgeMeter, measure_clock_age

DAY_MS: Final = 86_400_000
DEFAULT_KEPT_BACKUPS: Final = 7
DEFAULT_KEPT_DAYS: Final = 14
INCIDENTAL_ORDER_PREFIX: Final = "incidental-"
"""Marks an order that is only a step of another task. Nobody has agreed that its backup hides a rollback."""
_EXPIRY_GRACE_DAYS: Final = 7


class Proof(StrEnum):
    """The result of testing a backup with nothing but its own content (``spec/encrypted-backups.md``, section 4)."""

    PROVED = "proved"
    CHECKED = "checked"
    FAILED = "failed"


class BackupPolicy(msgspec.Struct, frozen=True):
    """The operators' settings for the automatic backups."""

    keys_digest: str
    """Identifies the settings of the backup writer, which the coordinator cannot read."""
    recipients: tuple[str, ...]
    """The fingerprints of the current recovery keys."""
    drilled: tuple[str, ...] = ()
    """Those with which a drill has succeeded since a recipient was last removed."""
    keep: int = DEFAULT_KEPT_BACKUPS
    keep_days: int = DEFAULT_KEPT_DAYS
    order: str = ""
    """A random value that ``keystead backup now`` changes."""
    harmless_streams: dict[str, int] = {}
    """Other directories beside which a drill has restored this host, each with the last segment that it compared."""


class BackupEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One encrypted full backup."""

    id: str
    stream_id: str
    name: str
    segment_number: int
    """A restore needs the segments after this one."""
    taken: int
    size: int
    sha256: str
    domain_version: int
    domain_keys: tuple[str, ...]
    has_root_secrets: bool
    keys_digest: str
    recipients: tuple[str, ...]
    proof: Proof
    problem: str = ""
    """Why the proof failed."""
    order: str = ""
    is_on_host: bool = False
    """Whether the target would be lost with the disk of the data directory."""
    is_damaged: bool = False
    """Whether the target has failed to return the same bytes."""
    has_way_back: bool = True
    """False if nothing is known to open its keys: no root secret in it, no recovery member, and no HSM of this host."""
    is_unreadable: bool = False
    """Whether it counts as damaged only because of an error, so that it may still be intact."""
    member_ids: tuple[tuple[str, ...], ...] = ()
    """For each way back through a recovery member or an HSM, the members of which any one opens it."""
    settings_digest: str = ""
    """Identifies the applied settings that it has; empty if it has none, or is of version 0.12."""

    @property
    def path(self) -> str:
        """Its place in the target."""
        return f"{self.stream_id}/{self.name}"

    @property
    def secrets(self) -> BackupSecrets:
        """What opens it."""
        own = [(ROOT_SECRETS,)] if self.proof is Proof.PROVED else []
        return BackupSecrets(self.path, self.taken, self.has_way_back, self.recipients, (*own, *self.member_ids))

    @property
    def may_be_usable(self) -> bool:
        """Whether the backup has passed its test, and is not known to be lost."""
        return self.proof is not Proof.FAILED and (self.is_unreadable or not self.is_damaged)

    @property
    def is_usable(self) -> bool:
        """Whether the backup has passed its test, and was intact when it was last read."""
        return self.proof is not Proof.FAILED and not self.is_damaged


def explain_why_due(last: BackupEntry | None, policy: BackupPolicy, domain_version: int, now: int) -> str:
    """Return why another backup is needed after ``last``; empty if none is."""
    if last is None:
        return "the target has no full backup"
    reasons = {
        "the recipients or the choice of root secrets have changed": last.keys_digest != policy.keys_digest,
        "the domain has changed": last.domain_version != domain_version,
        "the last backup is missing or damaged in the target": last.is_damaged,
        "the last backup failed its test": last.proof is Proof.FAILED,
        # The distance counts in both directions, so that a clock that was set back does not stop the backups.
        "the last backup is a day old": abs(now - last.taken) >= DAY_MS,
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


def select_kept(entries: Sequence[BackupEntry], drills: Sequence[Drill]) -> list[KeptBackup]:
    """Return the backups that outlast the retention, whether or not the unreadable ones are intact."""
    kept = select_last_backups([entry.secrets for entry in entries if entry.is_usable], drills)
    kept += select_last_backups([entry.secrets for entry in entries if entry.may_be_usable], drills)
    return list(dict.fromkeys(kept))


def select_expired(
    entries: Sequence[BackupEntry],
    policy: BackupPolicy,
    now: int,
    last_backups: Sequence[KeptBackup],
    measure_age: AgeMeter = measure_clock_age,
) -> list[BackupEntry]:
    """Return the backups to delete. ``entries`` are oldest first, and ``last_backups`` is from ``select_kept``."""
    usable = [entry for entry in entries if entry.is_usable]
    possible = [entry for entry in entries if entry.may_be_usable]
    not_superseded = possible[possible.index(usable[-1]) :] if usable else possible
    newest = [*usable[-policy.keep :], *possible[-policy.keep :], *not_superseded, *entries[-1:]]
    kept = {entry.path for entry in newest} | {backup.file for backup in last_backups}
    max_age_ms = policy.keep_days * DAY_MS
    return [entry for entry in entries if entry.path not in kept and measure_age(entry.taken, now) >= max_age_ms]


def count_overdue(
    entries: Sequence[BackupEntry], policy: BackupPolicy, now: int, last_backups: Sequence[KeptBackup]
) -> int:
    """Return how many backups expired so long ago that an append-only target's own rules should have deleted them."""
    keep = policy.keep + _EXPIRY_GRACE_DAYS  # each day adds a backup
    extended = msgspec.structs.replace(policy, keep=keep, keep_days=policy.keep_days + _EXPIRY_GRACE_DAYS)
    return len(select_expired(entries, extended, now, last_backups))
