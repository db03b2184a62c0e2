"""Decides which changes make the domain match the pods."""

from collections.abc import Iterator, Mapping
from itertools import chain, count

import msgspec
from msgspec.structs import replace

from keystead.core.domain import change_request
from keystead.core.domain.change_request import DomainChange
from keystead.core.domain.state import DomainState, Member, Operator, Permission
from keystead.core.protocols.coordination import DomainStatus
from keystead.errors import ForbiddenError, UnreachableError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config import pods


class PodKeys(msgspec.Struct, frozen=True):
    """The public keys of all pods. A key that is missing here is declared lost."""

    modules: Mapping[str, Member]
    """By the name of the pod."""
    authentication: Mapping[str, Operator]
    """By the name of the pod."""
    services: tuple[Operator, ...]
    """The links and the optional services, whose keys are in Secrets."""


def plan_changes(state: DomainState, keys: PodKeys) -> list[DomainChange]:
    """Return the changes in the order of their installation; raises ForbiddenError."""
    _require_survivors(state, keys)
    _reject_removed_keys(state, keys)
    lost = list_lost_modules(state, keys)
    remaining = [member for member in state.members if member not in lost]
    joining = _name_joining_modules(state, keys, remaining)
    # A known key is never listed again, or a pod could change the permissions of another operator.
    unlisted = {operator.name: operator for operator in keys.services if state.find_operator(operator.id) is None}
    new_links = {pod: unlisted.pop(pod) for pod in joining if pod in unlisted}
    reachable = [member for pod, member in joining.items() if pod not in new_links]

    changes: list[DomainChange] = []
    if lost:  # first, because any other change would wait for them
        members = sorted((*remaining, *reachable), key=lambda member: member.id)
        changes.append(change_request.RecoverDomain(tuple(members)))
    changes += map(change_request.AddOperator, unlisted.values())
    changes += _plan_authentication(state, keys)
    if not lost:
        changes += map(change_request.AddMember, reachable)
    changes += [change_request.AddHost(joining[pod], (link,)) for pod, link in new_links.items()]
    return changes


def plan_abandonment(state: DomainState, keys: PodKeys, status: DomainStatus) -> list[DomainChange]:
    """Return the change that cancels a pending one, if a lost module blocks that; raises UnreachableError to wait."""
    if status.in_flight_hash is None and status.version == state.version:
        return []
    held = {member.id for member in keys.modules.values()}
    blocking = {module.module for module in status.modules if module.waited_for} - held
    if status.in_flight_hash is None or not blocking:
        raise UnreachableError("another change is being installed", f"see {format_command('domain', 'status')}")
    if any(module.installed for module in status.modules):  # too late to cancel it, and the next change can follow
        return []
    lost = blocking | (state.active_member_ids - held)
    return [change_request.AbandonPendingDomainToken(status.in_flight_hash, tuple(sorted(lost)))]


def list_lost_modules(state: DomainState, keys: PodKeys) -> list[Member]:
    """Return the active members that no pod has."""
    lost = state.active_member_ids - {member.id for member in keys.modules.values()}
    return [member for member in state.members if member.id in lost]


def find_pod_with_shared_key(state: DomainState, keys: PodKeys) -> str | None:
    """Return the authentication pod whose key may also be on the volume that a new pod replaces."""
    listed = [pod for pod, operator in keys.authentication.items() if state.find_operator(operator.id)]
    if len(listed) == len(keys.authentication) or len(state.get_operators_with_permission(Permission.VOUCH)) > 1:
        return None
    return listed[0]


def _plan_authentication(state: DomainState, keys: PodKeys) -> Iterator[DomainChange]:
    held = {operator.id: operator for operator in keys.authentication.values()}
    listed = state.get_operators_with_permission(Permission.VOUCH).values()
    for operator in held.values():
        if state.find_operator(operator.id) is None:
            # Commands take names, so the predecessor's name is not used again.
            yield change_request.AddOperator(replace(operator, name=f"{operator.name}-{operator.id.hex()[:8]}"))
    for operator in listed:
        if operator.id not in held and operator.name.startswith(service_names.AUTHENTICATION_SERVICE):
            yield change_request.RemoveOperator(operator.id)


def _name_joining_modules(state: DomainState, keys: PodKeys, remaining: list[Member]) -> dict[str, Member]:
    """Name each new module after its pod, unless a disaster recovery has given that name to another pod's module."""
    taken = {member.name for member in remaining}
    joining = {}
    for pod, member in keys.modules.items():
        if state.find_member(member.id) is None:
            names = chain([pods.parse_pod_name(pod)], (f"module-{number}" for number in count(1)))
            joining[pod] = replace(member, name=next(name for name in names if name not in taken))
            taken.add(joining[pod].name)
    return joining


def _require_survivors(state: DomainState, keys: PodKeys) -> None:
    advice = "restore one of their volumes, or a backup: see docs/how-to/disaster-recovery.md#restore-on-kubernetes"
    if state.active_member_ids.isdisjoint(member.id for member in keys.modules.values()):
        raise ForbiddenError("no module's pod has the domain keys any more", advice)
    listed = state.get_operators_with_permission(Permission.VOUCH)
    if not any(operator.id in listed for operator in keys.authentication.values()):
        raise ForbiddenError("no authentication pod has the identity store any more", advice)


def _reject_removed_keys(state: DomainState, keys: PodKeys) -> None:
    former = {holder.module for holder in state.holders} - {member.id for member in state.members}
    former.update(state.removed_operators)
    parties: dict[str, Member | Operator] = {**keys.modules, **keys.authentication}
    for pod, party in parties.items():
        if party.id in former:
            raise ForbiddenError(
                f"the volume of {pod} has a key that was removed from the domain",
                f"replace that volume: {pods.ADMISSION_ADVICE}",
            )
