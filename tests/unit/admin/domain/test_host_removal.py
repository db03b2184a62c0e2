"""``keystead domain request remove-host`` removes all that its hosts have, and nothing of others."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from keystead.admin.domain.host_removal import (
    build_change_to_abandon_rotation_step,
    require_users_on_this_host,
)
from keystead.admin.provision.admission.commands import remove_hosts
from keystead.core.domain import change_request
from keystead.core.domain.change_request import (
    AddMember,
    AddOperator,
    RecoverDomain,
)
from keystead.core.domain.hosts import build_host_history
from keystead.core.domain.quorum import iter_operators
from keystead.core.domain.state import MemberRole, Permission
from keystead.core.failures import FailureCode
from keystead.core.protocols.monitoring import build_report
from keystead.errors import ForbiddenError, FormatError
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import make_domain_member, make_person
from tests.simulators.three_hosts import SERVICES, Domain

FIRST_HOST_NAMES = {"host-a", "host-a-module-1", "host-a-module-2", "identity", *SERVICES}


def list_names(host: str) -> set[str]:
    """Return the names with which a host joins."""
    return {host, f"{host}-module-1", *(f"{host}-{role}" for role in (*SERVICES, "identity"))}


@pytest.fixture
def domain() -> Domain:
    return Domain()


@pytest.mark.parametrize(("host", "expected"), [("host-a", FIRST_HOST_NAMES), ("host-b", list_names("host-b"))])
def test_removing_a_host_removes_all_modules_and_services_that_joined_with_it(
    domain: Domain, host: str, expected: set[str]
) -> None:
    """A routine rule that names its coordinator does without it."""
    assert domain.list_warnings(domain.build(host)) == []
    assert domain.remove(host) == expected
    assert len(list(iter_operators(domain.state.rules.routine[0].rule))) == (1 if host == "host-a" else 2)


@pytest.mark.parametrize("code", [FailureCode.USERS_MISSING, FailureCode.USERS_OUTDATED])
def test_a_host_without_the_current_users_removes_only_lost_hosts(domain: Domain, monkeypatch, code) -> None:
    async def query(_service):
        return build_report("no users", [code])

    monkeypatch.setattr("keystead.admin.domain.host_removal.query_first_process", query)
    removal = domain.build("host-b")
    with pytest.raises(ForbiddenError, match="lacks the current users"):
        require_users_on_this_host(replace(removal, lost=False))
    require_users_on_this_host(replace(removal, lost=True))


def test_a_first_host_that_got_its_name_later_can_leave() -> None:
    assert Domain(is_named=False).remove("host-a") == {"host-a", "module-1", "module-2", "identity", *SERVICES}


def test_the_first_host_is_not_guessed_among_several_links() -> None:
    domain = Domain(is_named=False)
    domain.change(AddOperator(make_person("gateway", Permission.LINK).operator))
    with pytest.raises(FormatError, match=r"known hosts: host-b, host-c$"):
        domain.build("gateway")


def test_a_renamed_service_leaves_with_its_host(domain: Domain) -> None:
    """Even if it now has the name of another host."""
    domain.change(
        AddOperator(replace(make_person("host-b-identity", Permission.IDENTIFY).operator, name="host-c-storage"))
    )
    assert domain.remove("host-c") == list_names("host-c")
    assert "host-c-storage" in domain.remove("host-b")


def test_entries_added_under_the_name_of_a_host_are_removed_with_it(domain: Domain) -> None:
    """People and recovery members stay, whatever their names."""
    domain.change(AddOperator(make_person("host-a-storage", Permission.SERVE).operator))
    domain.change(AddMember(make_domain_member("host-a-module-3")))
    domain.change(AddOperator(make_person("host-a-identity").operator))
    domain.change(AddMember(replace(make_domain_member("host-a-module-4"), role=MemberRole.RECOVERY)))
    assert domain.list_warnings(domain.build("host-a")) == []
    assert domain.remove("host-a") == FIRST_HOST_NAMES | {"host-a-storage", "host-a-module-3"}


def test_an_entry_without_a_known_host_is_removed_only_when_it_is_named(domain: Domain) -> None:
    """A service with a plain name may run on any host, so it does not leave with the first one."""
    storage = make_person("storage", Permission.SERVE).operator
    domain.change(AddOperator(storage))
    domain.change(AddMember(make_domain_member("module-2")))
    (warning,) = domain.list_warnings(domain.build("host-b"))
    assert "storage (" in warning
    assert "module-2 (" in warning
    assert domain.remove("host-a") == FIRST_HOST_NAMES
    also = ("module-2", storage.id.hex()[:8])
    assert domain.list_warnings(domain.build("host-b", also=also)) == []
    assert domain.remove("host-b", also=also) == list_names("host-b") | {"storage", "module-2"}


def test_a_repeated_removal_does_not_pass_over_further_entries(domain: Domain, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first run warns of a service without a host. A second run that names it must not report success."""
    domain.change(AddOperator(make_person("storage", Permission.SERVE).operator))
    domain.change(AddOperator(make_person("kmip", Permission.SERVE).operator))
    domain.remove("host-b", also=("kmip",))
    history = build_host_history(domain.genesis, domain.changes)
    monkeypatch.setattr("keystead.admin.domain.host_removal.read_host_history", lambda _: history)
    remote = Mock()
    remote.documents.state = domain.state
    remote.documents.iter_verified_tokens = lambda: [(state, None) for state in domain.states]
    remove_hosts(remote, ["host-b"], ["kmip"], lost=False, loses_keys=False)
    with pytest.raises(ForbiddenError, match="still in the domain: storage;"):
        remove_hosts(remote, ["host-b"], ["kmip", "storage"], lost=False, loses_keys=False)


