"""What the operator's computer does with the answers of a host."""

import pytest

from keystead.admin.domain.approval import Approval
from keystead.admin.erasure.drop import Options
from keystead.admin.erasure.outcome import Outcome, WrittenReceipt
from keystead.admin.provision.admission import remote_erasure, steps
from keystead.admin.provision.admission.erasure_calls import RemoteResult
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.installation import AcceptedDomainToken, TokenInstallationStage
from keystead.errors import ForbiddenError
from keystead.host.system import HostDisk
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from tests.simulators.modules import ModuleDomain


class Host:
    destination = "host-a"

    def __init__(self, folder):
        self.domain, self.disk = ModuleDomain().install_domain_key(), HostDisk(folder)
        self.domain.publish(self.disk, 1)
        documents = {file.name: file.read_bytes() for file in folder.iterdir()} | {"genesis": self.domain.genesis}
        self.answers = {steps.IdentifyDomain: self.domain.state.domain.hex(), steps.ReadDocuments: documents}

    def call(self, step, _result=None):
        return self.answers[type(step)]


def test_a_removal_follows_a_change_that_all_members_have_promised(tmp_path):
    host = Host(tmp_path / "host")
    host.domain.change(AddDomainKey())
    host.domain.publish(host.disk, 2)
    files = DomainTokenFiles(host.disk)
    host.answers[steps.ReadPendingToken] = AcceptedDomainToken(
        token=files.read_domain_token(2),
        submitter=bytes(16),
        decided=0,
        stage=TokenInstallationStage.SPREADING,
        promises=files.read_promises_to_install_token(2, host.domain.state.active_member_ids),
        installed={},
    )
    domain = RemoteDomain(host, Approval(), tmp_path)
    domain.unblock_removal(())
    assert domain.documents.hash == host.domain.hash


def test_a_receipt_is_written_only_under_a_key_id(tmp_path):
    host = Host(tmp_path / "host")
    receipt = WrittenReceipt("../planted", [], "", "SHRED_COMPLETE", 1)
    host.answers[steps.FinishErasures] = RemoteResult(Outcome([receipt]))
    (tmp_path / "key").touch()
    with pytest.raises(ForbiddenError, match="tried to write"):
        remote_erasure.finish_erasures(
            host,
            Approval(keys=(tmp_path / "key",)),
            tmp_path / "out",
            Options(wait=False, retired_keys=False),
            TerminalDialog(),
        )
    assert not list(tmp_path.glob("planted*"))
