"""Describes what a change request would change, for the operators who sign it.

The description is derived from the bytes that they sign, so the request's author cannot misrepresent it.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

import msgspec

from keystead.core.domain import change_request
from keystead.core.domain.changes import may_lose_hsm_keys, new_domain_key_id
from keystead.core.domain.comparison import Comparison, comparisons, operator_fingerprint
from keystead.core.domain.hosts import NO_HISTORY, HostHistory, find_unassigned
from keystead.core.domain.quorum import RequestKind, fewest_signers, indispensable
from keystead.core.domain.rule_text import format_rule, operator_label
from keystead.core.domain.state import (
    DomainKeyEntry,
    DomainState,
    Holder,
    Member,
    MemberRole,
    Operator,
    Permission,
    module_fingerprint,
)
from keystead.core.domain.succession import apply
from keystead.identifiers import ModuleId

_SHORT: Final = 16
_COMMITMENT_TO_COME: Final = bytes(32)
_MEMORY_ONLY: Final = (
    "all members keep their root secret in memory only: if all modules stop at the same time, every key is lost for "
    "good; add a recovery member, or one with another slot"
)
_WARNINGS: Final[dict[type[change_request.DomainChange], str]] = {
    change_request.AddMember: (
        "the module will have every domain key: compare its fingerprint with the one in the log on its host"
    ),
    change_request.AddHost: (
        "the host's modules will have every domain key: compare the fingerprint of the host with the one that it "
        "printed"
    ),
    change_request.RemoveMember: (
        "the module's sealing key stays outstanding until its destruction is recorded: no shredding that it "
        "could undo is complete before"
    ),
    change_request.RemoveHost: (
        "the sealing keys of its modules stay outstanding until their destruction is recorded, and its services can "
        "never be added again: a host that comes back is a new one"
    ),
    change_request.RemoveOperator: "cannot be undone: a removed operator can never be added again",
    change_request.ChangeRules: "changes who can approve future changes",
    change_request.DropDomainKey: "cannot be undone: data that is still encrypted under this key is lost",
    change_request.Abandon: "cannot be undone: an abandoned token can never be installed",
    change_request.Recover: (
        "cannot be undone: members that are not listed are removed, and their sealing keys stay outstanding"
    ),
    change_request.RecordDestruction: (
        "shredding receipts will state that these sealing keys are destroyed, as the module attested"
    ),
    change_request.ChangeParameters: "a shorter retirement leaves less time to notice that a key is still needed",
    change_request.ChangePlacement: (
        "by signing, you confirm these attributes: customers rely on what the domain demands"
    ),
    change_request.DiscardDamaged: (
        "cannot be undone: check first whether a backup has intact records, and restore it instead"
    ),
}


class Section(msgspec.Struct, frozen=True):
    """A part of the domain's state that the request changes."""

    title: str
    removed: tuple[str, ...]
    added: tuple[str, ...]


class ChangePreview(msgspec.Struct, frozen=True):
    """Everything that a request changes."""

    what: str
    """A one-line summary."""
    sections: tuple[Section, ...]
    warnings: tuple[str, ...]
    """Irreversible effects and weakened rules."""
    comparisons: tuple[Comparison, ...]
    """The fingerprints that operators compare before they sign."""


def kind_label(kind: RequestKind) -> str:
    """Return the name that the command line uses for a kind of request."""
    return kind.name.lower().replace("_", "-")


def preview_change(
    before: DomainState, request: change_request.ChangeRequest, history: HostHistory = NO_HISTORY
) -> ChangePreview:
    """Describe how a request changes a state. ``history`` matters only for the removal of hosts.

    If the request does not apply to the state, the errors of ``succession.apply_request`` pass through.
    """
    warnings = (*_warnings(before, request.change), *_warn_of_unassigned(before, request.change, history))
    what = _summary(before, request.change)
    if isinstance(request.change, change_request.WITHOUT_TOKEN):
        return ChangePreview(what, (), warnings, ())
    after = preview_state(before, request)
    compared = tuple(comparisons(request.change, before))
    return ChangePreview(what, tuple(_sections(before, after)), (*warnings, *state_warnings(after)), compared)


def state_warnings(state: DomainState) -> tuple[str, ...]:
    """Return the warnings that apply to a state, regardless of the change that led to it."""
    warnings = (_MEMORY_ONLY,) if state.is_memory_only else ()
    if len(state.members) > 1:
        return warnings
    only = state.members[0].name
    return (*warnings, f"{only} is the only member: if it is lost, so is every key; add a module or a recovery member")


