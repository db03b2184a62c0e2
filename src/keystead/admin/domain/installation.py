"""Installs approved domain changes: a module creates the new domain token, and the coordinator distributes it."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.domain import documents, files, goals, host_removal, peers, signing
from keystead.admin.domain.other_regions import describe_remaining_operator
from keystead.admin.domain.revived_keys import read_revived_keys
from keystead.admin.domain.statement_fingerprint import describe_new_fingerprint
from keystead.admin.domain.trust_advice import describe_remaining_tls_keys
from keystead.backup.state import copy_mark
from keystead.core.domain import approval, change_request, domain_token, rule_syntax, state
from keystead.core.domain.change_preview import compute_domain_state_after_change
from keystead.core.protocols.coordination import InstalledDomainVersion, sign_request_to_install_token
from keystead.core.protocols.module_session.messages import (
    DeletionResponse,
    DomainTokenResponse,
    InspectDeletion,
    Propose,
    expect_response,
)
from keystead.errors import (
    DeviceUnavailable,
    DropDenied,
    ForbiddenError,
    InstallationDenied,
    NoDomain,
    NotAMember,
    NotExportable,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    Refusal,
    UnreachableError,
)
from keystead.host import service_names, system, terminal
from keystead.host.advice import format_command
from keystead.host.exit_status import ExitStatus
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.openssh import OperatorKey
from keystead.transport.clients import coordinator_client
from keystead.transport.unix import UnixNetwork


def install_request_file(
    data: Path, request: Path, signatures: Sequence[Path], key: Path | None, module: str | None
) -> Result:
    """Read a domain change request from a file, and apply the change to the domain.

    If no signature files are given, the file must be an approved request, which includes the signatures. ``module`` is
    the address of the module that creates the new domain token.
    """
    if signatures:
        unique_signatures = change_request.deduplicate_signatures(files.read_signatures(signatures))
        approved = change_request.ApprovedRequest(files.read_request(request)[0], unique_signatures)
    else:
        approved = files.read_approved_request(request)
    submitter = signing.load_submitter_key(data, key)
    domain = documents.read_domain(documents.DomainDocumentLocation(data=data))
    try:
        decoded = change_request.CODEC.decode(approved.request)
        if done := _describe_installed_request(domain, decoded, data):
            return add_remaining_steps(done, decoded.change, data)
        documents.require_current_request(domain, decoded)
        now = system.HostClock().now()
        progress = approval.compute_approval_progress(domain.state, domain.hash, decoded, approved, now)
    except Refusal as refusal:
        raise ForbiddenError(
            f"the request cannot be installed: {refusal}", "omit any invalid signature, or write a new request"
        ) from None
    if not progress.has_quorum:
        rules = ", and under the new rules also ".join(approval.describe_required_rules(domain.state, decoded))
        names = sorted(rule_syntax.format_operator_name(entry, domain.state) for entry in progress.remaining_signers)
        raise ForbiddenError(
            f"the request cannot be installed: it lacks signatures, because it needs {rules}",
            f"add signatures, and repeat this command with all of them; these operators can sign: {', '.join(names)}",
        )
    was_done = _is_done_to_keys(decoded.change, data)
    result = install_approved_request(data, approved, submitter, module)
    return replace(result, changed=False, lines=["this request is already installed"]) if was_done else result


def _is_done_to_keys(change: change_request.DomainChange, data: Path) -> bool:
    """Return whether an undeletion or a discard has nothing to do. These make no version that would show it."""
    client = peers.LocalServicesClient(data)
    with suppress(OperatorError, PeerUnavailable, Refusal):  # the installation reports these
        if isinstance(change, change_request.UndeleteKeys):
            records = (client.read_key_record(deleted.key, "")[1] for deleted in change.keys)
            return not any(client.call_any_module(InspectDeletion(record), DeletionResponse).date for record in records)
        if isinstance(change, change_request.DiscardDamagedKeys):
            return not any(_is_damaged(client, damaged.key) for damaged in change.keys)
    return False


def _is_damaged(client: peers.LocalServicesClient, key: str) -> bool:
    try:
        return client.find_damage_in_key_record(key) is not None
    except NotFoundError:  # the whole record is discarded
        return False


def _describe_installed_request(
    domain: DomainDirectory, request: change_request.ChangeRequest, data: Path
) -> Result | None:
    if version := documents.find_installed_version(domain, request):
        line = f"this request is already installed, as version {version}"
        if version < domain.state.version:
            line += f"; {format_command('domain', 'history')} shows what has changed since"
        return Result(report={"installed": version}, changed=False, lines=[line])
    # The token of a rotation may be pruned, or another request may have made the same change.
    if request.domain == domain.state.domain and (line := goals.describe_reached_goal(domain.state, request.change)):
        return Result(report={"installed": domain.state.version}, changed=False, lines=[line])
    if isinstance(request.change, change_request.AbandonPendingDomainToken) and request.predecessor == domain.hash:
        with suppress(PeerUnavailable):
            if peers.LocalServicesClient(data).fetch_pending_token_hash() is None:
                line = "the change is already abandoned"
                return Result(report={"given_up": domain.state.version + 1}, changed=False, lines=[line])
    return None


def install_approved_request(
    data: Path,
    approved: change_request.ApprovedRequest,
    key: OperatorKey,
    module: str | None = None,
    timeout_seconds: float | None = None,
) -> Result:
    """Install an approved request, and say what it leaves to do. Changes the working directory; raises TimeoutError."""
    result = apply_approved_request(data, approved, key, module, timeout_seconds)
    return add_remaining_steps(result, change_request.CODEC.decode(approved.request).change, Path.cwd())


def add_remaining_steps(result: Result, change: change_request.DomainChange, data: Path) -> Result:
    """Add what an installed change cannot do by itself."""
    elsewhere = describe_remaining_operator(data, change) if isinstance(change, change_request.RemoveOperator) else []
    remarks = [*result.remarks, *describe_remaining_tls_keys(change, data), *elsewhere]
    return replace(result, remarks=remarks, status=ExitStatus.WAITING if elsewhere else result.status)


def apply_approved_request(
    data: Path,
    approved: change_request.ApprovedRequest,
    key: OperatorKey,
    module: str | None = None,
    timeout_seconds: float | None = None,
) -> Result:
    """Install an approved request. Changes the working directory; raises OperatorError and TimeoutError."""
    change = change_request.CODEC.decode(approved.request).change
    _require_own_root_secrets(data, change)
    if host_removal.does_change_remove_lost_modules(change):
        domain = documents.read_domain(documents.DomainDocumentLocation(data=data))
        host_removal.require_remaining_members_reachable(domain, change, data, host_removal.RECONNECT_TIMEOUT_SECONDS)
    documents.enter_data_directory(data.resolve())
    host_removal.require_users_on_this_host(change)
    network, coordinator = UnixNetwork(), service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
    encoded = change_request.APPROVED_REQUEST_CODEC.encode(approved)
    report: dict[str, object]
    details: list[str] = []
    remarks: list[Remark] = []
    try:
        if isinstance(change, change_request.DiscardDamagedKeys):
            asyncio.run(coordinator_client.remove_damaged_key_data(network, coordinator, encoded))
            report = {"discarded": [damaged.key for damaged in change.keys]}
            command = format_command("rotation", "status")
            line = f"the damaged parts are discarded; {command} shows how the rotation continues"
        elif isinstance(change, change_request.UndeleteKeys):
            asyncio.run(coordinator_client.undelete_keys(network, coordinator, encoded))
            revived = read_revived_keys(Path.cwd(), change.keys)
            report = {"undeleted": [deleted.key for deleted in change.keys], "keys": revived}
            line = "the keys are undeleted"
            details = [detail for revived_key in revived for detail in revived_key.describe()]
        elif isinstance(change, change_request.AbandonPendingDomainToken):
            version = asyncio.run(coordinator_client.abandon_pending_domain_token(network, coordinator, encoded))
            report = {"given_up": version}
            command = format_command("domain", "status")
            line = f"version {version} is abandoned; {command} shows when all members have released it"
        else:
            remarks = _predict_new_fingerprint(change_request.CODEC.decode(approved.request))
            installing = _install_token(encoded, key, peers.list_local_modules() if module is None else [module])
            version = asyncio.run(asyncio.wait_for(installing, timeout_seconds)).version
            report = {"installed": version}
            line = f"version {version} is installed at every member"
            remarks += _describe_offline_members()
    except (PeerUnavailable, Refusal) as error:
        raise _build_installation_error(change, error) from None
    return Result(report=report, changed=True, lines=[line, *details], remarks=remarks)


def _predict_new_fingerprint(request: change_request.ChangeRequest) -> list[Remark]:
    """Compute the next state, because the mirror of a cluster does not get the new documents."""
    with suppress(OperatorError, Refusal):  # the modules decide whether the change is installed
        before = documents.read_domain(documents.DomainDocumentLocation(data=Path()))
        if before.hash == request.predecessor:
            return describe_new_fingerprint(before.state, compute_domain_state_after_change(before.state, request))
    return []


def _describe_offline_members() -> list[Remark]:
    with suppress(OperatorError):  # the change is installed, whatever this host can read
        members = documents.read_domain(documents.DomainDocumentLocation(data=Path())).state.members
        if offline := ", ".join(member.name for member in members if member.role is state.MemberRole.RECOVERY):
            return [Remark(f"offline members are not included, and catch up at their next use: {offline}")]
    return []


def _build_installation_error(change: change_request.DomainChange, cause: PeerUnavailable | Refusal) -> OperatorError:
    if isinstance(change, change_request.UndeleteKeys):
        return terminal.choose_error_type(cause)(
            f"not every key was undeleted: {cause}", "request the undeletion again, which shows the keys that remain"
        )
    status, history = format_command("domain", "status"), format_command("domain", "history")
    if isinstance(cause, PeerUnavailable):  # a coordinator that has accepted a change continues after a restart
        return UnreachableError(
            f"the change was not confirmed, but may still take effect: {cause}",
            f"{status} shows what is missing or pending, and {history} what was installed",
        )
    step = f"{status} shows whether another change is pending, and the state of each member"
    if isinstance(cause, DropDenied):
        step = f"{format_command('rotation', 'status')} shows what must happen first"
    return ForbiddenError(f"the change was not installed: {cause}", step)


def _require_own_root_secrets(data: Path, change: change_request.DomainChange) -> None:
    """Raise ForbiddenError if a copy would replace root secrets in an HSM."""
    renews_root_secrets = isinstance(change, change_request.DropDomainKey | change_request.RenewSealingKey)
    # The request may be the original's. Modules would not promise it, and it would then block all other changes.
    if renews_root_secrets and copy_mark.has_originals_root_secrets(data):
        raise ForbiddenError(
            f"{copy_mark.describe_copy(data)}, so this change would destroy the original's root secrets",
            copy_mark.advise_taking_over(),
        )


async def _install_token(approved: bytes, key: OperatorKey, modules: Sequence[str]) -> InstalledDomainVersion:
    from keystead.output.rich_console import show_spinner  # noqa: PLC0415 - rich is slow to import

    with show_spinner("creating the domain token and installing it on all members"):
        coordinator = service_names.format_socket_address(service_names.COORDINATOR_SERVICE)
        token = await _find_pending_token(approved, coordinator) or await _create_token(approved, modules)
        submission = sign_request_to_install_token(token, state.derive_operator_id(key.public_key), key)
        installed = await coordinator_client.install_domain_token(UnixNetwork(), coordinator, submission)
    version = domain_token.decode_body(token).state.version
    if installed.version == version and installed.token_hash != domain_token.hash_token(token):
        raise InstallationDenied(f"it was abandoned, and another change has become version {version}")
    return installed


async def _find_pending_token(approved: bytes, coordinator: str) -> bytes | None:
    """Return the token of this change if an interrupted command has left it to the coordinator."""
    wanted = change_request.CODEC.decode(change_request.APPROVED_REQUEST_CODEC.decode(approved).request)
    with suppress(OperatorError, PeerUnavailable, Refusal):  # the installation reports these
        domain = documents.read_domain(documents.DomainDocumentLocation(data=Path()))
        if token := domain.files.last_started_domain_token:
            started = change_request.CODEC.decode(domain_token.decode_body(token).approved.request)
            # Each request for a domain key means a new one.
            adds_key = isinstance(wanted.change, change_request.AddDomainKey)
            is_equivalent = (started.predecessor, started.change) == (wanted.predecessor, wanted.change)
            if started == wanted or (is_equivalent and not adds_key):
                status = await coordinator_client.fetch_status(UnixNetwork(), coordinator)
                return token if status.in_flight_hash == domain_token.hash_token(token) else None
    return None


async def _create_token(approved: bytes, modules: Sequence[str]) -> bytes:
    """Have a module create the domain token for an approved change, trying each module in turn.

    Raises Refusal or PeerUnavailable.
    """
    failure: PeerUnavailable | Refusal = PeerUnavailable("no module address is known")
    for module in modules:
        try:
            response = await peers.call_module(module, Propose(approved))
        except (PeerUnavailable, NoDomain, NotAMember, NotExportable, DeviceUnavailable) as error:
            failure = error
            continue
        return expect_response(DomainTokenResponse, response).token
    raise failure
