"""Describes what a change request would change, for the operators who sign it.

The description is derived from the bytes that they sign, so the request's author cannot misrepresent it.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from keystead.core.domain import change_request, quorum
from keystead.core.domain.changes import could_removal_lose_hsm_keys, derive_domain_key_id
from keystead.core.domain.fingerprints import (
    FingerprintCheck,
    compute_operator_fingerprint,
    list_fingerprints_to_compare,
)
from keystead.core.domain.hosts import EMPTY_HOST_HISTORY, HostHistory, find_services_without_host
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC
from keystead.core.domain.quorum import RequestKind, count_min_signers, find_indispensable_operators
from keystead.core.domain.rule_syntax import format_operator_name, format_rule
from keystead.core.domain.state import (
    DomainKeyEntry,
    DomainState,
    Holder,
    Member,
    MemberRole,
    Operator,
    Permission,
    RootSlotKind,
    SealingKeyStatus,
    compute_module_fingerprint,
)
from keystead.core.domain.succession import apply_change_request
from keystead.identifiers import ModuleId

DROPPED_KEYS_TITLE: Final = "dropped domain keys"
_SEALING_KEYS_TITLE: Final = "holders of sealing keys"
_SHORT_ID_DIGITS: Final = 16
_PLACEHOLDER_KEY_COMMITMENT: Final = bytes(32)
_WARNING_BY_CHANGE_TYPE: Final[dict[type[change_request.DomainChange], str]] = {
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
    change_request.ReplaceQuorumRules: "changes who can approve future changes",
    change_request.DropDomainKey: "cannot be undone: data that is still encrypted under this key is lost",
    change_request.AbandonPendingDomainToken: "cannot be undone: an abandoned token can never be installed",
    change_request.RecoverDomain: (
        "cannot be undone: members that are not listed are removed, and their sealing keys stay outstanding"
    ),
    change_request.MarkSealingKeysDestroyed: (
        "shredding receipts will state that these sealing keys are destroyed, as the module attested"
    ),
    change_request.ReplaceDomainAttributes: (
        "by signing, you confirm these attributes: customers rely on what the domain demands"
    ),
    change_request.DiscardDamagedKeys: (
        "cannot be undone: check first whether a backup has intact records, and restore it instead"
    ),
    change_request.UndeleteKeys: (
        "this overrides a deletion or a shredding rule, and a held key keeps its aliases and grants: "
        "sign only if the owners of these keys have asked for it"
    ),
}
_MEANING_BY_PERMISSION: Final = {
    Permission.GOVERN: "approve changes to the domain",
    Permission.CARRY: "deliver approved changes to the modules",
    Permission.SERVE: "pass clients' requests to the modules",
    Permission.VOUCH: "tell the modules who has signed a request",
    Permission.LINK: "connect to other hosts",
    Permission.IDENTIFY: "pass on AWS STS and AWS IAM requests",
    Permission.KMIP: "pass on the requests of KMIP clients",
}
_MEANING_BY_SEALING_KEY_STATUS: Final = {
    SealingKeyStatus.HOLDS: "the module uses this sealing key now",
    SealingKeyStatus.RENEWED: "the module has replaced this sealing key, and destroys it when it installs that change",
    SealingKeyStatus.OUTSTANDING: "this sealing key may still exist, so receipts that depend on it stay pending",
    SealingKeyStatus.DESTROYED: "a quorum has recorded that this sealing key is destroyed",
}


class StateDiffSection(msgspec.Struct, frozen=True):
    """A part of the domain's state that the request changes."""

    title: str
    removed: tuple[str, ...]
    added: tuple[str, ...]
    explanations: tuple[str, ...] = ()
    """What the terms in these lines mean."""


class ChangePreview(msgspec.Struct, frozen=True):
    """Everything that a request changes."""

    summary: str
    """A one-line summary."""
    sections: tuple[StateDiffSection, ...]
    warnings: tuple[str, ...]
    """Irreversible effects and weakened rules."""
    comparisons: tuple[FingerprintCheck, ...]
    """The fingerprints that operators compare before they sign."""


