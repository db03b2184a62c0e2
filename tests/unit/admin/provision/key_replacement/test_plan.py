"""Which successors a plan has, and that the modules would accept its changes."""

import pytest
from msgspec.structs import replace

from keystead.admin.provision.key_replacement.plan import (
    OldModule,
    Plan,
    Region,
    ServiceKey,
    list_additions,
    list_removals,
    make_plan,
)
from keystead.core.domain.change_request import ChangeRequest, DomainChange
from keystead.core.domain.changes import apply_change
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.core.domain.state import DomainState, MemberRole, Operator, Permission, RootSlotKind
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.unit.core.domain.example_domain import SUCCESSOR

PERSON, COORDINATOR, FRONT_END, SPARE = (OperatorKey.generate(SystemRandomness(), "test") for _ in range(4))
OPERATORS = (
    Operator.from_public_key("cryptography", PERSON.public_key, frozenset({Permission.GOVERN})),
    Operator.from_public_key("coordinator", COORDINATOR.public_key, frozenset({Permission.GOVERN, Permission.CARRY})),
    Operator.from_public_key("cryptography", FRONT_END.public_key, frozenset({Permission.SERVE})),
)
MEMBER = replace(SUCCESSOR.state.members[0], role=MemberRole.ACTIVE, slot=RootSlotKind.FILE)
STATE = replace(SUCCESSOR.state, operators=tuple(sorted(OPERATORS, key=lambda entry: entry.id)), members=(MEMBER,))
EVERYONE = {MEMBER.id, *STATE.operators_by_id}


def plan_for(state: DomainState, *keys: ServiceKey) -> Plan:
    return make_plan({"first": Region(state, {"module-1": MEMBER.id}, 7)}, keys, EVERYONE, 0)


def apply(state: DomainState, changes: list[DomainChange]) -> DomainState:
    for change in changes:
        state = apply_change(state, ChangeRequest(state.domain, bytes(32), change, 1, bytes(16)), {})
    return state


@pytest.mark.parametrize("planted", [PERSON, COORDINATOR, SPARE], ids=["person", "coordinator", "unknown"])
def test_a_service_inherits_nothing_from_a_key_that_it_has_planted(planted: OperatorKey) -> None:
    plan = plan_for(STATE, ServiceKey("first", "cryptography", planted, SPARE))
    assert not plan.key_files
    assert not plan.regions["first"].operators


def test_a_person_with_the_name_of_a_service_stays() -> None:
    plan = plan_for(STATE, ServiceKey("first", "cryptography", FRONT_END, SPARE))
    (succession,) = plan.regions["first"].operators
    assert succession.old == [OPERATORS[2].id]
    assert "PRIVATE" not in repr(plan)


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ((replace(MEMBER, slot=RootSlotKind.MEMORY),), [OldModule("module-1", MEMBER.id, "module-7", "memory")]),
        ((replace(MEMBER, slot=RootSlotKind.PKCS11),), []),
        ((replace(MEMBER, role=MemberRole.RECOVERY),), []),
        (SUCCESSOR.state.members[1:], [OldModule("module-1", MEMBER.id)]),
    ],
    ids=["memory", "HSM", "recovery member", "not a member"],
)
def test_the_successor_of_a_module(members, expected) -> None:
    assert plan_for(replace(STATE, members=members)).regions["first"].modules == expected


def test_successors_inherit_the_attributes_that_the_domain_requires() -> None:
    place = ("place=frankfurt",)
    parties = tuple(ModuleOrOperatorAttributes(party, place) for party in sorted(EVERYONE))
    state = replace(STATE, placement=DomainAttributes(place, place, parties))
    plan = plan_for(state, ServiceKey("first", "coordinator", COORDINATOR, SPARE)).regions["first"]
    successor = replace(MEMBER, name="module-7", ed25519=sha256(MEMBER.id), sealing=MEMBER.sealing[::-1])
    state = apply(state, list_additions(state, plan, {MEMBER.id: successor}))
    assert not list_additions(state, plan, {})
    state = apply(state, list_removals(state, plan))
    assert not list_removals(state, plan)
    assert (state.members, state.removed_operators) == ((successor,), (OPERATORS[1].id,))
