"""Nothing is signed for a host that the operator has not confirmed, or that cannot become a member."""

from pathlib import Path

import pytest

from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.provision.admission.commands import check_applicants
from keystead.admin.provision.admission.host_keys import HostKeys
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.admin.provision.admission.ssh import Ssh
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import AddOperator
from keystead.core.domain.fingerprints import FingerprintCheck
from keystead.core.domain.quorum import QuorumRules
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import DomainDirectory, publish_genesis_document
from tests.simulators.parties import Parties, make_person, make_quorum_rule
from tests.simulators.three_hosts import Domain

CHECKS = [FingerprintCheck("the host", "SHA256:one", ""), FingerprintCheck("its request", "SHA256:two", "")]


def make_keys(name: str, domain: str = "ours") -> HostKeys:
    return HostKeys(domain, name, "", {"link": make_person(name).key.openssh_public_key}, None)


def test_without_a_terminal_nothing_is_confirmed() -> None:
    with pytest.raises(ForbiddenError, match="did not confirm"):
        Approval().compare("host-b", CHECKS)


def test_every_fingerprint_must_be_expected_even_with_yes() -> None:
    Approval(fingerprints=("SHA256:one", "SHA256:two")).compare("host-b", CHECKS)
    with pytest.raises(ForbiddenError, match="did not expect: SHA256:two"):
        Approval(fingerprints=("SHA256:one",), yes=True).compare("host-b", CHECKS)


@pytest.mark.parametrize(
    ("name", "keys", "words"),
    [
        ("host-d", make_keys("host-d", "theirs"), "another installation"),
        ("host-c", make_keys("host-c"), "was removed"),
        ("host-d", make_keys("host-d"), "restored copy"),
        ("alias", make_keys("host-a"), "two hosts are named host-a"),
        ("host-b", None, "already has another host"),
    ],
)
def test_a_host_that_cannot_become_a_member_is_refused(name: str, keys: HostKeys | None, words: str) -> None:
    domain = Domain()
    domain.remove("host-c")
    host = RemoteHost.parse(Ssh(("false",), "keystead"), name)
    with pytest.raises(OperatorError, match=words):
        check_applicants(domain.state, make_keys("host-a"), [(host, keys)])


@pytest.fixture
def documents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DomainDirectory:
    """Return a domain that needs both ada and ben, whose keys are in the working directory."""
    monkeypatch.chdir(tmp_path)
    people = [make_person(name) for name in ("ada", "ben")]
    for person in people:
        Path(person.operator.name).write_bytes(person.key.dump())
    parties, disk = Parties(people, ["module-1"], QuorumRules(make_quorum_rule(2, *people))), HostDisk(tmp_path)
    publish_genesis_document(disk, parties.genesis)
    return DomainDirectory(disk, parties.state.domain)


def sign_apart(documents: DomainDirectory, change: AddOperator) -> Approval:
    """Return ada's options once ben has signed the request that her first attempt wrote."""
    with pytest.raises(SignaturesMissingError) as missing:
        Approval(keys=(Path("ada"),)).approve(documents, change)
    assert (
        run_cli(["operator", "sign", "--yes", str(missing.value.request), "--key", "ben", "--output", "ben.sig"]) == 0
    )
    return Approval(keys=(Path("ada"),), signatures=(Path("ben.sig"),))


def test_a_signature_from_another_computer_completes_the_quorum(documents: DomainDirectory) -> None:
    change = AddOperator(make_person("cy").operator)
    assert len(sign_apart(documents, change).approve(documents, change).signatures) == 2


def test_a_saved_request_for_another_change_is_not_signed(documents: DomainDirectory) -> None:
    approval = sign_apart(documents, AddOperator(make_person("eve").operator))
    with pytest.raises(ForbiddenError, match="already exists"):
        approval.approve(documents, AddOperator(make_person("cy").operator))