def format_request_kind(kind: RequestKind) -> str:
    """Return the name that the command line uses for a kind of request."""
    return kind.name.lower().replace("_", "-")


def preview_change(
    before: DomainState, request: change_request.ChangeRequest, history: HostHistory = EMPTY_HOST_HISTORY
) -> ChangePreview:
    """Describe what a change request would do to the domain, whose current state is ``before``.

    ``history`` records which services joined with which host, and is needed only for requests that remove a host. If
    the request cannot be applied, errors from ``succession.apply_change_request`` propagate.
    """
    warnings = (
        *_collect_warnings(before, request.change),
        *_warn_of_services_without_host(before, request.change, history),
    )
    summary = _summarize_change(before, request.change)
    if isinstance(request.change, change_request.CHANGES_WITHOUT_NEW_DOMAIN_TOKEN):
        return ChangePreview(summary, (), warnings, ())
    after = compute_domain_state_after_change(before, request)
    compared = tuple(list_fingerprints_to_compare(request.change, before))
    return ChangePreview(
        summary, tuple(_diff_states(before, after)), (*warnings, *list_state_warnings(after)), compared
    )


class StateRisk(msgspec.Struct, frozen=True):
    """A risk in a domain's configuration, with the code under which ``keystead status`` reports it."""

    code: str
    what: str
    next_step: str


def describe_state_risks(state: DomainState) -> Iterator[StateRisk]:
    """Yield the risks in a domain's configuration, such as having only one security module."""
    if state.is_memory_only:
        danger = "if all modules stop at the same time, every key is lost for good"
        what = f"all members keep their root secret in memory only: {danger}"
        step = "add a recovery member, or a module that keeps its root secret in a file or an HSM"
        yield StateRisk("root-secrets-only-in-memory", what, step)
    if len(state.members) == 1:
        what = f"{state.members[0].name} is the only member: if it is lost, so is every key"
        yield StateRisk("single-member", what, "add a module or a recovery member")


def list_risks_of_removal(before: DomainState, request: change_request.ChangeRequest) -> list[StateRisk]:
    """Return the risks that a removal of working modules would add. Lost modules cannot be kept anyway."""
    change = request.change
    if not isinstance(change, change_request.RemoveMember | change_request.RemoveHost) or change.lost:
        return []
    known = {risk.code for risk in describe_state_risks(before)}
    after = compute_domain_state_after_change(before, request)
    return [risk for risk in describe_state_risks(after) if risk.code not in known]


def list_state_warnings(state: DomainState) -> tuple[str, ...]:
    """Return one line for each risk in a domain's configuration."""
    return tuple(f"{risk.what}; {risk.next_step}" for risk in describe_state_risks(state))


def list_lockout_warnings(state: DomainState) -> tuple[str, ...]:
    """Return a warning if losing a single operator's key would prevent all further changes to the domain."""
    needed = find_indispensable_operators(state.rules.constitutional)
    if not needed:
        return ()
    names = " or ".join(sorted(format_operator_name(entry, state) for entry in needed))
    warning = (
        f"if the key of {names} is lost, no module or operator can ever be added or replaced again: let more "
        "operators govern than have to sign"
    )
    return (warning,)


def compute_domain_state_after_change(before: DomainState, request: change_request.ChangeRequest) -> DomainState:
    """Return the domain state that the request would produce.

    A domain key that the request adds does not exist yet, so its cryptographic commitment is a placeholder. Raises the
    errors of ``succession.apply_change_request``.
    """
    return apply_change_request(before, request, {derive_domain_key_id(request): _PLACEHOLDER_KEY_COMMITMENT})


