"""Creates domain change requests, and validates requests and their signatures."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeAlias

import msgspec

from keystead.admin.console import command, date, duration, plain_console
from keystead.admin.domain import documents, files, host_removal, installation, peers, signing
from keystead.core.domain import approval, change_request, rule_text
from keystead.core.domain.change_preview import ChangePreview, Section, describe_member, kind_label, preview_change
from keystead.core.domain.comparison import Comparison, document_fingerprint
from keystead.core.domain.hosts import NO_HISTORY
from keystead.core.domain.state import DomainState, MemberRole, operator_id
from keystead.errors import ForbiddenError, FormatError, NotFoundError, PeerUnavailable, Refusal, UnreachableError
from keystead.host.data_directory import DOMAIN
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import Exit, confirm, error_kind, print_message, show_json
from keystead.persistence.domain_directory import DomainDirectory, format_level
from keystead.primitives.randomness import SystemRandomness

_NONCE = 16
MakeChange: TypeAlias = Callable[[DomainState, peers.HostPeers], change_request.DomainChange]
"""Builds a change from the current state; raises FormatError for a name or ID that is not in the domain."""


class RequestOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options for a new request."""

    output: Path | None
    lifetime: int
    sign_with: tuple[Path, ...]
    as_json: bool
    folder: Path = Path()
    """Where to write the request if no output file is given."""
    fingerprints: tuple[str, ...] = ()
    """Fingerprints that the user has verified. If any are given, the change must have exactly these."""

    @classmethod
    def from_arguments(
        cls,
        output: Path | None,
        expires: str,
        sign_with: Sequence[Path] | None,
        fingerprints: Sequence[str] | None = None,
        *,
        as_json: bool,
    ) -> "RequestOptions":
        """Parse the options; raises UsageError."""
        return cls(
            output=output,
            lifetime=duration(expires),
            sign_with=tuple(sign_with or ()),
            as_json=as_json,
            fingerprints=tuple(fingerprints or ()),
        )


class RequestReport(msgspec.Struct, frozen=True):
    """The output of ``keystead operator show --json``."""

    domain: str
    changes_version: int
    kind: str
    what: str
    expires: str
    signed_by_rule: str
    sections: tuple[Section, ...]
    warnings: tuple[str, ...]
    fingerprint: str
    """Fingerprint of the request itself. Every signer must see the same one."""
    compare: tuple[Comparison, ...]


def request_change(source: documents.DomainSource, make_change: MakeChange, options: RequestOptions) -> int:
    """Write a change request to a file or, with ``--sign-with``, sign and install it immediately."""
    view = documents.read_domain(source)
    try:
        change = make_change(view.state, peers.HostPeers(source.data))
    except FormatError as error:
        raise NotFoundError(str(error), "keystead domain show lists names and ids") from None
    except Refusal as refusal:
        raise ForbiddenError(str(refusal), "keystead domain show prints the state of the domain") from None
    except PeerUnavailable as error:
        raise UnreachableError(str(error), "check that it is running, and read its log") from None
    return write_request(source, view, change, options)


def request_host_removal(
    source: documents.DomainSource,
    names: Sequence[str],
    also: Sequence[str],
    options: RequestOptions,
    *,
    lost: bool,
    loses_keys: bool,
) -> int:
    """Request the removal of one or more hosts, as ``request_change`` does."""
    view = documents.read_domain(source)
    history = host_removal.read_host_history(view)
    try:
        removal = host_removal.build_host_removal(view.state, history, names, also, lost=lost, loses_keys=loses_keys)
    except FormatError as error:
        raise NotFoundError(str(error), "keystead domain show lists names and ids") from None
    level = format_level(HostDisk(source.directory or source.data / DOMAIN, public=True))
    host_removal.require_format_level(view.state, removal, level, source.data)
    return write_request(source, view, removal, options)


def request_member(
    source: documents.DomainSource, name: str, address: str, role: MemberRole, options: RequestOptions
) -> int:
    """Request the addition of the module at an address, as ``request_change`` does."""
    view = documents.read_domain(source)
    try:
        member = msgspec.structs.replace(peers.HostPeers(source.data).member(address, name), role=role)
    except (PeerUnavailable, Refusal) as error:
        raise error_kind(error)(
            f"no security module responds at {address}: {error}", "check the address, and that the module is running"
        ) from None
    print_message(describe_member(member))
    return write_request(source, view, change_request.AddMember(member), options)


def write_request(
    source: documents.DomainSource, view: DomainDirectory, change: change_request.DomainChange, options: RequestOptions
) -> int:
    """Write the request for an already built change or, with ``--sign-with``, sign and install it."""
    expires = HostClock().now() + options.lifetime
    request = change_request.ChangeRequest(
        view.state.domain, view.hash, change, expires, SystemRandomness().token(_NONCE)
    )
    encoded = change_request.CODEC.encode(request)
    found = read_difference(view, request)
    if options.fingerprints:
        _require_compared(found, options.fingerprints)
    if options.sign_with:
        for warning in found.warnings:
            print_message(warning)
        if not options.fingerprints:
            _compare(found)
        return _sign_and_install(source, view, encoded, options)
    report = request_report(view.state, request, found)
    name = f"{view.state.version + 1}-{kind_label(request.kind)}{files.REQUEST}"
    target = options.output or options.folder / name
    files.write_output(target, encoded)
    if options.as_json:
        show_json({"request": str(target), "changes": report})
    else:
        print_request(report)
    if source.directory is None and host_removal.declares_members_lost(change):
        try:  # warn before a quorum spends time signing it
            host_removal.check_remaining_members(view, change, source.data, timeout_seconds=0)
        except UnreachableError as error:
            print_message(error.problem, error.next_step)
    print_message(f"written: {target}; next: {command('operator', 'sign', target, '--key', 'FILE')}")
    return Exit.DONE


