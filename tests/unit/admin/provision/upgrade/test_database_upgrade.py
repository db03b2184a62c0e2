"""``keystead upgrade host`` restarts the database server in a safe order. ``tests/hosts`` runs it with real servers."""

from pathlib import Path

import pytest

from keystead.admin.common import systemd_units
from keystead.admin.provision.upgrade import database_upgrade
from keystead.errors import UnreachableError
from tests.unit.admin.provision.database_servers import FakeCluster


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    fake = FakeCluster()
    monkeypatch.setattr(database_upgrade, "PatroniClusterClient", lambda: fake)
    monkeypatch.setattr(database_upgrade, "DATABASE_AGENT_CONFIG_FILE", tmp_path)
    monkeypatch.setattr(database_upgrade, "POLL_INTERVAL_SECONDS", 0)
    monkeypatch.setattr(database_upgrade, "require_patroni", lambda: None)
    monkeypatch.setattr(database_upgrade, "_is_running_different_patroni_version", lambda: "restart" not in fake.events)
    monkeypatch.setattr(systemd_units, "run_command", lambda _program, verb, _unit: fake.events.append(verb))
    return fake


@pytest.mark.parametrize(
    ("order", "events"),
    [("abc", ["switchover to b", "restart"]), ("bac", ["restart"]), ("a", ["restart"])],
    ids=["primary", "standby", "alone"],
)
def test_a_server_restarts_once_and_a_primary_hands_over_first(
    cluster: FakeCluster, order: str, events: list[str]
) -> None:
    cluster.order = list(order)
    database_upgrade.require_upgradable_server()
    assert [database_upgrade.upgrade_server() for _ in range(2)] == [True, False]
    assert cluster.events == events


def test_a_primary_that_cannot_hand_over_is_not_restarted(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster, "request_switchover", lambda _: None)
    monkeypatch.setattr(database_upgrade, "STEP_TIMEOUT_SECONDS", 0)
    with pytest.raises(UnreachableError, match="no standby has taken over"):
        database_upgrade.upgrade_server()
    assert cluster.events == []
