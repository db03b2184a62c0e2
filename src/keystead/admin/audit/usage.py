"""``keystead usage``: counts requests per key, from the modules' audit trails."""

from pathlib import Path

import msgspec

from keystead.admin.audit.pods import locate_key_names
from keystead.admin.audit.trails import AuditFilterOptions, AuditSearch, find_trails, resolve_filter
from keystead.admin.cluster.pod_directory import call_at
from keystead.admin.common.key_names import read_key_names
from keystead.core.audit.usage import KeyUsageDimensions, UsageCounts, count_usage
from keystead.errors import UsageError
from keystead.host import terminal
from keystead.output.formatting import create_table, format_csv_line, format_time
from keystead.output.printing import create_console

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
) -> int:
    """Print the counts of the matching requests, oldest first; raises OperatorError."""
    if as_csv and as_json:
        raise UsageError("--csv and --json cannot be used together", "pass only one of them")
    audit_filter = resolve_filter(data, options)
    trails = find_trails(data, directories, archive, since=audit_filter.since)
    search = AuditSearch(trails, audit_filter)
    reports = [_build_report(*item) for item in sorted(count_usage(search.iter_entries()).items(), key=_get_group_key)]
    if as_json:
        terminal.print_json(reports)
    elif as_csv:
        terminal.print_lines(*map(format_csv_line, [_HEADINGS, *map(msgspec.structs.astuple, reports)]))
    else:
        names = call_at(locate_key_names(data), read_key_names)
        table = create_table(*_HEADINGS, "key name")
        for report in reports:
            table.add_row(*[str(value) or "-" for value in msgspec.structs.astuple(report)], names.get(report.key, "-"))
        create_console().print(table)
    return search.conclude(None if directories else data, archive)


def _get_group_key(item: tuple[KeyUsageDimensions, UsageCounts]) -> KeyUsageDimensions:
    return item[0]


def _build_report(group: KeyUsageDimensions, counts: UsageCounts) -> UsageReport:
    return UsageReport(format_time(group.hour), *msgspec.structs.astuple(group)[1:], *msgspec.structs.astuple(counts))
