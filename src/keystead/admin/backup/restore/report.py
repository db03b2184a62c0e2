"""The result of a restore or drill, for people and as JSON."""

from collections.abc import Sequence

import msgspec

from keystead.core.backup.catalog import Proof
from keystead.core.backup.ways_back import WayBack
from keystead.host.system import HostClock
from keystead.host.terminal import print_json, print_lines, print_message
from keystead.output.formatting import format_elapsed, format_time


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
    """The users, access keys and operators among these omissions that have access again."""
    ways_back: Sequence[WayBack] = ()
    passing_backup: str | None = None
    """If the result has failed its test: the newest earlier backup that passes it."""
    regions: list["RestoreReport"] = []
    """The host's additional regions. The four lists above include their entries."""

    def add_region(self, other: "RestoreReport") -> None:
        """Add the report of an additional region."""
        self.regions.append(other)
        self.gaps.extend(f"in {other.region}: {text}" for text in other.gaps)
        self.left_out.extend(f"in {other.region}: {text}" for text in other.left_out)
        self.damaged.extend(other.damaged)
        self.lost_revocations.extend(f"in {other.region}: {text}" for text in other.lost_revocations)


def print_report(report: RestoreReport, *, as_json: bool) -> None:
    """Print what was restored, and name all that was not."""
    if as_json:
        print_json(report)
    else:
        for region in [report, *report.regions]:
            _print_region(region, has_users=region is report)
    for omission in report.left_out:
        print_message(f"left out: {omission}")
    for damage in report.damaged:
        print_message(f"unusable: {damage}")
    for gap in report.gaps:
        print_message(f"gap: {gap}")
    for region in [report, *report.regions]:
        if region.passing_backup is not None:
            print_message(
                f"{region.backup} fails its test, but an earlier one passes: --backup {region.passing_backup}"
            )
    warn_of_lost_revocations(report.lost_revocations)


def warn_of_lost_revocations(revocations: Sequence[str]) -> None:
    """Name who has access again in the result of a restore."""
    if revocations:
        print_message(
            "warning: access that was ended works again in the result",
            *(f"lost: {revocation}" for revocation in revocations),
            "repeat these changes before clients connect; see docs/how-to/restore.md#repeat-lost-revocations",
        )


def _print_region(report: RestoreReport, *, has_users: bool) -> None:
    age = format_elapsed(report.keys_until, HostClock().now())
    print_lines(
        f"backup of {format_time(report.taken)}, region {report.region}, domain {report.domain[:16]}",
        f"keys up to {format_time(report.keys_until)}, {age} ago (later changes: {report.key_changes})",
        f"{'users and ' * has_users}the domain up to {format_time(report.users_until)}",
    )
    if report.proof is Proof.PROVED and (report.gaps or report.left_out):
        print_lines(
            f"the keys of the result were opened (keys: {report.opened_keys}), but it lacks what is listed below"
        )
    elif report.proof is Proof.PROVED:
        means = f"the backup and the member {report.opened_with}" if report.opened_with else "nothing but the backup"
        print_lines(f"proved: all keys were opened with {means} (keys: {report.opened_keys})")
    elif report.proof is Proof.CHECKED:
        print_lines(f"checked, not proved: no key can be opened without {report.also_needs}")
    if report.external_keys:
        print_lines(f"not tried: keys whose material is in an HSM or an external key store: {report.external_keys}")
    if report.suspended_keys:
        print_lines(f"not tried: suspended keys, which need their owners' files: {report.suspended_keys}")
    if report.keys_pending_import:
        print_lines(f"not tried: keys that lack imported material, and need an import: {report.keys_pending_import}")