def final_loss_warnings(state: DomainState) -> tuple[str, ...]:
    """Return a warning if losing a single operator's key would prevent all further changes of the domain."""
    needed = indispensable(state.rules.constitutional)
    if not needed:
        return ()
    names = " or ".join(sorted(operator_label(one, state) for one in needed))
    warning = (
        f"if the key of {names} is lost, no module or operator can ever be added or replaced again: let more "
        "operators govern than have to sign"
    )
    return (warning,)


def preview_state(before: DomainState, request: change_request.ChangeRequest) -> DomainState:
    """Return the state after the request. A new domain key gets a placeholder as its commitment.

    Errors of ``succession.apply_request`` pass through.
    """
    return apply(before, request, {new_domain_key_id(request): _COMMITMENT_TO_COME})


def describe_state(state: DomainState) -> dict[str, tuple[str, ...]]:
    """Describe the whole state in titled lines. Two states are equal if and only if all their lines are equal."""
    return {
        "members": tuple(describe_member(member) for member in state.members),
        "operators": tuple(describe_operator(operator) for operator in state.operators),
        "rules": tuple(_rules(state)),
        "domain keys": tuple(describe_domain_key(entry, state) for entry in state.domain_keys),
        "parameters": (
            f"a domain key is retired for {format_duration(state.parameters.retirement)} before it may be dropped",
        ),
        "placement": tuple(_placement(state)),
        "dropped domain keys": tuple(
            f"{short_id(key.id)}  of versions {key.since} to {key.dropped - 1}" for key in state.dropped
        ),
        "removed operators": tuple(map(short_id, state.former)),
        "holders of sealing keys": tuple(describe_holder(holder, state) for holder in state.holders),
    }


def describe_member(member: Member) -> str:
    """Describe a member in one line: name, role, slot, id and key fingerprint."""
    fingerprint = module_fingerprint(member.identity, member.sealing, member.slot)
    role, slot = member.role.name.lower(), member.slot.name.lower()
    if member.device_key:
        slot = f"{slot} with domain keys"
    return f"{member.name}  {role}  slot {slot}  {short_id(member.id)}  {fingerprint}"


def describe_operator(operator: Operator) -> str:
    """Describe an operator in one line: name, permissions, id, and the fingerprint that ``ssh-keygen -l`` prints."""
    permissions = ", ".join(permission.name.lower() for permission in operator.permissions) or "do nothing"
    return f"{operator.name}  may {permissions}  {short_id(operator.id)}  {operator_fingerprint(operator)}"


def describe_domain_key(entry: DomainKeyEntry, state: DomainState) -> str:
    """Describe a domain key in one line: id, first version and status."""
    newest = ", encrypts new data" if entry.id == state.newest else ""
    return f"{short_id(entry.id)}  since version {entry.since}  {entry.standing.name.lower()}{newest}"


def describe_holder(holder: Holder, state: DomainState) -> str:
    """Describe a sealing key in one line: module, digest, slot, versions and status."""
    name = module_label(holder.module, state)
    until = f" to {holder.until - 1}" if holder.until else ""
    versions = f"versions {holder.since}{until}" if until else f"since version {holder.since}"
    return (
        f"{name}  {short_id(holder.sealing)}  slot {holder.slot.name.lower()}  {versions}  {holder.fate.name.lower()}"
    )


def module_label(module: bytes, state: DomainState) -> str:
    """Return a member's name, or a short id for a module that is not a member."""
    member = state.member(ModuleId(module))
    return short_id(module) if member is None else member.name


def short_id(identifier: bytes) -> str:
    """Return the first hexadecimal digits of an id, for display."""
    return identifier.hex()[:_SHORT]


def format_duration(milliseconds: int) -> str:
    """Format a duration in the largest unit that divides it exactly."""
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000)):
        if milliseconds and milliseconds % size == 0:
            return f"{milliseconds // size} {unit}"
    return f"{milliseconds} ms"


def _rules(state: DomainState) -> Iterator[str]:
    yield f"constitutional: {format_rule(state.rules.constitutional, state)}"
    for routine_rule in state.rules.routine:
        yield f"{kind_label(routine_rule.kind)}: {format_rule(routine_rule.rule, state)}"


