"""``keystead operator``: shows and signs domain change requests, and combines their signatures."""

from pathlib import Path

import msgspec

from keystead.admin.console import command
from keystead.admin.domain import files, requests, signing
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.core.domain import approval, change_request, rule_text
from keystead.core.domain.change_request import NAMESPACE, ApprovedRequest, Recover
from keystead.core.domain.comparison import comparisons, document_fingerprint
from keystead.core.domain.state import DomainState
from keystead.errors import UsageError
from keystead.host.terminal import Exit, print_message, show_json
from keystead.primitives.openssh import OperatorKey, signer_of
from keystead.primitives.randomness import SystemRandomness


class GatheredReport(msgspec.Struct, frozen=True):
    """The output of ``keystead operator gather --json``."""

    quorum: bool
    signed_by: list[str]
    able: list[str]
    """Operators whose signatures would count."""
    approved: str | None
    """Path of the approved request; None until there is a quorum."""


def show_request(source: DomainSource, request: Path, *, as_json: bool) -> int:
    """Print what a request changes."""
    view = read_domain(source)
    _, decoded = files.read_request(request)
    report = requests.request_report(view.state, decoded, requests.read_difference(view, decoded))
    if as_json:
        show_json(report)
    else:
        requests.print_request(report)
    return Exit.DONE


def sign_request(request: Path, key: Path | None, agent_key: Path | None, output: Path | None, *, as_json: bool) -> int:
    """Sign a request with a key file or a key in ssh-agent."""
    encoded, decoded = files.read_request(request)
    print_message(f"signing the request {document_fingerprint(encoded)}")
    for one in comparisons(decoded.change):
        print_message(requests.comparison_line(one))
    if key is not None and agent_key is None:
        signature = signing.signed_with_file(key, encoded)
    elif agent_key is not None and key is None:
        signature = signing.signed_by_agent(agent_key, encoded)
    else:
        raise UsageError("signing needs exactly one key", "pass either --key or --agent")
    target = output or files.beside(request, files.SIGNATURE)
    files.write_signature(target, signature)
    if as_json:
        show_json({"signature": str(target), "signer": signer_of(NAMESPACE, signature).line()})
    installing = command("domain", "install", request, target)
    print_message(f"signed: {target}; next, with the signatures of a quorum: {installing}")
    return Exit.DONE


def gather_signatures(
    source: DomainSource, request: Path, signatures: list[Path], output: Path | None, *, as_json: bool
) -> int:
    """Combine signatures into an approved request; return WAITING if they do not form a quorum yet."""
    view = read_domain(source)
    encoded, _ = files.read_request(request)
    found = ApprovedRequest(encoded, change_request.one_each(files.read_signatures(signatures)))
    signed = requests.read_signers(view, found)
    target = output or files.beside(request, files.APPROVED)
    if signed.is_quorum:
        files.write_output(target, change_request.APPROVED_CODEC.encode(found))
    if as_json:
        show_json(gathered_report(view.state, signed, target))
    requests.print_signers(view.state, signed)
    if not signed.is_quorum:
        return Exit.WAITING
    installing = command("domain", "install", target, data=source.data)
    print_message(f"approved: {target}; next: {installing}")
    if isinstance(change_request.CODEC.decode(encoded).change, Recover):
        finishing = command("recovery", "finish", target, "MEDIUM", data=source.data)
        print_message(f"if no module is left to install it: {finishing}")
    return Exit.DONE


def generate_key(key: Path, comment: str, *, as_json: bool) -> int:
    """Generate an operator key pair, and write it in OpenSSH format."""
    generated = OperatorKey.generate(SystemRandomness(), comment)
    files.write_secret(key, generated.dump())
    files.write_new(files.beside(key, ".pub"), f"{generated.public_line}\n".encode())
    shown = document_fingerprint(generated.public.wire())
    if as_json:
        show_json({"key": str(key), "public": generated.public_line, "fingerprint": shown})
    print_message(f"created {key} and {key}.pub; its fingerprint is {shown}")
    return Exit.DONE


def gathered_report(state: DomainState, found: approval.ApprovalProgress, target: Path) -> GatheredReport:
    """Report who has signed a request."""
    return GatheredReport(
        found.is_quorum,
        [rule_text.operator_label(operator, state) for operator in sorted(found.signers)],
        [rule_text.operator_label(operator, state) for operator in sorted(found.able)],
        str(target) if found.is_quorum else None,
    )
