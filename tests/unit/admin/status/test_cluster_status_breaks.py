"""The advice for a broken audit trail in a pod."""

import shlex

from keystead.admin.cluster.kubectl import Cluster, Pod
from keystead.admin.cluster.pod_facts import PodFacts
from keystead.admin.status import cluster_status
from keystead.cli.app import run_cli
from keystead.core.common_metrics import AUDIT_TRAIL_BREAKS_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from tests.simulators.audit_trails import make_audit_block, write_audit_file


def test_the_advised_command_needs_only_the_volume_of_the_pod(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_status.production, "STATE_DIRECTORY", tmp_path)
    for number in range(3):
        write_audit_file(tmp_path / "module-2/audit", make_audit_block(number))
    (tmp_path / "module-2/audit/2.log").unlink()
    pod = Pod("keystead-module-2", "module", is_ready=True, containers=("module",))
    facts = PodFacts({"module-2": MonitoringReport("", (AUDIT_TRAIL_BREAKS_METRIC.sample(1, "audit"),))})
    request = cluster_status.StatusRequest(
        Cluster("kms", ""), {}, [(pod, facts)], {}, check=True, has_first_files=False
    )

    advice = cluster_status._merge_services(request).broken_trails[pod.name]  # noqa: SLF001
    kubectl, _, command = advice.partition(" -- keystead ")
    assert "exec keystead-module-2 --container module" in kubectl
    # The volume has no documents of the domain, so the signers stay unchecked.
    assert [run_cli(shlex.split(command + option)) for option in ("", " --acknowledge", "")] == [1, 0, 6]
