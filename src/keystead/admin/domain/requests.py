"""Creates domain change requests, and validates requests and their signatures."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import TypeAlias

import msgspec

from keystead.admin.domain import (
    changes,
    documents,
    files,
    goals,
    host_removal,
    installation,
    operator_names,
    peers,
    rotation_rights,
    signing,
)
from keystead.core.domain import approval, change_request, rule_syntax
from keystead.core.domain.change_preview import (
    ChangePreview,
    StateDiffSection,
    describe_member,
    format_heading,
    format_request_kind,
    list_risks_of_removal,
    preview_change,
)
from keystead.core.domain.fingerprints import (
    FingerprintCheck,
    compute_document_fingerprint,
    list_fingerprints_to_compare,
)
from keystead.core.domain.hosts import EMPTY_HOST_HISTORY, group_services_by_host
from keystead.core.domain.quorum import RequestKind, iter_operators
from keystead.core.domain.state import DomainState, Member, MemberRole, RootSlotKind, derive_operator_id
from keystead.errors import (
    ForbiddenError,
    FormatError,
    NotFoundError,
    PeerUnavailable,
    Refusal,
    UnreachableError,
    UsageError,
)
from keystead.host.questions import require_matching_fingerprints
from keystead.host.service_names import FIRST_HUMAN_OPERATOR_NAME
from keystead.host.system import HostClock
from keystead.host.terminal import choose_error_type, print_message
from keystead.output.formatting import format_command, format_time, parse_duration
from keystead.output.preview import Preview, announce_preview
from keystead.output.result import Highlight, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.randomness import SystemRandomness

_NONCE_BYTES = 16
_SECTIONS_WITH_RESTRICTIONS = ("operators", "rules", "parameters", "placement")
ChangeBuilder: TypeAlias = Callable[[DomainState, peers.LocalServicesClient], change_request.DomainChange | str]
"""Builds a change from the current state, or says why none is needed; raises FormatError for an unknown name or ID."""


class RequestOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options for a new request."""

    output: Path | None
    lifetime_ms: int
    sign_with: tuple[Path, ...]
    output_directory: Path = Path()
    """Where to write the request if no output file is given."""
    fingerprints: tuple[str, ...] = ()
    """Fingerprints that the user has verified. If any are given, the change must have exactly these."""
    yes: bool = False
    """Whether to sign without a comparison of fingerprints."""

    @classmethod
    def from_arguments(
        cls,
        output: Path | None,
        expires: str,
        sign_with: Sequence[Path] | None,
        fingerprints: Sequence[str] | None = None,
        *,
        yes: bool = False,
    ) -> RequestOptions:
        """Parse the options; raises UsageError."""
        return cls(
            output=output,
            lifetime_ms=parse_duration(expires),
            sign_with=tuple(sign_with or ()),
            fingerprints=tuple(fingerprints or ()),
            yes=yes,
        )


class DomainChangeRequestReport(msgspec.Struct, frozen=True):
    """The output of ``keystead operator show --json``."""

    domain: str
    changes_version: int
    kind: str
    what: str
    expires: str
    signed_by_rule: str
    sections: tuple[StateDiffSection, ...]
    warnings: tuple[str, ...]
    fingerprint: str
    """Fingerprint of the request itself. Every signer must see the same one."""
    compare: tuple[FingerprintCheck, ...]
    signed_by_new_rule: str | None = None
    """The rule that the signatures must satisfy too, if the request changes it."""


def request_change(
    source: documents.DomainDocumentLocation, build_change: ChangeBuilder, options: RequestOptions
) -> Result:
    """Write a change request to a file or, with ``--sign-with``, sign and install it immediately."""
    domain = documents.read_domain(source)
    try:
        change = build_change(domain.state, peers.LocalServicesClient(source.data, domain.state.domain))
    except FormatError as error:
        raise _build_unknown_name_error(error) from None
    except Refusal as refusal:
        raise ForbiddenError(
            str(refusal), f"run {format_command('domain', 'show')} to see the state of the domain"
        ) from None
    except PeerUnavailable as error:
        raise UnreachableError(
            str(error), "check that the modules and the coordinator are running, and read their logs"
        ) from None
    return report_no_change(change) if isinstance(change, str) else write_request(source, domain, change, options)


def _build_unknown_name_error(error: FormatError) -> NotFoundError:
    return NotFoundError(str(error), f"run {format_command('domain', 'show')} to list names and ids")


