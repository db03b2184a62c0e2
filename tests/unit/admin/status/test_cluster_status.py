"""``status`` compares the pods with those that should exist, and tells which of them serve."""

import pytest
from msgspec.structs import replace

from keystead.admin.cluster.kubectl import Pod
from keystead.admin.cluster.pod_facts import PodFacts
from keystead.admin.status import cluster_status
from keystead.admin.status.report import StatusReport
from keystead.core.common_metrics import RECENT_CRASHES_METRIC
from keystead.core.metrics import HOST_CONNECTED_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from tests.unit.admin.status.examples import CLUSTER, KUBERNETES, SOUND, select_layout

NO_CRASHES = RECENT_CRASHES_METRIC.sample(0)
READY = MonitoringReport("", (NO_CRASHES,))
REPLICAS = {"keystead-module": 2, "keystead-authentication": 2, "keystead-coordinator": 1, "keystead-cryptography": 1}


def make_pods(*unreached: str) -> dict[str, tuple[Pod, PodFacts]]:
    hosts = ("module-1", "module-2", "authentication", "authentication-1")
    peers = [HOST_CONNECTED_METRIC.sample(host not in unreached, f"keystead-{host}") for host in hosts]
    pods = {}
    for name in ("authentication-0", "authentication-1", "coordinator-0", "cryptography-x", "module-1", "module-2"):
        role = name.partition("-")[0]
        link = MonitoringReport("", (NO_CRASHES, *peers)) if role == "cryptography" else READY
        found = PodFacts({name if role == "module" else role: READY, "link": link}, {"modules": True})
        pods[name] = Pod(f"keystead-{name}", role, is_ready=True, containers=(role, "archiver"), node="node-1"), found
    return pods


def judge(pods, replicas=REPLICAS, terminating=(), domain=SOUND.services.domain) -> StatusReport:
    request = cluster_status.StatusRequest(CLUSTER, {}, [*pods.values()], {}, True, False, replicas, [*terminating])  # noqa: FBT003
    services = replace(cluster_status._merge_services(request), domain=domain)  # noqa: SLF001
    known = replace(SOUND, endpoint=replace(SOUND.endpoint, identity=""), services=services)
    with select_layout(KUBERNETES):
        return cluster_status._judge(known, request)  # noqa: SLF001


def test_a_complete_installation_has_no_finding():
    assert judge(make_pods()).findings == []


def test_a_pod_that_stays_terminating_fails_the_check():
    pods = make_pods("authentication-1")
    lost, _ = pods.pop("authentication-1")
    (failure,) = judge(pods, terminating=[lost]).failed_checks
    assert "has 1 of its 2 pods, and waits for the end of keystead-authentication-1 on node-1" in failure
    assert "#recover-from-a-lost-node" in failure


@pytest.mark.parametrize(("workload", "count"), [("keystead-authentication", 1), ("keystead-cryptography", 2)])
def test_a_pod_that_was_scaled_away_or_never_created_is_missing(workload, count):
    pods = make_pods()
    if count == 1:
        del pods["authentication-1"]
    assert [finding.code for finding in judge(pods, REPLICAS | {workload: count}).findings] == ["pod-missing"]


def test_the_module_that_survives_the_coordinators_node_serves_although_it_is_not_ready():
    pods = make_pods("module-1")
    for name in ("module-1", "coordinator-0"):
        pods[name] = replace(pods[name][0], is_ready=False, is_node_silent=True), PodFacts()
    pods["module-2"] = replace(pods["module-2"][0], is_ready=False), pods["module-2"][1]
    report = judge(pods, domain=None)
    assert report.serving_pods == ["keystead-authentication-0", "keystead-authentication-1", "keystead-module-2"]
    assert [finding.what for finding in report.findings if finding.cause is None] == [
        f"keystead-{name} is not ready, because its node node-1 does not respond"
        for name in ("coordinator-0", "module-1")
    ]


def test_a_pod_serves_only_if_it_works_and_a_front_end_reaches_it():
    pods = make_pods("authentication")
    pods["module-1"][1].reports["module-1"] = MonitoringReport("the module is not an active member of its domain", ())
    assert judge(pods).serving_pods == ["keystead-authentication-1", "keystead-module-2"]


@pytest.mark.parametrize(("crashes", "codes"), [(2, []), (3, ["service-crashing"]), (None, ["crashes-not-counted"])])
def test_repeated_crashes_fail_the_check_and_unknown_ones_are_a_note(crashes, codes):
    pods = make_pods()
    samples = () if crashes is None else (RECENT_CRASHES_METRIC.sample(crashes),)
    pods["module-1"][1].reports["link"] = MonitoringReport("", samples)
    report = judge(pods)
    assert [finding.code for finding in report.findings] == codes
    assert bool(report.failed_checks) == (crashes == 3)
