"""Which changes make the domain match the pods."""

import pytest
from msgspec.structs import replace

from keystead.admin.provision.pod_admission import plan
from keystead.core.domain import change_request
from keystead.core.domain.changes import apply_change
from keystead.core.domain.state import MemberRole, Permission
from keystead.core.protocols.coordination import DomainStatus, ModuleStatus
from keystead.errors import ForbiddenError, UnreachableError
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import make_domain_member, make_person

FIRST, SECOND, NEW, OTHER = map(make_domain_member, ("module-1", "module-2", "new", "other"))
OFFLINE = replace(make_domain_member("recovery"), role=MemberRole.RECOVERY)
LEFT, RIGHT, FRESH = (make_person(f"authentication-{number}", Permission.VOUCH).operator for number in range(3))
LINK = make_person("keystead-module-3", Permission.LINK).operator


def apply(state, *changes):
    for change in changes:
        state = apply_change(state, change_request.ChangeRequest(state.domain, bytes(32), change, 0, bytes(16)), {})
    return state


@pytest.fixture(scope="module")
def state():
    empty = replace(ModuleDomain().install_genesis().state, operators=())
    return apply(
        empty,
        *map(change_request.AddMember, (FIRST, SECOND, OFFLINE)),
        *(change_request.RemoveMember(member.id, lost=True) for member in empty.members),
        *map(change_request.AddOperator, (LEFT, RIGHT)),
    )


def make_keys(modules=(FIRST, SECOND), authentication=(LEFT, RIGHT), services=()):
    return plan.PodKeys(
        {f"keystead-module-{number}": member for number, member in enumerate(modules, 1)},
        {f"keystead-authentication-{number}": operator for number, operator in enumerate(authentication)},
        services,
    )


def test_one_change_replaces_a_module_and_keeps_the_recovery_member(state):
    (change,) = plan.plan_changes(state, make_keys((NEW, SECOND)))
    assert set(apply(state, change).members) == {replace(NEW, name="module-1"), SECOND, OFFLINE}


def test_one_change_adds_a_module_with_its_link(state):
    changes = plan.plan_changes(state, make_keys((FIRST, SECOND, NEW), services=(LINK,)))
    assert changes == [change_request.AddHost(replace(NEW, name="module-3"), (LINK,))]


def test_a_new_module_never_takes_the_name_of_another(state):
    after = apply(state, *plan.plan_changes(state, make_keys((NEW, FIRST))))
    assert after.find_member(NEW.id).name == "module-2"


def test_an_interrupted_admission_continues_where_it_stopped(state):
    identity = make_person("identity", Permission.IDENTIFY).operator
    keys = make_keys((FIRST, NEW, OTHER), (FRESH, RIGHT), (LINK, identity))
    changes = plan.plan_changes(state, keys)
    assert isinstance(changes[0], change_request.RecoverDomain)
    for done, change in enumerate(changes, 1):
        state = apply(state, change)
        assert plan.plan_changes(state, keys) == changes[done:]
    assert {operator.id for operator in state.operators} == {FRESH.id, RIGHT.id, LINK.id, identity.id}


def test_a_shared_key_stays_while_one_pod_has_it(state):
    keys = make_keys(authentication=(FRESH, LEFT))
    assert plan.find_pod_with_shared_key(state, keys) is None
    shared = apply(state, change_request.RemoveOperator(RIGHT.id))
    assert apply(shared, *plan.plan_changes(shared, keys)).find_operator(LEFT.id)
    assert plan.find_pod_with_shared_key(shared, keys) == "keystead-authentication-1"


def test_a_pod_cannot_change_the_permissions_of_a_listed_key(state):
    claimed = replace(LEFT, permissions=LINK.permissions)
    assert plan.plan_changes(state, make_keys(services=(claimed,))) == []


def test_nothing_is_admitted_without_a_surviving_module(state):
    with pytest.raises(ForbiddenError, match="no module's pod has the domain keys"):
        plan.plan_changes(state, make_keys((NEW, OTHER)))


def test_nothing_is_admitted_without_a_surviving_identity_store(state):
    with pytest.raises(ForbiddenError, match="no authentication pod"):
        plan.plan_changes(state, make_keys(authentication=(FRESH,)))


@pytest.mark.parametrize(
    "removal", [change_request.RemoveMember(SECOND.id, lost=True), change_request.RemoveOperator(RIGHT.id)]
)
def test_a_volume_that_was_declared_lost_does_not_come_back(state, removal):
    with pytest.raises(ForbiddenError, match="was removed from the domain"):
        plan.plan_changes(apply(state, removal), make_keys())


def test_a_pending_change_is_cancelled_only_if_it_waits_for_a_lost_module(state):
    modules = (ModuleStatus(SECOND.id, SECOND.name, reachable=False, waited_for=True),)
    status = DomainStatus(state.domain, state.version, bytes(32), state.version + 1, "", modules, 0, bytes(32))
    changes = plan.plan_abandonment(state, make_keys((FIRST, NEW)), status)
    assert changes == [change_request.AbandonPendingDomainToken(bytes(32), (SECOND.id,))]
    with pytest.raises(UnreachableError, match="another change"):
        plan.plan_abandonment(state, make_keys(), status)
