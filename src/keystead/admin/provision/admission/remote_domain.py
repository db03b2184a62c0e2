"""Reads and changes a domain through one of its hosts. The documents are verified on the operator's computer."""

from functools import cached_property
from pathlib import Path
from tempfile import mkdtemp

from keystead.admin.domain import documents, host_removal
from keystead.admin.domain.approval import Approval
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.host_keys import HostKeys
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.core.domain.change_request import DomainChange
from keystead.core.domain.installation import AcceptedDomainToken, TokenInstallationStage
from keystead.host.safe_paths import write_new_file
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles


class RemoteDomain:
    """A domain that is read and changed through one of its hosts."""

    def __init__(self, via: RemoteHost, approval: Approval, scratch: Path) -> None:
        """Fetch the domain's documents into ``scratch``, and verify them; raises OperatorError."""
        self.via = via
        self.approval = approval
        self._domain_id: str = via.call(steps.IdentifyDomain(), str)
        self._scratch = scratch
        self.documents = self._fetch(steps.ReadDocuments(needs_members=False, accepts_blocked_change=True))

    @cached_property
    def via_keys(self) -> HostKeys:
        """The public keys of the host, which must have a link."""
        return self.via.fetch_keys()

    def refresh(self) -> None:
        """Fetch the documents again, once no change is being installed."""
        self.documents = self._fetch(steps.ReadDocuments(needs_members=False))

    def confirm(self, change: DomainChange, question: str) -> None:
        """Show what a change does, and raise ForbiddenError unless the operator agrees."""
        self.approval.confirm_change(self.documents, change, question)

    def unblock_removal(self, lost: tuple[bytes, ...]) -> None:
        """Get past a change that waits for these lost modules; raises SignaturesMissingError or OperatorError."""
        pending = self.via.call(steps.ReadPendingToken(), AcceptedDomainToken | None)
        if pending is None:
            self.refresh()
        elif pending.stage is TokenInstallationStage.SPREADING:
            # Every member has promised to install it, so it stands, and the removal becomes its successor.
            self.documents = self._fetch(steps.ReadDocuments(needs_members=False, accepts_blocked_change=True), pending)
        else:
            change = host_removal.build_change_to_abandon_rotation_step(self.documents, pending.token, lost)
            print_message("a step of a domain key rotation waits for these hosts; it is repeated after their removal")
            self.confirm(change, "Abandon that step?")
            self.install(change)

    def wait_for_members(self) -> None:
        """Raise UnreachableError unless all modules respond, since a change would wait for them."""
        self.documents = self._fetch(steps.ReadDocuments(needs_members=True))

    def install(self, change: DomainChange) -> None:
        """Sign and install a change that the operator has confirmed; raises SignaturesMissingError or OperatorError."""
        approved = self.approval.approve(self.documents, change)
        self.via.call(steps.Install(approved))
        self.refresh()

    def _fetch(self, step: steps.ReadDocuments, promised: AcceptedDomainToken | None = None) -> DomainDirectory:
        directory = Path(mkdtemp(dir=self._scratch))
        for name, content in self.via.call(step, dict[str, bytes]).items():
            # Stops a compromised host from writing elsewhere on the operator's computer.
            if name.replace("-", "").isalnum():
                write_new_file(directory / name, content, is_temporary=True)
        if promised is not None:
            files = DomainTokenFiles(HostDisk(directory))
            files.write_installed_domain_token(self.documents.state.version + 1, promised.token, promised.promises)
        location = documents.DomainDocumentLocation(data=directory, directory=directory, domain=self._domain_id)
        return documents.read_domain(location)
