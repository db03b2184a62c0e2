"""What each server of the own database is good for, and when a primary hands over."""

from typing import Any

import msgspec
import pytest

from keystead.core import database_health
from keystead.core.database_health import MIN_FREE_DISK_BYTES, DiskStatus, ServerStatus

POSITION = 1 << 30


def make_status(**fields: Any) -> ServerStatus:
    return msgspec.convert({"patroni": {"version": "4.1.5"}, "state": "running", **fields}, ServerStatus)


def make_primary(role: str = "primary", timeline: int = 1, **modes: str) -> ServerStatus:
    rows = [{"application_name": name, "state": "streaming", "sync_state": mode} for name, mode in modes.items()]
    return make_status(role=role, timeline=timeline, xlog={"location": POSITION}, replication=rows)


def make_standby(lag_bytes: int = 0, **fields: Any) -> ServerStatus:
    return make_status(role="replica", xlog={"replayed_location": POSITION - lag_bytes}, **fields)


SYNCHRONOUS_STANDBY = make_standby(sync_standby=True)


@pytest.mark.parametrize(
    ("statuses", "standings"),
    [
        pytest.param(
            {"a": make_primary("master", b="sync", c="async"), "b": SYNCHRONOUS_STANDBY, "c": make_standby()},
            "primary synchronous standby",
            id="healthy, with the words of Patroni 3",
        ),
        pytest.param({"b": SYNCHRONOUS_STANDBY, "c": make_standby()}, "away synchronous standby", id="dead primary"),
        pytest.param(
            {"a": make_primary(c="sync"), "b": SYNCHRONOUS_STANDBY, "c": make_standby()},
            "primary behind standby",
            id="etcd names a standby that does not stream",
        ),
        pytest.param(
            {"a": make_primary(b="async"), "b": make_standby(1 << 25), "c": make_standby(state="starting")},
            "primary behind behind",
            id="lagging and starting",
        ),
        pytest.param(
            {"a": make_primary(), "b": make_primary(timeline=2, c="sync"), "c": SYNCHRONOUS_STANDBY},
            "behind primary synchronous",
            id="former primary",
        ),
    ],
)
def test_servers_are_classified_by_their_reported_status(statuses: dict[str, ServerStatus], standings: str) -> None:
    assert list(database_health.classify_servers("abc", statuses).values()) == standings.split()


@pytest.mark.parametrize(
    ("version", "is_safe"), [("3.0.2", False), ("4.0.5", False), ("4.0.6", True), ("4.0.10", True)]
)
def test_versions_of_patroni_are_compared_as_numbers(version: str, *, is_safe: bool) -> None:
    assert database_health.is_patroni_version_failover_safe(version) == is_safe


@pytest.mark.parametrize(
    ("standings", "free_bytes", "hands_over"),
    [
        (("primary", "synchronous"), {"a": 0, "b": 1 << 40}, True),
        (("primary", "synchronous"), {"a": 0}, True),
        (("primary", "synchronous"), {"a": MIN_FREE_DISK_BYTES, "b": 1 << 40}, False),
        (("primary", "synchronous"), {"a": 0, "b": MIN_FREE_DISK_BYTES}, False),
        (("primary", "standby"), {"a": 0, "b": 1 << 40}, False),
        (("synchronous", "primary"), {"a": 0, "b": 1 << 40}, False),
    ],
)
def test_a_primary_on_a_full_disk_hands_over_only_to_a_synchronous_standby_with_space(
    standings: tuple[Any, Any], free_bytes: dict[str, int], *, hands_over: bool
) -> None:
    disks = {host: DiskStatus(free, 0) for host, free in free_bytes.items()}
    assert database_health.should_switch_primary("a", dict(zip("ab", standings, strict=True)), disks) == hands_over
