"""Approves changes of a remote domain with keys that stay on the operator's computer.

Requests are built here, from documents that are verified here, so no host chooses what the operator signs.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

import msgspec

from keystead.admin.domain import documents, files, requests, signing
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import format_request_kind
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, ChangeRequest, DomainChange, OperatorSignature
from keystead.core.domain.fingerprints import FingerprintCheck
from keystead.core.domain.state import derive_operator_id
from keystead.errors import ForbiddenError, SignatureError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.safe_paths import write_new_file
from keystead.host.system import HostClock
from keystead.host.terminal import confirm, print_message
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.openssh import read_signer_public_key, verify_sshsig

_REQUEST_LIFETIME_MS: Final = 7 * 24 * 60 * 60 * 1000


class SignaturesMissingError(Exception):
    """A request was written for other operators to sign, and the command must be repeated afterwards."""

    def __init__(self, request: Path) -> None:
        """``request`` is the file to sign."""
        super().__init__(request)
        self.request = request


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
            self.confirm("Do the fingerprints match?")
        elif unknown := shown.keys() - {"".join(given.split()) for given in self.fingerprints}:
            raise ForbiddenError(
                f"{host} has fingerprints that you did not expect: {', '.join(sorted(unknown))}",
                "compare them on that host, and give each with --fingerprint",
            )

    def confirm(self, question: str) -> None:
        """Raise ForbiddenError unless the operator agrees."""
        if not self.yes and not confirm(question):
            raise ForbiddenError(
                "you did not confirm this, so it was not signed",
                "if it is right, repeat the command at a terminal, or with --yes",
            )

    def sign(self, encoded: bytes) -> change_request.ApprovedRequest:
        """Sign a request with every key, and add the other operators' signatures of it."""
        signatures = [signing.sign_with_key_file(key, encoded) for key in self.keys]
        signatures += [signing.sign_with_agent(key, encoded) for key in self.agent_keys]
        signatures += [entry.signature for entry in files.read_signatures(self.signatures)]
        valid = []
        for signature in signatures:
            signer = read_signer_public_key(SSHSIG_NAMESPACE, signature)
            with suppress(SignatureError):  # it may belong to an earlier request of the same command
                verify_sshsig(signer, SSHSIG_NAMESPACE, encoded, signature)
                valid.append(OperatorSignature(derive_operator_id(signer), signature))
        return change_request.ApprovedRequest(encoded, change_request.deduplicate_signatures(valid))


class RemoteDomain:
    """A domain that is read and changed through one of its hosts."""

    def __init__(self, via: RemoteHost, approval: Approval, scratch: Path, *, needs_members: bool) -> None:
        """Fetch the domain's documents into ``scratch``, and verify them; raises OperatorError."""
        self.via = via
        self.approval = approval
        self.via_keys = via.fetch_keys()
        self._scratch = scratch
        self.documents = self._fetch(needs_members=needs_members)

    def install(self, change: DomainChange) -> None:
        """Sign and install a change that the operator has confirmed; raises SignaturesMissingError or OperatorError."""
        state = self.documents.state
        request = requests.build_request(self.documents, change, _REQUEST_LIFETIME_MS)
        file = Path(f"{state.version + 1}-{format_request_kind(request.kind)}{files.REQUEST_SUFFIX}")
        saved = _find_saved_request(file, request)
        preview = requests.preview_request(self.documents, request)
        print_message(f"signing: {preview.summary}")
        approved = self.approval.sign(saved or change_request.CODEC.encode(request))
        progress = requests.check_approval(self.documents, approved)
        if not progress.has_quorum:
            if saved is None:
                files.write_new_file(file, approved.request, advice="run the command in another directory")
            requests.print_signers(state, progress)
            raise SignaturesMissingError(file)
        self.via.call(steps.Install(approved))
        self.documents = self._fetch(needs_members=False)

    def _fetch(self, *, needs_members: bool) -> DomainDirectory:
        directory = Path(mkdtemp(dir=self._scratch))
        for name, content in self.via.call(steps.ReadDocuments(needs_members), dict[str, bytes]).items():
            # Stops a compromised host from writing elsewhere on the operator's computer.
            if name.replace("-", "").isalnum():
                write_new_file(directory / name, content, is_temporary=True)
        location = documents.DomainDocumentLocation(data=directory, directory=directory, domain=self.via_keys.domain)
        return documents.read_domain(location)


def _find_saved_request(file: Path, wanted: ChangeRequest) -> bytes | None:
    """Return the request that an earlier run wrote, if it is still valid and makes exactly the wanted change."""
    if not file.exists():
        return None
    encoded, saved = files.read_request(file)
    is_same = (saved.domain, saved.predecessor, saved.change) == (wanted.domain, wanted.predecessor, wanted.change)
    return encoded if is_same and HostClock().now() < saved.expires <= wanted.expires else None
