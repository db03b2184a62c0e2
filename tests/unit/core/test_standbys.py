"""Which standby may be read, and for how long."""

import pytest

from keystead.core.standbys import SERVER_TIMEOUT_SECONDS, ReplicationLagTracker, WalPosition

MAX_STALENESS_SECONDS = 59.0


def primary(offset: int, timeline: int = 1) -> WalPosition:
    """The answer of a primary."""
    return WalPosition(is_primary=True, offset=offset, timeline=timeline)


def standby(offset: int, timeline: int | None = 1) -> WalPosition:
    """The answer of a standby."""
    return WalPosition(is_primary=False, offset=offset, timeline=timeline)


def after(*answers: tuple[float, str, WalPosition]) -> list[str]:
    """Return what may be read at the time of the last of these answers."""
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    for time, name, position in answers:
        servers.update_wal_position(name, position, time, time)
    return servers.list_readable_standbys(answers[-1][0])


COMPLETE = ((0.0, "a", primary(100)), (0.0, "b", standby(100)))


def test_a_standby_is_read_only_once_the_primary_is_silent() -> None:
    assert after(*COMPLETE, (SERVER_TIMEOUT_SECONDS / 2, "b", standby(100))) == []
    assert after(*COMPLETE, (SERVER_TIMEOUT_SECONDS, "b", standby(100, None))) == ["b"]


def test_a_standby_is_read_no_more_when_any_server_is_a_primary_again() -> None:
    assert after(*COMPLETE, (9, "b", standby(100, None)), (9, "c", primary(100, 2))) == []


def test_the_time_ends_although_the_standby_answers_and_advances() -> None:
    assert after(*COMPLETE, (MAX_STALENESS_SECONDS - 1, "b", standby(900))) == ["b"]
    assert after(*COMPLETE, (MAX_STALENESS_SECONDS, "b", standby(900))) == []


def test_the_time_begins_when_the_primary_was_asked_and_not_when_it_answered() -> None:
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    servers.update_wal_position("a", primary(100), 0, 30)
    servers.update_wal_position("b", standby(100), MAX_STALENESS_SECONDS, MAX_STALENESS_SECONDS)
    assert servers.list_readable_standbys(MAX_STALENESS_SECONDS) == []


def test_a_standby_that_lagged_has_less_time_left() -> None:
    lagging = (*COMPLETE, (50.0, "a", primary(200)))
    assert after(*lagging, (MAX_STALENESS_SECONDS, "b", standby(199))) == []
    assert after(*lagging, (MAX_STALENESS_SECONDS, "b", standby(200))) == ["b"]


@pytest.mark.parametrize("position", [standby(99), standby(500, 2), standby(500, None)])
def test_a_standby_that_was_never_complete_is_not_read(position: WalPosition) -> None:
    """A former primary may be further ahead on a timeline that was given up."""
    assert after((0, "a", primary(100)), (5, "b", position)) == []


def test_nothing_is_read_if_no_primary_has_ever_answered() -> None:
    assert after((0, "b", standby(100))) == []


def test_a_standby_that_went_back_is_not_read() -> None:
    assert after(*COMPLETE, (5, "b", standby(99, None))) == []


def test_the_standby_that_is_furthest_ahead_comes_first_and_a_silent_one_not_at_all() -> None:
    both = (*COMPLETE, (0.0, "c", standby(100)))
    assert after(*both, (5, "b", standby(110, None)), (5, "c", standby(120, None))) == ["c", "b"]
    assert after(*both, (5, "b", standby(110, None))) == ["b"]


def test_of_two_primaries_the_one_that_has_taken_over_comes_first() -> None:
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    servers.update_wal_position("a", primary(900), 0, 0)
    servers.update_wal_position("b", primary(100, 2), 0, 0)
    assert servers.list_primaries(0) == ["b", "a"]