def describe_state(state: DomainState) -> dict[str, tuple[str, ...]]:
    """Describe the domain's state as lines of text, grouped by section title.

    Two states have the same description if and only if they are equal, apart from their lineage.
    """
    return {
        "members": tuple(describe_member(member) for member in state.members),
        "operators": tuple(describe_operator(operator) for operator in state.operators),
        "rules": tuple(_describe_rules(state)),
        "domain keys": tuple(describe_domain_key(entry, state) for entry in state.domain_keys),
        "parameters": tuple(_describe_settings(state)),
        "placement": tuple(_describe_domain_attributes(state)),
        DROPPED_KEYS_TITLE: tuple(
            f"{format_short_id(key.id)}  of versions {key.added_version} to {key.dropped_version - 1}"
            for key in state.dropped
        ),
        "removed operators": tuple(map(format_short_id, state.removed_operators)),
        _SEALING_KEYS_TITLE: tuple(describe_sealing_key_of_module(holder, state) for holder in state.holders),
    }


def format_heading(title: str) -> str:
    """Return the heading of a section for people. Its title never changes, because it names a member in JSON."""
    return "sealing keys, with which modules receive the domain keys" if title == _SEALING_KEYS_TITLE else title


def explain_terms(lines: Collection[str], *states: DomainState) -> tuple[str, ...]:
    """Explain the permissions and the statuses of sealing keys that these lines of ``describe_state`` show."""
    permissions: set[Permission] = set()
    statuses: set[SealingKeyStatus] = set()
    for state in states:
        permissions.update(*(party.permissions for party in state.operators if describe_operator(party) in lines))
        statuses.update(key.fate for key in state.holders if describe_sealing_key_of_module(key, state) in lines)
    return (
        *(f"{term.name.lower()}: {_MEANING_BY_PERMISSION[term]}" for term in sorted(permissions)),
        *(f"{term.name.lower()}: {_MEANING_BY_SEALING_KEY_STATUS[term]}" for term in sorted(statuses)),
    )


def describe_member(member: Member) -> str:
    """Describe a member in one line: name, role, kind of root secret storage (slot), id and key fingerprint."""
    fingerprint = compute_module_fingerprint(member.identity, member.sealing, member.slot)
    role, slot = member.role.name.lower(), member.slot.name.lower()
    if member.hsm_rsa_modulus:
        slot = f"{slot} with domain keys"
    return f"{member.name}  {role}  root secret in {slot}  {format_short_id(member.id)}  {fingerprint}"


def describe_operator(operator: Operator) -> str:
    """Describe an operator in one line: name, permissions, id, and the fingerprint that ``ssh-keygen -l`` prints."""
    permissions = ", ".join(permission.name.lower() for permission in operator.permissions) or "do nothing"
    return (
        f"{operator.name}  may {permissions}  {format_short_id(operator.id)}  {compute_operator_fingerprint(operator)}"
    )


def describe_domain_key(entry: DomainKeyEntry, state: DomainState) -> str:
    """Describe a domain key in one line: its ID, the version of the domain that added it, and its status."""
    newest = ", encrypts new data" if entry.id == state.newest_key_id else ""
    return f"{format_short_id(entry.id)}  since version {entry.added_version}  {entry.status.name.lower()}{newest}"


def describe_sealing_key_of_module(holder: Holder, state: DomainState) -> str:
    """Describe in one line a public key with which a module receives or received domain keys.

    The line shows the module's name, the key's digest, how the module protects the key on disk, the versions of the
    domain that used the key, and the key's status.
    """
    name = format_module_name(holder.module, state)
    until = f" to {holder.until - 1}" if holder.until else ""
    versions = f"versions {holder.since}{until}" if until else f"since version {holder.since}"
    return (
        f"{name}  {format_short_id(holder.sealing)}  root secret in {holder.slot.name.lower()}  {versions}  "
        f"{holder.fate.name.lower()}"
    )


def format_module_name(module: bytes, state: DomainState) -> str:
    """Return a member's name, or a short id for a module that is not a member."""
    member = state.find_member(ModuleId(module))
    return format_short_id(module) if member is None else member.name


