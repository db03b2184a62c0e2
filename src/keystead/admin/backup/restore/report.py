"""The result of a restore or drill, for people and as JSON."""

from collections.abc import Iterator, Sequence

import msgspec

from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import WayBack
from keystead.output.formatting import format_elapsed, format_time
from keystead.output.result import Remark, Result


class RestoreReport(msgspec.Struct, frozen=True, kw_only=True):
    """The JSON output of a restore or drill. Times are in milliseconds since the Unix epoch."""

    backup: str
    taken: int
    domain: str
    region: str
    keys_until: int
    users_until: int
    key_changes: int
    proof: Proof
    opened_keys: int
    external_keys: int
    """The number of keys whose material is in an HSM or an external key store, and so was not tried."""
    suspended_keys: int = 0
    """The number of keys that only their owners can open, and so were not tried."""
    keys_pending_import: int = 0
    """The number of keys that lack imported material, and so work only after another import."""
    opened_with: str | None = None
    """The recovery member, or the module with an HSM, with which a drill has opened the keys."""
    also_needs: str | None
    gaps: list[str]
    """What the result lacks or may lack, although the target or the installation had it."""
    left_out: list[str]
    """What the result lacks by an operator's choice."""
    damaged: list[str]
    """Newer full backups that could not be used."""
    lost_revocations: list[str] = []
    """The removed users, roles, issuers and operators that are back."""
    still_revoked: list[str] = []
    """The credentials that were taken out of the result, because they were revoked later."""
    ways_back: Sequence[WayBack] = ()
    passing_backup: str | None = None
    """If the result has failed its test: the newest earlier backup that passes it."""
    warnings: list[str] = []
    stale_keys: list[str] = []
    """The host's keys and key versions that a copy of its target lacks, although nobody chose an earlier state."""
    regions: list[RestoreReport] = []
    """The host's additional regions. The five lists of texts above include their entries."""

    def add_region(self, other: RestoreReport) -> None:
        """Add the report of an additional region."""
        self.regions.append(other)
        self.gaps.extend(f"in {other.region}: {text}" for text in other.gaps)
        self.left_out.extend(f"in {other.region}: {text}" for text in other.left_out)
        self.damaged.extend(other.damaged)
        self.lost_revocations.extend(f"in {other.region}: {text}" for text in other.lost_revocations)
        self.warnings.extend(f"in {other.region}: {text}" for text in other.warnings)


def describe_report(report: RestoreReport, now: int) -> Result:
    """Name all that is wrong, and then what was restored."""
    problems = [Remark(f"unusable: {damage}") for damage in report.damaged]  # the cause of most gaps
    problems += [Remark(f"gap: {gap}") for gap in report.gaps]
    lines: list[str] = []
    for region in [report, *report.regions]:
        lines += _describe_region(region, now, has_users=region is report)
        if earlier := region.passing_backup:
            problems.append(Remark(f"{region.backup} fails its test, but an earlier one passes: --backup {earlier}"))
    problems += describe_revocations(report.lost_revocations, report.still_revoked)
    remarks = [Remark(f"left out: {omission}") for omission in report.left_out]
    remarks += map(Remark, report.warnings)
    return Result(report=report, headlines=problems, lines=lines, remarks=remarks)


def describe_revocations(lost: Sequence[str], still_revoked: Sequence[str]) -> list[Remark]:
    """Name who is back in the result of a restore, and the credentials that are not."""
    remarks = []
    if lost:
        details = [f"lost: {revocation}" for revocation in lost]
        details.append(
            "repeat these changes before clients connect; see docs/how-to/restore.md#repeat-lost-revocations"
        )
        remarks.append(Remark("warning: the result has principals that were removed later", details))
    if still_revoked:
        details = [f"revoked: {name}" for name in still_revoked]
        details.append("for new credentials, see docs/how-to/restore.md#repeat-lost-revocations")
        remarks.append(Remark("credentials that were revoked later stay revoked in the result", details))
    return remarks


def _describe_region(report: RestoreReport, now: int, *, has_users: bool) -> Iterator[str]:
    age = format_elapsed(report.keys_until, now)
    yield f"backup of {format_time(report.taken)}, region {report.region}, domain {report.domain[:16]}"
    yield f"keys up to {format_time(report.keys_until)}, {age} ago (later changes: {report.key_changes})"
    yield f"{'users and ' * has_users}the domain up to {format_time(report.users_until)}"
    if report.proof is Proof.PROVED and (report.gaps or report.left_out):
        yield f"the keys of the result were opened (keys: {report.opened_keys}), but it is incomplete"
    elif report.proof is Proof.PROVED:
        means = f"the backup and the member {report.opened_with}" if report.opened_with else "nothing but the backup"
        yield f"proved: all keys were opened with {means} (keys: {report.opened_keys})"
    elif report.proof is Proof.CHECKED:
        yield f"checked, not proved: no key can be opened without {report.also_needs}"
    if report.external_keys:
        yield f"not tried: keys whose material is in an HSM or an external key store: {report.external_keys}"
    if report.suspended_keys:
        yield f"not tried: suspended keys, which need their owners' files: {report.suspended_keys}"
    if report.keys_pending_import:
        yield f"not tried: keys that lack imported material, and need an import: {report.keys_pending_import}"
