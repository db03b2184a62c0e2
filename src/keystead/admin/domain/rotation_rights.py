"""Decides which changes let the coordinator of every host rotate domain keys, since any of them may be the leader."""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from keystead.admin.domain.host_removal import read_host_history
from keystead.core.domain import hosts
from keystead.core.domain.change_request import AddOperator, DomainChange, ReplaceQuorumRules
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.quorum import OperatorThreshold, RequestKind, RuleForRequestKind, iter_operators
from keystead.core.domain.state import DomainState, Operator, Permission
from keystead.persistence.domain.domain_directory import DomainDirectory


def list_missing_changes(domain: DomainDirectory) -> list[DomainChange]:
    """Return the changes that a quorum has yet to approve, in order."""
    versions = ((token.request.change, token.state) for _, token in domain.iter_verified_tokens())
    kinds = find_delegated_kinds(verify_genesis_document(domain.genesis), versions)
    return plan_changes(domain.state, read_host_history(domain), kinds)


def find_delegated_kinds(
    genesis: DomainState, versions: Iterable[tuple[DomainChange, DomainState]]
) -> frozenset[RequestKind]:
    """Return the kinds of requests that a coordinator could sign alone when operators last chose the rules.

    Today's rules do not tell, because the only such coordinator may have been removed with its host.
    """
    chosen = genesis
    for change, state in versions:
        if isinstance(change, ReplaceQuorumRules):
            chosen = state
    coordinators = chosen.get_operators_with_permission(Permission.CARRY).keys()
    return frozenset(
        entry.kind
        for entry in chosen.rules.routine
        if isinstance(entry.rule, OperatorThreshold) and entry.rule.count == 1 and coordinators & entry.rule.operators
    )


def plan_changes(state: DomainState, history: hosts.HostHistory, kinds: Collection[RequestKind]) -> list[DomainChange]:
    """Return the changes after which each host's coordinator signs these kinds of requests, and no others, alone."""
    if not kinds:
        return []
    coordinators = _list_coordinators(state, history)
    changes: list[DomainChange] = [
        AddOperator(Operator(entry.name, entry.key, tuple(sorted((*entry.permissions, Permission.GOVERN)))))
        for entry in coordinators
        if Permission.GOVERN not in entry.permissions
    ]
    routine = tuple(_extend(entry, coordinators) if entry.kind in kinds else entry for entry in state.rules.routine)
    if routine != state.rules.routine:
        changes.append(ReplaceQuorumRules(replace(state.rules, routine=routine)))
    return changes


def _list_coordinators(state: DomainState, history: hosts.HostHistory) -> list[Operator]:
    """Return the hosts' coordinators that have the attributes which the domain requires of signers."""
    on_hosts = {part.id for parts in hosts.group_services_by_host(state, history).values() for part in parts}
    placement = state.placement
    return [
        entry
        for entry in state.get_operators_with_permission(Permission.CARRY).values()
        if entry.id in on_hosts and not placement.find_missing_attributes(entry.id, placement.required_of_operators)
    ]


def _extend(entry: RuleForRequestKind, coordinators: Iterable[Operator]) -> RuleForRequestKind:
    signers = {*iter_operators(entry.rule), *(coordinator.id for coordinator in coordinators)}
    return RuleForRequestKind(entry.kind, OperatorThreshold(1, tuple(sorted(signers))))