def format_short_id(identifier: bytes) -> str:
    """Return the first hexadecimal digits of an id, for display."""
    return identifier.hex()[:_SHORT_ID_DIGITS]


def format_duration(milliseconds: int) -> str:
    """Format a duration in the largest unit that divides it exactly."""
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000)):
        if milliseconds and milliseconds % size == 0:
            return f"{milliseconds // size} {unit}"
    return f"{milliseconds} ms"


def _describe_settings(state: DomainState) -> Iterator[str]:
    yield f"a domain key is retired for {format_duration(state.parameters.retirement_ms)} before it may be dropped"
    if state.parameters.has_bounded_history:
        yield "the history is bounded: the tokens of old rotations are pruned"
    if state.parameters.has_salted_branch_ids:
        yield "new receipts do not count for a copy that is restored from before their erasure (--salted-branch-ids)"


def _describe_rules(state: DomainState) -> Iterator[str]:
    yield f"every change without its own rule (--constitutional): {format_rule(state.rules.constitutional, state)}"
    for routine_rule in state.rules.routine:
        yield f"{format_request_kind(routine_rule.kind)}: {format_rule(routine_rule.rule, state)}"


def _describe_domain_attributes(state: DomainState) -> Iterator[str]:
    placement = state.placement
    for demanded, party_kind in (
        (placement.required_of_modules, "module"),
        (placement.required_of_operators, "operator that may govern"),
    ):
        if demanded:
            yield f"every {party_kind} has {', '.join(demanded)}"
    names: dict[bytes, str] = {member.id: member.name for member in state.members}
    names |= {operator.id: operator.name for operator in state.operators}
    for party in placement.parties:
        yield f"{names.get(party.id, 'not added yet')}  {format_short_id(party.id)}  {', '.join(party.attributes)}"


def _diff_states(before: DomainState, after: DomainState) -> Iterator[StateDiffSection]:
    old, new = describe_state(before), describe_state(after)
    for title, lines in old.items():
        unchanged = set(lines).intersection(new[title])
        removed = tuple(line for line in lines if line not in unchanged)
        added = tuple(line for line in new[title] if line not in unchanged)
        if removed or added:
            yield StateDiffSection(title, removed, added, explain_terms({*removed, *added}, before, after))


def _summarize_change(before: DomainState, change: change_request.DomainChange) -> str:
    return SUMMARY_FORMATTERS[type(change)](before, change)


def _summarize_host_removal(before: DomainState, change: change_request.RemoveHost) -> str:
    modules = ", ".join(format_module_name(entry, before) for entry in change.members)
    services = ", ".join(format_operator_name(entry, before) for entry in change.operators)
    if not modules:
        return f"remove the services of a host: {services}"
    return f"remove the security modules {modules}, and the services of their host: {services}"


def _summarize_added_operator(before: DomainState, change: change_request.AddOperator) -> str:
    known = before.find_operator(change.operator.id) is not None
    return f"{'change' if known else 'add'} the operator {change.operator.name}"


