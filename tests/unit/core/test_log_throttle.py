"""Tests for the suppression of repeated log events."""

from keystead.core.log_throttle import MAX_TRACKED_EVENTS, REPEAT_INTERVAL_SECONDS, LogThrottle


def test_a_repeated_event_is_logged_with_the_number_of_suppressed_ones() -> None:
    """The first is logged at once, the next after the pause."""
    repeats = LogThrottle()
    written = [repeats.admit_event("refused", now * REPEAT_INTERVAL_SECONDS / 4) for now in range(9)]
    assert written == [0, None, None, None, 3, None, None, None, 3]


def test_different_events_are_logged_at_once() -> None:
    """The number of remembered events is limited."""
    repeats = LogThrottle()
    assert [repeats.admit_event(number, 0) for number in range(MAX_TRACKED_EVENTS + 1)] == [0] * (
        MAX_TRACKED_EVENTS + 1
    )
    assert repeats.admit_event(MAX_TRACKED_EVENTS, 1) is None
    assert repeats.admit_event(0, 1) == 0
