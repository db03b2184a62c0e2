"""Decides which modules and services of a domain belong to which host.

The state of a domain does not list hosts. A host is represented only by the operator entry of its link service, which
connects it to the other hosts. A module or service that was added with a host, in the genesis or in an ``AddHost``
request, belongs to that host whatever its name. One that was added separately belongs to a host only if it is named
``HOST-SERVICE`` or ``HOST-module-N``, or to the first host if it is named ``SERVICE`` or ``module-N`` and was added
before any link. No other rule is applied: a wrong guess would remove a service together with the wrong host,
and a removed service can never be added again.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

import msgspec

from keystead.core.domain.change_request import AddHost, AddMember, AddOperator, DomainChange
from keystead.core.domain.state import DomainState, Member, MemberRole, Operator, Permission

HostPart: TypeAlias = Member | Operator

_SERVICE_PERMISSIONS: Final = frozenset(
    {Permission.CARRY, Permission.SERVE, Permission.VOUCH, Permission.IDENTIFY, Permission.KMIP}
)
_MODULE_NAME_SUFFIX_PATTERN: Final = "module-[0-9]+"
_SERVICE_NAME_SUFFIX_PATTERN: Final = "(coordinator|authentication|cryptography|storage|identity|kmip)"


class HostHistory(msgspec.Struct, frozen=True):
    """How modules and operators were added to a domain. Without a history, they are assigned by name only."""

    founding_parts: frozenset[bytes] = frozenset()
    """Ids of the modules and services in the genesis, and of those that the first host added while it was alone."""
    founding_links: frozenset[bytes] = frozenset()
    joined_with: Mapping[bytes, bytes] = {}
    """For each module or operator that an ``AddHost`` request added, the id of the link service in that request."""


EMPTY_HOST_HISTORY: Final = HostHistory()


def build_host_history(genesis: DomainState, changes: Iterable[DomainChange]) -> HostHistory:
    """Work out which modules and services the domain was created with, and which joined with each later host."""
    joined_with: dict[bytes, bytes] = {}
    founding_parts: set[bytes] = {part.id for part in _list_modules_and_services(genesis)}
    founding_links = frozenset(genesis.get_operators_with_permission(Permission.LINK))
    is_alone = not founding_links
    for change in changes:
        if is_alone and isinstance(change, AddMember | AddOperator):
            added = change.member if isinstance(change, AddMember) else change.operator
            is_alone = isinstance(added, Member) or Permission.LINK not in added.permissions
            if _is_named_with_prefix(added, ""):
                founding_parts.add(added.id)
        if isinstance(change, AddHost):
            parts: tuple[HostPart, ...] = (*change.members, *change.operators)
            links = [operator.id for operator in change.operators if Permission.LINK in operator.permissions]
            joined_with |= {part.id: link for link in links for part in parts}
    return HostHistory(frozenset(founding_parts), founding_links, joined_with)


def group_services_by_host(state: DomainState, history: HostHistory) -> dict[str, list[HostPart]]:
    """Return the domain's active modules and other services, grouped by host name.

    A host is identified by its link service, which connects it to the other hosts. Hosts that have only a link service
    are omitted.
    """
    links = list(state.get_operators_with_permission(Permission.LINK).values())
    founding_link = _find_link_service_of_first_host(links, history)
    hosts: dict[str, list[HostPart]] = {}
    for part in _list_modules_and_services(state):
        arrived_with = founding_link if part.id in history.founding_parts else history.joined_with.get(part.id)
        owners = [link for link in links if link.id == arrived_with]
        owners = owners or [link for link in links if _is_named_with_prefix(part, f"{link.name}-")]
        if owners:
            name = owners[0].name
            hosts.setdefault(name, [link for link in links if link.name == name]).append(part)
    return hosts


def find_services_without_host(state: DomainState, history: HostHistory) -> list[HostPart]:
    """Return the active modules and the services that belong to no known host."""
    assigned = {part.id for parts in group_services_by_host(state, history).values() for part in parts}
    return [part for part in _list_modules_and_services(state) if part.id not in assigned]


def _list_modules_and_services(state: DomainState) -> list[HostPart]:
    """Return the modules and services that run on hosts, except link services and offline recovery members."""
    modules = [member for member in state.members if member.role is MemberRole.ACTIVE]
    return [*modules, *(operator for operator in state.operators if _SERVICE_PERMISSIONS & set(operator.permissions))]


def _find_link_service_of_first_host(links: Iterable[Operator], history: HostHistory) -> bytes | None:
    """Return the ID of the link service, which connects hosts, on the host where the domain was created.

    If that host was set up without a host name, its link service is not in the genesis document. In that case, look for
    a link service that no ``AddHost`` request added. Returns None unless there is exactly one match.
    """
    candidates = history.founding_links or {link.id for link in links if link.id not in history.joined_with}
    return next(iter(candidates)) if len(candidates) == 1 else None


def _is_named_with_prefix(part: HostPart, prefix: str) -> bool:
    suffix = _MODULE_NAME_SUFFIX_PATTERN if isinstance(part, Member) else _SERVICE_NAME_SUFFIX_PATTERN
    return re.fullmatch(re.escape(prefix) + suffix, part.name) is not None
