"""``keystead --namespace NAME status``: gathers the facts of all pods, and judges them like those of one host."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import field
from msgspec.structs import replace

from keystead.admin.cluster.endpoints import Server, build_endpoint, read_servers
from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.cluster.pipe import Message
from keystead.admin.cluster.pod_facts import FactsRequest, PodFacts
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.status import facts, judging, volumes
from keystead.admin.status.report import StatusReport
from keystead.admin.status.service_states import ServiceState, list_failed_tests
from keystead.backup.full.create import require_installation
from keystead.core import metrics
from keystead.core.common_metrics import RECENT_CRASHES_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryUnavailable, UnreachableError
from keystead.host import service_names
from keystead.host.advice import complete_commands, format_command, format_remote_command, select_cluster
from keystead.host.config import production
from keystead.host.config.pods import BACKUP_SERVICE, format_host_name, parse_pod_name
from keystead.host.config.service_table import SERVICES
from keystead.host.layout import KubernetesLayout
from keystead.host.system import HostClock

_ROLES_WITH_FIRST_FILES: Final = frozenset({service_names.SECURITY_MODULE, service_names.AUTHENTICATION_SERVICE})
_REPORT_TIMEOUT_SECONDS: Final = 300.0
_FIRST_FILES_SELECTOR: Final = "app.kubernetes.io/component=first-files"
_LOST_NODE_ADVICE: Final = (
    "bring that node back, or follow docs/how-to/kubernetes-operations.md#recover-from-a-lost-node"
)


class StatusRequest(Message, frozen=True):
    """Asks the coordinator's pod, which can read the database and the backups, to complete the status."""

    cluster: Cluster
    servers: dict[str, Server]
    pods: list[tuple[Pod, PodFacts]]
    unarchived_files: dict[str, int]
    check: bool
    has_first_files: bool
    replicas: dict[str, int] = field(default_factory=dict)
    """How many pods each workload should have."""
    terminating: list[Pod] = field(default_factory=list)


def fetch_status(cluster: Cluster, *, check: bool) -> StatusReport:
    """Return the status of the installation; raises OperatorError."""
    pods, terminating = cluster.list_current_and_terminating_pods()
    with ThreadPoolExecutor() as threads:
        answers = list(zip(pods, threads.map(partial(_fetch_facts, cluster), pods), strict=True))
    # A file that the first reading lacks may have been on its way.
    lagging = [pod for pod, found in answers if _count_unarchived_files(pod, found)]
    counts = [_count_unarchived_files(pod, _fetch_facts(cluster, pod)) for pod in lagging]
    unarchived = {name: number for count in counts for name, number in count.items()}
    first_files = cluster.run("get", "secrets", "--selector", _FIRST_FILES_SELECTOR, "--output", "name")
    has_first_files = bool(first_files.strip())
    servers, replicas = read_servers(cluster), cluster.count_replicas()
    request = StatusRequest(cluster, servers, answers, unarchived, check, has_first_files, replicas, terminating)
    try:
        coordinator = cluster.find_pod(service_names.COORDINATOR_SERVICE)
        with cluster.connect(coordinator.name, coordinator.role) as pipe:
            return pipe.call(request, StatusReport, _REPORT_TIMEOUT_SECONDS)
    except UnreachableError as error:
        if not any(found.reports for _, found in answers) and any(pod.is_ready for pod in pods):
            raise  # the fault is with kubectl, so nothing is known
        known = facts.HostFacts(
            data=Path(),
            now=HostClock().now(),
            endpoint=build_endpoint(request.servers, "unknown region"),
            services=_merge_services(request),
            database=facts.DatabaseFacts(error=RepositoryUnavailable(error.problem)),
            backups=facts.BackupFacts(),
        )
        return _judge(known, request)


def complete_status(data: Path, request: StatusRequest) -> StatusReport:
    """Add the facts that only the coordinator's pod has."""
    endpoint = build_endpoint(request.servers, require_installation(data).region)
    with select_cluster(request.cluster.options):
        return _judge(asyncio.run(facts.collect_facts(data, endpoint, _merge_services(request))), request)


def _fetch_facts(cluster: Cluster, pod: Pod) -> PodFacts:
    if pod.role in pod.containers:
        with suppress(UnreachableError), cluster.connect(pod.name, pod.role) as pipe:
            return pipe.call(FactsRequest(pod.role), PodFacts)
    return PodFacts()


