"""The operator's end: verifies and signs each renewal, and then begins the rotation. The keys stay on this computer."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from msgspec.structs import replace

from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.admin.domain import documents, rotation
from keystead.admin.domain.approval import Approval
from keystead.admin.erasure.steps import Step, choose_step
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.admin.provision.healing import renewals
from keystead.core.domain import change_request
from keystead.core.domain.quorum import RequestKind, require_quorum
from keystead.core.domain.state import DomainState, Permission
from keystead.core.domain.succession import verify_next_domain_token
from keystead.core.domain_key_rotation import healing
from keystead.core.protocols.coordination import RotationAction, SignedRotationCommand
from keystead.errors import ForbiddenError, OperatorError, QuorumNotMet, Refusal, StateMismatch
from keystead.host.advice import format_command
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_message
from keystead.identifiers import OperatorId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.randomness import SystemRandomness

_RANDOM_BYTES: Final = 16


class _Host(NamedTuple):
    """A data directory, an SSH destination or a cluster."""

    fetch_domain: Callable[[], DomainDirectory]
    advance: Callable[[renewals.Call], renewals.Progress]


def begin_rotation(place: Path | RemoteHost, approval: Approval, *, as_json: bool) -> int:
    """Renew the modules if that is safe, and begin a rotation either way. Paths must be absolute."""
    exchange = partial(rotation.exchange_with_coordinator, place) if isinstance(place, Path) else place.rotate
    before = exchange(None)
    orders = [rotation.sign_order(before, RotationAction.BEGIN, 0, sign) for sign in approval.list_signers()]
    if choose_step(before) is not Step.BEGIN and before.stage != "retired":
        status = format_command("rotation", "status")
        raise ForbiddenError(
            f"rotation {before.number} has not ended: wait for it, or abort it", f"run {status} to see its state"
        )
    with _open_host(place, approval) as host:
        domain = host.fetch_domain()
        progress, outcome = _heal(host, domain.state, approval, orders)
    begun = exchange(orders[0])
    outcome = outcome or rotation.read_healing(domain, begun)
    if progress.obstacle and not outcome.healed and healing.list_renewable_members(domain.state):
        problem, cure = progress.obstacle
        print_message(f"an earlier copy of a module's disk opens the new domain key, as {problem}; to heal: {cure}")
    rotation.print_report(replace(rotation.build_rotation_report(begun), healing=outcome), as_json=as_json)
    return ExitStatus.DONE


@contextmanager
def _open_host(place: Path | RemoteHost, approval: Approval) -> Iterator[_Host]:
    if isinstance(place, Path):
        yield _Host(
            partial(documents.read_domain, documents.DomainDocumentLocation(data=place)), partial(_advance_here, place)
        )
        return
    with TemporaryDirectory() as scratch:
        yield _Host(
            lambda: RemoteDomain(place, approval, Path(scratch)).documents,
            lambda call: place.call(steps.RenewModules(call), renewals.Progress),
        )


def _advance_here(data: Path, call: renewals.Call) -> renewals.Progress:
    """In a cluster, ``data`` is a mirror, and only the coordinator's pod can order backups."""
    with ExitStack() as stack:
        cluster = get_selected_cluster()
        pod = cluster and stack.enter_context(open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)))
        return call_at(pod or data, renewals.advance, call)


def _heal(
    host: _Host, state: DomainState, approval: Approval, orders: Sequence[SignedRotationCommand]
) -> tuple[renewals.Progress, healing.Healing | None]:
    """Return the host's first answer, and the result unless nothing was renewed."""
    if not _is_quorum(state, {OperatorId(order.operator) for order in orders}):
        cure = f"repeat --key or --agent for a whole quorum next time, or {renewals.BY_HAND}"
        return renewals.Progress(obstacle=("no quorum has signed", cure)), None
    call = renewals.Call(SystemRandomness().generate_bytes(_RANDOM_BYTES))
    progress = host.advance(call)
    if progress.obstacle:
        return progress, None
    stopped = "no rotation was begun"
    again = f"repeat {format_command('rotation', 'begin')}"
    try:
        state = _renew_members(host, approval, call.challenge, progress)
    except Refusal as refusal:
        raise ForbiddenError(f"{stopped}, because a renewal is invalid: {refusal}", again) from None
    except OperatorError as error:
        raise type(error)(f"{stopped}: {error.problem}", f"{error.next_step}; then {again}") from None
    return progress, healing.summarize_renewals(state, state.version + 1, progress.remaining)


def _is_quorum(state: DomainState, signers: set[OperatorId]) -> bool:
    try:
        require_quorum(state.rules.get_rule(RequestKind.RENEW_HOLDER), signers)
    except QuorumNotMet:
        return False
    return signers <= state.get_operators_with_permission(Permission.GOVERN).keys()


def _renew_members(host: _Host, approval: Approval, challenge: bytes, progress: renewals.Progress) -> DomainState:
    """Return the domain after the renewals; raises OperatorError, and Refusal if the host's answers do not verify."""
    domain, members = host.fetch_domain(), progress.remaining
    state, state_hash = domain.state, domain.hash
    # The host has chosen the members. It must not get an HSM's backups outdated, or ask for signatures without end.
    if len(set(members).intersection(healing.list_renewable_members(state))) != len(members):
        raise StateMismatch("the host has chosen other modules than those with a root secret in a file")
    for number, member in enumerate(members, 1):
        print_message(f"renewing the keys of {state.members_by_id[member].name} ({number} of {len(members)})")
        change = healing.build_renewal(state, state_hash, member, challenge, progress.offers or (b"", b""))
        expires = HostClock().now() + healing.RENEWAL_LIFETIME_MS
        nonce = SystemRandomness().generate_bytes(_RANDOM_BYTES)
        request = change_request.ChangeRequest(state.domain, state_hash, change, expires, nonce)
        approved = approval.sign(change_request.CODEC.encode(request))
        progress = host.advance(renewals.Call(challenge, approved, members[number:]))
        token = verify_next_domain_token(state, state_hash, progress.token, None)
        if token.request != request:
            raise StateMismatch("another change was installed in its place")
        state, state_hash = token.state, token.hash
    return state