def _placement(state: DomainState) -> Iterator[str]:
    placement = state.placement
    for demanded, of in ((placement.of_modules, "module"), (placement.of_operators, "operator that may govern")):
        if demanded:
            yield f"every {of} has {', '.join(demanded)}"
    names: dict[bytes, str] = {member.id: member.name for member in state.members}
    names |= {operator.id: operator.name for operator in state.operators}
    for party in placement.parties:
        yield f"{names.get(party.id, 'not added yet')}  {short_id(party.id)}  {', '.join(party.attributes)}"


def _sections(before: DomainState, after: DomainState) -> Iterator[Section]:
    old, new = describe_state(before), describe_state(after)
    for title, lines in old.items():
        removed = tuple(line for line in lines if line not in new[title])
        added = tuple(line for line in new[title] if line not in lines)
        if removed or added:
            yield Section(title, removed, added)


def _summary(before: DomainState, change: change_request.DomainChange) -> str:
    return SUMMARIES[type(change)](before, change)


def _host_removal_summary(before: DomainState, change: change_request.RemoveHost) -> str:
    modules = ", ".join(module_label(one, before) for one in change.members)
    services = ", ".join(operator_label(one, before) for one in change.operators)
    if not modules:
        return f"remove the services of a host: {services}"
    return f"remove the security modules {modules}, and the services of their host: {services}"


def _operator_summary(before: DomainState, change: change_request.AddOperator) -> str:
    known = before.operator(change.operator.id) is not None
    return f"{'change' if known else 'add'} the operator {change.operator.name}"


SUMMARIES: Final[Mapping[type[change_request.DomainChange], Callable[[DomainState, Any], str]]] = {
    change_request.AddDomainKey: lambda _, __: "add a domain key, which encrypts all new data",
    change_request.AddMember: lambda _, change: f"add the security module {change.member.name}",
    change_request.AddHost: lambda _, change: (
        f"add the security module{'s' if change.further else ''} {', '.join(one.name for one in change.members)}, "
        "and the services of the host: "
        f"{', '.join(one.name for one in change.operators)}"
    ),
    change_request.RemoveMember: lambda before, change: (
        f"remove the security module {module_label(change.member, before)}"
    ),
    change_request.RemoveHost: _host_removal_summary,
    change_request.AddOperator: _operator_summary,
    change_request.RemoveOperator: lambda before, change: (
        f"remove the operator {operator_label(change.operator, before)}"
    ),
    change_request.ChangeRules: lambda _, __: "replace the quorum rules",
    change_request.RetireDomainKey: lambda _, change: (
        f"retire the domain key {short_id(change.key)}: members keep it, but no longer decrypt with it"
    ),
    change_request.DropDomainKey: lambda _, change: f"drop the domain key {short_id(change.key)}",
    change_request.Abandon: lambda _, change: (
        f"abandon the domain token {short_id(change.successor)}, promised but not installed"
    ),
    change_request.Recover: lambda _, change: (
        f"continue with these members only: {', '.join(one.name for one in change.members)}"
    ),
    change_request.ReinstateDomainKey: lambda _, change: (
        f"reinstate the domain key {short_id(change.key)}: members decrypt with it again"
    ),
    change_request.RenewHolder: lambda _, __: "replace the sealing key of one member",
    change_request.RecordDestruction: lambda _, __: "record that a module destroyed its former sealing keys",
    change_request.ChangeParameters: lambda _, __: "replace the parameters",
    change_request.ChangePlacement: lambda _, __: "change attributes, or what the domain demands",
    change_request.DiscardDamaged: lambda _, change: (
        f"discard the damaged parts of these keys: {', '.join(one.key for one in change.keys)}"
    ),
}


def _added_operators(change: change_request.DomainChange) -> tuple[Operator, ...]:
    if isinstance(change, change_request.AddHost):
        return change.operators
    return (change.operator,) if isinstance(change, change_request.AddOperator) else ()


def _warnings(before: DomainState, change: change_request.DomainChange) -> Iterator[str]:
    fixed = _WARNINGS.get(type(change))
    if fixed is not None:
        yield fixed
    for operator in _added_operators(change):
        yield from _permission_warnings(before, operator)
    found = _FURTHER_WARNINGS.get(type(change))
    if found is not None:
        yield from found(before, change)


def _warn_of_unassigned(
    before: DomainState, change: change_request.DomainChange, history: HostHistory
) -> Iterator[str]:
    """Yield a warning if hosts are removed while a module or service that may run on one of them remains."""
    if not isinstance(change, change_request.RemoveHost) or not before.operators_with(Permission.LINK):
        return
    leaving = {*change.members, *change.operators}
    staying = [part for part in find_unassigned(before, history) if part.id not in leaving]
    if staying:
        names = ", ".join(f"{part.name} ({short_id(part.id)})" for part in staying)
        yield (
            f"these belong to no known host, and stay in the domain: {names}. If one of them runs on a host that is "
            "removed, name it with --also, or remove it afterwards"
        )


