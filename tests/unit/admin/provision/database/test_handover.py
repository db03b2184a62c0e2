"""A host that is removed first hands the primary over. ``tests/hosts`` runs this with real servers."""

import pytest

from keystead.admin.provision.database import handover
from tests.unit.admin.provision.database_servers import FakeCluster


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    fake = FakeCluster()
    monkeypatch.setattr(handover, "PatroniClusterClient", lambda: fake)
    monkeypatch.setattr(handover, "DATABASE_AGENT_CONFIG_FILE", tmp_path)
    monkeypatch.setattr(handover, "POLL_INTERVAL_SECONDS", 0)
    return fake


@pytest.mark.parametrize(("leaving", "result", "primary"), [("b", None, "a"), ("a", True, "b"), ("ab", True, "c")])
def test_the_primary_ends_on_a_host_that_stays(cluster, leaving, result, primary):
    assert handover.hand_over_from(list(leaving)) is result
    assert cluster.order[0] == primary


def test_a_primary_that_does_not_hand_over_cannot_stop_its_removal(cluster, monkeypatch):
    monkeypatch.setattr(cluster, "request_switchover", lambda *_: None)
    monkeypatch.setattr(handover, "HANDOVER_TIMEOUT_SECONDS", 0)
    assert handover.hand_over_from(["a"]) is False