SUMMARY_FORMATTERS: Final[Mapping[type[change_request.DomainChange], Callable[[DomainState, Any], str]]] = {
    change_request.AddDomainKey: lambda _, __: "add a domain key, which encrypts all new data",
    change_request.AddMember: lambda _, change: f"add the security module {change.member.name}",
    change_request.AddHost: lambda _, change: (
        f"add the security module{'s' if change.other_members else ''} "
        f"{', '.join(entry.name for entry in change.members)}, "
        "and the services of the host: "
        f"{', '.join(entry.name for entry in change.operators)}"
    ),
    change_request.RemoveMember: lambda before, change: (
        f"remove the security module {format_module_name(change.member, before)}"
    ),
    change_request.RemoveHost: _summarize_host_removal,
    change_request.AddOperator: _summarize_added_operator,
    change_request.RemoveOperator: lambda before, change: (
        f"remove the operator {format_operator_name(change.operator, before)}"
    ),
    change_request.ReplaceQuorumRules: lambda _, __: "replace the quorum rules",
    change_request.RetireDomainKey: lambda _, change: (
        f"retire the domain key {format_short_id(change.key)}: members keep it, but no longer decrypt with it"
    ),
    change_request.DropDomainKey: lambda _, change: f"drop the domain key {format_short_id(change.key)}",
    change_request.AbandonPendingDomainToken: lambda _, change: (
        f"abandon the domain token {format_short_id(change.successor)}, promised but not installed"
    ),
    change_request.RecoverDomain: lambda _, change: (
        f"continue with these members only: {', '.join(entry.name for entry in change.members)}"
    ),
    change_request.ReinstateDomainKey: lambda _, change: (
        f"reinstate the domain key {format_short_id(change.key)}: members decrypt with it again"
    ),
    change_request.RenewSealingKey: lambda _, __: "replace the sealing key of one member",
    change_request.MarkSealingKeysDestroyed: lambda _, __: "record that a module destroyed its former sealing keys",
    change_request.ReplaceDomainSettings: lambda _, __: "replace the parameters",
    change_request.ReplaceDomainAttributes: lambda _, __: "change attributes, or what the domain demands",
    change_request.DiscardDamagedKeys: lambda _, change: (
        f"discard the damaged parts of these keys: {', '.join(entry.key for entry in change.keys)}"
    ),
    change_request.UndeleteKeys: lambda _, change: (
        f"undelete these keys: {', '.join(map(_describe_deleted_key, change.keys))}"
    ),
}


def _describe_deleted_key(deleted: change_request.DeletedKey) -> str:
    return f"{deleted.key} (deleted {datetime.fromtimestamp(deleted.date // 1000, UTC):%Y-%m-%d %H:%M} UTC)"


def _list_added_operators(change: change_request.DomainChange) -> tuple[Operator, ...]:
    if isinstance(change, change_request.AddHost):
        return change.operators
    return (change.operator,) if isinstance(change, change_request.AddOperator) else ()


def _collect_warnings(before: DomainState, change: change_request.DomainChange) -> Iterator[str]:
    fixed = _WARNING_BY_CHANGE_TYPE.get(type(change))
    if fixed is not None:
        yield fixed
    for operator in _list_added_operators(change):
        yield from _warn_of_new_permissions(before, operator)
    found = _WARNING_FUNCTIONS_BY_CHANGE_TYPE.get(type(change))
    if found is not None:
        yield from found(before, change)


def _warn_of_services_without_host(
    before: DomainState, change: change_request.DomainChange, history: HostHistory
) -> Iterator[str]:
    """Yield a warning if a change removes hosts but keeps a module or service that may run on one of them."""
    if not isinstance(change, change_request.RemoveHost) or not before.get_operators_with_permission(Permission.LINK):
        return
    leaving = {*change.members, *change.operators}
    staying = [part for part in find_services_without_host(before, history) if part.id not in leaving]
    if staying:
        names = ", ".join(f"{part.name} ({format_short_id(part.id)})" for part in staying)
        yield (
            f"these belong to no known host, and stay in the domain: {names}. If one of them runs on a host that is "
            "removed, name it with --also, or remove it afterwards"
        )


def _warn_of_discarded_keys(_: DomainState, change: change_request.DiscardDamagedKeys) -> Iterator[str]:
    yield from map(_describe_loss_of_damaged_key, change.keys)


def _warn_of_lost_members(
    before: DomainState, change: change_request.RemoveMember | change_request.RemoveHost
) -> Iterator[str]:
    if change.lost:
        yield "you state that the module is destroyed and will never run again: if it does, the domain may fork"
        yield from _warn_of_lost_hsm_keys(
            before, change.members if isinstance(change, change_request.RemoveHost) else (change.member,)
        )


def _warn_of_unlisted_members(before: DomainState, change: change_request.RecoverDomain) -> Iterator[str]:
    yield from _warn_of_lost_hsm_keys(before, before.active_member_ids - {member.id for member in change.members})


