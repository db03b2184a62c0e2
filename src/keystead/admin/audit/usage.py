"""``keystead usage``: counts requests per key, from the modules' audit trails."""

from pathlib import Path

import msgspec

from keystead.admin.audit.pods import locate_key_names
from keystead.admin.audit.trails import AuditFilterOptions, AuditSearch, find_trails, resolve_filter
from keystead.admin.cluster.pod_directory import call_at
from keystead.admin.common.key_names import read_key_names
from keystead.core.audit.usage import KeyUsageDimensions, UsageCounts, count_usage
from keystead.errors import UsageError
from keystead.output.formatting import format_csv_line, format_time
from keystead.output.result import Result, Table

_HEADINGS = ("hour", "account", "key", "service", "operation", "uses", "failed")


class UsageReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead usage --json``."""

    hour: str
    account: str
    key: str
    service: str
    operation: str
    uses: int
    failed: int


def show_request_counts(
    data: Path, directories: tuple[Path, ...], archive: str, options: AuditFilterOptions, *, as_csv: bool, as_json: bool
) -> Result:
    """Return the counts of the matching requests, oldest first; raises OperatorError."""
    if as_csv and as_json:
        raise UsageError("--csv and --json cannot be used together", "pass only one of them")
    audit_filter = resolve_filter(data, options)
    trails = find_trails(data, directories, archive, since=audit_filter.since)
    search = AuditSearch(trails, audit_filter)
    reports = [_build_report(*item) for item in sorted(count_usage(search.iter_entries()).items(), key=_get_group_key)]
    rows = list(map(msgspec.structs.astuple, reports))
    lines: list[str | Table] = []
    if as_csv:
        lines += map(format_csv_line, [_HEADINGS, *rows])
    elif not as_json:
        names = call_at(locate_key_names(data), read_key_names)
        cells = [[str(value) or "-" for value in (*row, names.get(row[_HEADINGS.index("key")], ""))] for row in rows]
        lines.append(Table([*_HEADINGS, "key name"], cells))
    return msgspec.structs.replace(search.conclude(None if directories else data, archive), report=reports, lines=lines)


def _get_group_key(item: tuple[KeyUsageDimensions, UsageCounts]) -> KeyUsageDimensions:
    return item[0]


def _build_report(group: KeyUsageDimensions, counts: UsageCounts) -> UsageReport:
    return UsageReport(format_time(group.hour), *msgspec.structs.astuple(group)[1:], *msgspec.structs.astuple(counts))
