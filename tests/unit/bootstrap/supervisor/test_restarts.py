"""Waiting times between restarts."""

from keystead.bootstrap.supervisor.children import FIRST, LONGEST, LONGEST_REFUSED, STEADY, create_restart_backoff


def test_a_process_that_does_not_come_up_is_left_alone_for_longer_each_time() -> None:
    """The waits double up to a maximum."""
    restarts = create_restart_backoff()
    waits = [restarts.next_delay(STEADY / 4) for _ in range(12)]
    assert waits[:4] == [FIRST, 2 * FIRST, 4 * FIRST, 8 * FIRST]
    assert waits[-2:] == [LONGEST, LONGEST]
    assert [restarts.next_delay(0, LONGEST_REFUSED) for _ in range(5)][-2:] == [LONGEST_REFUSED] * 2


def test_a_process_that_was_up_does_not_wait_for_what_was_before() -> None:
    """It restarts as quickly as after its first failure."""
    restarts = create_restart_backoff()
    for _ in range(12):
        restarts.next_delay(0)
    assert [restarts.next_delay(2 * STEADY) for _ in range(3)] == [FIRST] * 3