def _warn_of_lost_hsm_keys(before: DomainState, leaving: Collection[bytes]) -> Iterator[str]:
    if could_removal_lose_hsm_keys(before, leaving):
        yield "lost permanently: customers' keys that no other hardware security module has, and all their data"


def _warn_of_members_declared_lost(
    before: DomainState, change: change_request.AbandonPendingDomainToken
) -> Iterator[str]:
    if change.lost:
        names = ", ".join(format_module_name(module, before) for module in change.lost)
        yield f"you state that these members are destroyed and will never run again: {names}"


def _describe_loss_of_damaged_key(damaged: change_request.DamagedKey) -> str:
    if damaged.is_lost:
        return f"lost permanently: all of {damaged.key}, and all data encrypted with it"
    versions = ", ".join(map(str, damaged.versions))
    return f"lost permanently: versions {versions} of {damaged.key}, and all data encrypted with them"


def _warn_of_dropped_key(before: DomainState, change: change_request.DropDomainKey) -> Iterator[str]:
    if change.parked:
        names = ", ".join(format_module_name(module, before) for module in change.parked)
        yield f"these members are removed, and their sealing keys stay outstanding: {names}"
        yield from _warn_of_lost_hsm_keys(before, change.parked)
    offline = ", ".join(member.name for member in before.members if member.role is MemberRole.RECOVERY)
    if offline:
        yield f"no shredding is complete until these recovery members renew their sealing keys: {offline}"
    yield "customer keys that were deleted before the rotation can no longer be undeleted"
    yield (
        "the modules' root secrets are replaced: renew any separate copy of them; "
        "a new backup follows by itself, unless you have no automatic backups and must take it"
    )
    yield from _warn_of_outdated_hsm_backups(before.members)


def _warn_of_added_modules(_: DomainState, change: change_request.AddMember | change_request.AddHost) -> Iterator[str]:
    added = change.members if isinstance(change, change_request.AddHost) else (change.member,)
    if names := ", ".join(sorted(member.name for member in added if member.slot is RootSlotKind.PKCS11)):
        yield f"back up the HSMs of {names} afterwards: their earlier backups lack the new root secrets"


def _warn_of_renewed_key(before: DomainState, change: change_request.RenewSealingKey) -> Iterator[str]:
    renewing = PROPOSED_SEALING_KEY_CODEC.decode(change.offer).member
    yield from _warn_of_outdated_hsm_backups([member for member in before.members if member.id == renewing])


def _warn_of_outdated_hsm_backups(renewing: Collection[Member]) -> Iterator[str]:
    if names := ", ".join(sorted(member.name for member in renewing if member.slot is RootSlotKind.PKCS11)):
        yield f"back up the HSMs of {names} again afterwards: their earlier backups open no later backup of Keystead"


def _warn_of_changed_settings(before: DomainState, change: change_request.ReplaceDomainSettings) -> Iterator[str]:
    if change.parameters.retirement_ms < before.parameters.retirement_ms:
        yield "a shorter retirement leaves less time to notice that a key is still needed"
    if change.parameters.has_salted_branch_ids and not before.parameters.has_salted_branch_ids:
        yield "salted branch IDs cannot be undone"
    elif change.parameters.has_bounded_history and not before.parameters.has_bounded_history:
        yield "a bounded history cannot be undone"
        yield "without --salted-branch-ids, a receipt can then count for a restored domain in which its key still works"


def _warn_of_weaker_rules(before: DomainState, change: change_request.ReplaceQuorumRules) -> Iterator[str]:
    both = (before.rules, change.rules)
    listed = {rule.kind for rules in both for rule in rules.routine}
    for kind in (None, *sorted(listed)):
        old, new = (rules.constitutional if kind is None else rules.get_rule(kind) for rules in both)
        if count_min_signers(new) < count_min_signers(old):
            what = "changes without a rule of their own" if kind is None else format_request_kind(kind)
            yield f"weaker quorum for {what}: {count_min_signers(new)} instead of {count_min_signers(old)}"
    yield from list_lockout_warnings(msgspec.structs.replace(before, rules=change.rules))
    yield from _warn_of_waiting_rotations(before, change)


