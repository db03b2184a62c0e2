"""The report of ``keystead upgrade status``, and its text."""

from collections.abc import Iterator

import msgspec

from keystead.admin.provision.upgrade.forecast import UpgradeFacts, UpgradeFinding, advise_restart, is_older
from keystead.host.advice import format_command
from keystead.output.result import Table


class ProcessReport(msgspec.Struct, frozen=True):
    """A module or service in the JSON output."""

    name: str
    level: int
    """The newest format level that the process can read; 0 if it does not respond."""


class UpgradeReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead upgrade status``."""

    level: int
    newest: int
    finished: bool
    oldest_version: str
    """The oldest version that can be started on this data."""
    processes: list[ProcessReport]
    """The modules, and the services that have a session with one. That excludes key store services, which have none."""
    findings: list[UpgradeFinding] = []


def describe_upgrade(report: UpgradeReport, facts: UpgradeFacts) -> Iterator[str | Table]:
    """Yield the verdict, the processes, the findings and the next step."""
    yield _describe_verdict(report, facts)
    if report.processes and not report.finished:
        rows = [(process.name, str(process.level or "no answer")) for process in report.processes]
        yield Table(("process", "reads level"), rows)
    for finding in report.findings:
        yield f"warning: {finding.what}"
        yield f"  next: {finding.next_step}"
    if report.finished:
        return
    behind = [process.name for process in report.processes if is_older(process.level)]
    if facts.needs_migration:
        yield f"next: {advise_restart(facts)}"
    elif behind:
        yield f"not in this version yet: {', '.join(behind)}"
        yield f"next: {advise_restart(facts)}"
    else:
        yield f"next, once you no longer need to roll back: {format_command('upgrade', 'finish', data=facts.data)}"


def _describe_verdict(report: UpgradeReport, facts: UpgradeFacts) -> str:
    if report.finished:
        return f"the upgrade is finished (format level {report.level})"
    level = f"format level {report.level} of {report.newest}"
    if facts.needs_migration:
        return f"this data cannot roll to this version: it has the formats of {report.oldest_version} ({level})"
    return f"the upgrade is not finished ({level}): version {report.oldest_version} can still be started on this data"
