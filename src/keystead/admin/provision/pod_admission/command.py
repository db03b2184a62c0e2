"""Surveys the pods, has the operator confirm the differences, and installs them."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from keystead.admin.backup.pods.recipients import pin_new_volumes
from keystead.admin.cluster.kubectl import Cluster, get_selected_cluster
from keystead.admin.cluster.mirror import open_mirror
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.statement_fingerprint import describe_new_fingerprint
from keystead.admin.provision.pod_admission import plan, pod_keys
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import compute_domain_state_after_change
from keystead.core.domain.change_request import DomainChange
from keystead.core.domain.fingerprints import list_fingerprints_to_compare
from keystead.core.domain.state import DomainState, Operator
from keystead.core.protocols.coordination import DomainStatus
from keystead.errors import ForbiddenError, PeerUnavailable, UnreachableError, UsageError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config import pods
from keystead.host.terminal import ExitStatus, print_message
from keystead.host.waiting import poll
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result
from keystead.transport.clients import coordinator_client
from keystead.transport.unix import UnixNetwork, parse_socket_path

_POLL_INTERVAL_SECONDS: Final = 3.0


def admit_pods(approval: Approval, tls_names: Sequence[str], timeout_seconds: int) -> Result:
    """Admit new pods and remove lost ones; raises OperatorError. Repeating the command resumes it."""
    cluster = get_selected_cluster()
    if cluster is None:
        raise UsageError("this command is for an installation on Kubernetes", pods.ADMISSION_ADVICE)
    approval.check_files()
    workloads = pod_keys.read_workloads(cluster)
    services = pod_keys.ensure_secrets(cluster, workloads, tls_names)
    survey = partial(_survey_pods, cluster, workloads, services)
    state, keys, changes = _repeat_until_reachable(cluster, workloads, timeout_seconds, survey)
    lines = [line for change in changes for line in _describe_change(state, keys, change)]
    if changes:
        print_message(f"changes of the domain {state.domain.hex()}:", *lines)
        _warn_about_lost_volumes(state, keys)
        approval.confirm("Sign these changes?")
    try:
        _install_changes(cluster, state, changes, approval, timeout_seconds)
        print_message("adding any new volumes to the backups; if this is interrupted, repeat the command")
        # An update that has waited for the admitted pod now restarts the others.
        pin = partial(pin_new_volumes, cluster, TerminalDialog())
        changed = _repeat_until_reachable(cluster, workloads, timeout_seconds, pin) or bool(changes)
    except SignaturesMissingError as missing:
        report = {"changes": lines, "request": str(missing.request)}
        return Result(report=report, changed=True, remarks=[missing.describe_next_steps()], status=ExitStatus.WAITING)
    verdict = f"the domain {'lists' if changed else 'already lists'} the keys of all pods"
    return Result(report={"changes": lines, "request": None}, changed=changed, lines=[verdict])


def _survey_pods(
    cluster: Cluster, workloads: pod_keys.Workloads, services: tuple[Operator, ...]
) -> tuple[DomainState, plan.PodKeys, list[DomainChange]]:
    """Raise UnreachableError unless every pod answers. One that is merely down must not be declared lost."""
    with open_mirror(cluster) as data:
        _require_same_modules(data, workloads)
        state = read_domain(DomainDocumentLocation(data=data)).state
        keys = pod_keys.fetch_pod_keys(cluster, workloads, state, services)
        changes = plan.plan_changes(state, keys)
        return state, keys, [*plan.plan_abandonment(state, keys, _fetch_status(data)), *changes]


def _repeat_until_reachable[T](
    cluster: Cluster, workloads: pod_keys.Workloads, timeout_seconds: int, action: Callable[[], T]
) -> T:
    reported = ""
    for waited in poll(timeout_seconds, _POLL_INTERVAL_SECONDS):
        try:
            _require_running_pods(cluster, workloads)
            return action()
        except UnreachableError as error:
            last_error = error
            if error.problem != reported and waited < timeout_seconds:
                reported = error.problem
                print_message(f"waiting: {reported}")
    raise last_error  # type: ignore[possibly-undefined]  # there is always a first attempt


def _require_running_pods(cluster: Cluster, workloads: pod_keys.Workloads) -> None:
    running = {pods.parse_pod_name(pod.name) for pod in cluster.list_pods() if pod.role in pod.containers}
    if missing := [name for name in (*workloads.modules, *workloads.authentication) if name not in running]:
        raise UnreachableError(
            f"these services are not running: {', '.join(missing)}",
            f"check {cluster.format_command('get', 'pods')}; if a volume is lost, {pods.ADMISSION_ADVICE}",
        )


def _require_same_modules(data: Path, workloads: pod_keys.Workloads) -> None:
    """Stop a module that was only paused with ``kubectl scale`` from being declared lost."""
    known = service_names.read_module_list(data)
    if known != workloads.modules:
        raise UnreachableError(
            f"the coordinator runs with {len(known)} modules, and their StatefulSet with {len(workloads.modules)}",
            "change their number only with the value modules.count, and let the coordinator restart",
        )


def _fetch_status(data: Path) -> DomainStatus:
    socket = data / parse_socket_path(service_names.format_socket_address(service_names.COORDINATOR_SERVICE))
    try:
        return asyncio.run(coordinator_client.fetch_status(UnixNetwork(), f"unix:{socket}"))
    except PeerUnavailable:
        raise UnreachableError("the coordinator does not respond", f"see {format_command('status')}") from None


def _describe_change(state: DomainState, keys: plan.PodKeys, change: DomainChange) -> list[str]:
    match change:
        case change_request.AddHost(member, operators):  # the module's log has its own fingerprint, not the host's
            parts: list[DomainChange] = [change_request.AddMember(member), *map(change_request.AddOperator, operators)]
            return [line for part in parts for line in _describe_change(state, keys, part)]
        case change_request.AbandonPendingDomainToken():
            return ["cancel the pending change, which waits for a lost module"]
        case change_request.RemoveOperator(removed):
            return [f"remove {entry.name}, whose key no pod has" for entry in state.operators if entry.id == removed]
        case change_request.RecoverDomain():
            lines = [f"declare the former {member.name} lost forever" for member in plan.list_lost_modules(state, keys)]
        case _:
            lines = []
    return lines + [f"admit {check.what}: {check.fingerprint}" for check in list_fingerprints_to_compare(change, state)]


def _warn_about_lost_volumes(state: DomainState, keys: plan.PodKeys) -> None:
    if plan.list_lost_modules(state, keys):
        print_message(
            "warning: a former module's volume can decrypt the current domain keys",
            "unless it is destroyed, replace them and the KMS keys afterwards: see docs/how-to/incidents.md",
            "a lost module cannot confirm that, so shredding receipts for the existing keys will stay SHRED_PENDING",
            "if you still have its volume, stop here: see docs/how-to/kubernetes-operations.md#remove-a-module",
        )
    if pod := plan.find_pod_with_shared_key(state, keys):
        print_message(
            f"warning: a former authentication volume has the same key as {pod}, so that key stays valid",
            f"unless it is destroyed, replace the volume of {pod} too, but only after all pods are ready",
        )


def _install_changes(
    cluster: Cluster, confirmed: DomainState, changes: Sequence[DomainChange], approval: Approval, timeout_seconds: int
) -> None:
    version = confirmed.version
    for change in changes:
        with open_mirror(cluster) as data:
            domain = read_domain(DomainDocumentLocation(data=data))
            # On another version, the same list of members could remove a module that the operator has not seen.
            if (domain.state.domain, domain.state.version) != (confirmed.domain, version):
                raise ForbiddenError("the domain has changed in the meantime", "repeat this command")
            signed = approval.approve(domain, change)
            approved = change_request.APPROVED_REQUEST_CODEC.encode(signed)
            pod = cluster.find_pod(service_names.COORDINATOR_SERVICE)
            command = ("keystead", "domain", "install", "/dev/stdin")
            cluster.run("exec", "--stdin", pod.name, "--container", pod.role, "--", *command, content=approved)
            if isinstance(change, change_request.AbandonPendingDomainToken):
                _wait_for_abandonment(data, timeout_seconds)
            else:
                version += 1
                after = compute_domain_state_after_change(domain.state, change_request.CODEC.decode(signed.request))
                for remark in describe_new_fingerprint(domain.state, after):
                    print_message(remark.text)


def _wait_for_abandonment(data: Path, timeout_seconds: int) -> None:
    for _ in poll(timeout_seconds, _POLL_INTERVAL_SECONDS):
        if _fetch_status(data).in_flight is None:
            return
