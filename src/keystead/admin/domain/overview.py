"""``keystead domain show``, ``status`` and ``history``."""

import asyncio
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.domain.documents import DomainDocumentLocation, enter_data_directory, read_domain
from keystead.core.domain import change_preview, rule_syntax, succession
from keystead.core.domain.state import DomainState
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.errors import PeerUnavailable, UnreachableError
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.identifiers import ModuleId
from keystead.output.formatting import format_elapsed
from keystead.output.result import Highlight, Remark, Result, Table
from keystead.primitives.digest import format_fingerprint
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork


def show_domain(source: DomainDocumentLocation, *, only_fingerprint: bool = False) -> Result:
    """Return the newest state of the domain, or as text only its statement fingerprint."""
    domain = read_domain(source)
    report = build_state_report(domain.state, domain.hash)
    return Result(report=report, lines=[report.statement_fingerprint] if only_fingerprint else describe_state(report))


def show_domain_status(data: Path) -> Result:
    """Return each member's domain version, and WAITING while a change is pending or a member is missing."""
    warnings = change_preview.list_state_warnings(read_domain(DomainDocumentLocation(data=data)).state)
    enter_data_directory(data.resolve())
    try:
        report = build_status_report(
            asyncio.run(fetch_status(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE))), warnings
        )
    except PeerUnavailable as error:
        raise UnreachableError(
            f"the coordinator is not responding: {error}",
            "check that Keystead is running, or read the coordinator's log",
        ) from None
    status = ExitStatus.WAITING if report.installing is not None or report.waiting_for else ExitStatus.DONE
    return Result(report=report, lines=describe_status(report, HostClock().now()), status=status)


def show_history(source: DomainDocumentLocation) -> Result:
    """Return every version of the domain that is not pruned, and mark the gaps."""
    reports = build_domain_history_entries(read_domain(source).iter_verified_tokens())
    pruned = Remark(
        "the pruned versions changed no members, operators, rules or settings; "
        "to see who approved them, see docs/how-to/bound-the-history.md#see-who-approved-a-pruned-version"
    )
    remarks = [pruned] if any(report.pruned_before for report in reports) else []
    return Result(report=reports, lines=[_build_history_table(reports)], remarks=remarks)


_MAX_PRINTED_DROPPED_KEYS: Final = 20


class DomainStateReport(msgspec.Struct, frozen=True):
    """The output of ``keystead domain show --json``."""

    domain: str
    version: int
    token_hash: str
    state: dict[str, tuple[str, ...]]
    """The lines of the human-readable output, by section title."""
    warnings: tuple[str, ...]
    """Warnings about failures from which the domain could not recover."""
    explanations: dict[str, tuple[str, ...]] = {}
    """What the terms in ``state`` mean, by section title."""
    statement_fingerprint: str = ""
    """The value against which customers verify erasure statements."""


class DomainHistoryEntry(msgspec.Struct, frozen=True):
    """One entry of ``keystead domain history --json``."""

    version: int
    token_hash: str
    kind: str
    signed_by: list[str]
    issuer: str
    domain_keys: int
    members: int
    pruned_before: int = 0
    """How many versions directly before this one are pruned, and have no entry."""


def build_state_report(state: DomainState, token: bytes) -> DomainStateReport:
    """Convert a domain state to a report."""
    warnings = (*change_preview.list_state_warnings(state), *change_preview.list_lockout_warnings(state))
    sections = change_preview.describe_state(state)
    explanations = {title: change_preview.explain_terms(set(lines), state) for title, lines in sections.items()}
    fingerprint = format_fingerprint(compute_statement_fingerprint(state))
    return DomainStateReport(
        state.domain.hex(), state.version, token.hex(), sections, warnings, explanations, fingerprint
    )


def describe_state(report: DomainStateReport) -> list[str | Highlight]:
    """Return the state in human-readable form."""
    text: list[str | Highlight] = [
        f"domain {report.domain}, version {report.version}",
        f"statement fingerprint {report.statement_fingerprint}",
    ]
    for title, lines in report.state.items():
        if lines:
            text += ["", Highlight(change_preview.format_heading(title), "bold")]
            omitted = lines[:-_MAX_PRINTED_DROPPED_KEYS] if title == change_preview.DROPPED_KEYS_TITLE else ()
            if omitted:
                text.append(f"  {len(omitted)} earlier ones, which --json lists")
            text += [f"  {line}" for line in lines[len(omitted) :]]
            text += [Highlight(f"  ({explanation})", "dim") for explanation in report.explanations.get(title, ())]
    return [*text, "", *map(Highlight, report.warnings)] if report.warnings else text


def build_domain_history_entries(
    versions: Iterable[tuple[DomainState, succession.VerifiedDomainToken]],
) -> list[DomainHistoryEntry]:
    """Return one report per domain version."""
    reports: list[DomainHistoryEntry] = []
    for before, successor in versions:
        previous_version = reports[-1].version if reports else 0
        report = _build_domain_history_entry(before, successor)
        reports.append(msgspec.structs.replace(report, pruned_before=report.version - previous_version - 1))
    return reports


