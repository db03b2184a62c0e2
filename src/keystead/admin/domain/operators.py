"""``keystead operator``: shows and signs domain change requests, and combines their signatures."""

import os
import stat
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from keystead.admin.domain import files, requests, signing
from keystead.admin.domain.documents import DomainDocumentLocation, list_states, read_domain
from keystead.core.domain import approval, change_request, rule_syntax
from keystead.core.domain.backup_secrets import collect_recovery_member_ids
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, ApprovedRequest, RecoverDomain
from keystead.core.domain.fingerprints import compute_document_fingerprint, list_fingerprints_to_compare
from keystead.core.domain.state import DomainState, MemberRole
from keystead.errors import OperatorError, UsageError
from keystead.host.output_file import PRIVATE_FILE_MODE
from keystead.host.questions import require_yes
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.formatting import format_command
from keystead.output.printing import print_result
from keystead.output.result import Remark, Result
from keystead.primitives.openssh import OperatorKey, armor, read_signer_public_key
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


def show_request(source: DomainDocumentLocation, request: Path) -> Result:
    """Print what a request changes."""
    domain = read_domain(source)
    _, decoded = files.read_request(request)
    report = requests.build_request_report(domain.state, decoded, requests.preview_request(domain, decoded))
    return Result(report=report, lines=requests.describe_request(report))


def sign_request(request: Path, key: SigningKey, output: Path | None, review: Review) -> Result:
    """Show what a request changes, and sign those same bytes with a key file or a key in ssh-agent."""
    encoded, decoded = files.read_request(request)
    if key.file is not None and key.in_agent is None:
        sign = partial(signing.sign_with_key_file, key.file)
    elif key.in_agent is not None and key.file is None:
        sign = partial(signing.sign_with_agent, key.in_agent)
    else:
        raise UsageError("signing needs exactly one key", "pass either --key or --agent")
    changes = _review_request(decoded, review)
    # The operator must see this before a passphrase or a touch is asked for.
    if changes is not None:
        print_result(Result(lines=requests.describe_request(changes)))
    else:
        print_message(f"signing the request {compute_document_fingerprint(encoded)}")
        for comparison in list_fingerprints_to_compare(decoded.change):
            print_message(requests.format_fingerprint_instruction(comparison))
    signature = sign(encoded)
    signer = read_signer_public_key(SSHSIG_NAMESPACE, signature)
    target = output or files.append_suffix(request, files.SIGNATURE_SUFFIX)
    is_new = not files.has_signature(target, encoded, signer) and files.write_output(target, armor(signature).encode())
    words = ("operator", "gather") if _may_recover(decoded) else ("domain", "install")
    step = f"next, with the signatures of a quorum: {format_command(*words, request, target)}"
    return Result(
        report={"signature": str(target), "signer": signer.to_line(), "changes": changes},
        changed=is_new,
        headlines=[Remark(f"{'' if is_new else 'already '}signed: {target}; {step}")],
    )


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
    source: DomainDocumentLocation, request: Path, signatures: list[Path], output: Path | None
) -> Result:
    """Write a file that bundles a change request with its operators' signatures.

    If the signatures do not form a quorum yet, no file is written and the status is ``ExitStatus.WAITING``.
    """
    domain = read_domain(source)
    encoded, decoded = files.read_request(request)
    approved = ApprovedRequest(encoded, change_request.deduplicate_signatures(files.read_signatures(signatures)))
    progress = requests.check_approval(domain, approved)
    target = output or files.append_suffix(request, files.APPROVED_REQUEST_SUFFIX)
    report = build_quorum_report(domain.state, progress, target)
    remarks = [Remark(requests.describe_signers(domain.state, progress))]
    if not progress.has_quorum:
        return Result(report=report, changed=False, headlines=remarks, status=ExitStatus.WAITING)
    is_new = files.write_output(target, change_request.APPROVED_REQUEST_CODEC.encode(approved))
    install_command = format_command("domain", "install", target, data=source.data)
    finish_command = format_command("recovery", "finish", target, "MEDIUM", data=source.data)
    on_media = collect_recovery_member_ids(list_states(domain))
    sources = domain.state.active_member_ids
    if isinstance(decoded.change, RecoverDomain):
        # Only a member that stays, and is active afterwards, can pass the domain keys on.
        active = {member.id for member in decoded.change.members if member.role is MemberRole.ACTIVE}
        sources = frozenset(active & domain.state.members_by_id.keys())
    is_recovering = sources <= on_media
    step = finish_command if is_recovering else install_command
    remarks.append(Remark(f"{'' if is_new else 'already '}approved: {target}; next: {step}"))
    if isinstance(decoded.change, RecoverDomain) and not is_recovering and sources & on_media:
        remarks.append(Remark(f"if no module is left to install it: {finish_command}"))
    return Result(report=report, changed=is_new, headlines=remarks)


def generate_key(file: Path, comment: str) -> Result:
    """Generate an operator key pair, and write it in OpenSSH format. The key of an earlier run is kept."""
    earlier = _find_generated_key(file)
    key = earlier or OperatorKey.generate(SystemRandomness(), comment)
    if earlier is None:
        files.write_secret(file, key.dump())
    public = key.public_key.to_line(comment)  # a loaded key has no comment
    has_new_public_file = files.write_output(
        files.append_suffix(file, ".pub"), f"{public}\n".encode(), "choose another file"
    )
    fingerprint = compute_document_fingerprint(key.public_key.to_wire())
    verdict = f"{file} already exists, so no new key was created" if earlier else f"created {file} and {file}.pub"
    return Result(
        report={"key": str(file), "public": public, "fingerprint": fingerprint},
        changed=earlier is None or has_new_public_file,
        headlines=[Remark(f"{verdict}; its fingerprint is {fingerprint}")],
    )


def _find_generated_key(file: Path) -> OperatorKey | None:
    """Return the key in a file that only this user can read."""
    with suppress(OSError, OperatorError):
        status = file.lstat()
        if (status.st_uid, status.st_mode) == (os.geteuid(), stat.S_IFREG | PRIVATE_FILE_MODE):
            return signing.load_key(file)
    return None


def build_quorum_report(state: DomainState, progress: approval.ApprovalProgress, target: Path) -> QuorumReport:
    """Report who has signed a request."""
    return QuorumReport(
        progress.has_quorum,
        [rule_syntax.format_operator_name(operator, state) for operator in sorted(progress.signers)],
        [rule_syntax.format_operator_name(operator, state) for operator in sorted(progress.remaining_signers)],
        str(target) if progress.has_quorum else None,
    )