def report_no_change(reason: str) -> Result:
    """Return the result of a request that is not needed."""
    return Result(report={"request": None}, changed=False, lines=[reason])


def _report_reached_goal(source: documents.DomainDocumentLocation, state: DomainState, reason: str) -> Result:
    """A copy of the documents cannot show that a name was used again, or that a change was undone."""
    if source.directory is None:
        return report_no_change(reason)
    advice = "if that copy may be outdated, refresh it from a Keystead host, and repeat this command"
    return report_no_change(f"{reason} in version {state.version}, the last in {source.directory}; {advice}")


def request_module_removal(
    source: documents.DomainDocumentLocation,
    name: str,
    options: RequestOptions,
    *,
    lost: bool = False,
    loses_keys: bool = False,
) -> Result:
    """Request the removal of a module, as ``request_change`` does."""
    states = documents.list_states(documents.read_domain(source))
    if removed := goals.find_removed(name, states, lambda state: state.members):
        return _report_reached_goal(source, states[-1], f"{removed.name} is already removed")
    build_change = partial(changes.build_change_to_remove_member, name=name, lost=lost, loses_keys=loses_keys)
    return request_change(source, lambda state, _: build_change(state), options)


def request_operator_removal(source: documents.DomainDocumentLocation, name: str, options: RequestOptions) -> Result:
    """Request the removal of an operator, as ``request_change`` does."""
    removed = goals.find_removed(name, documents.list_states(documents.read_domain(source)), lambda one: one.operators)

    def build_change(state: DomainState, _: peers.LocalServicesClient) -> change_request.RemoveOperator:
        return change_request.RemoveOperator((removed or rule_syntax.find_operator(name, state.operators)).id)

    return request_change(source, build_change, options)


def request_rule_edit(
    source: documents.DomainDocumentLocation,
    default_rule: str | None,
    rules: Sequence[str],
    successors: Mapping[str, str],
    options: RequestOptions,
) -> Result:
    """Request a change of some quorum rules, as ``request_change`` does."""
    former = set().union(*map(list_operators_in_rules, documents.list_states(documents.read_domain(source))))

    def build_change(state: DomainState, _: peers.LocalServicesClient) -> change_request.ReplaceQuorumRules:
        return changes.build_change_to_edit_rules(state, default_rule, rules, successors, former)

    return request_change(source, build_change, options)


def request_operator_addition(
    source: documents.DomainDocumentLocation,
    name: str,
    public_key: str,
    permissions: Sequence[str],
    options: RequestOptions,
) -> Result:
    """Request a new or changed operator, as ``request_change`` does, unless another key has that name."""

    def build_change(state: DomainState, _: peers.LocalServicesClient) -> change_request.AddOperator:
        change = changes.build_change_to_add_operator(name, public_key, permissions)
        # Not a rule of the modules, because histories with two operators of one name must still verify.
        if namesakes := operator_names.find_namesakes(state, change.operator):
            request = operator_names.RequestPrefix(source, options.sign_with, options.fingerprints, options.yes)
            raise operator_names.build_taken_name_error(state, change.operator, public_key, namesakes, request)
        return change

    return request_change(source, build_change, options)


def request_host_removal(
    source: documents.DomainDocumentLocation,
    names: Sequence[str],
    also: Sequence[str],
    options: RequestOptions,
    *,
    lost: bool,
    loses_keys: bool,
) -> Result:
    """Request the removal of one or more hosts, as ``request_change`` does."""
    domain = documents.read_domain(source)
    history = host_removal.read_host_history(domain)
    removed = host_removal.list_removed_hosts(domain).difference(group_services_by_host(domain.state, history))
    names = [name for name in names if name not in removed]
    if not names:
        host_removal.require_services_removed(domain.state, history, also)
        return _report_reached_goal(source, domain.state, "the hosts are already removed")
    try:
        removal = host_removal.build_change_to_remove_hosts(
            domain.state, history, names, also, lost=lost, loses_keys=loses_keys
        )
    except FormatError as error:
        raise _build_unknown_name_error(error) from None
    return write_request(source, domain, removal, options)


