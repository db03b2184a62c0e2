"""The story of ``tests/life``, on Kubernetes."""

import pytest

from tests.cluster.operating import running_bucket
from tests.life.kubernetes_layout import KubernetesLayout
from tests.life.story import run_story

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]


def test_a_new_installation_keeps_its_keys_and_clients(cluster):
    with running_bucket(cluster):
        layout = KubernetesLayout(cluster)
        run_story(layout, layout.drain_node, layout.lose_namespace)


def test_an_upgraded_installation_keeps_its_keys_and_clients(cluster):
    with running_bucket(cluster):
        run_story(KubernetesLayout(cluster, begins_with_last_release=True))
