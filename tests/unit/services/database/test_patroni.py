"""What Patroni is told, and what its answers mean."""

import pytest

from keystead.services.database import patroni


def test_a_database_of_an_earlier_version_gets_new_defaults_and_keeps_the_operators_choices() -> None:
    current = patroni.find_outdated_settings({})
    assert patroni.find_outdated_settings(current) == {}
    parameters = current["postgresql"]["parameters"] | {"max_connections": 900}
    del parameters["max_slot_wal_keep_size"]
    earlier = current | {"ttl": 12, "failsafe_mode": False, "postgresql": {"parameters": parameters}}
    assert patroni.find_outdated_settings(earlier) == {
        "ttl": 20,
        "postgresql": {"parameters": {"max_slot_wal_keep_size": "1GB"}},
    }
    assert "ttl" not in patroni.find_outdated_settings(earlier | {"ttl": 30})


@pytest.mark.parametrize(
    ("period", "slots", "standing", "patch"),
    [
        (None, ["host_a", "b_example"], "standby", {}),
        (None, ["host_a", "b_example", "removed"], "standby", {"member_slots_ttl": 1}),
        (1, ["host_a", "b_example", "removed"], "standby", {}),
        (1, ["host_a", "b_example"], "standby", {"member_slots_ttl": None}),
        (1, ["host_a", "b_example", "removed"], "away", {"member_slots_ttl": None}),
        (600, ["host_a", "b_example", "removed"], "standby", {}),
    ],
)
def test_only_the_slot_of_a_removed_host_ends_early(period, slots, standing, patch):
    standings = {"host-a": "primary", "b.example": standing}
    assert patroni.plan_slot_expiry({"member_slots_ttl": period}, slots, standings) == patch