def request_rotation_rights(source: documents.DomainDocumentLocation, options: RequestOptions) -> Result:
    """Let every host's coordinator rotate domain keys. A request file has only the next of the changes."""
    domain = documents.read_domain(source)
    missing = rotation_rights.list_missing_changes(domain)
    if not missing:
        return report_no_change(
            "no host's coordinator lacks a right that can be shared, so there is nothing to request"
        )
    with chdir(Path.cwd()):  # an installation enters the data directory
        result = write_request(source, domain, missing[0], options)
    if len(missing) == 1:
        return result
    if documents.read_domain(source).hash == domain.hash:
        remark = Remark(f"this is the first of {len(missing)} changes; repeat the command once it is installed")
        return msgspec.structs.replace(result, remarks=[*result.remarks, remark])
    rest = request_rotation_rights(source, options)
    return msgspec.structs.replace(rest, changed=True, lines=[*result.lines, *rest.lines])


def create_request_to_add_module(
    source: documents.DomainDocumentLocation, name: str, address: str, role: MemberRole, options: RequestOptions
) -> Result:
    """Request the addition of the module at an address, as ``request_change`` does."""
    domain = documents.read_domain(source)
    client = peers.LocalServicesClient(source.data, domain.state.domain)
    try:
        member = msgspec.structs.replace(client.fetch_module_public_keys(address, name), role=role)
    except (PeerUnavailable, Refusal) as error:
        raise choose_error_type(error)(
            f"no security module responds at {address}: {error}", "check the address, and that the module is running"
        ) from None
    print_message(describe_member(member))
    feature = _find_preview_feature(member)
    if feature and feature not in map(_find_preview_feature, domain.state.members):
        announce_preview(feature)
    return write_request(source, domain, change_request.AddMember(member), options)


def _find_preview_feature(member: Member) -> Preview | None:
    if member.role is MemberRole.RECOVERY:
        return Preview.RECOVERY_MEMBERS
    return {RootSlotKind.MEMORY: Preview.ROOT_SECRETS_IN_MEMORY, RootSlotKind.PKCS11: Preview.HSMS}.get(member.slot)


