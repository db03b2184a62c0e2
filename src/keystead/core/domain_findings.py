"""The findings of ``keystead status`` and ``rotation status`` that a front end can tell, and those that it cannot.

Each has the code and the severity that it has in ``keystead status``. None names a path or a backup target.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from keystead.core.backup.health import MAX_BACKUP_AGE_MS, BackupFault
from keystead.core.domain.change_preview import describe_state_risks
from keystead.core.domain.installation import TokenInstallationStage
from keystead.core.domain.state import DomainKeyStatus, DomainState, MemberRole
from keystead.core.domain_key_rotation.rotation import FINAL_STAGES, RotationStage
from keystead.core.failures import split_obstacle
from keystead.core.protocols.aws_json.extension import (
    DescribeDomainResponse,
    FindingOfDomain,
    RotationOfDomain,
    UncheckedPart,
)

_STATUS_COMMAND: Final = "keystead status"
_ROTATION_STATUS_COMMAND: Final = "keystead rotation status"
_MESSAGE_BY_BACKUP_FAULT: Final = {
    BackupFault.TARGET_MISSING: "the backup target is missing, or has lost its files",
    BackupFault.CONTINUOUS_FAILING: "the continuous backup is failing",
    BackupFault.FULL_FAILING: "automatic full backups are failing",
    BackupFault.FULL_NEEDED: "the continuous backup cannot be restored up to now without a new full backup",
    BackupFault.HOST_ROLLED_BACK: "this host has gone back in time",
    BackupFault.DRILL_FAILED: "no drill has opened the backups since one failed",
}
_NEXT_CHANGE_BY_STAGE: Final = {RotationStage.PLANNED: "add-domain-key", RotationStage.RESEALED: "retire-domain-key"}


def _build_finding(
    code: str,
    message: str,
    *,
    severity: str = "PROBLEM",
    step: str = "see the cause and the next step on the host",
    command: str | None = _STATUS_COMMAND,
) -> FindingOfDomain:
    return FindingOfDomain(code=code, severity=severity, message=message, next_step=step, command=command)


def list_findings(
    domain: DescribeDomainResponse, state: DomainState, faults: Sequence[BackupFault] | None, now: int
) -> list[FindingOfDomain]:
    """Return what needs attention, with the notes last. ``faults`` is None if the coordinator has not reported."""
    findings = [
        *_find_domain_problems(domain),
        *_find_backup_problems(domain, faults, now),
        *_find_rotation_steps(domain, state),
        *(
            _build_finding(risk.code, risk.what, severity="NOTE", step=risk.next_step, command=None)
            for risk in describe_state_risks(state)
        ),
    ]
    return sorted(findings, key=lambda finding: finding.severity == "NOTE")


def list_unchecked(domain: DescribeDomainResponse, faults: Sequence[BackupFault] | None) -> list[UncheckedPart]:
    """Return what only a command on the host can check."""
    unchecked = {}
    if faults is None:
        unchecked["automatic-backups"] = "whether automatic backups are on, and reach their target"
    unchecked["backup-target"] = (
        "whether a restore would work: whether the target can be listed, "
        "and whether the stored backups are intact, on another disk, and have had a drill"
    )
    if domain.hosts:
        unchecked["other-hosts"] = "the backups and services of the other hosts"
    if _is_unfinished(domain.rotation):
        unchecked["rotation-blocker"] = "whether the coordinator can go on with the rotation"
    unchecked |= {
        "host": (
            "all else that the host checks, such as disks, clocks, certificates, HSMs and key stores, the database, "
            "held or rolled-back keys, risky permissions, audit trails, and the other services"
        ),
        "requests": "requests that are still being signed, because only operators have those files",
    }
    return [UncheckedPart(code=code, message=message) for code, message in unchecked.items()]


def _find_domain_problems(domain: DescribeDomainResponse) -> Iterator[FindingOfDomain]:
    for version in domain.versions:
        if version.stage != TokenInstallationStage.INSTALLED.name:
            message = f"a change of the domain waits for {', '.join(version.awaited_members) or 'members'}"
            yield _build_finding("domain-change-waiting", message, step="see why", command="keystead domain status")
    for host in domain.hosts:
        if host.status == "UNREACHABLE":
            yield _build_finding("host-disconnected", f"{host.name} is not connected")
        elif host.status == "NOT_SERVING":
            yield _build_finding("host-not-serving", f"{host.name} serves no clients", severity="WARNING")
    for member in domain.members:
        if member.role == MemberRole.ACTIVE.name and not member.is_reachable:
            yield _build_finding("module-unreachable", f"{member.name} cannot be reached")


def _find_backup_problems(
    domain: DescribeDomainResponse, faults: Sequence[BackupFault] | None, now: int
) -> Iterator[FindingOfDomain]:
    for fault in faults or ():
        severity = "WARNING" if fault is BackupFault.DRILL_FAILED else "PROBLEM"
        yield _build_finding(fault.value, _MESSAGE_BY_BACKUP_FAULT[fault], severity=severity)
    backup = domain.last_backup
    if backup is None:
        yield _build_finding("no-current-backup", "there is no backup", severity="MISSING")
    elif backup.is_restorable is False:
        message = "the last backup cannot be restored, because a domain key that it needs has been dropped"
        yield _build_finding("no-current-backup", message, severity="MISSING")
    elif backup.has_way_back is False:
        message = "the last backup cannot be restored by itself: it has no root secrets, and no member or HSM opens it"
        yield _build_finding("no-current-backup", message, severity="MISSING")
    elif faults in ([], [BackupFault.DRILL_FAILED]) and now - backup.taken_date * 1000 > MAX_BACKUP_AGE_MS:
        message = "the backup target has no full backup of the last two days"
        yield _build_finding("full-backup-overdue", message)


def _is_unfinished(rotation: RotationOfDomain | None) -> bool:
    return rotation is not None and RotationStage[rotation.stage] not in FINAL_STAGES


def _find_rotation_steps(domain: DescribeDomainResponse, state: DomainState) -> Iterator[FindingOfDomain]:
    """Yield what the rotation waits for. While a signed change is being installed, that is only this change."""
    rotation = domain.rotation
    if rotation is None or not _is_unfinished(rotation):
        return
    stage = RotationStage[rotation.stage]
    if rotation.is_paused:
        message = "the rotation of domain keys is paused"
        yield _build_finding("rotation-stopped", message, step="to continue", command="keystead rotation resume")
    elif any(version.stage != TokenInstallationStage.INSTALLED.name for version in domain.versions):
        return
    elif stage is RotationStage.RETIRED:
        yield from _find_steps_before_drop(rotation.obstacles, state)
    elif change := _NEXT_CHANGE_BY_STAGE.get(stage):
        step = "the coordinator submits it, unless the rules require a quorum for that"
        yield _build_rotation_note(f"the next step of the rotation is {change}", step, _ROTATION_STATUS_COMMAND)


def _find_steps_before_drop(obstacles: Sequence[str], state: DomainState) -> Iterator[FindingOfDomain]:
    for cause, cure in map(split_obstacle, obstacles):
        if cure is None:
            yield _build_rotation_note(f"before the drop: {cause}", "follow it on the host", _ROTATION_STATUS_COMMAND)
        else:
            message = f"the old domain keys cannot be dropped, because {cause}"
            yield _build_finding("domain-key-drop-blocked", message, step=cure, command=None)
    for key in () if obstacles else state.domain_keys:
        if key.status is DomainKeyStatus.RETIRED:
            command = f"keystead domain request drop-domain-key {key.id.hex()}"
            yield _build_rotation_note("nothing needs the old domain key", "have it dropped", command)


def _build_rotation_note(message: str, step: str, command: str) -> FindingOfDomain:
    """Return a line of ``rotation status``, about which ``status`` is silent."""
    return _build_finding("rotation-waiting", message, severity="NOTE", step=step, command=command)