@pytest.mark.parametrize("name", ["host-c-identity", "ada", "nobody", ""])
def test_entries_of_another_host_cannot_be_added_to_a_host_removal(domain: Domain, name: str) -> None:
    with pytest.raises(FormatError, match="belong to no host: there are none"):
        domain.build("host-b", also=(name,))


def test_an_unknown_host_is_refused(domain: Domain) -> None:
    with pytest.raises(FormatError, match="no host 'host-d'; known hosts: host-a, host-b, host-c"):
        domain.build("host-b", "host-d")


@pytest.mark.parametrize("host", ["host-a", "host-b"])
def test_the_services_of_a_host_leave_after_its_modules(domain: Domain, host: str) -> None:
    """As after a recovery on another host."""
    domain.change(RecoverDomain((make_domain_member("host-c-module-1"),)))
    removal = domain.build(host, lost=True)
    assert (removal.members, len(removal.operators), removal.lost) == ((), 5, False)


def test_two_lost_hosts_leave_with_one_request(domain: Domain) -> None:
    assert domain.remove("host-a", "host-b", lost=True) == FIRST_HOST_NAMES | list_names("host-b")


@pytest.mark.parametrize("is_before_growing", [True, False])
def test_a_service_without_a_host_name_is_the_first_hosts_if_that_was_alone(*, is_before_growing: bool) -> None:
    domain, kmip = Domain(is_named=False), make_person("kmip", Permission.KMIP).operator
    domain.change(AddOperator(kmip))
    if is_before_growing:
        domain.changes.insert(0, domain.changes.pop())
    assert (kmip.id in domain.build("host-a").operators) == is_before_growing
    assert kmip.id not in domain.build("host-b").operators


def test_a_removal_abandons_only_a_genuine_step_of_a_rotation() -> None:
    domain = ModuleDomain().install_domain_key()
    step = domain.propose(change_request.AddDomainKey())
    assert build_change_to_abandon_rotation_step(domain, step, ())
    with pytest.raises(ForbiddenError, match="cannot be verified"):
        build_change_to_abandon_rotation_step(domain, step[:-1] + bytes([step[-1] ^ 1]), ())
    with pytest.raises(ForbiddenError, match="add-operator waits"):
        build_change_to_abandon_rotation_step(domain, domain.propose(AddOperator(make_person("eve").operator)), ())
