"""Reads and changes a domain through one of its hosts. The documents are verified on the operator's computer."""

from pathlib import Path
from tempfile import mkdtemp

from keystead.admin.domain import documents
from keystead.admin.domain.approval import Approval
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.core.domain.change_request import DomainChange
from keystead.host.safe_paths import write_new_file
from keystead.persistence.domain.domain_directory import DomainDirectory


class RemoteDomain:
    """A domain that is read and changed through one of its hosts."""

    def __init__(self, via: RemoteHost, approval: Approval, scratch: Path) -> None:
        """Fetch the domain's documents into ``scratch``, and verify them; raises OperatorError."""
        self.via = via
        self.approval = approval
        self.via_keys = via.fetch_keys()
        self._scratch = scratch
        self.documents = self._fetch(needs_members=False)

    def wait_for_members(self) -> None:
        """Raise UnreachableError unless all modules respond, since a change would wait for them."""
        self.documents = self._fetch(needs_members=True)

    def install(self, change: DomainChange) -> None:
        """Sign and install a change that the operator has confirmed; raises SignaturesMissingError or OperatorError."""
        approved = self.approval.approve(self.documents, change)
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
