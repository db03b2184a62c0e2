"""What Patroni is told, and what its answers mean."""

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