def _build_history_table(reports: list[DomainHistoryEntry]) -> Table:
    rows = []
    for report in reports:
        if report.pruned_before:
            rows.append((f"{report.version - report.pruned_before} to {report.version - 1}", "pruned", "", "", ""))
        rows.append(
            (str(report.version), report.kind, ", ".join(report.signed_by), report.issuer, report.token_hash[:16])
        )
    return Table(("version", "change", "signed by", "token made by", "token"), rows)


def _build_domain_history_entry(before: DomainState, successor: succession.VerifiedDomainToken) -> DomainHistoryEntry:
    issuer = before.find_member(ModuleId(successor.body.issuer))
    return DomainHistoryEntry(
        successor.state.version,
        successor.hash.hex(),
        change_preview.format_request_kind(successor.request.kind),
        [
            rule_syntax.format_operator_name(operator, before)
            for operator in sorted({signature.operator for signature in successor.body.approved.signatures})
        ],
        change_preview.format_short_id(successor.body.issuer) if issuer is None else issuer.name,
        len(successor.state.domain_keys),
        len(successor.state.members),
    )


class MemberReport(msgspec.Struct, frozen=True):
    """One module of ``keystead domain status --json``; times are milliseconds since the epoch."""

    name: str
    id: str
    reachable: bool
    version: int | None
    promised: bool
    installed: bool
    waited_for: bool
    trouble: str
    since: int | None
    retry: int | None


class StatusReport(msgspec.Struct, frozen=True):
    """The output of ``keystead domain status --json``."""

    domain: str
    version: int
    installing: int | None
    stage: str
    begun: int | None
    waiting_for: list[str]
    modules: list[MemberReport]
    warnings: tuple[str, ...]


def build_status_report(status: DomainStatus, warnings: tuple[str, ...]) -> StatusReport:
    """Combine the coordinator's status with the warnings about the domain's current state."""
    modules = [_build_member_report(module) for module in status.modules]
    installing = status.in_flight is not None
    waiting = [
        module.name or module.id[:16]
        for module in modules
        if module.waited_for
        or (not installing and module.name and _is_member_unreachable_or_outdated(module, status.version))
    ]
    return StatusReport(
        status.domain.hex(), status.version, status.in_flight, status.stage, status.begun, waiting, modules, warnings
    )


def describe_status(report: StatusReport, now: int) -> list[str | Highlight | Table]:
    """Return the report in human-readable form."""
    members = [module for module in report.modules if module.name]
    is_confirmed = not any(_is_member_unreachable_or_outdated(member, report.version) for member in members)
    lines: list[str | Highlight | Table] = [
        f"domain {report.domain[:16]}, version {report.version}{' at every member' if is_confirmed else ''}"
    ]
    waiting = f"waiting for {', '.join(report.waiting_for) or 'nobody'}"
    if report.installing is not None:
        since = "" if report.begun is None else f" for {format_elapsed(report.begun, now)}"
        lines.append(Highlight(f"installing version {report.installing} ({report.stage}){since}, {waiting}"))
    elif report.waiting_for:
        lines.append(Highlight(waiting))
    rows = [_build_member_row(module, now) for module in report.modules]
    lines.append(Table(("module", "id", "version", "state", "progress", "problem"), rows))
    if report.waiting_for:
        retry = "" if report.installing is None else "the installation is retried until it succeeds; "
        lines.append(f"{retry}read the logs of the missing modules")
    return [*lines, *map(Highlight, report.warnings)]


def _build_member_row(member: MemberReport, now: int) -> list[str]:
    version = "" if member.version is None else str(member.version)
    state = "reachable" if member.reachable else "unreachable"
    return [member.name, member.id[:16], version, state, _format_progress(member), _format_problem(member, now)]


def _build_member_report(module: ModuleStatus) -> MemberReport:
    return MemberReport(
        name=module.name,
        id=module.module.hex(),
        reachable=module.reachable,
        version=module.version,
        promised=module.promised,
        installed=module.installed,
        waited_for=module.waited_for,
        trouble=module.trouble,
        since=module.since,
        retry=module.retry,
    )


def _is_member_unreachable_or_outdated(member: MemberReport, version: int) -> bool:
    return not member.reachable or member.version is None or member.version < version


def _format_progress(member: MemberReport) -> str:
    if member.waited_for:
        return "promised, waited for" if member.promised else "waited for"
    return "installed" if member.installed else "promised" if member.promised else ""


def _format_problem(member: MemberReport, now: int) -> str:
    since = "" if member.since is None else f", for {format_elapsed(member.since, now)}"
    retry = "" if member.retry is None else f", next retry in {max(0, member.retry - now) / 1000:.1f} s"
    return f"{member.trouble}{since}{retry}" if member.trouble else ""
