"""Builds the request that removes hosts, and checks that a removal of lost modules can be installed.

A change is installed only after every remaining member module has signed a promise to install it. A request that
declares one host lost while another is lost too would therefore wait forever and block all later requests.
"""

import asyncio
from collections.abc import Collection, Sequence
from itertools import chain
from pathlib import Path
from typing import Final, TypeGuard

from keystead.admin.common.monitoring import query_first_process
from keystead.admin.domain.changes import require_no_hsm_key_loss
from keystead.admin.domain.documents import list_states
from keystead.core.domain import change_request, hosts
from keystead.core.domain.change_preview import format_request_kind, format_short_id
from keystead.core.domain.change_request import DomainChange, RemoveHost, RemoveMember
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.state import DomainState, Member, MemberRole, Permission
from keystead.core.domain.succession import verify_next_domain_token
from keystead.core.failures import FailureCode
from keystead.errors import ForbiddenError, FormatError, PeerUnavailable, Refusal, UnreachableError
from keystead.host import service_names
from keystead.host.advice import format_remote_command
from keystead.host.waiting import poll_async
from keystead.output.formatting import format_command
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.transport.clients import coordinator_client
from keystead.transport.unix import UnixNetwork, parse_socket_path

RECONNECT_TIMEOUT_SECONDS: Final = 15.0
"""How long a coordinator that has just started or become the leader may need to reach the running modules."""


def read_host_history(domain: DomainDirectory) -> hosts.HostHistory:
    """Return how each module and service joined the domain, according to its verified documents."""
    changes = (successor.request.change for _, successor in domain.iter_verified_tokens())
    return hosts.build_host_history(verify_genesis_document(domain.genesis), changes)


def list_removed_hosts(domain: DomainDirectory) -> set[str]:
    """Return the names of the hosts that the domain has had, and has no longer."""
    links = [state.get_operators_with_permission(Permission.LINK).values() for state in list_states(domain)]
    return {link.name for link in chain(*links)} - {link.name for link in links[-1]}


def build_change_to_remove_hosts(
    state: DomainState,
    history: hosts.HostHistory,
    names: Sequence[str],
    also: Sequence[str] = (),
    *,
    lost: bool,
    loses_keys: bool = False,
) -> RemoveHost:
    """Return the domain change that removes the hosts in ``names``.

    ``also`` lists further modules and services to remove, which are not assigned to any host. Raises FormatError for an
    unknown name, and ForbiddenError if customer keys would be lost with the modules.
    """
    known = hosts.group_services_by_host(state, history)
    for name in names:
        if name not in known:
            raise FormatError(f"there is no host {name!r}; known hosts: {', '.join(sorted(known)) or 'none'}")
    unassigned = hosts.find_services_without_host(state, history)
    parts = [
        *(part for name in names for part in known[name]),
        *(_find_unassigned_service_by_name(unassigned, name) for name in also),
    ]
    members = sorted({part.id for part in parts if isinstance(part, Member)})
    operators = sorted({part.id for part in parts if not isinstance(part, Member)})
    if lost:
        require_no_hsm_key_loss(state, members, loses_keys=loses_keys)
    return RemoveHost(tuple(members), tuple(operators), lost and bool(members))


def require_services_removed(state: DomainState, history: hosts.HostHistory, also: Sequence[str]) -> None:
    """Raise ForbiddenError if the domain still has modules or services that were to leave with removed hosts."""
    unassigned = hosts.find_services_without_host(state, history)
    if remaining := [name for name in also if _match_services(unassigned, name)]:
        raise ForbiddenError(
            f"the hosts were removed earlier, but these are still in the domain: {', '.join(remaining)}",
            f"on a host, remove each with {format_remote_command('domain', 'request', 'remove-module', 'NAME')} "
            f"or {format_remote_command('domain', 'request', 'remove-operator', 'NAME')}",
        )


def _match_services(parts: Sequence[hosts.HostPart], name: str) -> list[hosts.HostPart]:
    named = [part for part in parts if part.name == name]
    return named or [part for part in parts if name and part.id.hex().startswith(name.lower())]


def _find_unassigned_service_by_name(unassigned: Sequence[hosts.HostPart], name: str) -> hosts.HostPart:
    matches = _match_services(unassigned, name)
    if len(matches) != 1:
        choices = ", ".join(f"{part.name} ({format_short_id(part.id)})" for part in unassigned) or "there are none"
        raise FormatError(
            f"--also {name!r} is unknown or ambiguous; modules and services that belong to no host: {choices}"
        )
    return matches[0]


