"""Nothing is signed for a host that the operator has not confirmed, or that cannot become a member."""

import pytest

from keystead.admin.domain.approval import Approval
from keystead.admin.provision.admission.commands import check_applicants
from keystead.admin.provision.admission.host_keys import HostKeys
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.admin.provision.admission.ssh import Ssh
from keystead.core.domain.fingerprints import FingerprintCheck
from keystead.errors import ForbiddenError, OperatorError
from tests.simulators.parties import make_person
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
