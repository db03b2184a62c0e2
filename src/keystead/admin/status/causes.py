"""Decides which findings follow from which, so that ``keystead status`` names the cause and not each symptom."""

from collections.abc import Collection, Sequence
from typing import Final

from keystead.admin.common.finding import Finding
from keystead.admin.status.report import FindingReport

_DEPENDENT_SERVICES: Final = """process-failing identity-service-failing kmip-not-ready storage-not-ready
    unit-not-ready:identity unit-not-ready:kmip unit-not-ready:storage
    pod-failing:cryptography pod-failing:identity pod-failing:kmip pod-failing:storage"""
SYMPTOMS_BY_CAUSES: Final = {
    "service-slow": "service-hanging",
    "service-hanging service-missing": "no-report:same process-failing:same",
    "module-slow module-unreachable unit-slow unit-unreachable": "no-report:same",
    "service-hanging:cryptography": "front-end-unreachable",
    "service-hanging:coordinator": "coordinator-unreachable",
    # The identity service's report waits for its probe of the authentication service.
    "service-hanging:authentication": "authentication-unreachable service-hanging:identity",
    "service-hanging:identity service-missing:identity unit-unreachable:identity": "identity-service-failing",
    "disk-space-low:stops-audit": "module-trail-failing no-module",
    "emergency-mode": "database-no-primary",
    "disk-unwritable": "module-trail-failing identity-trail-failing",
    "backup-target-missing": """continuous-backup-failing full-backup-failing full-backup-needed full-backup-overdue
        backup-target-not-compared backup-target-unlisted""",
    "continuous-backup-failing:target-full": "full-backup-failing:target-full",
    "changes-lost": "continuous-backup-failing:database-lacks-changes full-backup-failing:database-lacks-changes",
    "changes-lost continuous-backup-failing": "clock-unconfirmed:backup",
    "machine-changed:waiting": """unit-not-ready:audit unit-not-ready:storage
        process-failing:audit process-failing:storage""",
    "host-cut-off": """host-disconnected other-host-unprotected identity-store-key-missing identity-store-outdated
        database-server-failing database-primary-unreachable database-no-primary database-unreadable""",
    "host-disconnected": "database-server-away:disconnected host-not-serving:disconnected",
    "database-server-away": "database-no-standby",
    "database-primary-unreachable": "database-no-primary database-unreadable",
    "region-check-failed": "other-region-failing",
    "other-region-failing": "no-module database-unreadable",
    # The coordinator's report waits for the database.
    "database-unreadable database-no-primary": f"""database-not-checked loss-detection-failing background-work-failing
        service-hanging:coordinator continuous-backup-failing:other full-backup-failing:other {_DEPENDENT_SERVICES}""",
    "pod-failing:module pod-not-ready:module pod-missing:module": "no-module",
    "module-trail-failing": "no-module",
    "no-module": f"module-unreachable:all pod-failing:authentication authentication-unreachable {_DEPENDENT_SERVICES}",
    # ``keystead up`` refuses to start, and the other layouts start without authenticating.
    "identity-store-forgotten": """service-not-running host-rolled-back authentication-unreachable
        process-failing:authentication""",
    "identity-store-key-missing": "identity-store-outdated",
    "identity-store-missing identity-store-outdated": "authentication-unreachable process-failing:authentication",
    "pod-failing:authentication pod-not-ready:authentication pod-missing:authentication": "authentication-unreachable",
    "authentication-unreachable clock-wrong": _DEPENDENT_SERVICES,
    "clock-wrong": "clocks-differ",
    "pod-failing:cryptography pod-not-ready:cryptography pod-missing:cryptography": "front-end-unreachable",
    "pod-failing:coordinator pod-not-ready:coordinator pod-missing:coordinator": """coordinator-unreachable
        database-not-checked no-report:coordinator pod-not-ready:serving""",
    "pod-failing:identity pod-not-ready:identity pod-missing:identity": "identity-service-failing",
    "service-not-running service-slow": "identity-service-failing database-server-failing",
}
"""Names are separated by spaces. Each is a code, or ``code:subject`` for only some findings with that code.

Of several possible causes, the first counts. The subject of a host that is not connected is ``disconnected``.
That of an unreachable module is ``all`` if no other is reachable either. That of a symptom is ``same`` if its
cause has the same subject.
"""


def find_root_cause(symptom: Finding, findings: Sequence[Finding], disconnected: Collection[str]) -> Finding | None:
    """Return the finding from which another one follows, and which itself follows from none."""

    def is_among(finding: Finding, names: str) -> bool:
        subject = "disconnected" if finding.subject in disconnected else finding.subject
        return not {finding.code, f"{finding.code}:{subject}"}.isdisjoint(names.split())

    for causes, symptoms in SYMPTOMS_BY_CAUSES.items():
        for cause in findings:
            if is_among(cause, causes) and is_among(symptom, symptoms.replace(":same", f":{cause.subject}")):
                return find_root_cause(cause, findings, disconnected) or cause
    return None


def group_by_cause(findings: Sequence[FindingReport]) -> dict[FindingReport, list[FindingReport]]:
    """Return the symptoms of each finding that has no cause. A group has the place of its most urgent finding."""
    by_name = {(finding.code, finding.what): finding for finding in findings}
    groups: dict[FindingReport, list[FindingReport]] = {}
    for finding in findings:
        if finding.cause is None:
            groups.setdefault(finding, [])
        else:
            groups.setdefault(by_name[finding.cause.code, finding.cause.what], []).append(finding)
    return groups
