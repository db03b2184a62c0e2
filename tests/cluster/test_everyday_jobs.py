"""The everyday jobs on Kubernetes, from the operator's computer."""

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.operating import running_bucket
from tests.life.everyday_jobs import Operator, run_everyday_jobs, shorten_retirement
from tests.life.kubernetes_layout import KEYSTEAD, KubernetesLayout

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(1_800)]


def test_the_everyday_jobs_work_on_kubernetes(cluster: Cluster) -> None:
    with running_bucket(cluster):
        KubernetesLayout(cluster).install()
        operator = Operator(cluster.attempt, keystead=f"env $(cat bucket.env) {KEYSTEAD}")
        shorten_retirement(operator)
        run_everyday_jobs(operator)

        operator.run("backup recipient replace --recovery-key new.key")
        assert "recovery keys is unfinished" not in operator.run("status")
        operator.run("backup drill --recovery-key new.key")
        operator.wait_for(f"{operator.keystead} status --check")
