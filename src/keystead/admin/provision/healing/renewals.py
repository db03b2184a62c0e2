"""The host's end of the renewals. With ``--via`` or ``--namespace``, both ends have the same version of Keystead.

A module stores the private key of its offer. A backup between the offer and the renewal can therefore follow the domain
through that renewal, so the target restores this host at every moment.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import chdir
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.advice import format_setup_command
from keystead.admin.backup.settings import notices, setup
from keystead.admin.backup.status.continuous_status import read_continuous_backup_status
from keystead.admin.domain import documents, host_removal, installation, signing
from keystead.admin.domain.peers import LocalServicesClient, list_local_modules
from keystead.admin.domain.rotation_schedule import read_schedule
from keystead.admin.erasure.drop import query_database, read_state
from keystead.backup.state import continuous_files, copy_mark
from keystead.core.backup.catalog import Proof
from keystead.core.backup.stream_reports import list_hosts_with_proved_backups
from keystead.core.domain.change_request import ApprovedRequest
from keystead.core.domain.hosts import group_services_by_host
from keystead.core.domain_key_rotation.healing import list_renewable_members
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, Refusal, UnreachableError
from keystead.host.advice import format_command
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.system import HostClock
from keystead.host.waiting import wait_until_solved
from keystead.identifiers import ModuleId
from keystead.output.printing import TerminalDialog
from keystead.persistence.stores.stream_reports import read_stream_reports
from keystead.transport.clients.coordinator_client import fetch_status
from keystead.transport.unix import UnixNetwork

BY_HAND: Final = "renew each module by hand before a rotation (docs/how-to/rotate-domain-keys.md#heal-by-hand)"
_NO_ROOT_SECRETS: Final = ("the automatic backups omit the root secrets, which a renewal replaces", BY_HAND)
_INSTALL_TIMEOUT_SECONDS: Final = 120.0


class Call(msgspec.Struct, frozen=True):
    """Asks a host to install a renewal, unless this is the first call, and to prepare the next."""

    challenge: bytes
    approved: ApprovedRequest | None = None
    remaining: Sequence[ModuleId] = ()
    has_quorum: bool = True
    """Without one, the host only says whether healing is set up."""
    may_prepare: bool = True
    """If false, the host only names the members, and takes no backup."""


class Progress(msgspec.Struct, frozen=True):
    """The answer to a call."""

    remaining: Sequence[ModuleId] = ()
    offers: tuple[bytes, bytes] | None = None
    """Of the first remaining member, as ``build_renewal`` takes them."""
    token: bytes = b""
    """The token of the renewal that was installed."""
    obstacle: tuple[str, str] | None = None
    """Why no member can be renewed, and what would change that. Only in answer to the first call."""
    is_set_up: bool = True
    """False if the host is known to have no automatic backups with the root secrets."""


def advance(data: Path, call: Call) -> Progress:
    """Go on up to the next signature; raises OperatorError."""
    data = data.resolve()
    with chdir(data):
        if call.approved is not None:
            token = _install(data, call.approved)
            return Progress(call.remaining, _prepare(data, call.remaining, call.challenge), token)
        try:
            if missing := _find_missing_setup(data):
                return Progress(obstacle=missing, is_set_up=False)
            if not call.has_quorum:
                return Progress()
            _require_working_backups()
            _require_renewable_domain(data)
            members = _choose_members(data)
            return Progress(
                members, _prepare(data, members, call.challenge, is_first=True) if call.may_prepare else None
            )
        except OperatorError as error:
            return Progress(obstacle=(error.problem, error.next_step))
        except PermissionError as error:
            return Progress(obstacle=(f"this user may not use {error.filename}", "run the command as root"))


def _find_missing_setup(data: Path) -> tuple[str, str] | None:
    """Return what healing needs and the operators have not chosen, and how to get it."""
    if continuous_files.read_policy(data) is None:
        return "there are no automatic backups", format_setup_command(data)
    catalog = continuous_files.read_catalog(data)
    if catalog is not None and catalog.entries and catalog.entries[-1].proof is Proof.CHECKED:
        return _NO_ROOT_SECRETS
    return None


def _require_working_backups() -> None:
    # An ordered backup of a host that has gone back in time would hide the newer data from a restore.
    continuous = asyncio.run(read_continuous_backup_status())
    if continuous is None or continuous.failing or continuous.host_rolled_back:
        raise ForbiddenError("the automatic backups do not work", f"follow {format_command('status')}")


def _require_renewable_domain(data: Path) -> None:
    if copy_mark.has_originals_root_secrets(data):
        raise ForbiddenError(copy_mark.describe_copy(data), copy_mark.advise_taking_over())
    schedule = asyncio.run(read_schedule())
    if schedule is not None and schedule.paused:
        raise ForbiddenError("the domain's history is near its limit", f"follow {format_command('status')}")
    _wait_until_settled()


def _wait_until_settled() -> None:
    """Raise UnreachableError if a renewal would wait for a module, and so block even that module's removal."""
    advice = f"follow {format_command('domain', 'status')}"
    wait_until_solved(_find_unfinished_business, host_removal.RECONNECT_TIMEOUT_SECONDS, advice, interval_seconds=0.25)


