"""Installs approved requests: a module creates the domain token, and the coordinator sends it to every member."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from keystead.admin.domain import documents, files, host_removal, peers, signing
from keystead.core.domain import change_request, state, succession
from keystead.core.protocols.coordination import InstalledVersion, sign_submission
from keystead.core.protocols.module_session.messages import Propose, Proposed, expected
from keystead.errors import DeviceUnavailable, ForbiddenError, NotExportable, PeerUnavailable, Refusal
from keystead.host import roles, system, terminal
from keystead.primitives.openssh import OperatorKey
from keystead.transport import coordinator_client
from keystead.transport.unix import UnixNetwork


def install_signed(
    data: Path, request: Path, signatures: Sequence[Path], key: Path | None, module: str | None, *, as_json: bool
) -> int:
    """Install the request in a file. If no signature files are given, the file must be an approved request.

    ``module`` is the address of the module that creates the token.
    """
    if signatures:
        given = change_request.one_each(files.read_signatures(signatures))
        found = change_request.ApprovedRequest(files.read_request(request)[0], given)
    else:
        found = files.read_approved(request)
    submitter = signing.submitting_key(data, key)
    view = documents.read_domain(documents.DomainSource(data=data))
    try:
        succession.approve(view.state, view.hash, found, system.HostClock().now())
    except Refusal as refusal:
        raise ForbiddenError(
            f"the request cannot be installed: {refusal}",
            "see who has signed with keystead operator gather, and whether the domain has changed with keystead domain "
            "history",
        ) from None
    return install(data, found, submitter, module, as_json=as_json)


def install(
    data: Path, approved: change_request.ApprovedRequest, key: OperatorKey, module: str | None, *, as_json: bool
) -> int:
    """Install an approved request and print the result. Changes the working directory."""
    change = change_request.CODEC.decode(approved.request).change
    if host_removal.declares_members_lost(change):
        view = documents.read_domain(documents.DomainSource(data=data))
        host_removal.check_remaining_members(view, change, data, host_removal.RECONNECT_TIMEOUT_SECONDS)
    documents.enter(data.resolve())
    network, coordinator = UnixNetwork(), roles.address(roles.COORDINATOR)
    encoded = change_request.APPROVED_CODEC.encode(approved)
    report: dict[str, object]
    try:
        if isinstance(change, change_request.DiscardDamaged):
            asyncio.run(coordinator_client.discard(network, coordinator, encoded))
            report = {"discarded": [damaged.key for damaged in change.keys]}
            line = "the damaged parts are discarded; keystead rotation status shows how the rotation continues"
        elif isinstance(change, change_request.Abandon):
            version = asyncio.run(coordinator_client.abandon(network, coordinator, encoded))
            report = {"given_up": version}
            line = f"version {version} is abandoned; keystead domain status shows when all members have released it"
        else:
            version = asyncio.run(
                _install_token(encoded, key, peers.modules_here() if module is None else [module])
            ).version
            report = {"installed": version}
            line = f"version {version} is installed at every member"
    except (PeerUnavailable, Refusal) as error:
        raise terminal.error_kind(error)(
            f"the change was not installed: {error}", "keystead domain status shows which members are missing"
        ) from None
    if as_json:
        terminal.show_json(report)
    else:
        terminal.show(line)
    return terminal.Exit.DONE


async def _install_token(approved: bytes, key: OperatorKey, modules: Sequence[str]) -> InstalledVersion:
    from keystead.admin.rich_console import waiting  # noqa: PLC0415 - rich is slow to import

    with waiting("creating the domain token and installing it on all members"):
        submission = sign_submission(await _make_token(approved, modules), state.operator_id(key.public), key)
        return await coordinator_client.install(UnixNetwork(), roles.address(roles.COORDINATOR), submission)


async def _make_token(approved: bytes, modules: Sequence[str]) -> bytes:
    """Return the token from the first module that can create it; raises Refusal, or PeerUnavailable."""
    failure: PeerUnavailable | Refusal = PeerUnavailable("no module address is known")
    for module in modules:
        try:
            answer = await peers.call_module(module, Propose(approved))
        except (PeerUnavailable, NotExportable, DeviceUnavailable) as error:
            failure = error
            continue
        return expected(Proposed, answer).token
    raise failure