def _warn_of_waiting_rotations(before: DomainState, change: change_request.ReplaceQuorumRules) -> Iterator[str]:
    coordinators = before.get_operators_with_permission(Permission.CARRY)
    old, new = (
        {key: quorum.list_rotation_steps_needing_others(rules, key) for key in coordinators}
        for rules in (before.rules, change.rules)
    )
    # If another key takes a coordinator's place, the old one may be stolen, and must not be named again.
    taken_over = {step for key in coordinators for step in old[key] if step not in new[key]}
    for key, coordinator in coordinators.items():
        if lost := " and ".join(format_request_kind(step) for step in new[key] if step not in {*old[key], *taken_over}):
            yield (
                f"domain key rotations will wait for a quorum, because {coordinator.name} can no longer sign {lost} "
                "alone: to avoid that, name it in a --rule for each (docs/how-to/operators-and-quorums.md)"
            )


def _warn_of_changed_required_attributes(
    before: DomainState, change: change_request.ReplaceDomainAttributes
) -> Iterator[str]:
    old, new = before.placement, change.placement
    given_up = sorted(
        {*old.required_of_modules, *old.required_of_operators} - {*new.required_of_modules, *new.required_of_operators}
    )
    if given_up:
        yield f"customers' policies that ask for {', '.join(given_up)} refuse their keys from then on"
    if set(new.required_of_modules).difference(old.required_of_modules):
        yield "modules that left before may have had the domain keys: rotate these, and drop the former ones"


def _warn_of_new_permissions(before: DomainState, operator: Operator) -> Iterator[str]:
    known = before.find_operator(operator.id)
    gained = set(operator.permissions).difference(() if known is None else known.permissions)
    if any(other.name == operator.name and other.id != operator.id for other in before.operators):
        yield f"this does not replace the key of {operator.name}, which keeps its permissions and place in the rules"
    if not operator.permissions:
        yield "the operator has no permissions: to let it sign changes of the domain, add it with --permission govern"
    if Permission.GOVERN in gained:
        yield "the operator may sign changes of the domain where the quorum rules name it"
    if Permission.VOUCH in gained:
        yield "the operator can authenticate requests as any customer"
    if Permission.LINK in gained:
        yield "the operator can reach what hosts offer to links, and older versions cannot read the domain"
    if Permission.IDENTIFY in gained:
        yield "the operator sees the credentials that it hands out, and older versions cannot read the domain"
    if Permission.KMIP in gained:
        yield "the operator can read and destroy every KMIP object, and older versions cannot read the domain"


_WARNING_FUNCTIONS_BY_CHANGE_TYPE: Final[
    Mapping[type[change_request.DomainChange], Callable[[DomainState, Any], Iterator[str]]]
] = {
    change_request.AbandonPendingDomainToken: _warn_of_members_declared_lost,
    change_request.AddHost: _warn_of_added_modules,
    change_request.AddMember: _warn_of_added_modules,
    change_request.ReplaceDomainAttributes: _warn_of_changed_required_attributes,
    change_request.ReplaceDomainSettings: _warn_of_changed_settings,
    change_request.ReplaceQuorumRules: _warn_of_weaker_rules,
    change_request.DiscardDamagedKeys: _warn_of_discarded_keys,
    change_request.DropDomainKey: _warn_of_dropped_key,
    change_request.RecoverDomain: _warn_of_unlisted_members,
    change_request.RenewSealingKey: _warn_of_renewed_key,
    change_request.RemoveHost: _warn_of_lost_members,
    change_request.RemoveMember: _warn_of_lost_members,
}
"""The functions that yield warnings which depend on the content of a change."""
