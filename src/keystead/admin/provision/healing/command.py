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
from keystead.core.domain_key_rotation.rotation import RotationCause
from keystead.core.protocols.coordination import RotationAction, RotationStatus, SignedRotationCommand
from keystead.errors import ForbiddenError, OperatorError, QuorumNotMet, Refusal, StateMismatch
from keystead.host.advice import format_command, format_remote_command
from keystead.host.questions import require_yes
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_message
from keystead.identifiers import OperatorId
from keystead.output.formatting import format_time
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.randomness import SystemRandomness

_RANDOM_BYTES: Final = 16


class _Host(NamedTuple):
    """A data directory, an SSH destination or a cluster."""

    fetch_domain: Callable[[], DomainDirectory]
    advance: Callable[[renewals.Call], renewals.Progress]


class _Plan(NamedTuple):
    """What a rotation that begins now can do about earlier copies of the modules."""

    challenge: bytes
    progress: renewals.Progress
    """The host's first answer."""
    obstacle: tuple[str, str] | None
    """Why an earlier copy will open the new domain key, and what would change that."""

    @property
    def is_prevented(self) -> bool:
        """Whether the operators have set up healing, and do not get it."""
        return self.obstacle is not None and self.progress.is_set_up


def begin_rotation(place: Path | RemoteHost, approval: Approval, *, yes: bool) -> Result:
    """Renew the modules if that is safe, and begin a rotation. Paths must be absolute.

    If healing is set up but prevented, this asks first, and returns WAITING.
    """
    exchange = partial(rotation.exchange_with_coordinator, place) if isinstance(place, Path) else place.rotate
    before = exchange(None)
    orders = [rotation.sign_order(before, RotationAction.BEGIN, 0, sign) for sign in approval.list_signers()]
    with _open_host(place, approval) as host:
        domain = host.fetch_domain()
        if choose_step(before) is not Step.BEGIN and before.stage != "retired":
            return _report_running_rotation(host, domain, before)
        foreseen = plan = _plan_healing(host, domain, orders, may_prepare=False)
        _confirm_obstacle(plan, yes=yes)
        if not plan.progress.obstacle:
            plan = _plan_healing(host, domain, orders)
            _confirm_obstacle(plan, yes=yes or plan.obstacle == foreseen.obstacle)
        outcome = _judge_earlier_renewals(domain) if plan.progress.obstacle else _heal(host, approval, plan)
    report = replace(rotation.build_rotation_report(exchange(orders[0])), healing=outcome)
    remarks = []
    if plan.obstacle:
        problem, cure = plan.obstacle
        warning = f"an earlier copy of a module's disk opens the new domain key, as {problem}"
        remarks.append(Remark(f"{warning}; to prevent that: {cure}"))
    return Result(
        report=report,
        changed=True,
        lines=[f"began rotation {report.number}", *rotation.describe_rotation(report)],
        remarks=remarks,
        status=ExitStatus.WAITING if plan.is_prevented else ExitStatus.DONE,
    )


def _confirm_obstacle(plan: _Plan, *, yes: bool) -> None:
    if plan.obstacle and plan.is_prevented:
        problem, cure = plan.obstacle
        question = f"An earlier copy of a module's disk will open the new domain key, as {problem}. Rotate anyway?"
        require_yes(question, yes=yes, outcome="no rotation was begun", otherwise=f"to prevent that: {cure}")


def _report_running_rotation(host: _Host, domain: DomainDirectory, status: RotationStatus) -> Result:
    """Take a rotation for that of an earlier run; raises ForbiddenError if it does less than this run would."""
    outcome = rotation.read_healing(domain, status.old, status.begun)
    is_ordered = status.cause == RotationCause.ORDER.name.lower() and not (status.paused or status.trouble)
    state = domain.state
    added = next((key.added_version for key in state.domain_keys if key.id == status.new), state.version)
    # A module that was removed or renewed since then, perhaps because it was stolen, has the new domain key.
    is_fresh = is_ordered and all(holder.until <= added for holder in state.holders)
    if not is_fresh or (not outcome.healed and host.advance(renewals.Call(b"", has_quorum=False)).is_set_up):
        raise ForbiddenError(
            f"rotation {status.number} has not ended: wait for it, or abort it",
            f"run {format_command('rotation', 'status')} to see its state",
        )
    report = replace(rotation.build_rotation_report(status), healing=outcome)
    verdict = f"rotation {status.number} is already running since {format_time(status.begun)}, so no other was begun"
    return Result(report=report, changed=False, lines=[verdict, *rotation.describe_rotation(report)])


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


def _plan_healing(
    host: _Host, domain: DomainDirectory, orders: Sequence[SignedRotationCommand], *, may_prepare: bool = True
) -> _Plan:
    """Ask the host which modules it can renew. This changes nothing in the domain."""
    state = domain.state
    has_quorum = _is_quorum(state, {OperatorId(order.operator) for order in orders})
    challenge = SystemRandomness().generate_bytes(_RANDOM_BYTES)
    progress = host.advance(renewals.Call(challenge, has_quorum=has_quorum, may_prepare=may_prepare))
    if not has_quorum and not progress.obstacle:
        cure = f"repeat --key or --agent for a whole quorum, or {renewals.BY_HAND}"
        progress = replace(progress, obstacle=("no quorum has signed", cure))
    renewable = healing.list_renewable_members(state)
    if progress.obstacle:
        is_needless = not renewable or _judge_earlier_renewals(domain).healed
        return _Plan(challenge, progress, None if is_needless else progress.obstacle)
    if left_out := [state.members_by_id[member].name for member in renewable if member not in progress.remaining]:
        problem = f"no working automatic backup has the root secret of {', '.join(left_out)}"
        return _Plan(challenge, progress, (problem, f"on each host, follow {format_remote_command('status')}"))
    return _Plan(challenge, progress, None)


def _judge_earlier_renewals(domain: DomainDirectory) -> healing.Healing:
    """Return what a rotation achieves that begins now. Operators may have renewed the modules by hand."""
    return rotation.read_healing(domain, [key.id for key in domain.state.domain_keys], HostClock().now())


def _heal(host: _Host, approval: Approval, plan: _Plan) -> healing.Healing:
    """Renew the members that the host has offered, and return the result; raises OperatorError."""
    stopped = "no rotation was begun"
    again = f"repeat {format_command('rotation', 'begin')}"
    try:
        state = _renew_members(host, approval, plan.challenge, plan.progress)
    except Refusal as refusal:
        raise ForbiddenError(f"{stopped}, because a renewal is invalid: {refusal}", again) from None
    except OperatorError as error:
        raise type(error)(f"{stopped}: {error.problem}", f"{error.next_step}; then {again}") from None
    return healing.summarize_renewals(state, state.version + 1, plan.progress.remaining)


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
