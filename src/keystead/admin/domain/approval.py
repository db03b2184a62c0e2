"""Approves changes of a remote domain with keys that stay on the operator's computer.

Requests are built here, from documents that are verified here, so no host chooses what the operator signs.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.domain import files, requests, signing
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import format_request_kind
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, DomainChange, OperatorSignature
from keystead.core.domain.fingerprints import FingerprintCheck
from keystead.core.domain.state import derive_operator_id
from keystead.errors import ForbiddenError, SignatureError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.questions import require_matching_fingerprints, require_yes
from keystead.host.system import HostClock
from keystead.host.terminal import print_message
from keystead.output.result import Remark
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.openssh import read_signer_public_key, verify_sshsig

_REQUEST_LIFETIME_MS: Final = 7 * 24 * 60 * 60 * 1000


class SignaturesMissingError(Exception):
    """A request was written for other operators to sign, and the command must be repeated afterwards."""

    def __init__(self, request: Path) -> None:
        """``request`` is the file to sign."""
        super().__init__(request)
        self.request = request

    def describe_next_steps(self) -> Remark:
        """Say how to get the other signatures, and how to continue."""
        command = format_remote_command("operator", "sign", self.request, "--key", "FILE")
        return Remark(
            f"written: {self.request}; next, other operators run: {command}",
            [f"then repeat this command here, with --signature {self.request}.sig for each of them"],
        )


class Approval(msgspec.Struct, frozen=True, kw_only=True):
    """How the operator confirms and signs."""

    keys: tuple[Path, ...] = ()
    agent_keys: tuple[Path, ...] = ()
    signatures: tuple[Path, ...] = ()
    fingerprints: tuple[str, ...] = ()
    yes: bool = False

    def check_files(self) -> None:
        """Raise OperatorError for a missing file, before any host is changed."""
        if not (self.keys or self.agent_keys or self.signatures):
            raise UsageError("an operator must sign this change", "name your key with --key or --agent")
        for key in (*self.keys, *self.agent_keys):
            files.read_document(key)
        files.read_signatures(self.signatures)

    def compare(self, host: str, checks: Iterable[FingerprintCheck]) -> None:
        """Have the operator compare a host's fingerprints; raises ForbiddenError."""
        shown = {check.fingerprint: check.what for check in checks}
        if not shown:
            return
        print_message(
            f"compare with what {format_remote_command('host', 'fingerprints')} prints on {host}:",
            *(f"{fingerprint}  {what}" for fingerprint, what in shown.items()),
        )
        if not self.fingerprints:
            require_matching_fingerprints(shown, yes=self.yes)
        elif unknown := shown.keys() - {"".join(given.split()) for given in self.fingerprints}:
            raise ForbiddenError(
                f"{host} has fingerprints that you did not expect: {', '.join(sorted(unknown))}",
                "compare them on that host, and give each with --fingerprint",
            )

    def confirm(self, question: str) -> None:
        """Raise ForbiddenError unless the operator agrees."""
        require_yes(question, yes=self.yes, outcome="nothing was signed")

    def confirm_change(self, domain: DomainDirectory, change: DomainChange, question: str) -> None:
        """Show what a change does, and raise ForbiddenError unless the operator agrees."""
        preview = requests.preview_request(domain, requests.build_request(domain, change, 0))
        print_message(preview.summary, *preview.warnings)
        self.confirm(question)

    def list_signers(self) -> list[Callable[[bytes, str], bytes]]:
        """Return for each key a function that signs a message in a namespace."""
        signers = [partial(signing.sign_with_key_file, key) for key in self.keys]
        return [*signers, *(partial(signing.sign_with_agent, key) for key in self.agent_keys)]

    def sign(self, encoded: bytes) -> change_request.ApprovedRequest:
        """Sign a request with every key, and add the other operators' signatures of it."""
        signatures = [sign(encoded, SSHSIG_NAMESPACE) for sign in self.list_signers()]
        signatures += [entry.signature for entry in files.read_signatures(self.signatures)]
        valid = []
        for signature in signatures:
            signer = read_signer_public_key(SSHSIG_NAMESPACE, signature)
            with suppress(SignatureError):  # it may belong to an earlier request of the same command
                verify_sshsig(signer, SSHSIG_NAMESPACE, encoded, signature)
                valid.append(OperatorSignature(derive_operator_id(signer), signature))
        return change_request.ApprovedRequest(encoded, change_request.deduplicate_signatures(valid))

    def approve(
        self, domain: DomainDirectory, change: DomainChange, file_prefix: str = ""
    ) -> change_request.ApprovedRequest:
        """Sign a change that the operator has confirmed; raises SignaturesMissingError or OperatorError."""
        state = domain.state
        request = requests.build_request(domain, change, _REQUEST_LIFETIME_MS)
        file = Path(f"{file_prefix}{state.version + 1}-{format_request_kind(request.kind)}{files.REQUEST_SUFFIX}")
        saved = files.find_saved_request(file, request, HostClock().now())
        preview = requests.preview_request(domain, request)
        print_message(f"signing: {preview.summary}")
        approved = self.sign(change_request.CODEC.encode(saved or request))
        # A command for several regions has the keys of all their operators.
        if own := tuple(entry for entry in approved.signatures if entry.operator in state.operators_by_id):
            approved = msgspec.structs.replace(approved, signatures=own)
        progress = requests.check_approval(domain, approved)
        if not progress.has_quorum:
            if saved is None:
                files.write_new_file(file, approved.request, advice="run the command in another directory")
            print_message(requests.describe_signers(state, progress))
            raise SignaturesMissingError(file)
        return approved
