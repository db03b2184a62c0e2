"""``keystead --namespace NAME upgrade status``, which runs on the operator's computer because the pods may be older."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import msgspec

from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.provision.upgrade import new_defaults
from keystead.admin.provision.upgrade.forecast import MIGRATION_GUIDE, UpgradeFacts, UpgradeFinding, forecast_restart
from keystead.admin.provision.upgrade.report import UpgradeReport
from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, MIN_WRITTEN_FORMAT_LEVEL
from keystead.errors import UnreachableError
from keystead.host.config.pods import BACKUP_SERVICE, format_host_name
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.terminal import ExitStatus

FLOOR_ANNOTATION: Final = "keystead/min-format-level"
"""On the coordinator's StatefulSet. Helm cannot read the database, so the chart rolls only where it finds this."""
_COORDINATOR_WORKLOAD: Final = format_host_name(COORDINATOR_SERVICE)
_NIGHTLY_JOB: Final = "keystead-backup"


def examine_cluster(cluster: Cluster) -> tuple[UpgradeReport, UpgradeFacts]:
    """Return the report, and tell the chart if it may roll; raises OperatorError."""
    pod = cluster.find_pod(COORDINATOR_SERVICE)
    theirs = _fetch_report(cluster, pod)
    facts = UpgradeFacts(
        level=theirs.level,
        running_level=theirs.newest,
        old_program=("kubectl", *cluster.options, "exec", pod.name, "--container", pod.role, "--", "keystead"),
        uses_postgresql=True,
        has_automatic_backups=BACKUP_SERVICE in pod.containers,
    )
    findings = [*forecast_restart(facts)]
    if not facts.needs_migration and _lacks_floor_annotation(cluster):
        findings += _record_floor(cluster)
    if facts.level < new_defaults.LEVEL_OF_NEW_DEFAULTS:
        findings += [*_find_nightly_job(cluster), new_defaults.report_unchecked_issuers()]
    newest = max(theirs.newest, MAX_SUPPORTED_FORMAT_LEVEL)
    report = UpgradeReport(
        theirs.level, newest, theirs.level >= newest, theirs.oldest_version, theirs.processes, findings
    )
    return report, facts


def _fetch_report(cluster: Cluster, pod: Pod) -> UpgradeReport:
    command = ("exec", pod.name, "--container", pod.role, "--", "keystead", "upgrade", "status", "--json")
    try:
        return msgspec.json.decode(cluster.run(*command, other_status=ExitStatus.WAITING), type=UpgradeReport)
    except msgspec.DecodeError:
        advice = f"see what it prints: {cluster.format_command(*command)}"
        raise UnreachableError(f"{pod.name} gave no valid answer", advice) from None


def _record_floor(cluster: Cluster) -> Iterator[UpgradeFinding]:
    """Annotate the workload of an older chart, and yield a finding if that fails."""
    annotation = f"{FLOOR_ANNOTATION}={MIN_WRITTEN_FORMAT_LEVEL}"
    annotating = ("annotate", "--overwrite", "statefulset", _COORDINATOR_WORKLOAD, annotation)
    try:
        cluster.run(*annotating)
    except UnreachableError as error:
        what = f"the chart will refuse, because it could not be told the format level: {error.problem}"
        step = f"with the rights that Helm needs, run {cluster.format_command(*annotating)}"
        yield UpgradeFinding("level-not-recorded", what, step)


def _lacks_floor_annotation(cluster: Cluster) -> bool:
    for workload in cluster.list_workloads():
        if workload["metadata"]["name"] == _COORDINATOR_WORKLOAD:
            annotations = workload["metadata"].get("annotations", {})
            return bool(annotations.get(FLOOR_ANNOTATION) != str(MIN_WRITTEN_FORMAT_LEVEL))
    return False


def _find_nightly_job(cluster: Cluster) -> Iterator[UpgradeFinding]:
    with suppress(UnreachableError):  # the operator may lack this right, and the chart refuses anyway
        if cluster.fetch_object("cronjob", _NIGHTLY_JOB) is not None:
            what = "the chart no longer has the nightly backup job, and refuses an upgrade with backup.enabled=true"
            yield UpgradeFinding("nightly-job-ends", what, f"follow {MIGRATION_GUIDE}#replace-the-nightly-job")
