"""``keystead --namespace NAME status``: gathers the facts of all pods, and judges them like those of one host."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.cluster.endpoints import Server, build_endpoint, read_servers
from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.cluster.pipe import Message
from keystead.admin.cluster.pod_facts import FactsRequest, PodFacts
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.status import facts, judging, volumes
from keystead.admin.status.report import FindingReport, StatusReport
from keystead.backup.full.create import require_installation
from keystead.core import metrics
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.errors import RepositoryUnavailable, UnreachableError
from keystead.host import service_names
from keystead.host.advice import complete_commands, format_command, format_remote_command, select_cluster
from keystead.host.config import production
from keystead.host.layout import KubernetesLayout, LayoutName
from keystead.host.system import HostClock

_ROLES_WITH_FIRST_FILES: Final = frozenset({service_names.SECURITY_MODULE, service_names.AUTHENTICATION_SERVICE})
_FIRST_FILES_SELECTOR: Final = "app.kubernetes.io/component=first-files"


class StatusRequest(Message, frozen=True):
    """Asks the coordinator's pod, which can read the database and the backups, to complete the status."""

    cluster: Cluster
    servers: dict[str, Server]
    pods: list[tuple[Pod, PodFacts]]
    unarchived_files: dict[str, int]
    check: bool
    has_first_files: bool


def fetch_status(cluster: Cluster, *, check: bool) -> StatusReport:
    """Return the status of the installation; raises OperatorError."""
    pods = cluster.list_pods()
    with ThreadPoolExecutor() as threads:
        answers = list(zip(pods, threads.map(partial(_fetch_facts, cluster), pods), strict=True))
    # A file that the first reading lacks may have been on its way.
    lagging = [pod for pod, found in answers if _count_unarchived_files(pod, found)]
    counts = [_count_unarchived_files(pod, _fetch_facts(cluster, pod)) for pod in lagging]
    unarchived = {name: number for count in counts for name, number in count.items()}
    first_files = cluster.run("get", "secrets", "--selector", _FIRST_FILES_SELECTOR, "--output", "name")
    request = StatusRequest(cluster, read_servers(cluster), answers, unarchived, check, bool(first_files.strip()))
    try:
        coordinator = cluster.find_pod(service_names.COORDINATOR_SERVICE)
        with cluster.connect(coordinator.name, coordinator.role) as pipe:
            return _add_missing_findings(pipe.call(request, StatusReport))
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


def _add_missing_findings(report: StatusReport) -> StatusReport:
    """Complete the report of a pod of version 0.7, whose problems would otherwise not be printed."""
    warnings = [FindingReport(line, "", severity=Severity.WARNING) for line in report.warnings]
    return replace(report, layout=LayoutName.KUBERNETES, findings=report.findings or [*report.problems, *warnings])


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
    )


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
            what = "does not answer" if pod.is_ready else "is not ready"
            step = request.cluster.format_command("describe", "pod", pod.name) + restart
            yield Finding("pod-not-ready", Severity.PROBLEM, f"{pod.name} {what}", step, subject=pod.role)
    for service in sorted(request.servers.keys() - {pod.role for pod, _ in request.pods}):
        step = request.cluster.format_command("describe", "deployments")
        yield Finding("pod-missing", Severity.PROBLEM, f"the {service} service has no pod", step)
    # Until a pod exists and is ready, its Secret may be the only copy of its keys.
    has_holders = _ROLES_WITH_FIRST_FILES.issubset(pod.role for pod, _ in request.pods)
    if request.has_first_files and has_holders and all(pod.is_ready for pod, _ in request.pods):
        delete = request.cluster.format_command("delete", "secret", "--selector", _FIRST_FILES_SELECTOR)
        what = "the Secrets with the first files still exist, and a copy of them decrypts keys"
        yield Finding("first-files-remain", Severity.PROBLEM, what, delete)
    if not any("archiver" in pod.containers for pod, _ in request.pods):
        page = "docs/how-to/kubernetes-audit.md#archive-the-audit-trails"
        what = f"no archiver runs, so the audit trails fill their volumes and are lost with them ({page})"
        yield Finding("no-archiver", Severity.NOTE, what, "configure an archive in the chart's values")
