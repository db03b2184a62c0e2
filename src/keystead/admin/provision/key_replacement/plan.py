"""Decides which modules and services' keys get a successor, and which changes of the domain are still missing."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from keystead.admin.domain.requests import list_operators_in_rules
from keystead.core.domain import change_request, quorum
from keystead.core.domain.change_request import DomainChange
from keystead.core.domain.placement import ModuleOrOperatorAttributes
from keystead.core.domain.state import DomainState, Member, MemberRole, Operator, RootSlotKind, derive_operator_id
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.identifiers import ModuleId, OperatorId
from keystead.primitives.openssh import OperatorKey


class ServiceKey(NamedTuple):
    """The key in a service's directory, and a new one in case it is exposed."""

    region: str
    service: str
    current: OperatorKey
    spare: OperatorKey

    @property
    def id(self) -> OperatorId:
        """The ID of the current key."""
        return derive_operator_id(self.current.public_key)


class Region(NamedTuple):
    """A region's domain, and the modules that this host runs for it."""

    state: DomainState
    modules: Mapping[str, ModuleId]
    first_free_number: int


class OldModule(msgspec.Struct, frozen=True):
    """A module to stop, by its name on this host."""

    name: str
    id: ModuleId
    successor: str = ""
    """Empty for a module that is not a member. It must not join later with its exposed keys."""
    root_slot: str = "file"


class Succession(msgspec.Struct, frozen=True):
    """A service's future entry in a domain, and the entries that it replaces."""

    new: Operator
    old: Sequence[OperatorId]


class RegionPlan(msgspec.Struct, frozen=True):
    """The changes of one region."""

    modules: Sequence[OldModule]
    operators: Sequence[Succession]


@dataclass(frozen=True)
class KeyFile:
    """The private key that a service is to have."""

    region: str
    service: str
    content: bytes = field(repr=False)


class Plan(msgspec.Struct, frozen=True):
    """All that the operator agrees to. It never changes, so no successor is ever taken for an exposed secret."""

    created: int
    regions: Mapping[str, RegionPlan]
    key_files: Sequence[KeyFile]

    def describe(self) -> list[str]:
        """Return a line for each replacement; none if there is nothing to do."""
        lines = []
        for name, region in self.regions.items():
            place = f" in {name}" if len(self.regions) > 1 else ""
            for module in region.modules:
                fate = f"replaced by {module.successor}" if module.successor else "stopped, because it is not a member"
                lines.append(f"{module.name}{place}: {fate}")
            lines += [f"the key of {succession.new.name}{place}: replaced" for succession in region.operators]
        return lines


def can_replace_module(member: Member) -> bool:
    """Return whether a successor needs nothing from the operator, such as another HSM or a medium."""
    return member.role is MemberRole.ACTIVE and member.slot is not RootSlotKind.PKCS11


def list_keys_of_service(state: DomainState, service: str, current: OperatorId) -> list[Operator]:
    """Return the entry of a service's key, and those with the same name that an interrupted replacement has left."""
    # The permission stops a compromised service that puts another's stolen key into its directory, to inherit its
    # rights. It also rules out people.
    entries = state.get_operators_with_permission(OPERATOR_PERMISSION_BY_SERVICE[service])
    return [entry for entry in entries.values() if current in entries and entry.name == entries[current].name]


def make_plan(regions: Mapping[str, Region], keys: Sequence[ServiceKey], exposed: Collection[bytes], now: int) -> Plan:
    """Plan a successor for each of this host's modules and services that has an ``exposed`` ID."""
    kept = {key.id for key in keys if key.id not in exposed}
    successions: dict[str, list[Succession]] = {name: [] for name in regions}
    files = []
    for key in keys:
        entries = {name: list_keys_of_service(region.state, key.service, key.id) for name, region in regions.items()}
        if not any(entry.id in exposed for listed in entries.values() for entry in listed):
            continue
        successor = key.current if key.id in kept else key.spare
        files.append(KeyFile(key.region, key.service, successor.dump()))
        for name, listed in entries.items():
            if old := [entry.id for entry in listed if entry.id not in kept]:
                model = regions[name].state.operators_by_id[key.id]
                new = Operator.from_public_key(model.name, successor.public_key, frozenset(model.permissions))
                successions[name].append(Succession(new, old))
    plans = {name: RegionPlan([*_plan_modules(region, exposed)], successions[name]) for name, region in regions.items()}
    return Plan(now, plans, files)


def _plan_modules(region: Region, exposed: Collection[bytes]) -> Iterator[OldModule]:
    number = region.first_free_number
    for name, module in region.modules.items():
        member = region.state.find_member(module)
        if member is None:
            if exposed:
                yield OldModule(name, module)
        elif module in exposed and can_replace_module(member):
            yield OldModule(name, module, f"module-{number}", member.slot.name.lower())
            number += 1


def list_additions(state: DomainState, plan: RegionPlan, joining: Mapping[ModuleId, Member]) -> list[DomainChange]:
    """Return the missing changes that admit the successors. ``joining`` has the new modules by their predecessors."""
    operators = [succession for succession in plan.operators if state.find_operator(succession.new.id) is None]
    predecessors: dict[bytes, Sequence[bytes]] = {member.id: [old] for old, member in joining.items()}
    predecessors |= {succession.new.id: succession.old for succession in operators}
    return [
        *_inherit_attributes(state, predecessors),
        *map(change_request.AddMember, joining.values()),
        *(change_request.AddOperator(succession.new) for succession in operators),
        *_inherit_places_in_rules(state, plan.operators),
    ]


def _inherit_attributes(state: DomainState, predecessors: Mapping[bytes, Sequence[bytes]]) -> Iterator[DomainChange]:
    """A domain that requires attributes admits nobody without them, and key policies may test them."""
    known = state.placement.by_module_or_operator_id
    inherited = {new: known[old] for new, olds in predecessors.items() for old in olds if old in known}
    if inherited.keys() - known.keys():
        parties = tuple(ModuleOrOperatorAttributes(*party) for party in sorted({**inherited, **known}.items()))
        yield change_request.ReplaceDomainAttributes(replace(state.placement, parties=parties))


def _inherit_places_in_rules(state: DomainState, successions: Sequence[Succession]) -> Iterator[DomainChange]:
    signers = list_operators_in_rules(state)
    # Nobody can count twice, so each successor takes the place of at most one predecessor.
    places = {new.id: old for new, olds in map(msgspec.structs.astuple, successions) for old in olds if old in signers}
    if successors := {old: new for new, old in places.items() if new not in signers}:
        routine = [
            replace(entry, rule=quorum.replace_operators(entry.rule, successors)) for entry in state.rules.routine
        ]
        default = quorum.replace_operators(state.rules.constitutional, successors)
        yield change_request.ReplaceQuorumRules(quorum.QuorumRules(default, tuple(routine)))


def list_removals(state: DomainState, plan: RegionPlan) -> list[DomainChange]:
    """Return the missing changes that remove the predecessors."""
    operators = {old for succession in plan.operators for old in succession.old if state.find_operator(old)}
    modules = [module.id for module in plan.modules if module.successor and state.find_member(module.id)]
    return [*map(change_request.RemoveOperator, sorted(operators)), *map(change_request.RemoveMember, modules)]
