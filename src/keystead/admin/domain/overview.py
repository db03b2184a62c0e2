"""``keystead domain show``, ``status`` and ``history``."""

import asyncio
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from keystead.admin.domain.documents import DomainDocumentLocation, enter_data_directory, read_domain
from keystead.core.domain import change_preview, rule_syntax, succession
from keystead.core.domain.state import DomainState
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.errors import PeerUnavailable, UnreachableError
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.identifiers import ModuleId
from keystead.output.formatting import create_table, format_elapsed, style_text
from keystead.output.printing import create_console
from keystead.primitives.digest import format_fingerprint
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork

if TYPE_CHECKING:
    # Imported only for type annotations.
    from rich.text import Text  # noqa: TID251


def show_domain(source: DomainDocumentLocation, *, as_json: bool) -> int:
    """Print the newest state of the domain."""
    domain = read_domain(source)
    report = build_state_report(domain.state, domain.hash)
    if as_json:
        print_json(report)
    else:
        print_state(report)
    return ExitStatus.DONE


def show_domain_status(data: Path, *, as_json: bool) -> int:
    """Print each member's domain version; return WAITING while a change is pending or a member is missing."""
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
    if as_json:
        print_json(report)
    else:
        print_status(report, HostClock().now())
    return ExitStatus.WAITING if report.installing is not None or report.waiting_for else ExitStatus.DONE


def show_history(source: DomainDocumentLocation, *, as_json: bool) -> int:
    """Print every version of the domain that is not pruned, and mark the gaps."""
    reports = build_domain_history_entries(read_domain(source).iter_verified_tokens())
    if as_json:
        print_json(reports)
    else:
        print_history(reports)
    if any(report.pruned_before for report in reports):
        print_message(
            "the pruned versions changed no members, operators, rules or settings; "
            "to see who approved them, see docs/how-to/bound-the-history.md#see-who-approved-a-pruned-version"
        )
    return ExitStatus.DONE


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


def print_state(report: DomainStateReport) -> None:
    """Print the state in human-readable form."""
    console = create_console()
    console.print(f"domain {report.domain}, version {report.version}")
    console.print(f"statement fingerprint {report.statement_fingerprint}")
    for title, lines in report.state.items():
        if lines:
            console.print()
            console.print(change_preview.format_heading(title), style="bold")
            omitted = lines[:-_MAX_PRINTED_DROPPED_KEYS] if title == change_preview.DROPPED_KEYS_TITLE else ()
            if omitted:
                console.print(f"  {len(omitted)} earlier ones, which --json lists")
            for line in lines[len(omitted) :]:
                console.print(f"  {line}")
            for explanation in report.explanations.get(title, ()):
                console.print(f"  ({explanation})", style="dim")
    if report.warnings:
        console.print()
    for warning in report.warnings:
        console.print(warning, style="yellow")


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


def print_history(reports: list[DomainHistoryEntry]) -> None:
    """Print the versions as a table, oldest first."""
    table = create_table("version", "change", "signed by", "token made by", "token")
    for report in reports:
        if report.pruned_before:
            table.add_row(f"{report.version - report.pruned_before} to {report.version - 1}", "pruned", "", "", "")
        table.add_row(
            str(report.version), report.kind, ", ".join(report.signed_by), report.issuer, report.token_hash[:16]
        )
    create_console().print(table)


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


def print_status(report: StatusReport, now: int) -> None:
    """Print the report in human-readable form."""
    console = create_console()
    members = [module for module in report.modules if module.name]
    is_confirmed = not any(_is_member_unreachable_or_outdated(member, report.version) for member in members)
    console.print(f"domain {report.domain[:16]}, version {report.version}{' at every member' if is_confirmed else ''}")
    waiting = ", ".join(report.waiting_for) or "nobody"
    if report.installing is not None:
        since = "" if report.begun is None else f" for {format_elapsed(report.begun, now)}"
        console.print(
            f"installing version {report.installing} ({report.stage}){since}, waiting for {waiting}", style="yellow"
        )
    elif report.waiting_for:
        console.print(f"waiting for {waiting}", style="yellow")
    table = create_table("module", "id", "version", "state", "progress", "problem")
    for module in report.modules:
        version = "" if module.version is None else str(module.version)
        state = "reachable" if module.reachable else style_text("unreachable", "red")
        table.add_row(
            module.name, module.id[:16], version, state, _format_progress(module), _format_problem(module, now)
        )
    console.print(table)
    if report.waiting_for:
        retry = "" if report.installing is None else "the installation is retried until it succeeds; "
        console.print(f"{retry}read the logs of the missing modules")
    for warning in report.warnings:
        console.print(warning, style="yellow")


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


def _format_progress(member: MemberReport) -> str | Text:
    if member.waited_for:
        return style_text("promised, waited for" if member.promised else "waited for", "yellow")
    return "installed" if member.installed else "promised" if member.promised else ""


def _format_problem(member: MemberReport, now: int) -> str:
    since = "" if member.since is None else f", for {format_elapsed(member.since, now)}"
    retry = "" if member.retry is None else f", next retry in {max(0, member.retry - now) / 1000:.1f} s"
    return f"{member.trouble}{since}{retry}" if member.trouble else ""