def build_request(
    domain: DomainDirectory, change: change_request.DomainChange, lifetime_ms: int
) -> change_request.ChangeRequest:
    """Return a new request to change the installed version; raises UsageError if nobody could decode it."""
    try:
        msgspec.convert(msgspec.to_builtins(change, builtin_types=(bytes,)), type(change), builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        raise UsageError(
            f"a request cannot hold one of these values: {error}",
            "correct it; a name has at most 64 lowercase letters, digits, '.', '_' and '-'",
        ) from None
    nonce = SystemRandomness().generate_bytes(_NONCE_BYTES)
    return change_request.ChangeRequest(
        domain.state.domain, domain.hash, change, HostClock().now() + lifetime_ms, nonce
    )


def write_request(
    source: documents.DomainDocumentLocation,
    domain: DomainDirectory,
    change: change_request.DomainChange,
    options: RequestOptions,
) -> Result:
    """Wrap ``change`` in a change request, and write the request to a file.

    With ``--sign-with``, sign the request and apply the change to the domain instead.
    """
    if reason := goals.describe_reached_goal(domain.state, change):
        if options.fingerprints:
            _require_fingerprints(list(list_fingerprints_to_compare(change)), options.fingerprints)
        result = _report_reached_goal(source, domain.state, reason)
        return installation.add_remaining_steps(result, change, source.data) if source.directory is None else result
    request = build_request(domain, change, options.lifetime_ms)
    preview = preview_request(domain, request)
    if options.fingerprints:
        _require_fingerprints(preview.comparisons, options.fingerprints)
    if options.sign_with:
        _print_changed_restrictions(preview)
        for warning in preview.warnings:
            print_message(warning)
        if not options.fingerprints:
            _confirm_fingerprints(preview, yes=options.yes)
        return _sign_and_install(source, domain, change_request.CODEC.encode(request), options)
    return _save_request(source, domain, request, preview, options)


def _save_request(
    source: documents.DomainDocumentLocation,
    domain: DomainDirectory,
    request: change_request.ChangeRequest,
    preview: ChangePreview,
    options: RequestOptions,
) -> Result:
    change = request.change
    name = f"{domain.state.version + 1}-{format_request_kind(request.kind)}{files.REQUEST_SUFFIX}"
    target = options.output or options.output_directory / name
    request = files.find_saved_request(target, request, HostClock().now()) or request
    advice = "choose another file with --output, which 'domain request' takes before its subcommand"
    is_new = files.write_output(target, change_request.CODEC.encode(request), advice)
    remarks = []
    if source.directory is None and host_removal.does_change_remove_lost_modules(change):
        try:  # warn before a quorum spends time signing it
            host_removal.require_remaining_members_reachable(domain, change, source.data, timeout_seconds=0)
        except UnreachableError as error:
            remarks.append(Remark(error.problem, [error.next_step]))
    report = build_request_report(domain.state, request, preview)
    return Result(
        report={"request": str(target), "changes": report},
        changed=is_new,
        headlines=[Remark(f"{'' if is_new else 'already '}written: {target}; the change takes effect once installed")],
        lines=describe_request(report),
        remarks=[*remarks, *_advise_signing(source, domain.state, request.kind, target)],
    )


def _advise_signing(
    source: documents.DomainDocumentLocation, state: DomainState, kind: RequestKind, request: Path
) -> Iterator[Remark]:
    yield Remark(f"next: {format_command('operator', 'sign', request, '--key', 'FILE')}")
    signers = {rule_syntax.format_operator_name(signer, state) for signer in iter_operators(state.rules.get_rule(kind))}
    if FIRST_HUMAN_OPERATOR_NAME not in signers:
        return
    if source.directory is None and (first_key := signing.find_first_operator_key(source.data)):
        yield Remark(f"FILE is an operator's private key; the first operator's is {first_key}")


def _print_changed_restrictions(preview: ChangePreview) -> None:
    """Print the restrictions that a change replaces. With ``--sign-with``, nobody sees the whole request."""
    for section in preview.sections:
        if section.title in _SECTIONS_WITH_RESTRICTIONS:
            lines = [*(f"- {line}" for line in section.removed), *(f"+ {line}" for line in section.added)]
            print_message(f"changes of the {section.title}:", *lines)


def _require_fingerprints(checks: Sequence[FingerprintCheck], fingerprints: Sequence[str]) -> None:
    """Raise ForbiddenError unless the change has exactly the fingerprints that the user verified."""
    if {"".join(item.split()) for item in fingerprints} != {item.fingerprint for item in checks}:
        actual = ", ".join(f"{item.what} has {item.fingerprint}" for item in checks) or "it adds nothing to compare"
        raise ForbiddenError(
            f"the change does not have the expected fingerprint; it has {actual}",
            "find out who modified it in transit, and copy it again",
        )


def _confirm_fingerprints(preview: ChangePreview, *, yes: bool) -> None:
    """Print the fingerprints, and ask the user to confirm them; raises ForbiddenError."""
    for item in preview.comparisons:
        print_message(format_fingerprint_instruction(item))
    require_matching_fingerprints([item.fingerprint for item in preview.comparisons], yes=yes)


def format_fingerprint_instruction(item: FingerprintCheck) -> str:
    """Return the line that tells the user which fingerprint to compare, and where to find the original."""
    return f"compare {item.what}: {item.fingerprint}, as printed by {item.printed_by}"


def _sign_and_install(
    source: documents.DomainDocumentLocation, domain: DomainDirectory, encoded: bytes, options: RequestOptions
) -> Result:
    signers = [signing.load_key(key) for key in options.sign_with]
    signatures = tuple(change_request.sign_request(encoded, derive_operator_id(key.public_key), key) for key in signers)
    approved = change_request.ApprovedRequest(encoded, change_request.deduplicate_signatures(signatures))
    progress = check_approval(domain, approved)
    if not progress.has_quorum:
        print_message(describe_signers(domain.state, progress))
        rules = approval.describe_required_rules(domain.state, change_request.CODEC.decode(encoded))
        raise ForbiddenError(
            f"these signatures do not form a quorum: the request needs {', and under the new rules also '.join(rules)}",
            "repeat --sign-with for each key, or omit --sign-with, and have the other operators sign the request file",
        )
    return installation.install_approved_request(source.data, approved, signers[0])


def preview_request(domain: DomainDirectory, request: change_request.ChangeRequest) -> ChangePreview:
    """Describe what a request would change.

    Raises OperatorError if the request is invalid, was written for another domain or another domain version, or would
    remove the last safe way to the domain keys.
    """
    documents.require_current_request(domain, request)
    removes_hosts = isinstance(request.change, change_request.RemoveHost)
    try:
        history = host_removal.read_host_history(domain) if removes_hosts else EMPTY_HOST_HISTORY
        preview = preview_change(domain.state, request, history)
    except Refusal as refusal:
        reason, step = str(refusal), "correct the change, and create a new request"
        signers = list_operators_in_rules(domain.state)
        if isinstance(request.change, change_request.RemoveOperator) and request.change.operator in signers:
            name = rule_syntax.format_operator_name(request.change.operator, domain.state)
            command = format_command("domain", "request", "change-rules", "--replace", f"{name}=SUCCESSOR")
            reason, step = f"the quorum rules still name {name}", f"first run: {command}"
        raise ForbiddenError(f"the modules will reject this request: {reason}", step) from None
    # Not a rule of the modules, because histories with such removals must still verify.
    if risks := list_risks_of_removal(domain.state, request):
        raise ForbiddenError(
            f"the removal is refused, because afterwards {risks[0].what}",
            f"first add a module that keeps its root secret in a file or an HSM: {format_command('module', 'add')}; "
            f"{_advise_declaring_loss(domain.state, request.change)}",
        )
    return preview


def _advise_declaring_loss(state: DomainState, change: change_request.DomainChange) -> str:
    if not isinstance(change, change_request.RemoveMember):
        return "if the host is destroyed, write the request with --lost"
    name = next(member.name for member in state.members if member.id == change.member)
    return f"if {name} is destroyed, run: {format_command('domain', 'request', 'remove-module', name, '--lost')}"


def list_operators_in_rules(state: DomainState) -> set[bytes]:
    """Return the IDs of the operators that cannot be removed before the quorum rules change."""
    return {signer for kind in RequestKind for signer in iter_operators(state.rules.get_rule(kind))}


def check_approval(domain: DomainDirectory, approved: change_request.ApprovedRequest) -> approval.ApprovalProgress:
    """Return the signers of a request, and whether they form a quorum; raises OperatorError if it is invalid."""
    request = change_request.CODEC.decode(approved.request)
    preview_request(domain, request)
    try:
        return approval.compute_approval_progress(domain.state, domain.hash, request, approved, HostClock().now())
    except Refusal as refusal:
        raise ForbiddenError(
            f"the modules will reject this request: {refusal}", "omit the invalid signature, or write a new request"
        ) from None


def describe_signers(state: DomainState, progress: approval.ApprovalProgress) -> str:
    """Say who has signed. If there is no quorum yet, also say who can still sign."""

    def join_names(operators: Iterable[bytes]) -> str:
        return (
            ", ".join(rule_syntax.format_operator_name(operator, state) for operator in sorted(operators)) or "nobody"
        )

    signed = f"signed by {join_names(progress.signers)}"
    able = join_names(progress.remaining_signers)
    return signed if progress.has_quorum else f"{signed}; no quorum yet; these operators can still sign: {able}"


def build_request_report(
    state: DomainState, request: change_request.ChangeRequest, preview: ChangePreview
) -> DomainChangeRequestReport:
    """Convert a request and its preview to a report."""
    rule, *new_rule = approval.describe_required_rules(state, request)
    warnings = preview.warnings
    if request.expires < HostClock().now():
        warnings += ("this request has expired, so it cannot be installed: write a new one",)
    return DomainChangeRequestReport(
        request.domain.hex(),
        state.version,
        format_request_kind(request.kind),
        preview.summary,
        format_time(request.expires),
        rule,
        preview.sections,
        warnings,
        compute_document_fingerprint(change_request.CODEC.encode(request)),
        preview.comparisons,
        *new_rule,
    )


def describe_request(report: DomainChangeRequestReport) -> list[str | Highlight]:
    """Return the change as a diff, with removed lines in red and added lines in green."""
    lines: list[str | Highlight] = [
        Highlight(report.what, "bold"),
        f"request {report.fingerprint}",
        f"domain  {report.domain}",
        f"changes version {report.changes_version}, valid until {report.expires}",
        f"needs   {report.signed_by_rule}",
    ]
    if report.signed_by_new_rule:
        lines.append(f"        and also, under the new rules, {report.signed_by_new_rule}")
    for section in report.sections:
        lines += ["", format_heading(section.title)]
        lines += [Highlight(f"- {line}", "red") for line in section.removed]
        lines += [Highlight(f"+ {line}", "green") for line in section.added]
        lines += [Highlight(f"  ({explanation})", "dim") for explanation in section.explanations]
    for warning in report.warnings:
        lines += ["", Highlight(warning)]
    for item in report.compare:
        lines += ["", Highlight(format_fingerprint_instruction(item), "bold")]
    return lines