def _count_unarchived_files(pod: Pod, found: PodFacts) -> dict[str, int]:
    report = found.reports.get(production.ARCHIVER_SOCKET_DIRECTORY)
    counts = facts.read_values(report, metrics.UNARCHIVED_AUDIT_FILES_METRIC.name)
    return {f"{destination}, for {pod.name},": count for destination, count in counts.items() if count}


def _merge_services(request: StatusRequest) -> facts.ServiceFacts:
    processes: dict[str, dict[str, MonitoringReport | None]] = {}
    checks: dict[str, dict[str, bool]] = {}
    for pod, found in request.pods:
        # Clients are served as long as one pod of a service works.
        if sum(found.components.values()) > sum(checks.get(pod.role, {}).values()):
            checks[pod.role] = found.components
        for directory, report in found.reports.items():
            is_archiver = directory == production.ARCHIVER_SOCKET_DIRECTORY
            service = service_names.AUDIT_ARCHIVER_SERVICE if is_archiver else directory
            if report is not None:  # its problem is reported with the pod
                reports = processes.setdefault(service, {})
                reports[pod.name if reports else service] = replace(report, problem="")
    return facts.ServiceFacts(
        components=checks.get(service_names.FRONT_END_SERVICE, {}),
        identity_components=checks.get(service_names.IDENTITY_SERVICE, {}),
        processes=processes,
        unarchived_files=request.unarchived_files,
        volumes=[volume for pod, found in request.pods for volume in _list_pod_volumes(pod, found)],
        broken_trails=dict(_find_broken_trails(request)),
        states=[state for pod, found in request.pods for state in _list_states(pod, found)],
        serving_pods=_list_serving_pods(request),
    )


def _list_states(pod: Pod, found: PodFacts) -> Iterator[ServiceState]:
    """Yield the state of each service that answers. The pod's own finding names the others."""
    for service, report in found.reports.items():
        if report is not None and service != BACKUP_SERVICE:  # the findings about backups cover that container
            counts = (int(sample.value) for sample in report.samples if sample.metric == RECENT_CRASHES_METRIC.name)
            yield ServiceState(service, pod.name, crashes=next(counts, None), failed_tests=list_failed_tests([report]))


def _read_link_peers(found: PodFacts) -> dict[str, int]:
    """Return the hosts that a pod is configured to connect to, each with 1 if it is connected."""
    return facts.read_values(found.reports.get(service_names.HOST_LINK_SERVICE), metrics.HOST_CONNECTED_METRIC.name)


def _list_serving_pods(request: StatusRequest) -> list[str]:
    """Return the pods with keys or users that serve. Readiness cannot tell: a module's needs the coordinator too."""
    front_ends = [found for pod, found in request.pods if pod.role == service_names.FRONT_END_SERVICE]
    reached = {host for found in front_ends for host, is_connected in _read_link_peers(found).items() if is_connected}
    serving = []
    for pod, found in request.pods:
        service = parse_pod_name(pod.name)
        report = found.reports.get(service) or found.reports.get(pod.role)
        works = report is not None and not report.problem
        if pod.role in _ROLES_WITH_FIRST_FILES and works and format_host_name(service) in reached:
            serving.append(pod.name)
    return serving


def _list_pod_volumes(pod: Pod, found: PodFacts) -> list[volumes.VolumeReport]:
    samples = {service: report.samples for service, report in found.reports.items() if report is not None}
    return [replace(volume, name=pod.name) for volume in volumes.list_volumes(samples)]


def _find_broken_trails(request: StatusRequest) -> Iterator[tuple[str, str]]:
    for pod, found in request.pods:
        execute = request.cluster.format_command("exec", pod.name, "--container", pod.role, "--")
        for service, report in found.reports.items():
            for name in facts.list_broken_trails(report):
                directory = production.STATE_DIRECTORY / service / name
                yield pod.name, f"{execute} {format_remote_command('audit', 'verify', '--trail', directory)}"


