"""Which standby may be read, and for how long."""

import pytest

from keystead.core.standbys import SERVER_TIMEOUT_SECONDS, ReplicationLagTracker, WalPosition

MAX_STALENESS_SECONDS = 59.0


def make_primary_position(offset: int, timeline: int = 1) -> WalPosition:
    """The answer of a primary."""
    return WalPosition(is_primary=True, offset=offset, timeline=timeline)


def make_standby_position(offset: int, timeline: int | None = 1) -> WalPosition:
    """The answer of a standby."""
    return WalPosition(is_primary=False, offset=offset, timeline=timeline)


def list_readable_after(*answers: tuple[float, str, WalPosition]) -> list[str]:
    """Return what may be read at the time of the last of these answers."""
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    for time, name, position in answers:
        servers.update_wal_position(name, position, time, time)
    return servers.list_readable_standbys(answers[-1][0])


CAUGHT_UP_RESPONSES = ((0.0, "a", make_primary_position(100)), (0.0, "b", make_standby_position(100)))


def test_a_standby_is_read_only_once_the_primary_is_silent() -> None:
    assert (
        list_readable_after(*CAUGHT_UP_RESPONSES, (SERVER_TIMEOUT_SECONDS / 2, "b", make_standby_position(100))) == []
    )
    assert list_readable_after(
        *CAUGHT_UP_RESPONSES, (SERVER_TIMEOUT_SECONDS, "b", make_standby_position(100, None))
    ) == ["b"]


def test_a_standby_is_no_longer_read_once_there_is_a_primary_again() -> None:
    assert (
        list_readable_after(
            *CAUGHT_UP_RESPONSES, (9, "b", make_standby_position(100, None)), (9, "c", make_primary_position(100, 2))
        )
        == []
    )


def test_the_staleness_limit_applies_although_the_standby_responds_and_advances() -> None:
    assert list_readable_after(*CAUGHT_UP_RESPONSES, (MAX_STALENESS_SECONDS - 1, "b", make_standby_position(900))) == [
        "b"
    ]
    assert list_readable_after(*CAUGHT_UP_RESPONSES, (MAX_STALENESS_SECONDS, "b", make_standby_position(900))) == []


def test_staleness_is_measured_from_the_query_to_the_primary_not_its_response() -> None:
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    servers.update_wal_position("a", make_primary_position(100), 0, 30)
    servers.update_wal_position("b", make_standby_position(100), MAX_STALENESS_SECONDS, MAX_STALENESS_SECONDS)
    assert servers.list_readable_standbys(MAX_STALENESS_SECONDS) == []


def test_a_standby_that_lagged_has_less_time_left() -> None:
    lagging = (*CAUGHT_UP_RESPONSES, (50.0, "a", make_primary_position(200)))
    assert list_readable_after(*lagging, (MAX_STALENESS_SECONDS, "b", make_standby_position(199))) == []
    assert list_readable_after(*lagging, (MAX_STALENESS_SECONDS, "b", make_standby_position(200))) == ["b"]


@pytest.mark.parametrize(
    "position", [make_standby_position(99), make_standby_position(500, 2), make_standby_position(500, None)]
)
def test_a_standby_that_never_caught_up_is_not_read(position: WalPosition) -> None:
    """A former primary may be further ahead on a timeline that was given up."""
    assert list_readable_after((0, "a", make_primary_position(100)), (5, "b", position)) == []


def test_nothing_is_read_if_no_primary_has_ever_answered() -> None:
    assert list_readable_after((0, "b", make_standby_position(100))) == []


def test_a_standby_that_went_back_is_not_read() -> None:
    assert list_readable_after(*CAUGHT_UP_RESPONSES, (5, "b", make_standby_position(99, None))) == []


def test_the_standby_that_is_furthest_ahead_comes_first_and_a_silent_one_not_at_all() -> None:
    both = (*CAUGHT_UP_RESPONSES, (0.0, "c", make_standby_position(100)))
    assert list_readable_after(
        *both, (5, "b", make_standby_position(110, None)), (5, "c", make_standby_position(120, None))
    ) == ["c", "b"]
    assert list_readable_after(*both, (5, "b", make_standby_position(110, None))) == ["b"]


def test_of_two_primaries_the_one_that_has_taken_over_comes_first() -> None:
    servers = ReplicationLagTracker(MAX_STALENESS_SECONDS)
    servers.update_wal_position("a", make_primary_position(900), 0, 0)
    servers.update_wal_position("b", make_primary_position(100, 2), 0, 0)
    assert servers.list_primaries(0) == ["b", "a"]
