"""Reports about backups, which the hosts of one database exchange. No setting is ever taken from them."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.backup.comparison import Directory

MAX_REPORT_AGE_MS: Final = 180_000
"""A working host reports every minute. The rest allows for clocks that differ."""


class StreamReport(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one host's directory in a target."""

    stream_id: str
    host: str
    segment_number: int
    """A database with this report has all that is in this segment, and in those before it."""
    complete_at: int
    target: str
    recipients: tuple[str, ...]
    """The fingerprints of the recovery keys that restore the stream; none while its backups fail."""
    is_proved: bool = False
    """Whether the last full backup opened its keys with its own root secrets. Version 0.11 omits and ignores this."""
    oldest_backup: str = ""
    """The path of the host's oldest full backup. Version 0.12 omits and ignores this and the next field."""
    oldest_domain_version: int = 0
    """The lowest domain version among the host's full backups."""


def is_known_to_follow(path: str, reports: Sequence[StreamReport], domain_version: int) -> bool:
    """Whether a host has reported that the full backup with this path in its target has at least this version."""
    return any(
        report.oldest_domain_version >= domain_version
        and path.startswith(f"{report.stream_id}/")
        and report.oldest_backup.startswith(f"{report.stream_id}/")
        and path >= report.oldest_backup  # names sort by age
        for report in reports
    )


def find_unlisted_streams(
    reports: Sequence[StreamReport], listed: Collection[str], targets: Iterable[str], now: int
) -> list[StreamReport]:
    """Return the reports whose directories were not in these targets, unless a former host's was deleted there."""
    known, current = {target.rstrip("/") for target in targets}, list_current_reports(reports, now)
    missing = [report for report in reports if report.stream_id not in listed]
    return [report for report in missing if report in current or report.target.rstrip("/") not in known]


def list_hosts_with_proved_backups(reports: Sequence[StreamReport], now: int) -> list[str]:
    """Return the hosts whose backups work, and include their root secrets."""
    return [report.host for report in list_current_reports(reports, now) if report.is_proved and report.recipients]


def list_current_reports(reports: Sequence[StreamReport], now: int) -> list[StreamReport]:
    """Return the newest report of each host that still reports."""
    newest = {report.host: report for report in sorted(reports, key=lambda report: report.complete_at)}
    return [report for report in newest.values() if abs(now - report.complete_at) <= MAX_REPORT_AGE_MS]


def find_unprotected_hosts(
    hosts: Iterable[str], reports: Sequence[StreamReport], target: str | None, recipients: Iterable[str], now: int
) -> dict[str, str]:
    """Return the hosts whose backups could not stand in for those with this target and recipients, and why."""
    newest = {report.host: report for report in sorted(reports, key=lambda report: report.complete_at)}
    expected = set(recipients)
    found = {}
    for host in hosts:
        report = newest.get(host)
        if report is None:
            found[host] = "takes no backups"
        elif not report.recipients or abs(now - report.complete_at) > MAX_REPORT_AGE_MS:
            found[host] = "has no working backups"
        elif target is not None and report.target.rstrip("/") != target.rstrip("/"):
            found[host] = "backs up to another target"
        elif expected and set(report.recipients) != expected:
            found[host] = "backs up for other recovery keys"
    return found


def is_stored_elsewhere(report: StreamReport, directories: Mapping[str, Directory], listed_at: int) -> bool:
    """Whether a listing of a bucket lacks what a host had stored by then, so that it uses another server."""
    directory = directories.get(report.stream_id, Directory())
    if "://" not in report.target or report.complete_at > listed_at or directory.error:
        return False
    return directory.last_segment + 1 < report.segment_number  # one may have arrived during the listing
