"""The findings about secrets that need a drill, and about the backups that stay until one has passed."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state.continuous_files import read_failed_drill
from keystead.backup.state.drill_facts import DrillFacts
from keystead.core.backup.last_backups import ROOT_SECRETS, KeptBackup
from keystead.core.backup.ways_back import Trial, WayBack, WayKind, has_way, list_trials
from keystead.core.domain.state import DomainState, MemberRole
from keystead.host.advice import format_command
from keystead.output.formatting import format_time

DRILL_OPTIONS: Final = {WayKind.RECOVERY_MEMBER: ("--medium", "DIRECTORY"), WayKind.HSM: ("--device", "FILE")}
_SECRET_NAMES: Final = {
    WayKind.BACKUP: "the recovery key",
    WayKind.RECOVERY_MEMBER: "the recovery member",
    WayKind.HSM: "the HSM of",
}


def find_due_drills(facts: DrillFacts, ways: Sequence[WayBack], data: Path, now: int) -> Iterator[Finding]:
    """Yield a warning for each secret that no recent drill has tried, because nothing else shows that it exists."""
    log = facts.log
    trials = list_trials(ways, facts.recipients, log.drills)
    is_in_doubt = bool(log.domain_reverted_at) and not has_way(ways, WayKind.BACKUP)
    due = [trial for trial in trials if log.is_due(trial.tried, now)]
    with_members = [trial for trial in due if trial.kind is not WayKind.BACKUP]
    if with_members and len(facts.recipients) <= 1:  # their drills try the only recovery key too
        due = with_members
    for trial in due:
        what = f"no drill has opened the backups with {describe_secret(trial)}"
        kind = choose_simplest_way(ways) if trial.kind is WayKind.BACKUP else trial.kind
        step = _format_drill_command(kind, facts, data)
        if trial.tried is not None:
            what += f" since {format_time(trial.tried)}"
        elif is_in_doubt:
            what += " since the domain went back in time"
        if log.interval_days or is_in_doubt:
            yield Finding("drill-required", Severity.WARNING, what, step)
        elif trial.tried is None:
            yield Finding("no-drill", Severity.WARNING, what, step)
        else:
            yield Finding("drill-overdue", Severity.WARNING, what, step)


def find_failed_drill(data: Path, ways: Sequence[WayBack]) -> Iterator[Finding]:
    """Yield a warning if a drill has shown that the backups do not restore; raises OSError."""
    if failed := read_failed_drill(data):
        what = f"no drill has opened the backups since one failed at {format_time(failed.time)}: {failed.reason}"
        step = _format_drill_command(choose_simplest_way(ways), DrillFacts(is_automatic=True), data)
        yield Finding("drill-failed", Severity.WARNING, what, step, separator="; correct that, and run ")


def choose_simplest_way(ways: Sequence[WayBack]) -> WayKind:
    """Return the kind of secret with which a drill of a recovery key opens the keys."""
    return ways[0].kind if ways else WayKind.BACKUP


def find_kept_backups(facts: DrillFacts, state: DomainState, data: Path) -> Iterator[Finding]:
    """Yield a note for each backup that does not expire."""
    for kept in facts.kept:
        condition, step = explain_release(kept, facts, state, data)
        yield Finding("last-backup-kept", Severity.NOTE, f"the backup {kept.file} stays until {condition}", step)


def explain_release(kept: KeptBackup, facts: DrillFacts, state: DomainState, data: Path) -> tuple[str, str]:
    """Return what a kept backup waits for, and the next step."""
    removed = " and ".join(key for key in kept.recipients if key not in facts.recipients)
    reminder = f" (until then, keep the removed recovery key {removed})" if removed and facts.recipients else ""
    if not kept.awaited:
        return f"a newer one can be opened{reminder}", "see docs/reference/backups.md#ways-back"
    members = [member for member in state.members if member.id.hex() in kept.awaited]
    if members and ROOT_SECRETS not in kept.awaited:
        kind = WayKind.RECOVERY_MEMBER if members[0].role is MemberRole.RECOVERY else WayKind.HSM
        trial = Trial(kind, [members[0].name])
    else:
        trial = Trial(WayKind.BACKUP, [name for name in kept.awaited if name in facts.recipients])
    condition = f"a drill passes here with {describe_secret(trial)}{reminder}"
    return condition, _format_drill_command(trial.kind, facts, data)


def describe_secret(trial: Trial) -> str:
    """Name the secret that a drill tries."""
    return f"{_SECRET_NAMES[trial.kind]} {' or '.join(trial.names)}".rstrip()


def _format_drill_command(kind: WayKind, facts: DrillFacts, data: Path) -> str:
    source = () if facts.is_automatic else ("--from", "TARGET")
    options = (*source, "--recovery-key", "FILE", *DRILL_OPTIONS.get(kind, ()))
    return format_command("backup", "drill", *options, data=data)
