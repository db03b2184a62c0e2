"""``keystead usage``: counts requests per key, from the modules' audit trails."""

from heapq import merge
from pathlib import Path

import msgspec

from keystead.admin.audit import UseFilter, find_trails, parse_filter, require_whole
from keystead.admin.console import csv_line, date, plain_console, table_of
from keystead.core.audit.usage import Counts, UsageGroup, counted
from keystead.errors import UsageError
from keystead.host import system, terminal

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


def show_usage(
    data: Path, directories: tuple[Path, ...], archive: str, options: UseFilter, *, as_csv: bool, as_json: bool
) -> int:
    """Print the counts of the matching requests, oldest first; raises OperatorError."""
    if as_csv and as_json:
        raise UsageError("--csv and --json cannot be used together", "pass only one of them")
    sought = parse_filter(options, system.HostClock().now())
    trails = find_trails(data, directories, archive)
    entries = merge(*[trail.entries(sought.since) for trail in trails], key=lambda entry: entry.time)
    reports = [_report(*found) for found in sorted(counted(filter(sought.matches, entries)).items(), key=_group)]
    if as_json:
        terminal.show_json(reports)
    elif as_csv:
        terminal.show(*map(csv_line, [_HEADINGS, *map(msgspec.structs.astuple, reports)]))
    else:
        table = table_of(*_HEADINGS)
        for report in reports:
            table.add_row(*[str(value) or "-" for value in msgspec.structs.astuple(report)])
        plain_console().print(table)
    require_whole(trails)
    return terminal.Exit.DONE


def _group(found: tuple[UsageGroup, Counts]) -> UsageGroup:
    return found[0]


def _report(group: UsageGroup, counts: Counts) -> UsageReport:
    return UsageReport(date(group.hour), *msgspec.structs.astuple(group)[1:], *msgspec.structs.astuple(counts))