def build_change_to_abandon_rotation_step(
    domain: DomainDirectory, token: bytes, lost: tuple[bytes, ...]
) -> change_request.AbandonPendingDomainToken:
    """Return the change that cancels a pending token; raises ForbiddenError unless a rotation would repeat it."""
    advice = "abandon it yourself, as in docs/how-to/operators-and-quorums.md#when-a-change-is-stuck"
    try:
        pending = verify_next_domain_token(domain.state, domain.hash, token, None)
    except Refusal as refusal:
        raise ForbiddenError(f"the pending change cannot be verified: {refusal}", "repeat this command") from None
    if not isinstance(pending.request.change, change_request.AddDomainKey | change_request.RetireDomainKey):
        raise ForbiddenError(f"the change {format_request_kind(pending.request.kind)} waits for a lost module", advice)
    return change_request.AbandonPendingDomainToken(pending.hash, lost)


def does_change_remove_lost_modules(change: DomainChange) -> TypeGuard[RemoveHost | RemoveMember]:
    """Return whether a domain change removes security modules and declares them permanently lost (``--lost``)."""
    return isinstance(change, RemoveHost | RemoveMember) and change.lost


def require_users_on_this_host(change: DomainChange) -> None:
    """Raise ForbiddenError if a working host would leave that may be the only one with the current users.

    The working directory must be the data directory.
    """
    if not isinstance(change, RemoveHost) or change.lost or not change.members:
        return
    report = asyncio.run(query_first_process(service_names.AUTHENTICATION_SERVICE))
    if report and {FailureCode.USERS_MISSING, FailureCode.USERS_OUTDATED}.intersection(report.list_problem_codes()):
        raise ForbiddenError(
            "this host lacks the current users, so the host that you remove may be the only one that has them",
            f"start that host's services, and repeat this command once {format_command('status')} finds the users "
            "here; if that host is destroyed, write the request with --lost",
        )


def require_remaining_members_reachable(
    domain: DomainDirectory, change: RemoveHost | RemoveMember, data: Path, timeout_seconds: float
) -> None:
    """Wait until all security modules that will remain after the removal are reachable.

    Raises UnreachableError on timeout. The check is skipped if the coordinator does not respond, because no domain
    change can be installed without the coordinator anyway.
    """
    leaving = change.members if isinstance(change, RemoveHost) else (change.member,)
    missing = asyncio.run(_wait_for_members(domain.state.active_member_ids.difference(leaving), data, timeout_seconds))
    if not missing:
        return
    if isinstance(change, RemoveHost):
        instead = _format_removal_command(
            domain.state, read_host_history(domain), {*leaving, *change.operators, *missing}, data
        )
    else:
        instead = _format_recovery_command(domain.state, {*leaving, *missing}, data)
    names = ", ".join(sorted(member.name for member in domain.state.members if member.id in missing))
    raise UnreachableError(
        f"this change cannot be installed, because these modules are unreachable: {names}",
        f"start the missing modules; if they are permanently lost too, create this request instead: {instead}",
    )


async def _wait_for_members(members: Collection[bytes], data: Path, timeout_seconds: float) -> set[bytes]:
    """Wait until the coordinator has reached each of these members; return those still missing at the timeout."""
    address = f"unix:{data / parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))}"
    missing = set(members)
    async for _ in poll_async(timeout_seconds):
        try:
            status = await coordinator_client.fetch_status(UnixNetwork(), address)
        except PeerUnavailable:
            return set()
        missing -= {module.module for module in status.modules if module.reachable}
        if not missing:
            break
    return missing


def _format_removal_command(
    state: DomainState, history: hosts.HostHistory, leaving: Collection[bytes], data: Path
) -> str:
    """Return the command that removes these modules and services, and everything else on their hosts."""
    known = hosts.group_services_by_host(state, history)
    words = sorted(name for name, parts in known.items() if any(part.id in leaving for part in parts))
    for part in hosts.find_services_without_host(state, history):
        words += ["--also", format_short_id(part.id)] if part.id in leaving else []
    return format_command("domain", "request", "remove-host", "--lost", *words, data=data)


def _format_recovery_command(state: DomainState, leaving: Collection[bytes], data: Path) -> str:
    """Return the ``recover`` command that keeps all members except those in ``leaving``."""
    words: list[str] = []
    for member in sorted(state.members, key=lambda member: member.name):
        if member.id not in leaving:
            words += ["--offline", member.name] if member.role is MemberRole.RECOVERY else [member.name]
    return format_command("domain", "request", "recover", *words, data=data)