def _find_unfinished_business() -> str:
    try:
        status = asyncio.run(fetch_status(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE)))
    except (PeerUnavailable, Refusal) as error:
        return f"the coordinator does not respond: {error}"
    state = read_state()
    missing = state.active_member_ids - {module.module for module in status.modules if module.reachable}
    if missing:
        return f"these modules are unreachable: {', '.join(sorted(state.members_by_id[one].name for one in missing))}"
    if status.in_flight is not None or state.version < status.version:
        return f"version {status.in_flight or status.version} of the domain is still being installed"
    return ""


def _choose_members(data: Path) -> list[ModuleId]:
    """Return the members whose root secrets are in automatic backups, beginning with this host's."""
    domain = documents.read_domain(documents.DomainDocumentLocation(data=data))
    renewable = list_renewable_members(domain.state)
    own = _find_addresses(data, list_local_modules(), renewable)
    members = [member for member in renewable if member in own]
    if others := [member for member in renewable if member not in own]:
        reports = query_database(read_stream_reports)
        proved = list_hosts_with_proved_backups(reports or (), HostClock().now())
        hosts = group_services_by_host(domain.state, host_removal.read_host_history(domain))
        backed_up = {part.id for host in proved for part in hosts.get(host, ())}
        members += [member for member in others if member in backed_up]
    if not members:
        raise ForbiddenError("no automatic backup has the root secret of a module", BY_HAND)
    return members


def _find_addresses(data: Path, addresses: Sequence[str], members: Collection[ModuleId]) -> dict[ModuleId, str]:
    """Return the addresses of those members that respond at one of these."""
    peers, found = LocalServicesClient(data), {}
    for address in addresses:
        try:
            module = peers.fetch_module_public_keys(address, "module").id
        except PeerUnavailable, Refusal:
            continue  # a module that has left the domain may be stopped
        if module in members:
            found[module] = address
        if len(found) == len(members):
            break
    return found


def _prepare(
    data: Path, remaining: Sequence[ModuleId], challenge: bytes, *, is_first: bool = False
) -> tuple[bytes, bytes] | None:
    """Return the offers of the next member, if there is one, after any backup that is due."""
    if not remaining:
        _prove_backup(data)
        return None
    member, peers = remaining[0], LocalServicesClient(data)
    name = read_state().members_by_id[member].name
    advice = f"follow {format_command('domain', 'status')}"
    address = _find_addresses(data, peers.list_module_addresses(), [member]).get(member)
    if address is None:
        raise UnreachableError(f"{name} is unreachable", advice)
    try:
        offers = peers.fetch_offer(address, challenge), peers.fetch_offer(address)
    except (PeerUnavailable, Refusal) as error:
        raise UnreachableError(f"{name} offers no new key: {error}", advice) from None
    if is_first or address in list_local_modules():
        _prove_backup(data)
    _wait_until_settled()
    return offers


def _prove_backup(data: Path) -> None:
    notices.require_current_settings(data)
    entry = setup.order_backup(data, setup.require_policy(data), TerminalDialog())
    setup.require_passed_test(entry)
    if entry.proof is Proof.CHECKED:
        raise ForbiddenError(*_NO_ROOT_SECRETS)


def _install(data: Path, approved: ApprovedRequest) -> bytes:
    submitter = signing.load_submitter_key(data, None)
    try:
        installation.apply_approved_request(data, approved, submitter, timeout_seconds=_INSTALL_TIMEOUT_SECONDS)
    except TimeoutError:
        raise UnreachableError(
            "a renewal is still waiting for a module", f"{format_command('domain', 'status')} shows which"
        ) from None
    _wait_until_settled()
    return documents.read_domain(documents.DomainDocumentLocation(data=data)).token or b""