def _judge(known: facts.HostFacts, request: StatusRequest) -> StatusReport:
    front_ends = len(known.services.list_reports(service_names.FRONT_END_SERVICE))
    # The number of front ends says nothing about cores here, so it must not cause advice to add modules.
    known = replace(known, unit_findings=list(_find_pod_problems(request)), module_count=front_ends)
    return judging.build_checked_report(known) if request.check else judging.build_report(known)


def _find_missing_pods(request: StatusRequest) -> Iterator[Finding]:
    """Compare the pods with their workloads, and with the peers that the chart has configured for the links."""
    peers = {host for _, found in request.pods for host in _read_link_peers(found)}
    configured = Counter(parse_pod_name(host).partition("-")[0] for host in peers) + Counter(request.servers.keys())
    present = Counter(pod.role for pod, _ in request.pods)
    for role in sorted(SERVICES):
        wanted = max(configured[role], request.replicas.get(format_host_name(role), 0))
        if present[role] >= wanted:
            continue
        what = f"the {role} service has " + (f"{present[role]} of its {wanted} pods" if present[role] else "no pod")
        kind = "deployments" if role in request.servers else "statefulsets"
        step = request.cluster.format_command("describe", kind)
        if stuck := [f"{pod.name} on {pod.node}" for pod in request.terminating if pod.role == role]:
            what += f", and waits for the end of {', '.join(stuck)}"
            step = f"if that takes more than a few minutes, {_LOST_NODE_ADVICE}"
        yield Finding("pod-missing", Severity.PROBLEM, what, step, subject=role)


def _describe_unready_pod(pod: Pod, found: PodFacts, restart: str, request: StatusRequest) -> Finding:
    what, subject = "does not answer" if pod.is_ready else "is not ready", pod.role
    step = request.cluster.format_command("describe", "pod", pod.name) + restart
    if pod.is_node_silent and not found.reports:
        what, step = f"is not ready, because its node {pod.node} does not respond", _LOST_NODE_ADVICE
    elif pod.role == service_names.SECURITY_MODULE and pod.name in _list_serving_pods(request):
        what = "serves requests, but is not ready until it has compared its domain with the coordinator's"
        subject = "serving"
    return Finding("pod-not-ready", Severity.PROBLEM, f"{pod.name} {what}", step, subject=subject)


def _find_pod_problems(request: StatusRequest) -> Iterator[Finding]:
    for pod, found in request.pods:
        problems = {name: report.problem if report else "does not answer" for name, report in found.reports.items()}
        is_silent = None in found.reports.values() or (pod.role in pod.containers and not found.reports)
        restart = (
            f"; if it hangs, {KubernetesLayout(request.cluster.options).advise_restart(pod.name)}" if is_silent else ""
        )
        if reasons := "; ".join(f"{name}: {problem}" for name, problem in problems.items() if problem):
            advice = request.cluster.format_command("logs", pod.name, "--all-containers") + restart
            if pod.role in _ROLES_WITH_FIRST_FILES:
                advice += f"; if its volume is new: {format_command('host', 'admit', '--key', 'FILE')}"
            what = f"in {pod.name}, {complete_commands(reasons)}"
            yield Finding("pod-failing", Severity.PROBLEM, what, advice, subject=pod.role)
        elif not pod.is_ready or not found.reports:
            yield _describe_unready_pod(pod, found, restart, request)
    missing = list(_find_missing_pods(request))
    yield from missing
    # Until a pod exists and is ready, its Secret may be the only copy of its keys.
    has_holders = _ROLES_WITH_FIRST_FILES.issubset(pod.role for pod, _ in request.pods)
    has_holders &= _ROLES_WITH_FIRST_FILES.isdisjoint(finding.subject for finding in missing)
    if request.has_first_files and has_holders and all(pod.is_ready for pod, _ in request.pods):
        delete = request.cluster.format_command("delete", "secret", "--selector", _FIRST_FILES_SELECTOR)
        what = "the Secrets with the first files still exist, and a copy of them decrypts keys"
        yield Finding("first-files-remain", Severity.PROBLEM, what, delete)
    if not any("archiver" in pod.containers for pod, _ in request.pods):
        page = "docs/how-to/kubernetes-audit.md#archive-the-audit-trails"
        what = f"no archiver runs, so the audit trails fill their volumes and are lost with them ({page})"
        yield Finding("no-archiver", Severity.NOTE, what, "configure an archive in the chart's values")