def _loss_warnings(_: DomainState, change: change_request.DiscardDamaged) -> Iterator[str]:
    yield from map(_loss, change.keys)


def _removal_warnings(
    before: DomainState, change: change_request.RemoveMember | change_request.RemoveHost
) -> Iterator[str]:
    if change.lost:
        yield "you state that the module is destroyed and will never run again: if it does, the domain may fork"
        yield from _hsm_key_warnings(
            before, change.members if isinstance(change, change_request.RemoveHost) else (change.member,)
        )


def _hsm_key_warnings(before: DomainState, leaving: Collection[bytes]) -> Iterator[str]:
    if may_lose_hsm_keys(before, leaving):
        yield "lost permanently: customers' keys that no other hardware security module has, and all their data"


def _abandonment_warnings(before: DomainState, change: change_request.Abandon) -> Iterator[str]:
    if change.lost:
        names = ", ".join(module_label(module, before) for module in change.lost)
        yield f"you state that these members are destroyed and will never run again: {names}"


def _loss(damaged: change_request.DamagedKey) -> str:
    if damaged.is_lost:
        return f"lost permanently: all of {damaged.key}, and all data encrypted with it"
    versions = ", ".join(map(str, damaged.versions))
    return f"lost permanently: versions {versions} of {damaged.key}, and all data encrypted with them"


def _drop_warnings(before: DomainState, change: change_request.DropDomainKey) -> Iterator[str]:
    if change.parked:
        names = ", ".join(module_label(module, before) for module in change.parked)
        yield f"these members are removed, and their sealing keys stay outstanding: {names}"
        yield from _hsm_key_warnings(before, change.parked)
    offline = ", ".join(member.name for member in before.members if member.role is MemberRole.RECOVERY)
    if offline:
        yield f"no shredding is complete until these recovery members renew their sealing keys: {offline}"


def _rule_warnings(before: DomainState, change: change_request.ChangeRules) -> Iterator[str]:
    both = (before.rules, change.rules)
    listed = {rule.kind for rules in both for rule in rules.routine}
    for kind in (None, *sorted(listed)):
        old, new = (rules.constitutional if kind is None else rules.for_kind(kind) for rules in both)
        if fewest_signers(new) < fewest_signers(old):
            what = "constitutional changes" if kind is None else kind_label(kind)
            yield f"weaker quorum for {what}: {fewest_signers(new)} instead of {fewest_signers(old)}"
    yield from final_loss_warnings(msgspec.structs.replace(before, rules=change.rules))


def _placement_warnings(before: DomainState, change: change_request.ChangePlacement) -> Iterator[str]:
    old, new = before.placement, change.placement
    given_up = sorted({*old.of_modules, *old.of_operators} - {*new.of_modules, *new.of_operators})
    if given_up:
        yield f"customers' policies that ask for {', '.join(given_up)} refuse their keys from then on"
    if set(new.of_modules).difference(old.of_modules):
        yield "modules that left before may have had the domain keys: rotate these, and drop the former ones"


def _permission_warnings(before: DomainState, operator: Operator) -> Iterator[str]:
    known = before.operator(operator.id)
    gained = set(operator.permissions).difference(() if known is None else known.permissions)
    if Permission.GOVERN in gained:
        yield "the operator may sign changes of the domain where the quorum rules name it"
    if Permission.VOUCH in gained:
        yield "the operator can authenticate requests as any customer"
    if Permission.LINK in gained:
        yield "the operator can reach what hosts offer to links, and older versions cannot read the domain"
    if Permission.IDENTIFY in gained:
        yield "the operator sees the credentials that it hands out, and older versions cannot read the domain"


_FURTHER_WARNINGS: Final[Mapping[type[change_request.DomainChange], Callable[[DomainState, Any], Iterator[str]]]] = {
    change_request.Abandon: _abandonment_warnings,
    change_request.ChangePlacement: _placement_warnings,
    change_request.ChangeRules: _rule_warnings,
    change_request.DiscardDamaged: _loss_warnings,
    change_request.DropDomainKey: _drop_warnings,
    change_request.RemoveHost: _removal_warnings,
    change_request.RemoveMember: _removal_warnings,
}
"""The functions that yield warnings which depend on the content of a change."""
