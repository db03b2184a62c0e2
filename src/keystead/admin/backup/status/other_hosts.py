"""Warnings about hosts that can change keys, but would leave no backup of that."""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from keystead.admin.backup.status.automatic_status import AutomaticBackupReport
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state.full_files import TargetReport
from keystead.core.backup.stream_reports import StreamReport, find_unprotected_hosts, is_stored_elsewhere

_ADVICE: Final = "see docs/reference/backups.md#several-hosts"
NO_BACKUPS_WARNING: Final = Finding(
    "host-without-backups", Severity.WARNING, "this host can change keys, but takes no backups", _ADVICE
)


def find_host_warnings(
    hosts: Sequence[str],
    reports: Sequence[StreamReport] | None,
    own: AutomaticBackupReport | None,
    listing: TargetReport | None,
    now: int,
) -> Iterator[Finding]:
    """Yield a warning for each of these other hosts whose backups are missing, failing or different."""
    if reports is None or (own is None and not reports):
        return
    target = None if own is None else own.target
    recipients = [] if own is None else [recipient.fingerprint for recipient in own.recipients]
    if listing is not None and not listing.listing_error:
        # A report names a bucket, but not its server.
        reports = [
            replace(report, target="") if is_stored_elsewhere(report, listing.directories, listing.time) else report
            for report in reports
        ]
    for host, reason in find_unprotected_hosts(hosts, reports, target, recipients, now).items():
        yield Finding("other-host-unprotected", Severity.WARNING, f"{host} can change keys, but {reason}", _ADVICE)