def _require_compared(found: ChangePreview, fingerprints: Sequence[str]) -> None:
    """Raise ForbiddenError unless the change has exactly the fingerprints that the user verified."""
    if {"".join(one.split()) for one in fingerprints} != {one.fingerprint for one in found.comparisons}:
        shown = (
            ", ".join(f"{one.what} has {one.fingerprint}" for one in found.comparisons) or "it adds nothing to compare"
        )
        raise ForbiddenError(
            f"the change does not have the fingerprint that you compared: {shown}",
            "find out who modified it in transit, and copy it again",
        )


def _compare(found: ChangePreview) -> None:
    """Print the fingerprints, and ask the user to confirm each one; raises ForbiddenError.

    Without a terminal, the change is signed unconfirmed, as in version 0.2. Scripts should pass ``--fingerprint``.
    """
    for one in found.comparisons:
        print_message(comparison_line(one))
        if confirm("Do the fingerprints match?") is False:
            raise ForbiddenError("nothing was signed", "find out who modified it in transit, and copy it again")


def comparison_line(one: Comparison) -> str:
    """Return the line that tells the user which fingerprint to compare, and where to find the original."""
    return f"compare {one.what}: {one.fingerprint}, as printed by {one.printed_by}"


def _sign_and_install(
    source: documents.DomainSource, view: DomainDirectory, encoded: bytes, options: RequestOptions
) -> int:
    signers = [signing.load_key(key) for key in options.sign_with]
    signatures = tuple(change_request.sign(encoded, operator_id(key.public), key) for key in signers)
    approved = change_request.ApprovedRequest(encoded, change_request.one_each(signatures))
    signed = read_signers(view, approved)
    if not signed.is_quorum:
        print_signers(view.state, signed)
        raise ForbiddenError(
            "these signatures do not form a quorum",
            "omit --sign-with, and have the other operators sign the request file",
        )
    return installation.install(source.data, approved, signers[0], None, as_json=options.as_json)


def read_difference(view: DomainDirectory, request: change_request.ChangeRequest) -> ChangePreview:
    """Return what a request would change; raises OperatorError if it is invalid or for another domain state."""
    if request.domain != view.state.domain:
        raise ForbiddenError(
            "the request is for another domain", "use the documents of that domain, with --data or --domain-directory"
        )
    if request.predecessor != view.hash:
        raise ForbiddenError(
            f"the request is not for version {view.state.version} of the domain",
            "copy the domain directory again, or write a new request if the domain has changed",
        )
    removes_hosts = isinstance(request.change, change_request.RemoveHost)
    try:
        history = host_removal.read_host_history(view) if removes_hosts else NO_HISTORY
        return preview_change(view.state, request, history)
    except Refusal as refusal:
        raise ForbiddenError(f"the modules will reject this request: {refusal}", "write another request") from None


def read_signers(view: DomainDirectory, approved: change_request.ApprovedRequest) -> approval.ApprovalProgress:
    """Return who signed a request, and whether they form a quorum; raises OperatorError if it is invalid."""
    request = change_request.CODEC.decode(approved.request)
    read_difference(view, request)
    try:
        return approval.approval_progress(view.state, view.hash, request, approved, HostClock().now())
    except Refusal as refusal:
        raise ForbiddenError(
            f"the modules will reject this request: {refusal}", "omit the invalid signature, or write a new request"
        ) from None


def print_signers(state: DomainState, signed: approval.ApprovalProgress) -> None:
    """Print who has signed, and whose signatures would count if there is no quorum yet."""
    signers = ", ".join(rule_text.operator_label(operator, state) for operator in sorted(signed.signers)) or "nobody"
    print_message(f"signed by {signers}")
    if not signed.is_quorum:
        able = ", ".join(rule_text.operator_label(operator, state) for operator in sorted(signed.able)) or "nobody"
        print_message(f"no quorum yet; these operators can still sign: {able}")


def request_report(state: DomainState, request: change_request.ChangeRequest, found: ChangePreview) -> RequestReport:
    """Convert a request and its preview to a report."""
    rule = rule_text.format_rule(state.rules.for_kind(request.kind), state)
    return RequestReport(
        request.domain.hex(),
        state.version,
        kind_label(request.kind),
        found.what,
        date(request.expires),
        rule,
        found.sections,
        found.warnings,
        document_fingerprint(change_request.CODEC.encode(request)),
        found.comparisons,
    )


def print_request(report: RequestReport) -> None:
    """Print the change as a diff, with removed lines in red and added lines in green."""
    console = plain_console()
    console.print(report.what, style="bold")
    console.print(f"request {report.fingerprint}")
    console.print(f"domain  {report.domain}")
    console.print(f"changes version {report.changes_version}, valid until {report.expires}")
    console.print(f"needs   {report.signed_by_rule}")
    for section in report.sections:
        console.print()
        console.print(section.title)
        for mark, lines, style in (("- ", section.removed, "red"), ("+ ", section.added, "green")):
            for line in lines:
                console.print(f"{mark}{line}", style=style)
    for warning in report.warnings:
        console.print()
        console.print(warning, style="yellow")
    for one in report.compare:
        console.print()
        console.print(comparison_line(one), style="bold")
