"""``keystead operator``: shows and signs domain change requests, and combines their signatures."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from keystead.admin.domain import files, requests, signing
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain import approval, change_request, rule_syntax
from keystead.core.domain.backup_secrets import collect_recovery_member_ids
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, ApprovedRequest, RecoverDomain
from keystead.core.domain.fingerprints import compute_document_fingerprint, list_fingerprints_to_compare
from keystead.core.domain.state import DomainState, MemberRole
from keystead.errors import OperatorError, UsageError
from keystead.host.questions import require_yes
from keystead.host.terminal import ExitStatus, print_json, print_message
from keystead.output.formatting import format_command
from keystead.primitives.openssh import OperatorKey, read_signer_public_key
from keystead.primitives.randomness import SystemRandomness


class QuorumReport(msgspec.Struct, frozen=True):
    """The output of ``keystead operator gather --json``."""

    quorum: bool
    signed_by: list[str]
    able: list[str]
    """Operators whose signatures would count."""
    approved: str | None
    """Path of the approved request; None until there is a quorum."""


class SigningKey(NamedTuple):
    """The options that name an operator's key, of which exactly one must be given."""

    file: Path | None
    in_agent: Path | None


class Review(NamedTuple):
    """The documents against which a request is checked before it is signed."""

    locate_documents: Callable[[], DomainDocumentLocation]
    """Raises OperatorError if the default directory cannot be trusted."""
    is_required: bool
    """Whether the user has named them. Without them, operators can still sign on an offline computer."""
    may_skip: bool
    """Whether the user has agreed in advance to sign without them."""


def show_request(source: DomainDocumentLocation, request: Path, *, as_json: bool) -> int:
    """Print what a request changes."""
    domain = read_domain(source)
    _, decoded = files.read_request(request)
    report = requests.build_request_report(domain.state, decoded, requests.preview_request(domain, decoded))
    if as_json:
        print_json(report)
    else:
        requests.print_request(report)
    return ExitStatus.DONE


def sign_request(request: Path, key: SigningKey, output: Path | None, review: Review, *, as_json: bool) -> int:
    """Show what a request changes, and sign those same bytes with a key file or a key in ssh-agent."""
    encoded, decoded = files.read_request(request)
    if key.file is not None and key.in_agent is None:
        sign = partial(signing.sign_with_key_file, key.file)
    elif key.in_agent is not None and key.file is None:
        sign = partial(signing.sign_with_agent, key.in_agent)
    else:
        raise UsageError("signing needs exactly one key", "pass either --key or --agent")
    changes = _review_request(decoded, review)
    if changes is not None and not as_json:
        requests.print_request(changes)
    else:
        summary = () if changes is None else (changes.what, *changes.warnings)
        print_message(f"signing the request {compute_document_fingerprint(encoded)}", *summary)
        for comparison in list_fingerprints_to_compare(decoded.change):
            print_message(requests.format_fingerprint_instruction(comparison))
    signature = sign(encoded)
    target = output or files.append_suffix(request, files.SIGNATURE_SUFFIX)
    files.write_signature(target, signature)
    if as_json:
        signer = read_signer_public_key(SSHSIG_NAMESPACE, signature).to_line()
        print_json({"signature": str(target), "signer": signer, "changes": changes})
    words = ("operator", "gather") if _may_recover(decoded) else ("domain", "install")
    print_message(f"signed: {target}; next, with the signatures of a quorum: {format_command(*words, request, target)}")
    return ExitStatus.DONE


def _may_recover(request: change_request.ChangeRequest) -> bool:
    """A recovery has no module that could install the request. Only gather can tell whether one is going on."""
    return isinstance(request.change, RecoverDomain | change_request.ReplaceDomainAttributes)


def _review_request(request: change_request.ChangeRequest, review: Review) -> requests.DomainChangeRequestReport | None:
    """Return what a request changes; None if the documents to verify that are not at hand."""
    try:
        domain = read_domain(review.locate_documents())
        return requests.build_request_report(domain.state, request, requests.preview_request(domain, request))
    except (OperatorError, OSError) as error:
        if review.is_required:
            raise
        reason = error.problem if isinstance(error, OperatorError) else error
    # In a bounded history, the signature also confirms the state that the request names (L42).
    print_message(
        f"cannot show what this request changes: {reason}",
        "to see it, repeat this with --data, --namespace, or --domain-directory and --domain",
    )
    if not _may_recover(request):  # after a disaster, no copy of the documents may be at hand
        require_yes(
            "Sign the request without seeing what it changes?", yes=review.may_skip, outcome="nothing was signed"
        )
    return None


def gather_signatures(
    source: DomainDocumentLocation, request: Path, signatures: list[Path], output: Path | None, *, as_json: bool
) -> int:
    """Write a file that bundles a change request with its operators' signatures, and return the exit status.

    If the signatures do not form a quorum yet, no file is written and the status is ``ExitStatus.WAITING``.
    """
    domain = read_domain(source)
    encoded, decoded = files.read_request(request)
    approved = ApprovedRequest(encoded, change_request.deduplicate_signatures(files.read_signatures(signatures)))
    progress = requests.check_approval(domain, approved)
    target = output or files.append_suffix(request, files.APPROVED_REQUEST_SUFFIX)
    if progress.has_quorum:
        files.write_output(target, change_request.APPROVED_REQUEST_CODEC.encode(approved))
    if as_json:
        print_json(build_quorum_report(domain.state, progress, target))
    requests.print_signers(domain.state, progress)
    if not progress.has_quorum:
        return ExitStatus.WAITING
    install_command = format_command("domain", "install", target, data=source.data)
    finish_command = format_command("recovery", "finish", target, "MEDIUM", data=source.data)
    on_media = collect_recovery_member_ids([domain.state, *(before for before, _ in domain.iter_verified_tokens())])
    sources = domain.state.active_member_ids
    if isinstance(decoded.change, RecoverDomain):
        # Only a member that stays, and is active afterwards, can pass the domain keys on.
        active = {member.id for member in decoded.change.members if member.role is MemberRole.ACTIVE}
        sources = frozenset(active & domain.state.members_by_id.keys())
    is_recovering = sources <= on_media
    print_message(f"approved: {target}; next: {finish_command if is_recovering else install_command}")
    if isinstance(decoded.change, RecoverDomain) and not is_recovering and sources & on_media:
        print_message(f"if no module is left to install it: {finish_command}")
    return ExitStatus.DONE


def generate_key(key: Path, comment: str, *, as_json: bool) -> int:
    """Generate an operator key pair, and write it in OpenSSH format."""
    generated = OperatorKey.generate(SystemRandomness(), comment)
    files.write_secret(key, generated.dump())
    files.write_new_file(files.append_suffix(key, ".pub"), f"{generated.openssh_public_key}\n".encode())
    fingerprint = compute_document_fingerprint(generated.public_key.to_wire())
    if as_json:
        print_json({"key": str(key), "public": generated.openssh_public_key, "fingerprint": fingerprint})
    print_message(f"created {key} and {key}.pub; its fingerprint is {fingerprint}")
    return ExitStatus.DONE


def build_quorum_report(state: DomainState, progress: approval.ApprovalProgress, target: Path) -> QuorumReport:
    """Report who has signed a request."""
    return QuorumReport(
        progress.has_quorum,
        [rule_syntax.format_operator_name(operator, state) for operator in sorted(progress.signers)],
        [rule_syntax.format_operator_name(operator, state) for operator in sorted(progress.remaining_signers)],
        str(target) if progress.has_quorum else None,
    )
