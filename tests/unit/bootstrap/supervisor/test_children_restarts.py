"""Waiting times between restarts."""

from keystead.bootstrap.supervisor.children import (
    INITIAL_RESTART_DELAY_SECONDS,
    MAX_RESTART_DELAY_SECONDS,
    MAX_STARTUP_BACKOFF_SECONDS,
    STABLE_UPTIME_SECONDS,
    create_restart_backoff,
)


def test_the_restart_delay_doubles_up_to_a_maximum() -> None:
    """The waits double up to a maximum."""
    restarts = create_restart_backoff()
    waits = [restarts.next_delay(STABLE_UPTIME_SECONDS / 4) for _ in range(12)]
    assert waits[:4] == [
        INITIAL_RESTART_DELAY_SECONDS,
        2 * INITIAL_RESTART_DELAY_SECONDS,
        4 * INITIAL_RESTART_DELAY_SECONDS,
        8 * INITIAL_RESTART_DELAY_SECONDS,
    ]
    assert waits[-2:] == [MAX_RESTART_DELAY_SECONDS, MAX_RESTART_DELAY_SECONDS]
    assert [restarts.next_delay(0, MAX_STARTUP_BACKOFF_SECONDS) for _ in range(5)][-2:] == [
        MAX_STARTUP_BACKOFF_SECONDS
    ] * 2


def test_stable_uptime_resets_the_restart_delay() -> None:
    """It restarts as quickly as after its first failure."""
    restarts = create_restart_backoff()
    for _ in range(12):
        restarts.next_delay(0)
    assert [restarts.next_delay(2 * STABLE_UPTIME_SECONDS) for _ in range(3)] == [INITIAL_RESTART_DELAY_SECONDS] * 3
