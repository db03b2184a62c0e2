"""Files with requests, signatures and approved requests are read strictly, and never overwritten."""

from pathlib import Path

import pytest

from keystead.admin.domain import files
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, AddDomainKey
from keystead.core.domain.quorum import QuorumRules
from keystead.errors import OperatorError
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.primitives.openssh import armor
from tests.simulators.modules import publish
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA = make_person("ada")


@pytest.fixture
def parties() -> Parties:
    """One operator, one module, no domain key yet."""
    return Parties([ADA], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))


def test_a_request_file_contains_exactly_the_signed_bytes(parties: Parties, tmp_path: Path) -> None:
    """So ssh-keygen signs the same bytes that modules verify."""
    encoded = parties.make_change_request(AddDomainKey())
    files.write_new_file(tmp_path / "one.request", encoded)
    assert files.read_request(tmp_path / "one.request")[0] == encoded
    with pytest.raises(OperatorError, match="already"):
        files.write_new_file(tmp_path / "one.request", encoded)


def test_only_commands_with_an_output_option_suggest_using_it(tmp_path: Path) -> None:
    """``keystead host invite``, ``init`` and ``operator keygen`` take the file in another way."""
    (tmp_path / "taken").touch()
    for write, has_option in ((files.write_new_file, False), (files.write_secret, False), (files.write_output, True)):
        with pytest.raises(OperatorError, match="already") as refused:
            write(tmp_path / "taken", b"other")
        assert ("--output" in refused.value.next_step) == has_option


@pytest.mark.parametrize("content", [b"", b"\x80", b"a text", bytes(100)])
def test_a_file_that_is_not_a_request_is_rejected(content: bytes, tmp_path: Path) -> None:
    """The error says what to do next."""
    (tmp_path / "file").write_bytes(content)
    for read in (files.read_request, files.read_approved_request):
        with pytest.raises(OperatorError, match="is not"):
            read(tmp_path / "file")
    with pytest.raises(OperatorError, match="not a signature"):
        files.read_signatures([tmp_path / "file"])


def test_a_signature_file_identifies_its_claimed_signer(parties: Parties, tmp_path: Path) -> None:
    """The operator's id is computed from the key in the signature."""
    encoded = parties.make_change_request(AddDomainKey())
    files.write_output(tmp_path / "one.sig", armor(ADA.key.sign(SSHSIG_NAMESPACE, encoded)).encode())
    (found,) = files.read_signatures([tmp_path / "one.sig"])
    assert found.operator == ADA.operator.id
    files.write_output(tmp_path / "other.sig", armor(ADA.key.sign("another", encoded)).encode())
    with pytest.raises(OperatorError, match="another namespace"):
        files.read_signatures([tmp_path / "other.sig"])


def publish_domain_documents(parties: Parties, directory: Path) -> Path:
    """Publish the documents of a domain with one domain key."""
    disk = HostDisk(directory, public=True)
    publish_genesis_document(disk, parties.genesis)
    token = parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA)
    parties.advance_to(token)
    publish(disk, 1, token, parties.promises)
    return directory


def make_document_location(directory: Path, domain: str | None) -> DomainDocumentLocation:
    """Return the source for copied documents."""
    return DomainDocumentLocation(data=directory, directory=directory, domain=domain)


def test_copied_documents_are_enough_to_verify_a_domain(parties: Parties, tmp_path: Path) -> None:
    """An operator's machine needs no connection to the installation."""
    directory = publish_domain_documents(parties, tmp_path / "copied")
    view = read_domain(make_document_location(directory, parties.state.domain.hex()))
    assert (view.state, view.hash) == (parties.state, parties.hash)
    ((before, successor),) = view.iter_verified_tokens()
    assert (before.version, successor.state) == (0, parties.state)


def test_documents_of_another_domain_are_refused(parties: Parties, tmp_path: Path) -> None:
    """The given id decides. ``status --json`` copies verification errors into its warnings, so these are stable."""
    directory = publish_domain_documents(parties, tmp_path / "copied")
    not_pinned = "the genesis in the domain directory is not that of the pinned domain"
    with pytest.raises(OperatorError, match=rf"^the documents in .* do not prove the domain: {not_pinned}; copy them"):
        read_domain(make_document_location(directory, "00" * 32))
    with pytest.raises(OperatorError, match="not a domain id"):
        read_domain(make_document_location(directory, "a name"))
    with pytest.raises(OperatorError, match=r"^there is no genesis in "):
        read_domain(make_document_location(tmp_path / "empty", "00" * 32))
    with pytest.raises(OperatorError, match="the domain's id is needed"):
        read_domain(make_document_location(directory, None))
    with pytest.raises(OperatorError, match="no Keystead installation"):
        read_domain(DomainDocumentLocation(data=tmp_path / "nothing"))
    genesis = directory / "genesis"
    genesis.write_bytes(genesis.read_bytes() + b"\n")
    with pytest.raises(OperatorError, match="do not prove the domain: more than a keystead genesis;"):
        read_domain(make_document_location(directory, parties.state.domain.hex()))
